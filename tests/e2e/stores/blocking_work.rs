//! Takes three Rust instances with a blocking service and job through a deploy, an eviction and two outages.

use std::{
    sync::{Arc, Mutex},
    thread::sleep,
    time::Duration,
};

use rustix::process::Signal;
use tenure::{Elector, Error, Lead, Task, work::RunResult};
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe,
    servers::{Postgres, Redis},
};
use tokio::runtime::Runtime;

const STEP: Duration = Duration::from_millis(300);
const NAMES: [&str; 2] = ["service", "job"];

/// Every call of the work, and whether it still runs. None finishes before it is stopped.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<(Lead, bool)>>>);

impl Calls {
    fn work(&self, lead: &Lead) {
        let index = {
            let mut calls = self.0.lock().unwrap();
            calls.push((lead.clone(), true));
            calls.len() - 1
        };
        while lead.check().is_ok() {
            sleep(STEP);
        }
        sleep(STEP);
        self.0.lock().unwrap()[index].1 = false;
    }

    fn running(&self, name: &str) -> Vec<Lead> {
        let calls = self.0.lock().unwrap();
        let running = calls.iter().filter(|(lead, runs)| *runs && lead.election().as_str() == name);
        running.map(|(lead, _)| lead.clone()).collect()
    }

    fn wait_for_both(&self, after: &str) {
        let leads = |name: &str| self.running(name).iter().any(|it| it.remaining().is_some());
        wait_until(&format!("both after {after}"), || NAMES.into_iter().all(leads));
    }
}

async fn start(url: &str, id: &str, calls: &Calls) -> [Task; 2] {
    let elector = Elector::builder().connect_in_background(url).await.unwrap();
    let [service, job] = NAMES.map(|name| elector.candidate(name, id).grace(STEP));
    let job = job.job().once_per(Duration::from_secs(2)).drain_timeout(STEP);
    let calls = calls.clone();
    let work = move |lead| {
        calls.work(&lead);
        Ok::<_, Error>(())
    };
    [service.spawn_blocking(work.clone()), job.spawn_blocking(move |run| work(run.lead))]
        .map(Result::unwrap)
}

fn check(url: &str, mut set_available: impl FnMut(bool)) {
    let (runtime, calls) = (Runtime::new().unwrap(), Calls::default());
    let start = |id| runtime.block_on(start(url, id, &calls));
    let old = ["a", "b", "c"].map(start);
    let operator = runtime.block_on(Elector::builder().wait_for_store(true).connect(url)).unwrap();
    let assert_no_success = || {
        let job = runtime.block_on(operator.job("job")).unwrap().unwrap();
        assert_safe!(job.last_success().is_none(), "{job:?}");
        assert!(job.runs().iter().any(|run| run.result != RunResult::Running), "{job:?}");
    };

    for (tasks, id) in old.into_iter().zip(["d", "e", "f"]) {
        calls.wait_for_both("a start");
        let _detached = start(id);
        let stops = tasks.map(|task| runtime.spawn(task.stop()));
        wait_until("the shutdown", || {
            // A stall of the machine can expire a lease, and a thread then overlaps its successor.
            assert!(NAMES.iter().all(|name| calls.running(name).len() <= 1), "an overlap");
            stops.iter().all(tokio::task::JoinHandle::is_finished)
        });
    }
    calls.wait_for_both("the deploy");
    assert_no_success();

    for name in NAMES {
        let evicted = runtime.block_on(operator.election(name).evict()).unwrap();
        wait_until("a successor", || calls.running(name).iter().any(|it| it.token() > evicted));
    }
    for _ in 0..2 {
        set_available(false);
        wait_until("the loss", || NAMES.iter().all(|name| calls.running(name).is_empty()));
        set_available(true);
        calls.wait_for_both("an outage");
    }
    wait_until("the operator's connection", || runtime.block_on(operator.job("job")).is_ok());
    assert_no_success();
}

#[test]
fn on_postgres() {
    let mut server = Postgres::start(&[]).unwrap();
    check(&server.url(), |is_up| if is_up { server.restart().unwrap() } else { server.stop() });
}

#[test]
fn on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    check(&server.url(), |is_up| server.signal(if is_up { Signal::CONT } else { Signal::STOP }));
}
