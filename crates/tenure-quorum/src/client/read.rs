//! Answers that may not fit into one frame, read as a whole.

use tenure_core::{
    ElectionName,
    ledger::records::{Keys, Since},
};

use super::{Client, ClientError};
use crate::wire::{
    AboutRecords, ClusterView, ElectionDetail, ElectionLine, Question, RecordsAnswer, RecordsReply,
    Reply,
};

/// How often an answer in pieces is begun anew because the election changed meanwhile.
const READ_AGAIN: u32 = 3;

impl Client {
    /// Elections whose name begins with this, in the order of their names: as many as fit into one
    /// answer, behind `after`, and whether there are others behind them.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Result<(Vec<ElectionLine>, bool), ClientError> {
        self.lines(Question::List { prefix: prefix.to_owned(), after, most: None }).await
    }

    /// So many elections, in the order of their names: those for which it matters most that somebody leads.
    /// Also whether there are others for which somebody contends.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn watched(&self, most: u32) -> Result<(Vec<ElectionLine>, bool), ClientError> {
        let (prefix, after) = (String::new(), None);
        self.lines(Question::List { prefix, after, most: Some(most) }).await
    }

    async fn lines(&self, question: Question) -> Result<(Vec<ElectionLine>, bool), ClientError> {
        match self.ask(question).await? {
            Reply::List { lines, more } => Ok((lines, more)),
            other => Err(ClientError::unexpected(&other)),
        }
    }

    /// All elections whose name begins with this, in the order of their names.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn list(&self, prefix: &str) -> Result<Vec<ElectionLine>, ClientError> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let (lines, more) = self.page(prefix, after).await?;
            let is_last = !more || lines.is_empty();
            all.extend(lines);
            if is_last {
                return Ok(all);
            }
            after = all.last().map(|line: &ElectionLine| line.election.clone());
        }
    }

    /// One election, and the first of its waiting candidates; none when it was never heard of.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn brief(
        &self,
        election: &ElectionName,
    ) -> Result<Option<ElectionDetail>, ClientError> {
        self.behind(election, 0).await
    }

    /// One election in full; none when it was never heard of. When many wait with much to say, that
    /// takes several answers, and the queue may have changed between them: then it is read again, a
    /// few times.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn detail(
        &self,
        election: &ElectionName,
    ) -> Result<Option<ElectionDetail>, ClientError> {
        let Some(mut whole) = self.brief(election).await? else { return Ok(None) };
        let mut again = READ_AGAIN;
        while whole.more {
            let after = u32::try_from(whole.waiting.len()).unwrap_or(u32::MAX);
            let next = self.behind(election, after).await?;
            let is_same =
                |next: &ElectionDetail| next.line.sighting.revision == whole.line.sighting.revision;
            match next {
                Some(next) if again == 0 || is_same(&next) => {
                    whole.more = next.more && !next.waiting.is_empty();
                    whole.waiting.extend(next.waiting);
                }
                _ => {
                    again = again.saturating_sub(1);
                    let Some(anew) = self.brief(election).await? else { return Ok(None) };
                    whole = anew;
                }
            }
        }
        Ok(Some(whole))
    }

    async fn behind(
        &self,
        election: &ElectionName,
        after: u32,
    ) -> Result<Option<ElectionDetail>, ClientError> {
        match self.ask(Question::Detail { election: election.clone(), after }).await? {
            Reply::Detail(detail) => Ok(detail.map(|detail| *detail)),
            other => Err(ClientError::unexpected(&other)),
        }
    }

    /// What changed, together with the rest of a revision of which this is the first part: whoever
    /// follows records hears of a revision as a whole.
    pub(super) async fn whole(
        &self,
        mut reply: RecordsReply,
        keys: Option<Keys>,
    ) -> Result<Reply, ClientError> {
        let (mut changes, mut goes_on) = (Vec::new(), true);
        loop {
            let RecordsAnswer::Changed(changed) = &mut reply.answer else {
                // The revision was forgotten meanwhile.
                return Ok(Reply::Records(Box::new(reply)));
            };
            if changed.changes.is_empty() {
                let why =
                    String::from("another node answers by now, which has not come so far yet");
                return Err(ClientError::Unavailable { why });
            }
            changes.append(&mut changed.changes);
            if !goes_on {
                changed.changes = changes;
                return Ok(Reply::Records(Box::new(reply)));
            }
            let (since, keys) = (Since::Number(changed.next), keys.clone());
            let question = Question::Records(AboutRecords::Follow { since, keys });
            (reply, goes_on) = match self.ask_once(question).await? {
                Reply::Part(part) => (*part, true),
                Reply::Records(last) => (*last, false),
                other => return Err(ClientError::unexpected(&other)),
            };
        }
    }

    /// The nodes, as the one that answers knows them.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn cluster(&self) -> Result<ClusterView, ClientError> {
        match self.ask(Question::Cluster).await? {
            Reply::Cluster(view) => Ok(*view),
            other => Err(ClientError::unexpected(&other)),
        }
    }
}
