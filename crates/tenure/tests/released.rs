//! A compile-only test of the released API. Never change the existing code.
//!
//! This file uses 0.1.0 as a program would, which covers type inference and auto traits. The
//! modules at its end are generated: each names every item that a release added.
#![allow(dead_code)] // nothing calls it

use core::{convert::Infallible, fmt::Debug, time::Duration};
use std::{error, io, os::fd::OwnedFd, path::Path};

use serde::{Serialize, de::DeserializeOwned};
use tenure::{
    Campaign, Candidate, CandidateId, Capabilities, ConnectError, Drift, Election, ElectionName,
    Elector, ElectorBuilder, Error, Family, Guarantee, Lead, Leader, Leadership, Loss, Lost,
    NameError, Observer, Participant, Refusal, Refusals, Revision, ShareAction, Shares, Sighting,
    Sightings, Slot, Standing, StoreError, Taken, Token, Ttl, TtlError, Value, View, blocking,
    fence::{self, object},
};
use tokio_stream::StreamExt;

const SECOND: Duration = Duration::from_secs(1);

/// Takes a value of exactly this type.
fn is<T>(_: T) {}

fn is_shared<T: Clone + Debug + Send + Sync + 'static>() {}
fn is_sent<T: Debug + Send + 'static>() {}
fn is_plain<T: Clone + Debug + PartialEq + Send + Sync + 'static>() {}
fn is_stored<T: Serialize + DeserializeOwned>() {}
fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
fn is_error<T: error::Error + Send + Sync + 'static>() {}

fn types() {
    is_shared::<(Elector, ElectorBuilder, Election, Candidate, Lead, Family, Participant)>();
    is_shared::<(blocking::Elector, blocking::Candidate)>();
    is_sent::<(Campaign, Leadership, Observer, Sightings, Refusals)>();
    is_sent::<(blocking::Campaign, blocking::Observer)>();
    is_plain::<(Capabilities, Guarantee, Slot, Standing, Taken, Loss, ShareAction)>();
    is_stored::<(CandidateId, ElectionName, Value, Token, Revision, Ttl, Drift)>();
    is_stored::<(Leader, View, Sighting, Standing, Refusal)>();
    is_unwind_safe::<(Lead, Leadership)>();
    is_error::<Error>();
    is_error::<Lost>();
    is_error::<NameError>();
    is_error::<TtlError>();
    is_error::<Refusal>();
    is_error::<StoreError>();
    is_error::<ConnectError>();
    is_error::<fence::Fenced>();
}

async fn connects(first: fn() -> io::Result<()>) -> Result<(), Error> {
    let builder: ElectorBuilder = Elector::builder().ttl(SECOND).adaptive_ttl(SECOND..=SECOND);
    let builder = builder.drift(Drift::default()).timeout(SECOND).local_proof(false);
    is::<Elector>(builder.only_looks(true).on_thread_start(first).connect("mem://a").await?);
    let elector = Elector::connect("mem://a").await?;
    is::<Capabilities>(elector.capabilities());
    is::<Duration>(elector.ttl());
    elector.set_ttl(SECOND..=SECOND)?;
    is::<io::Result<Option<OwnedFd>>>(elector.lock_of(&ElectionName::new("e")?));
    is::<Option<String>>(elector.refusals().next().await);
    elector.close();
    Ok(())
}

/// Since 0.1.8, `Backend::controls` exposes this trait, which the generated modules do not list.
async fn announces(
    controls: &dyn tenure_core::backend::Controls,
    announcement: tenure_core::backend::Announcement,
) -> Result<(), StoreError> {
    controls.announce(announcement).await
}

#[cfg(feature = "quorum")]
async fn connects_with_nodes(
    files: tenure_quorum::tls::Files,
    endpoints: Vec<tenure_quorum::client::Endpoint>,
    node: &tenure_quorum::node::Node,
) -> Result<(), Error> {
    let elector = Elector::builder().certificates(files).reach(endpoints).await?;
    is::<Option<&tenure_quorum::client::Client>>(elector.client());
    is::<Elector>(Elector::builder().on_node(node).await?);
    Ok(())
}

async fn observes(elector: &Elector) -> Result<(), Error> {
    let election: Election = elector.election("e");
    is::<&str>(election.name());
    is::<Sighting>(election.leader().await?);
    let mut observer: Observer = election.observe().await?;
    is::<Option<Sighting>>(observer.changed().await);
    let mut sightings: Sightings = elector.observe("e").await?.into_stream();
    while let Some(Sighting { view, revision, age, reason }) = sightings.next().await {
        is::<(Revision, Duration, Option<String>)>((revision, age, reason));
        is::<Option<&Leader>>(view.leader());
        let known = match view {
            View::Led(Leader { id, value, token, ttl, since: _ }) => Some((id, value, token, ttl)),
            View::Vacant | View::Unknown => None,
        };
        is::<Option<(CandidateId, Value, Token, Ttl)>>(known);
    }
    Ok(())
}

async fn leads(elector: &Elector) -> Result<(), Error> {
    let candidate: Candidate = elector.election("e").candidate("c").value("v").priority(1);
    let work = |lead: Lead| async move { Ok::<_, Error>(lead.check()?) };
    is::<Token>(candidate.rank(1).grace(SECOND).run(work).await?);
    let mut campaign: Campaign = elector.campaign("e", "c").start()?;
    is::<&ElectionName>(campaign.election());
    is::<Option<u32>>(campaign.position());
    let leadership: Leadership = campaign.elected().await?;
    is::<Lead>(leadership.lead());
    asks(&leadership).await?;
    let before = match leadership.take("2026-12-17").await? {
        Taken::Before(Slot { election, name, token }) => Some((election, name, token)),
        Taken::Ours => None,
    };
    is::<Option<(ElectionName, Value, Token)>>(before);
    leadership.transfer(CandidateId::new("d")?);
    campaign.elected().await?.hand_over();
    campaign.elected().await?.resign();
    campaign.withdraw(SECOND).await;
    Ok(())
}

async fn asks(lead: &Lead) -> Result<(), Lost> {
    is::<(&ElectionName, Token)>((lead.election(), lead.token()));
    is::<Token>(lead.check()?);
    is::<Option<Duration>>(lead.remaining());
    is::<Duration>(lead.ttl_other_than(lead.ttl()).await);
    is::<u8>(lead.protect(async { 7 }).await?);
    lead.handover_asked().await;
    is::<bool>(lead.is_handover_asked());
    let Lost { election, token, loss } = lead.lost().await;
    is::<(ElectionName, Token, &str)>((election, token, loss.as_str()));
    match loss {
        Loss::Expired | Loss::SessionGone | Loss::Evicted | Loss::Ended | Loss::Resigned => Ok(()),
    }
}

async fn shares(elector: &Elector) -> Result<u8, Error> {
    let family: Family = elector.partitions("f", 8)?;
    let participant = family.participant("p")?.weight(1).max(2).settle(SECOND).grace(SECOND);
    let mut shares: Shares = participant.clone().shares();
    let actions: Vec<ShareAction> = shares.next().await?;
    for action in actions {
        match action {
            ShareAction::Contend(partition) => is::<bool>(shares.granted(partition)),
            ShareAction::Leave(partition) => is::<u32>(partition),
            ShareAction::HandOver(partition, to) => {
                is::<Option<CandidateId>>(to);
                shares.ended(partition, false);
            }
            ShareAction::Wait(other, count) => is::<(CandidateId, Value)>((other, count)),
        }
    }
    shares.leave();
    shares.close().await;
    participant.run_until(async { 7 }, |_: u32, _: Lead| async { Ok::<_, Error>(()) }).await
}

async fn shares_for_good(participant: Participant) -> Result<Infallible, Error> {
    participant.run(|_: u32, _: Lead| async { Ok::<_, Error>(()) }).await
}

fn threads() -> Result<(), Error> {
    is::<blocking::Elector>(blocking::Elector::with(Elector::builder(), "mem://a")?);
    let elector = blocking::Elector::connect("mem://a")?;
    is::<(Capabilities, Sighting)>((elector.capabilities(), elector.leader("e")?));
    let mut observer: blocking::Observer = elector.observe("e")?;
    is::<(Option<Sighting>, Option<Sighting>)>((observer.changed(), Iterator::next(&mut observer)));
    let candidate = elector.candidate("e", "c").value("v").priority(1).rank(1);
    is::<Token>(candidate.clone().run(|lead: &Lead| Ok::<_, Error>(lead.check()?))?);
    let mut campaign: blocking::Campaign = candidate.start()?;
    let leadership: Leadership = campaign.elected()?;
    is::<Option<Lost>>(blocking::lost_within(&leadership, SECOND));
    is::<Option<Leadership>>(campaign.elected_within(SECOND)?);
    campaign.withdraw(SECOND);
    elector.close();
    Ok(())
}

struct Mark;

impl fence::Mark for Mark {
    type Error = io::Error;

    fn raise(&self, token: Token) -> io::Result<Token> {
        Ok(token)
    }
}

fn fences(token: Token, path: &Path) -> Result<(), Box<dyn error::Error>> {
    is::<(&str, &str)>((fence::POSTGRES, fence::REDIS));
    let gate = fence::Gate::default();
    gate.admit(token)?;
    is::<fence::Pass<'_>>(gate.enter(token)?);
    if let Err(fence::Fenced { presented, newest }) = gate.admit(gate.newest()) {
        is::<(Token, Token)>((presented, newest));
    }
    match fence::DurableGate::new(Mark).admit(token) {
        Ok(()) => {}
        Err(fence::NotAdmitted::Fenced(fenced)) => return Err(fenced.into()),
        Err(fence::NotAdmitted::Mark(error)) => return Err(error.into()),
    }
    is::<fence::FileMark>(fence::FileMark::open(path.to_owned())?);
    let gate = fence::FileGate::open(path)?.patience(SECOND);
    gate.admit(token)?;
    let pass: fence::FilePass<'_> = gate.enter(token)?;
    pass.bequeath()?;
    is::<Token>(gate.newest()?);
    Ok(())
}

struct Store;

impl fence::ObjectStore for Store {
    type Error = io::Error;

    async fn read(&self, _: &str) -> io::Result<Option<object::Object>> {
        Ok(Some(object::Object { version: String::from("1"), body: Vec::new() }))
    }

    async fn write(
        &self,
        _: &str,
        _: Vec<u8>,
        condition: object::Condition,
    ) -> io::Result<object::Written> {
        Ok(match condition {
            object::Condition::Absent => object::Written::Conflict,
            object::Condition::Version(_) => object::Written::Done,
        })
    }
}

async fn fences_objects(token: Token) -> Result<(), object::NotWritten<io::Error>> {
    let gate = fence::ObjectGate::new(Store);
    is::<Vec<u8>>(gate.claim("a", token).await?);
    gate.put("a", token, b"b").await?;
    is::<Vec<u8>>(gate.update("a", token, <[u8]>::to_vec).await?);
    let bytes = object::Sealed { token, write: "w", content: b"b" }.to_bytes();
    is::<Option<object::Sealed<'_>>>(object::Sealed::parse(&bytes));
    match object::decide(None, token, "w", <[u8]>::to_vec) {
        object::Step::Write(body, condition) => {
            is::<(Vec<u8>, object::Condition)>((body, condition));
            Ok(())
        }
        object::Step::Fenced(fenced) => Err(fenced.into()),
        object::Step::Foreign => Err(object::NotWritten::Foreign(String::from("a"))),
        object::Step::Done => Err(object::NotWritten::Contended(String::from("a"))),
    }
}

#[allow(deprecated)] // programs that were built with it still call it
fn frees_memory_last() {
    is::<io::Result<()>>(tenure::free_memory_last());
}

fn names_and_numbers() -> Result<(), Error> {
    is::<[usize; 3]>([ElectionName::MAX_BYTES, CandidateId::MAX_BYTES, Value::MAX_BYTES]);
    let election = "e".parse::<ElectionName>()?;
    let name = Value::new("v")?;
    is::<(&str, &str)>((election.as_str(), name.as_str()));
    let token = Token::from(Revision::new(7)).max(Token::new(Revision::new(7).get()));
    is::<u64>(token.get());
    is::<[Duration; 3]>([Ttl::MIN.get(), Ttl::MAX.get(), Ttl::new(SECOND)?.renew_interval()]);
    is::<Drift>(Drift::from_ppm(10_000).of_both_sides());
    let slot = Slot { election, name, token };
    is::<Option<Slot>>(Slot::from_text(&slot.election, &slot.to_text()));
    is::<Slot>(slot.clone().after(Some(slot)));
    is::<Standing>(Standing { eligible: true, priority: 0, rank: 0 });
    Ok(())
}

fn promises(of: &Capabilities, ttl: Ttl) -> String {
    is::<(Result<Ttl, Duration>, Duration)>((of.lease(ttl), of.worst_failover(ttl)));
    is::<Result<(), String>>(of.require("one-holder"));
    is::<[Duration; 3]>([of.shortest_ttl, of.ttl_step, of.expiry_delay]);
    is::<[&String; 2]>([&of.store, &of.expired_by]);
    is::<[bool; 3]>([of.queue, of.transfer, of.pads_leases]);
    is::<[bool; 2]>([&of.monotonic_token, &of.pushed].map(Guarantee::is_certain));
    match &of.one_holder {
        Guarantee::Yes => String::new(),
        Guarantee::If(why) | Guarantee::No(why) => why.clone(),
    }
}

/// Not exhaustive: later versions may add variants.
fn errors(error: Error) -> String {
    is::<bool>(error.is_retryable());
    match error {
        Error::Name(NameError::Empty { what }) => what.to_owned(),
        Error::Name(NameError::TooLong { what, length, max }) => format!("{what} {length} {max}"),
        Error::Name(NameError::Character { what, name, character }) => {
            format!("{what} {name} {character}")
        }
        Error::Ttl(TtlError { given }) => format!("{given:?}"),
        Error::TtlRange(error) => error.to_string(),
        Error::FixedTtl { store } => store,
        Error::TtlTooShort { store, given, shortest } => format!("{store} {given:?} {shortest:?}"),
        Error::Partitions { given, most } => format!("{given} {most}"),
        Error::Store(ConnectError::Url { what, why }) => what + &why,
        Error::Store(
            ConnectError::Unavailable { store, why } | ConnectError::Unusable { store, why },
        ) => store + &why,
        Error::Slot(StoreError::Unavailable { why } | StoreError::Refused { why }) => why,
        Error::Slot(StoreError::NoSession { session }) => session.to_string(),
        Error::Refused(refusal) => refused(&refusal),
        Error::Lost(lost) => lost.to_string(),
        Error::Thread(error) => error.to_string(),
        Error::Left | Error::Closed => String::new(),
        other => other.to_string(),
    }
}

fn refused(refusal: &Refusal) -> String {
    match refusal {
        Refusal::NoSession { .. }
        | Refusal::SessionUsed { .. }
        | Refusal::Overtaken { .. }
        | Refusal::NoElection { .. }
        | Refusal::NotCandidate { .. }
        | Refusal::NotLeader { .. }
        | Refusal::Leads { .. }
        | Refusal::TokenChanged { .. }
        | Refusal::Vacant { .. }
        | Refusal::DuplicateCandidate { .. }
        | Refusal::NoSuchCandidate { .. }
        | Refusal::NoSuccessor { .. }
        | Refusal::NothingReserved { .. }
        | Refusal::Banned { .. }
        | Refusal::InUse { .. }
        | Refusal::Limit { .. }
        | Refusal::Unsupported { .. }
        | Refusal::Member { .. }
        | Refusal::Later { .. } => refusal.to_string(),
    }
}

#[cfg(all(feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.0.rs"]
mod v0_1_0;

#[cfg(all(feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.1.rs"]
mod v0_1_1;

#[cfg(all(feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.2.rs"]
mod v0_1_2;

#[cfg(all(feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.3.rs"]
mod v0_1_3;

#[cfg(all(feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.4.rs"]
mod v0_1_4;

#[cfg(all(feature = "cron", feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.5.rs"]
mod v0_1_5;

#[cfg(all(feature = "cron", feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.6.rs"]
mod v0_1_6;

#[cfg(all(feature = "cron", feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.7.rs"]
mod v0_1_7;

#[cfg(all(feature = "cron", feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.8.rs"]
mod v0_1_8;

#[cfg(all(feature = "cron", feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.9.rs"]
mod v0_1_9;

#[cfg(all(feature = "cron", feature = "quorum", target_os = "linux"))]
#[allow(warnings, unused, deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
#[rustfmt::skip]
#[path = "released/released-0.1.10.rs"]
mod v0_1_10;
