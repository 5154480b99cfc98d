//! What there is to do for a participant's share, as it changes.

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Leader, Moment, Sighting, Value, View,
    partitions::{Action, Appetite, Sharing, seats},
};
use tokio::{sync::mpsc, task::JoinSet};

use super::Participant;
use crate::{Campaign, Elector, Error, Leadership, system};

/// How long others have to line up for what a participant that leaves gives away.
const LINE_UP: Duration = Duration::from_millis(250);
/// Longest wait for the store to hear of the end.
const FAREWELL: Duration = Duration::from_secs(1);
/// How long another participant of the same elector has for a claim that both have made.
const GIVE_WAY: Duration = Duration::from_secs(1);
/// Pause before an election is followed again that could not be.
const PAUSE: Duration = Duration::from_millis(200);

/// What is heard of the elections that are followed.
#[derive(Debug)]
enum Event {
    Seat(u32, Sighting),
    Partition(u32, Sighting),
    Count(Sighting),
}

/// A participant's seat, and what follows from the seats of others. Dropping it gives the seat up.
///
/// Its owner does what [`Shares::next`] says, and reports what came of it.
#[derive(Debug)]
pub struct Shares {
    pub(super) participant: Participant,
    sharing: Sharing,
    seat: Claim,
    /// The claim to say how many partitions there are.
    count: Claim,
    /// Somebody says it.
    is_counted: bool,
    events: mpsc::UnboundedReceiver<Event>,
    /// One task follows one election.
    _followers: JoinSet<()>,
    /// When this participant's partitions go to those that lined up for them.
    leaves: Option<Moment>,
}

impl Shares {
    pub(super) fn start(participant: Participant) -> Self {
        let (tell, events) = mpsc::unbounded_channel();
        let mut followers = JoinSet::new();
        let (elector, count) = (&participant.family.elector, participant.family.count);
        let partitions = (0..count).map(|number| (participant.partition(number), number, false));
        let seats = (0..seats(count)).map(|number| (participant.seat(number), number, true));
        for (election, number, is_seat) in partitions.chain(seats) {
            // The longest of these names was looked at when the family was made.
            let Ok(election) = election else { continue };
            let event = if is_seat { Event::Seat } else { Event::Partition };
            let seen = move |sighting| event(number, sighting);
            followers.spawn(follow(elector.clone(), election, tell.clone(), seen));
        }
        if let Ok(election) = participant.count() {
            followers.spawn(follow(elector.clone(), election, tell, Event::Count));
        }
        Self {
            sharing: Sharing::new(participant.id.clone(), count, participant.settle),
            seat: Claim::None,
            count: Claim::None,
            is_counted: false,
            events,
            _followers: followers,
            leaves: None,
            participant,
        }
    }

    /// Waits until there is something to do; it is to be done now.
    ///
    /// # Errors
    /// [`Error::Closed`] when the elector was closed.
    ///
    /// # Cancel safety
    /// Safe: what there is to do is given by the next call.
    pub async fn next(&mut self) -> Result<Vec<Action>, Error> {
        loop {
            self.see_to_claims()?;
            let now = system::moment();
            if self.leaves.take_if(|at| *at <= now).is_some() {
                self.sharing.leave();
            }
            let actions = self.sharing.decide(now);
            if !actions.is_empty() {
                return Ok(actions);
            }
            let displaced = self.displaced().into_iter().flatten();
            let due = self.sharing.next_deadline(now).into_iter().chain(self.leaves);
            let due = due.chain(displaced).min();
            let wait = async {
                match due {
                    Some(at) => tokio::time::sleep(at.since(now)).await,
                    None => core::future::pending().await,
                }
            };
            tokio::select! {
                event = self.events.recv() => self.heard(event.ok_or(Error::Closed)?),
                seated = self.seat.changed() => self.sharing.seated(seated?),
                said = self.count.changed() => {
                    said?;
                }
                () = wait => {}
            }
            // What was heard at the same time is looked at together: plans change less.
            while let Ok(event) = self.events.try_recv() {
                self.heard(event);
            }
        }
    }

    /// This participant leads it now. False when it is to be given back at once: the plan has
    /// changed meanwhile.
    pub fn granted(&mut self, partition: u32) -> bool {
        self.sharing.granted(partition)
    }

    /// This participant no longer leads the partition, or no longer contends for it. With `pause`,
    /// the partition is not to be contended for again before a while has passed.
    pub fn ended(&mut self, partition: u32, pause: bool) {
        let retry = pause.then(|| system::moment() + self.participant.settle);
        self.sharing.ended(partition, retry);
    }

    /// Like [`Shares::ended`], when the work has failed; it is tried again after a while. When
    /// whatever this participant has fails for half a minute, and most of what others have goes on,
    /// they take its share for ten minutes.
    pub fn failed(&mut self, partition: u32) {
        let now = system::moment();
        self.sharing.failed(partition, now + self.participant.settle, now);
    }

    /// Gives the seat up: others line up for what this participant leads, and a moment later
    /// [`Shares::next`] says which of them gets it.
    pub fn leave(&mut self) {
        self.seat = Claim::GivenUp;
        self.sharing.seated(false);
        self.leaves = Some(system::moment() + LINE_UP.min(self.participant.settle));
    }

    /// Gives up what is left, and waits a moment for the store to know: participants that wait with
    /// another count begin at once then. What this participant led must have ended.
    ///
    /// # Cancel safety
    /// Dropped, it gives up all the same.
    pub async fn close(self) {
        let campaign = match self.count {
            Claim::Taken(_, campaign, leadership) => {
                drop(leadership);
                campaign
            }
            Claim::Asked(_, campaign) => campaign,
            Claim::None | Claim::Displaced(_) | Claim::GivenUp => return,
        };
        campaign.withdraw(FAREWELL).await;
    }

    /// When the claims are made anew that were refused, or that another participant has made in place
    /// of this one: for the seat and for the count, which is left to others while somebody leads it.
    fn displaced(&self) -> [Option<Moment>; 2] {
        [self.seat.displaced(), self.count.displaced().filter(|_| !self.is_counted)]
    }

    /// Makes the claims that this participant should have, and gives up those that it should not.
    fn see_to_claims(&mut self) -> Result<(), Error> {
        let now = system::moment();
        let aside = self.sharing.stands_aside(now);
        if aside && matches!(self.seat, Claim::Asked(..) | Claim::Taken(..)) {
            tracing::warn!(
                family = self.participant.family.name,
                "nothing works here while most of what others lead goes on: they take this share for \
                 ten minutes"
            );
            self.seat = Claim::None;
            self.sharing.seated(false);
        }
        let again = self.displaced().map(|until| until.is_some_and(|until| until <= now));
        for (claim, again) in [&mut self.seat, &mut self.count].into_iter().zip(again) {
            if again {
                *claim = Claim::None;
            }
        }
        let (participant, leaves) = (&self.participant, matches!(self.seat, Claim::GivenUp));
        if self.sharing.division().is_foreign() {
            self.count = Claim::None;
            if !leaves {
                self.seat = Claim::None;
            }
            self.sharing.seated(false);
            return Ok(());
        }
        if let (Claim::None, false) = (&self.count, leaves)
            && let Some(says) = self.sharing.count_to_say(now)
        {
            self.count = Claim::ask(0, participant, &participant.count()?, says)?;
        }
        if self.sharing.division().is_joined()
            && !aside
            && matches!(self.seat, Claim::None)
            && let Some(seat) = self.sharing.free_seat()
        {
            let election = participant.seat(seat)?;
            self.seat = Claim::ask(seat, participant, &election, &participant.appetite.to_value())?;
        }
        Ok(())
    }

    fn heard(&mut self, event: Event) {
        match event {
            Event::Count(sighting) => {
                if let Some(leader) = known(sighting) {
                    self.is_counted = leader.is_some();
                    let says = leader.map(|leader| (leader.id, leader.value));
                    self.sharing.counted(says, system::moment());
                }
            }
            Event::Partition(number, sighting) => {
                if let Some(leader) = known(sighting) {
                    let who = leader.map(|leader| (leader.id, leader.token));
                    self.sharing.shown(number, who, system::moment());
                } else {
                    self.sharing.unseen(number);
                }
            }
            Event::Seat(number, sighting) => {
                self.seat.seen(number, &sighting, &self.participant.id);
                if let Some(leader) = known(sighting) {
                    let who = leader.map(|it| (it.id, Appetite::from_value(&it.value)));
                    self.sharing.sits(number, who);
                }
            }
        }
    }
}

/// An election that says something to the others of the family: a seat that this participant is
/// there, the count how many partitions there are.
#[derive(Debug)]
enum Claim {
    None,
    Asked(u32, Campaign),
    Taken(u32, Campaign, Leadership),
    /// The claim was refused, or another participant of the same elector has made it. An elector
    /// has one campaign for an election, so both would take it from each other for ever. The claim
    /// is not made again before this moment.
    Displaced(Moment),
    GivenUp,
}

impl Claim {
    fn ask(
        number: u32,
        participant: &Participant,
        election: &ElectionName,
        says: &Value,
    ) -> Result<Self, Error> {
        let campaign = participant.candidate(election).value(says.as_str()).start()?;
        Ok(Self::Asked(number, campaign))
    }

    /// Waits until the claim changes, and says whether it is taken then.
    ///
    /// Cancel safety: safe.
    async fn changed(&mut self) -> Result<bool, Error> {
        match self {
            Self::Asked(_, campaign) => {
                let elected = campaign.elected().await;
                *self = match (elected, std::mem::replace(self, Self::None)) {
                    (Ok(leadership), Self::Asked(number, campaign)) => {
                        Self::Taken(number, campaign, leadership)
                    }
                    (Err(Error::Closed), _) => return Err(Error::Closed),
                    (Err(error), _) => Self::after(&error, system::moment()),
                    _ => Self::None,
                };
            }
            Self::Taken(_, _, leadership) => {
                leadership.lost().await;
                if let Self::Taken(number, campaign, _) = std::mem::replace(self, Self::None) {
                    // The campaign contends again by itself.
                    *self = Self::Asked(number, campaign);
                }
            }
            Self::None | Self::Displaced(_) | Self::GivenUp => core::future::pending().await,
        }
        Ok(matches!(self, Self::Taken(..)))
    }

    /// What becomes of one that was not granted. Another seat may do, but the same one may be asked
    /// for again, and what was refused a moment ago is refused once more.
    fn after(error: &Error, now: Moment) -> Self {
        match error {
            Error::Left | Error::Refused(_) => Self::Displaced(now + GIVE_WAY),
            _ => Self::None,
        }
    }

    fn displaced(&self) -> Option<Moment> {
        match self {
            Self::Displaced(until) => Some(*until),
            _ => None,
        }
    }

    /// Somebody else sits where this participant wanted to.
    fn seen(&mut self, seat: u32, sighting: &Sighting, me: &CandidateId) {
        let other = sighting.view.leader().is_some_and(|leader| leader.id != *me);
        if other && matches!(self, Self::Asked(asked, _) if *asked == seat) {
            *self = Self::None;
        }
    }
}

/// Who leads, or nobody. Unknown is not no: then what was known goes on.
fn known(sighting: Sighting) -> Option<Option<Leader>> {
    match sighting.view {
        View::Led(leader) => Some(Some(leader)),
        View::Vacant => Some(None),
        View::Unknown => None,
    }
}

/// Tells of every sighting of an election for as long as somebody listens.
async fn follow(
    elector: Elector,
    election: ElectionName,
    tell: mpsc::UnboundedSender<Event>,
    event: impl Fn(Sighting) -> Event,
) {
    loop {
        match elector.observe(election.as_str()).await {
            Ok(mut observer) => {
                while let Some(sighting) = observer.changed().await {
                    if tell.send(event(sighting)).is_err() {
                        return;
                    }
                }
                // The elector was closed.
                return;
            }
            Err(Error::Closed) => return,
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::ledger::Refusal;

    use super::*;

    /// A participant that was banned from its seat asked for it as fast as the store refused it.
    #[test]
    fn what_was_refused_is_asked_for_again_after_a_pause() {
        let election = ElectionName::new("orders/seat/0").expect("a name");
        let candidate = CandidateId::new("host-a").expect("a name");
        let refused = Error::Refused(Refusal::Banned { election, candidate });
        let now = Moment::from_nanos(1);
        assert_eq!(Claim::after(&refused, now).displaced(), Some(now + GIVE_WAY));
    }
}
