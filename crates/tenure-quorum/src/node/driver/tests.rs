//! A driver that takes in only what it is given here.

use core::time::Duration;
use tempfile::TempDir;
use tenure_core::{NodeName, RequestId, SessionId, ledger::Command, timing::Ttl};
use tenure_replica::Wish;
use tokio::sync::mpsc::unbounded_channel;

use super::{Control, Driver, Happening};
use crate::{
    clock,
    node::{Life, NodeConfig, Start, Voice, begin},
    transport::{LocalClient, TransportEvent, local_pair},
    wire::{ClientFrame, NodeFrame, Question},
};

/// A lone founder that never hears that its first write is done: it has no quorum, and does not
/// know.
struct Scene {
    driver: Box<Driver>,
    /// The driver's key of the client.
    client: u64,
    there: LocalClient,
    _directory: TempDir,
}

impl Scene {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let name = NodeName::new("a").unwrap();
        let peers = vec![(name.clone(), String::from("127.0.0.1:1"))];
        let start = Start::Found { peers, cluster: None };
        let listen = String::from("127.0.0.1:0");
        let config = NodeConfig::new(name, directory.path().join("a"), listen, start);
        let voice = Voice {
            notices: unbounded_channel().0,
            commits: unbounded_channel().0,
            outside: Default::default(),
        };
        let mut driver = match begin(config, &voice).await.unwrap() {
            Life::Replica(driver) => driver,
            Life::Member(_) => panic!("a founder keeps the log"),
        };
        let (there, ends) = local_pair(driver.transport.identity().incarnation);
        driver.transport.attach(ends);
        let event = driver.inbox.next().await.unwrap();
        let TransportEvent::ClientUp { client, .. } = &event else { panic!("{event:?}") };
        let client = *client;
        driver.on_transport(event);
        Self { driver, client, there, _directory: directory }
    }

    fn asks(&mut self, number: u64, question: Question) {
        self.driver.on_question(self.client, ClientFrame { number, question });
    }

    /// What happens next of itself.
    async fn happening(&mut self) -> Happening {
        let driver = &mut *self.driver;
        driver.alarm.set(driver.replica.next_deadline()).unwrap();
        tokio::select! {
            Some(event) = driver.disk_events.recv() => Happening::Disk(event),
            () = driver.alarm.rings() => Happening::Time,
        }
    }

    fn heard(&mut self) -> Vec<NodeFrame> {
        self.driver.voter.outlet().flush();
        std::iter::from_fn(|| self.there.frames.try_recv().ok()).collect()
    }
}

/// Each that came cost the node a look at all that were there.
#[tokio::test]
async fn the_replica_hears_once_of_relays_that_come_one_after_another() {
    let mut scene = Scene::new().await;
    let driver = &mut scene.driver;
    let now = clock::moment();
    assert_eq!(driver.next_members(), None);
    driver.members_changed = true;
    driver.tell_members(now);
    assert_eq!(driver.next_members(), None);
    driver.members_changed = true;
    driver.tell_members(now);
    let next = driver.next_members().unwrap();
    assert!(next > now);
    driver.tell_members(next);
    assert_eq!(driver.next_members(), None);
}

/// Regression: the node read nothing else, and did not hear that it was to end, before all
/// questions had their answers.
#[tokio::test]
async fn a_node_reads_on_and_can_be_ended_while_clients_ask_very_much() {
    const QUESTIONS: usize = 1000;
    let Scene { mut driver, mut there, _directory, .. } = Scene::new().await;
    for number in 0..QUESTIONS as u64 {
        there.questions.try_send(ClientFrame { number, question: Question::Ping }).unwrap();
    }
    while driver.inbox.waiting() < QUESTIONS {
        tokio::task::yield_now().await;
    }
    let (orders, mut ordered) = unbounded_channel();
    // Like all that reads from a connection, this waits for the thread.
    let order = tokio::spawn(async move { orders.send(Control::Stop) });
    driver.run(&mut ordered).await;
    order.await.unwrap().unwrap();
    let answered = std::iter::from_fn(|| there.frames.try_recv().ok()).count();
    assert!((1..QUESTIONS).contains(&answered), "{answered}");
}

/// Regression: what follows from a write waited until the node had dealt with all questions, or for
/// five milliseconds, at each step between the death of a leader and the word to the next one.
#[tokio::test]
async fn what_follows_from_a_write_does_not_wait_until_a_crowd_was_answered() {
    const CROWD: usize = 100;
    let mut scene = Scene::new().await;
    let process = scene.there.process;
    let (session, request) = (SessionId { process, number: 1 }, RequestId { process, number: 1 });
    let ttl = Ttl::new(Duration::from_secs(5)).unwrap();
    let open = Wish::Command(Command::OpenSession { session, ttl, supersedes: None });
    scene.asks(0, Question::Wish { request, wish: open });
    let is_outcome = |frame: &NodeFrame| matches!(frame, NodeFrame::Answer { number: 0, .. });
    let heard = loop {
        for number in 1..=CROWD as u64 {
            let question = ClientFrame { number, question: Question::Ping };
            scene.there.questions.try_send(question).unwrap();
        }
        while scene.driver.inbox.waiting() < CROWD {
            tokio::task::yield_now().await;
        }
        let happening = scene.happening().await;
        scene.driver.turn(happening);
        let heard = scene.heard();
        if heard.iter().any(is_outcome) {
            break heard;
        }
    };
    assert!(is_outcome(&heard[0]) && heard.len() > 1, "{heard:?}");
}

/// With a crowd before it, a node carries out twice in one turn. When the founders could not be written
/// down, all that had to wait for that left the second time.
#[tokio::test]
async fn nothing_leaves_a_node_that_must_stop() {
    let mut scene = Scene::new().await;
    scene.driver.stop = Some(Some(String::from("the disk is full")));
    scene.asks(1, Question::TransferQuorum { to: None });
    scene.driver.carry_out();
    let heard = scene.heard();
    assert!(heard.is_empty(), "{heard:?}");
}

/// A quorum leader that was only asked how elections stand sent no heartbeat.
#[tokio::test]
async fn time_passes_for_a_node_that_has_only_questions_to_answer() {
    let mut scene = Scene::new().await;
    let due = scene.driver.replica.next_deadline();
    while clock::moment() < due {
        scene.driver.alarm.set(due).unwrap();
        scene.driver.alarm.rings().await;
    }
    let question = ClientFrame { number: 1, question: Question::Ping };
    scene.there.questions.send(question).await.unwrap();
    let event = scene.driver.inbox.next().await.unwrap();
    scene.driver.turn(Happening::Transport(event));
    assert!(scene.driver.replica.next_deadline() > due);
}
