//! `spawn_blocking` for services and jobs, and a job's drain timeout.

use core::{future::pending, time::Duration};
use std::sync::mpsc::{Sender, channel};

use tenure::{
    Elector, Error, Lead,
    blocking::stop_asked_within,
    testing,
    work::{RunReason, RunResult},
};
use tenure_test_support::assert_safe;
use tokio::{
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
    time::sleep,
};

use super::{
    HOUR, elector, events_until,
    scheduled::{SECOND, every, wait_for_job},
    tasks::spawn_idle,
    with_timeout,
};

/// A call of the work, which blocks until this is dropped.
struct Call {
    lead: Lead,
    _finish: Sender<()>,
}

fn blocked_work() -> (impl Fn(Lead) -> Result<(), Error>, UnboundedReceiver<Call>) {
    let (calls_tx, calls) = unbounded_channel();
    let work = move |lead| {
        let (finish, finished) = channel();
        _ = calls_tx.send(Call { lead, _finish: finish });
        _ = finished.recv();
        Ok(())
    };
    (work, calls)
}

async fn first_result(elector: &Elector) -> (RunResult, Option<RunReason>) {
    let job = wait_for_job(elector, |job| job.last_finished().is_some()).await;
    (job.runs()[0].result, job.runs()[0].reason)
}

/// Regression: at a deploy, the successor overlapped the thread for 7 s.
#[tokio::test]
async fn every_orderly_stop_reaches_the_thread_and_the_successor_waits_for_it() {
    for (kind, reason) in [
        ("service", "shutdown"),
        ("service", "handover"),
        ("service", "exit"),
        ("job", "shutdown"),
        ("job", "handover"),
        ("job", "exit"),
        ("job", "limit"),
    ] {
        let store = format!("thread-{kind}-{reason}");
        let (one, two) = (elector(&store).await, elector(&store).await);
        let (work, mut calls) = blocked_work();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let task = {
            let _context = runtime.enter();
            let candidate = one.candidate("e", "a").grace(SECOND / 10);
            if kind == "service" {
                candidate.spawn_blocking(work)
            } else {
                let job = candidate.job().once_per(SECOND).drain_timeout(Duration::ZERO);
                let limit = if reason == "limit" { SECOND } else { HOUR };
                job.time_limit(limit).spawn_blocking(move |run| work(run.lead))
            }
        };
        drop(one);
        let (exit, exited) = channel::<()>();
        std::thread::spawn(move || (exited.recv(), drop(runtime)));
        let call = with_timeout(calls.recv()).await.unwrap();
        let mut events = two.events();
        let (_standby, mut leads) = spawn_idle(&two, "b");
        events_until(&mut events, "waiting").await;
        let stop = (reason == "shutdown").then(|| tokio::spawn(task.unwrap().stop()));
        match reason {
            "handover" => _ = two.election("e").ask_handover(None).await.unwrap(),
            "exit" => drop(exit),
            _ => {}
        }
        with_timeout(call.lead.lost()).await;
        assert!(call.lead.is_stop_asked() && call.lead.check().is_err());
        sleep(SECOND / 3).await;
        assert_safe!(leads.is_empty(), "{store}: the successor overlaps the thread");
        assert!(stop.is_none_or(|stop| !stop.is_finished()), "{store}");
        drop(call);
        with_timeout(leads.recv()).await.unwrap();
        assert!(two.job("e").await.unwrap().is_none_or(|job| job.last_success().is_none()));
    }
}

#[tokio::test]
async fn last_step_passes_its_check_by_default() {
    let (checks_tx, mut checks) = unbounded_channel();
    let task = elector("last-step").await.candidate("e", "a").spawn_blocking(move |lead| {
        checks_tx.send(!stop_asked_within(&lead, Duration::ZERO))?;
        assert!(stop_asked_within(&lead, HOUR));
        std::thread::sleep(SECOND / 5);
        checks_tx.send(lead.check().is_ok())
    });
    assert_eq!(with_timeout(checks.recv()).await, Some(true));
    with_timeout(task.unwrap().stop()).await;
    assert_eq!(checks.try_recv(), Ok(true));
}

#[tokio::test]
async fn service_comes_back_after_a_panic_an_error_and_a_loss() {
    let elector = elector("thread-returns").await;
    let ((work, mut calls), mut count) = (blocked_work(), 0);
    let _task = elector.candidate("e", "a").spawn_blocking(move |lead| {
        count += 1;
        assert!(count != 1, "out of range");
        if count == 2 { Err(Error::Left) } else { work(lead) }
    });
    let call = with_timeout(calls.recv()).await.unwrap();
    testing::lose_lease(&elector).await.unwrap();
    sleep(SECOND / 3).await;
    assert!(elector.lead_of("e").is_none(), "it leads although its thread is busy");
    assert_eq!(call.lead.check().unwrap_err().loss, tenure::Loss::SessionGone);
    drop(call);
    assert!(with_timeout(calls.recv()).await.unwrap().lead.check().is_ok());
}

#[tokio::test]
async fn hung_thread_is_replaced_after_a_stall_also_during_a_shutdown() {
    for is_stopping in [false, true] {
        let store = format!("thread-hangs-{is_stopping}");
        let one =
            Elector::builder().ttl(2 * SECOND).connect(&format!("mem://{store}")).await.unwrap();
        let (work, mut calls) = blocked_work();
        let candidate = one.candidate("e", "a").grace(Duration::ZERO).stall_after(SECOND);
        let task = candidate.spawn_blocking(work).unwrap();
        let call = with_timeout(calls.recv()).await.unwrap();
        let _stop = is_stopping.then(|| tokio::spawn(task.stop()));
        let (_standby, mut leads) = spawn_idle(&elector(&store).await, "b");
        with_timeout(leads.recv()).await.unwrap();
        assert_safe!(call.lead.check().is_err());
    }
}

#[tokio::test]
async fn job_that_outlasts_its_lease_succeeds_unless_a_check_has_failed() {
    for (checks, expected) in [(false, RunResult::Succeeded), (true, RunResult::Lost)] {
        let elector = elector(&format!("thread-outlasts-{checks}")).await;
        let (work, mut calls) = blocked_work();
        let _task = every(SECOND, &elector, "a").spawn_blocking(move |run| work(run.lead));
        let call = with_timeout(calls.recv()).await.unwrap();
        testing::lose_lease(&elector).await.unwrap();
        sleep(SECOND / 5).await;
        assert!(!checks || call.lead.check().is_err());
        drop(call);
        with_timeout(calls.recv()).await;
        assert_eq!(first_result(&elector).await.0, expected);
    }
}

/// Regression: a long run heard nothing of a shutdown, and was lost when its process was killed.
#[tokio::test(flavor = "multi_thread")]
async fn drain_timeout_interrupts_only_a_run_that_sees_it_or_outlasts_its_grace() {
    let interrupted = (RunResult::Failed(None), Some(RunReason::Interrupted));
    for (body, timeout, expected) in [
        ("finishes", HOUR, (RunResult::Succeeded, None)),
        ("finishes", Duration::ZERO, (RunResult::Succeeded, None)),
        ("listens", SECOND / 5, interrupted),
        ("blocks", SECOND / 5, interrupted),
        ("hangs", SECOND / 5, interrupted),
    ] {
        let elector = elector(&format!("drain-{body}-{timeout:?}")).await;
        let (started_tx, mut started) = unbounded_channel();
        let job = elector.candidate("e", "a").grace(2 * SECOND).job().once_per(SECOND);
        let task = job.drain_timeout(timeout).spawn(move |run| {
            let result = started_tx.send(());
            async move {
                match body {
                    "finishes" => sleep(SECOND / 2).await,
                    "listens" => run.lead.stop_asked().await,
                    "blocks" => tokio::task::block_in_place(|| {
                        _ = stop_asked_within(&run.lead, 60 * SECOND);
                    }),
                    _ => pending().await,
                }
                result
            }
        });
        with_timeout(started.recv()).await;
        with_timeout(task.unwrap().stop()).await;
        assert_eq!(first_result(&elector).await, expected, "{body}");
    }
}
