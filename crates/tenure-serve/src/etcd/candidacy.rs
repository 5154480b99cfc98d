//! What a caller who has gone leaves behind.

use tenure_core::{
    ElectionName, Revision, SessionId, Token,
    ledger::{
        Command, Outcome, Refusal, SessionEnd,
        records::{Blob, Condition, Keys, Operation, Property, Relation, Transaction},
    },
};
use tenure_quorum::client::Client;
use tenure_replica::Wish;
use tokio::runtime::Handle;

use super::{port::Port, turns::Turn};

/// How somebody contends.
#[derive(Debug, Clone)]
pub(super) enum Target {
    Name(ElectionName),
    Key(Blob),
}

/// A candidacy that is given up unless it is kept: the caller may leave at any moment.
pub(super) struct Candidacy(Option<Contender>);

struct Contender {
    client: Client,
    session: SessionId,
    by: Target,
    /// The lease was taken for this candidacy alone.
    own_lease: bool,
    /// The latest revision when the candidacy began. What the caller led before that, it goes on
    /// leading: it was told so.
    since: Revision,
    turn: Turn,
}

impl Port {
    pub(super) fn candidacy(
        &self,
        session: SessionId,
        by: Target,
        own_lease: bool,
        turn: Turn,
    ) -> Candidacy {
        let (client, since) = (self.client.clone(), self.latest());
        Candidacy(Some(Contender { client, session, by, own_lease, since, turn }))
    }
}

impl Candidacy {
    /// The caller is told that it leads.
    pub(super) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for Candidacy {
    fn drop(&mut self) {
        if let Some(left) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(left.give_up());
        }
    }
}

impl Contender {
    async fn give_up(self) {
        let Self { client, session, by, own_lease, since, turn } = self;
        // What cannot be done now ends with the lease.
        let wish = async |command| client.wish(Wish::Command(command)).await;
        match by {
            _ if own_lease => {
                let reason = SessionEnd::Closed;
                let _ = wish(Command::CloseSession { session, reason }).await;
            }
            Target::Key(key) => {
                let (keys, with, is) =
                    (Keys::one(key), Property::Created(since), Relation::Greater);
                let conditions = vec![Condition::Record { keys: keys.clone(), with, is }];
                let then = vec![Operation::Delete { keys, tell: false }];
                let delete = Transaction { conditions, then, otherwise: Vec::new() };
                let _ = wish(Command::Transact(delete)).await;
            }
            Target::Name(election) => {
                // The candidate may lead by now, and nobody was told.
                let withdraw = Command::Withdraw { session, election: election.clone() };
                if let Ok(Outcome::Refused(Refusal::Leads { token, .. })) = wish(withdraw).await
                    && token > Token::from(since)
                {
                    let _ = wish(Command::Resign { session, election, token }).await;
                }
            }
        }
        drop(turn);
    }
}
