//! How work stops: with an error after a loss, on request, and when it hangs.

use core::{cell::Cell, future::pending, time::Duration};

use tenure::{
    CandidateId, Elector, Error, EventKind, Lead, Loss, Lost,
    blocking::{self, wait},
    testing,
};
use tenure_test_support::{assert_safe, assert_safe_eq, safety::VIOLATION};
use tokio::sync::{mpsc::unbounded_channel, oneshot};

use super::{HOUR, become_leader, elector, events_until, with_timeout};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Fails after a loss in its first tenure, and succeeds in the next.
fn fails_once(elector: &Elector, calls: &Cell<u32>) -> Result<u32, Failure> {
    calls.set(calls.get() + 1);
    if calls.get() > 1 {
        return Ok(calls.get());
    }
    wait(testing::lose_lease(elector))?;
    Err("sent twice".into())
}

/// Regression: the error was silently dropped.
#[test]
fn error_after_loss_goes_to_hook_or_log() {
    for use_blocking_api in [false, true] {
        let elector = wait(elector("late-error"));
        let calls = Cell::new(0);
        let mut events = elector.events();
        let blocking_elector = blocking::Elector::from(elector.clone());
        let work = || fails_once(&elector, &calls);
        let result = if use_blocking_api {
            blocking_elector.candidate("e", "a").run(|_| work())
        } else {
            wait(elector.candidate("e", "a").run(|_| async { work() }))
        };
        assert_eq!(result.unwrap(), 2);

        calls.set(0);
        let hook = |lost: Lost, error: Option<Failure>| {
            assert_eq!(lost.loss, Loss::SessionGone);
            error.map_or(Ok(()), Err)
        };
        let result = if use_blocking_api {
            blocking_elector.candidate("e", "a").on_lost(hook).run(|_| work())
        } else {
            wait(elector.candidate("e", "a").on_lost(hook).run(|_| async { work() }))
        };
        assert_eq!(result.unwrap_err().to_string(), "sent twice");

        elector.close();
        let kinds = core::iter::from_fn(|| wait(events.next())).map(|event| event.kind);
        let dropped = kinds.filter(|kind| matches!(kind, EventKind::ErrorDropped { .. }));
        assert_eq!(dropped.count(), 1);
    }
}

#[tokio::test]
async fn hook_is_called_when_loss_cancels_the_work() {
    let elector = elector("dropped-work").await;
    let candidate = elector.candidate("e", "a").on_lost(|lost, error: Option<Error>| {
        assert!(error.is_none());
        Err(lost.into())
    });
    let run = candidate.run(|_| async {
        elector.election("e").evict().await?;
        pending::<Result<(), Error>>().await
    });
    assert!(matches!(with_timeout(run).await, Err(Error::Lost(Lost { loss: Loss::Evicted, .. }))));
}

/// Regression: every SIGTERM waited for the full grace period.
#[tokio::test]
async fn interrupted_work_contends_again_unless_shutting_down() {
    let one = elector("gives-way").await;
    let two = elector("gives-way").await;
    let (stop, on_stop) = oneshot::channel::<()>();
    let (started, mut on_started) = unbounded_channel();
    let run = tokio::spawn(one.candidate("e", "one").grace(HOUR).run_until(on_stop, move |lead| {
        started.send(()).unwrap();
        async move {
            lead.stop_asked().await;
            Ok::<_, Error>(lead.check()?)
        }
    }));
    with_timeout(on_started.recv()).await;
    let mut second = two.candidate("e", "two").start().unwrap();
    let first = two.election("e").ask_handover(None).await.unwrap();
    with_timeout(second.elected()).await.unwrap().resign();
    with_timeout(on_started.recv()).await.unwrap();
    stop.send(()).unwrap();
    assert_safe!(with_timeout(run).await.unwrap().unwrap().unwrap() > first);
    assert!(two.leader("e").await.unwrap().view.leader().is_none());
}

#[tokio::test]
async fn partition_work_is_asked_to_stop_on_reassignment() {
    let (started, mut on_started) = unbounded_channel();
    let join = |elector: Elector, id: &'static str| {
        let participant = elector.partitions("p", 2).unwrap().participant(id).unwrap();
        let started = started.clone();
        let participant = participant.settle(Duration::from_millis(50)).grace(HOUR);
        tokio::spawn(participant.run(move |_, lead| {
            let _ = started.send(id);
            async move {
                lead.stop_asked().await;
                Ok::<_, Error>(())
            }
        }))
    };
    let _one = join(elector("moves").await, "one");
    for _ in 0..2 {
        assert_eq!(with_timeout(on_started.recv()).await, Some("one"));
    }
    let _two = join(elector("moves").await, "two");
    assert_eq!(with_timeout(on_started.recv()).await, Some("two"));
}

#[tokio::test]
async fn stalled_async_work_is_dropped_and_restarted() {
    let elector = elector("hangs").await;
    let mut events = elector.events();
    let mut calls = 0;
    let candidate = elector.candidate("e", "a").stall_after(Duration::from_millis(300));
    let run = candidate.run(|_| {
        calls += 1;
        async move { if calls == 1 { pending().await } else { Ok::<_, Error>(calls) } }
    });
    assert_eq!(with_timeout(run).await.unwrap(), 2);
    assert_eq!(events_until(&mut events, "left").await, ["elected", "stalled", "left"]);
}

#[tokio::test]
async fn stalled_thread_is_replaced_after_its_lease() {
    let limit = Duration::from_secs(1);
    let one = Elector::builder().ttl(2 * limit).connect("mem://hung").await.unwrap();
    let mut first = one.candidate("e", "one").stall_after(limit).start().unwrap();
    let hung = with_timeout(first.elected()).await.unwrap();
    // Checks keep it leading for longer than the limit.
    for _ in 0..30 {
        hung.check().unwrap();
        tokio::time::sleep(limit / 20).await;
    }
    let _next = become_leader(&elector("hung").await, "two").await;
    assert_safe_eq!(hung.remaining(), None);
    assert_eq!(hung.check().expect_err(VIOLATION).loss, Loss::Expired);
    assert!(matches!(with_timeout(first.elected()).await, Err(Error::Left)));
}

/// Regression: a handle kept reporting the session's lease while another candidate led.
#[tokio::test]
async fn released_tenure_has_no_time_remaining() {
    let one = elector("released").await;
    let (_campaign, leadership) = become_leader(&one, "one").await;
    let lead = Lead::clone(&leadership);
    assert!(lead.remaining().is_some());
    drop(leadership);
    assert_safe_eq!(lead.remaining(), None);
}

/// Regression: 13 of 60 transfers went back to the previous leader.
#[tokio::test]
async fn file_store_transfer_does_not_return_to_sender() {
    if cfg!(not(has = "linux")) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let elector = async || Elector::builder().ttl(HOUR).connect(&url).await.unwrap();
    let one = elector().await;
    let two = elector().await;
    let (mut leader_campaign, mut leadership) = become_leader(&one, "one").await;
    let mut standby_campaign = two.candidate("e", "two").start().unwrap();
    for _ in 0..60 {
        let to = if leadership.candidate().as_str() == "one" { "two" } else { "one" };
        leadership.transfer(CandidateId::new(to).unwrap());
        leadership = tokio::select! {
            taken = with_timeout(standby_campaign.elected()) => taken.unwrap(),
            result = leader_campaign.elected() => panic!("the previous leader was re-elected: {result:?}"),
        };
        // A candidate that has not seen the other one lead backs off for half a TTL.
        let wait_for_new_leader = async |elector: &Elector| {
            let mut observer = elector.observe("e").await.unwrap();
            let token = |seen: tenure::Observation| seen.view.leader().map(|leader| leader.token);
            while token(with_timeout(observer.changed()).await.unwrap()) != Some(leadership.token())
            {
            }
        };
        tokio::join!(wait_for_new_leader(&one), wait_for_new_leader(&two));
        core::mem::swap(&mut leader_campaign, &mut standby_campaign);
    }
}

#[tokio::test]
async fn lead_takes_slots_only_while_leadership_exists() {
    let take = async |lead: Lead| Ok::<_, Error>((lead.take("1").await?, lead));
    let elector = elector("slots").await;
    let (taken, lead) = with_timeout(elector.candidate("e", "a").run(take)).await.unwrap();
    assert_eq!(taken, tenure::SlotOutcome::Ours);
    assert!(matches!(lead.take("2").await.expect_err(VIOLATION), Error::Lost(_)));
}
