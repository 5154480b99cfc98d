//! Work that has seen a stop has not finished. The bodies here block, so they cannot be dropped first.

use core::{
    future::{pending, ready},
    time::Duration,
};

use tenure::{
    Elector, Error, Lead,
    blocking::{lost_within, wait},
    job::JobOutcome,
    testing,
};
use tokio::{sync::mpsc::unbounded_channel, task::block_in_place, time::sleep};

use super::{HOUR, elector, tasks::spawn_idle, with_timeout};

const STEP: Duration = Duration::from_millis(20);

type Look = fn(&Elector, &Lead);

/// How work can learn of a loss, and whether it then has.
const LOOKS: [(&str, Look, bool); 6] = [
    ("check", |_, lead| assert!(lead.check().is_err()), true),
    ("stop", |_, lead| assert!(lead.is_stop_asked()), true),
    ("lost", |_, lead| assert!(lost_within(lead, HOUR).is_some()), true),
    ("protect", |_, lead| assert!(wait(lead.protect(ready(()))).is_err()), true),
    ("lookup", |elector, _| assert!(elector.lead_of("e").is_none()), true),
    ("unaware", |_, _| {}, false),
];

/// Returns a body that loses its lease in its first call, while a handler checks. It counts its calls.
fn loses_once(elector: &Elector, look: Look) -> impl FnMut(&Lead) -> u32 + use<> {
    let (elector, mut calls) = (elector.clone(), 0);
    move |lead| {
        calls += 1;
        if calls == 1 {
            let handler = std::thread::scope(|it| it.spawn(|| elector.lead_of("e")).join());
            wait(testing::lose_lease(&elector)).unwrap();
            assert!(handler.unwrap().unwrap().check().is_err());
            look(&elector, lead);
        }
        calls
    }
}

/// Regression: each outage retired one instance for good.
#[tokio::test]
async fn spawned_service_contends_again_whether_or_not_it_has_seen_the_loss() {
    for (name, look, _) in LOOKS {
        let elector = elector(&format!("spawn-{name}")).await;
        let (calls_tx, mut calls) = unbounded_channel();
        let mut own = Some(loses_once(&elector, look));
        let _task = elector.candidate("e", "a").spawn(move |lead| {
            let (body, calls_tx) = (own.take(), calls_tx.clone());
            async move { calls_tx.send(body.map_or(2, |mut body| body(&lead))) }
        });
        // The second call returns unprompted, which ends the task.
        for expected in [Some(1), Some(2), None] {
            assert_eq!(with_timeout(calls.recv()).await, expected, "{name}");
        }
    }
}

#[tokio::test]
async fn run_repeats_a_service_that_has_seen_the_loss_but_returns_a_locks_result() {
    for (name, look, has_seen) in LOOKS {
        for is_service in [true, false] {
            let elector = elector(&format!("run-{name}-{is_service}")).await;
            let repeats = if is_service { has_seen } else { name == "stop" };
            // A lock that has not seen the loss fails.
            let expected = (is_service || has_seen).then_some(1 + u32::from(repeats));

            let body = &std::sync::Mutex::new(loses_once(&elector, look));
            let candidate = elector.candidate("e", "a").service(is_service);
            let calls =
                candidate.run(|lead| async move { Ok::<_, Error>(body.lock().unwrap()(&lead)) });
            assert_eq!(with_timeout(calls).await.ok(), expected, "{name} {is_service}");

            let mut body = loses_once(&elector, look);
            let candidate = tenure::blocking::Elector::from(elector).candidate("e", "a");
            let calls = candidate.service(is_service).run(|lead| Ok::<_, Error>(body(lead)));
            assert_eq!(calls.ok(), expected, "blocking {name} {is_service}");
        }
    }
}

/// Regression: half a job was recorded as a success.
#[tokio::test]
async fn job_that_has_seen_the_loss_has_not_succeeded() {
    for (name, look, has_seen) in LOOKS {
        let elector = elector(&format!("job-{name}")).await;
        let mut body = loses_once(&elector, look);
        let job = elector.candidate("e", "a").job().once_for("v1");
        let outcome = job.run(|run| ready(Ok::<_, ()>(body(&run.lead)))).await.unwrap();
        let expected = if has_seen { JobOutcome::Lost } else { JobOutcome::Succeeded(1) };
        assert_eq!(outcome, expected, "{name}");
    }
}

#[tokio::test]
async fn job_that_has_seen_a_handover_has_not_succeeded() {
    let looks: [fn(&Lead); 2] =
        [|it| wait(it.handover_asked()), |it| assert!(it.is_handover_asked())];
    for (number, look) in looks.into_iter().enumerate() {
        let store = format!("job-handover-{number}");
        let (one, two) = (elector(&store).await, elector(&store).await);
        let outcome = one.candidate("e", "a").job().run(|run| {
            let _standby = two.candidate("e", "b").start().unwrap();
            wait(one.election("e").ask_handover(None)).unwrap();
            look(&run.lead);
            ready(Ok::<_, ()>(()))
        });
        assert_eq!(outcome.await.unwrap(), JobOutcome::Interrupted);
    }
}

/// Regression: only the task that the work blocked could pass the request on.
#[tokio::test(flavor = "multi_thread")]
async fn stop_reaches_a_service_that_never_yields() {
    let (started_tx, mut started) = unbounded_channel();
    let task = elector("never-yields").await.candidate("e", "a").spawn(move |lead| {
        let started = started_tx.clone();
        async move {
            while !lead.is_stop_asked() && started.send(()).is_ok() {
                block_in_place(|| std::thread::sleep(STEP));
            }
            Ok::<_, Error>(())
        }
    });
    with_timeout(started.recv()).await;
    with_timeout(task.unwrap().stop()).await;
}

async fn keep_checking(elector: Elector) -> Result<(), Error> {
    loop {
        _ = elector.lead_of("e").map(|lead| lead.check());
        sleep(STEP).await;
    }
}

/// Regression: a health endpoint kept hung work in the lead. Then work was dropped that left all its
/// checks to other tasks.
#[tokio::test]
async fn once_the_work_has_checked_only_its_own_checks_are_progress() {
    for (own_checks, is_replaced) in [(0, false), (1, true), (usize::MAX, false)] {
        let store = format!("progress-{own_checks}");
        let one = elector(&store).await;
        tokio::spawn(keep_checking(one.clone()));
        let (started_tx, mut started) = unbounded_channel();
        let _task = one.candidate("e", "a").stall_after(50 * STEP).spawn(move |_| {
            started_tx.send(()).unwrap();
            let one = one.clone();
            async move {
                for _ in 0..own_checks {
                    _ = one.lead_of("e").map(|lead| lead.check());
                    sleep(STEP).await;
                }
                pending::<Result<(), Error>>().await
            }
        });
        with_timeout(started.recv()).await;
        let (_standby, leads) = spawn_idle(&elector(&store).await, "b");
        sleep(150 * STEP).await;
        assert_eq!(!leads.is_empty(), is_replaced, "{own_checks} checks");
    }
}

#[tokio::test]
async fn work_that_looks_up_its_own_tenure_makes_progress() {
    let elector = &elector("lookups").await;
    let candidate = |name| elector.candidate(name, "a").stall_after(50 * STEP);
    let work = async |lead: Option<Lead>| {
        for _ in 0..100 {
            lead.as_ref().unwrap().check()?;
            sleep(STEP).await;
        }
        Ok::<_, Error>(())
    };
    let held = async {
        let mut campaign = candidate("held").start()?;
        let _leadership = campaign.elected().await?;
        work(elector.lead_of("held")).await
    };
    let early = candidate("early").lock(HOUR, |_| work(elector.lead_of("early")));
    let nested = candidate("outer").lock(HOUR, |_| {
        elector.candidate("inner", "a").lock(HOUR, |_| work(elector.lead_of("outer")))
    });
    tokio::try_join!(held, early, nested).unwrap();
}

/// The release ends the helper's wait, after the work has finished.
#[test]
fn helper_that_outlives_a_service_does_not_interrupt_it() {
    let elector = tenure::blocking::Elector::from(wait(elector("helper")));
    for _ in 0..200 {
        let helper = elector.candidate("e", "a").service(true).run(|lead| {
            let lead = lead.clone();
            let helper = std::thread::spawn(move || lost_within(&lead, HOUR));
            std::thread::sleep(STEP / 10);
            Ok::<_, Error>(helper)
        });
        assert!(helper.unwrap().join().unwrap().is_some());
    }
}

#[tokio::test]
async fn job_whose_subtask_has_seen_a_handover_has_not_succeeded() {
    let (one, two) = (elector("subtask").await, elector("subtask").await);
    let outcome = one.candidate("e", "a").grace(HOUR).job().run(|_| {
        let (one, two) = (one.clone(), two.clone());
        tokio::spawn(async move {
            let _standby = two.candidate("e", "b").start().unwrap();
            one.election("e").ask_handover(None).await.unwrap();
            one.lead_of("e").unwrap().handover_asked().await;
            sleep(STEP).await;
        })
    });
    assert!(matches!(outcome.await, Ok(JobOutcome::Interrupted)));
}
