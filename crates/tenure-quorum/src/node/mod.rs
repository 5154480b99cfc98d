//! A node of the quorum inside this process: disk, sockets and clocks around a replica.
//!
//! [`Node::start`] opens the data directory, binds the address, founds or joins a cluster and
//! then runs on a thread of its own, so that a blocked application cannot hold up the quorum.

mod alarm;
mod alone;
mod config;
mod connections;
mod disk;
mod driver;
mod error;
mod founders;
mod guests;
mod identity;
mod introduction;
mod member;
mod own_name;
mod strangers;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
};

use tenure_core::{ClusterId, Incarnation, NodeId, NodeName};
use tenure_protocol::server::Audience;
use tenure_replica::RaftRole;
use tokio::sync::{
    mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    oneshot,
};

pub use config::{NodeConfig, Start};
pub use error::NodeError;

use crate::{
    client::{Client, Connected},
    transport::{LocalClient, local_pair},
};
use connections::About;
use connections::Connections;
use driver::{Control, Driver};
use guests::Guests;
use identity::{Outfit, Seat};
use member::{Legacy, Member, RelayEnd};

/// What a node tells the program that runs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The node's part in the Raft group, the term or the quorum leader changed.
    Role {
        /// The node's part.
        role: RaftRole,
        /// The term.
        term: u64,
        /// The quorum leader.
        leader: Option<NodeId>,
    },
    /// The node has stopped. No reason is given when it was asked to.
    Stopped {
        /// Why, and what to do next.
        why: Option<String>,
    },
}

/// How a node speaks to the program that runs it.
#[derive(Debug, Clone)]
struct Voice {
    notices: UnboundedSender<Notice>,
    commits: UnboundedSender<u64>,
    outside: Arc<AtomicBool>,
}

impl Voice {
    /// The program that runs the node need not listen.
    fn say(&self, notice: Notice) {
        let _ = self.notices.send(notice);
    }

    /// The node stops, and will say why.
    fn ends(&self, outside: bool) {
        self.outside.store(outside, Ordering::Relaxed);
    }
}

/// A running node. Dropping it stops the node.
#[derive(Debug)]
pub struct Node {
    id: NodeId,
    cluster: ClusterId,
    address: String,
    socket: Option<String>,
    incarnation: Incarnation,
    control: UnboundedSender<Control>,
    notices: Option<UnboundedReceiver<Notice>>,
    commits: Option<UnboundedReceiver<u64>>,
    outside: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Node {
    /// Starts a node. Returns once it listens; whether it has found its quorum shows in its
    /// notices. Joining a cluster waits for the cluster to take it in.
    ///
    /// # Errors
    /// [`NodeError`] when the data directory, the address or the cluster cannot be used.
    pub async fn start(config: NodeConfig) -> Result<Self, NodeError> {
        let (notices_in, notices) = unbounded_channel();
        let (commits_in, commits) = unbounded_channel();
        let outside = Arc::default();
        let voice =
            Voice { notices: notices_in, commits: commits_in, outside: Arc::clone(&outside) };
        let (control, ordered) = unbounded_channel();
        let (ready, started) = oneshot::channel();
        let thread = std::thread::Builder::new()
            .name(String::from("tenure-node"))
            .spawn(move || {
                let first = config.on_thread_start.map_or(Ok(()), |first| first());
                let build = || tokio::runtime::Builder::new_current_thread().enable_all().build();
                match first.and_then(|()| build()) {
                    Ok(runtime) => runtime.block_on(live(config, voice, ready, ordered)),
                    Err(source) => {
                        let _ = ready.send(Err(NodeError::Thread { source }));
                    }
                }
            })
            .map_err(|source| NodeError::Thread { source })?;
        let about = started.await.map_err(|_| NodeError::Died)??;
        Ok(Self {
            id: about.id,
            cluster: about.cluster,
            incarnation: about.incarnation,
            address: about.address,
            socket: about.socket,
            control,
            notices: Some(notices),
            commits: Some(commits),
            outside,
            thread: Some(thread),
        })
    }

    /// The node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The node's cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Where the node listens, with the port that was really taken.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The node's unix socket.
    #[must_use]
    pub fn socket(&self) -> Option<&str> {
        self.socket.as_deref()
    }

    /// What the node tells the program; can be taken once.
    pub fn notices(&mut self) -> Option<UnboundedReceiver<Notice>> {
        self.notices.take()
    }

    /// The terms in which the node was elected quorum leader, each as soon as it has committed its
    /// first entry; can be taken once.
    pub fn commits(&mut self) -> Option<UnboundedReceiver<u64>> {
        self.commits.take()
    }

    /// Whether the node has stopped because its cluster goes on without it: started again as it is,
    /// it would stop again.
    #[must_use]
    pub fn is_outside(&self) -> bool {
        self.outside.load(Ordering::Relaxed)
    }

    /// A client in this process: no socket in between. Needs a runtime.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::local(self.local_end())
    }

    /// The bare end of a connection in this process, for a client that is to live on another
    /// runtime. What it holds dies with the process, and the other nodes on this machine can
    /// prove that.
    #[must_use]
    pub fn local_end(&self) -> LocalClient {
        let (here, ends) = local_pair(self.incarnation);
        // A node that has stopped answers nothing; the client finds out by itself.
        let _ = self.control.send(Control::Attach(ends));
        here
    }

    /// What [`Client::come_home`] tells of it; the handle does not know its name.
    #[must_use]
    pub fn connected(&self, name: &NodeName) -> Connected {
        let (cluster, id, name, incarnation) =
            (self.cluster, self.id, name.clone(), self.incarnation);
        Connected { cluster, id, name, incarnation, local: true }
    }

    /// Stops the node and waits for its last write. One that leads the quorum hands it over first,
    /// which takes an election timeout at most.
    pub fn stop(mut self) {
        self.shut_down();
    }

    fn shut_down(&mut self) {
        let _ = self.control.send(Control::Stop);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.shut_down();
    }
}

/// The life of a node, on its own thread.
async fn live(
    config: NodeConfig,
    voice: Voice,
    ready: oneshot::Sender<Result<About, NodeError>>,
    mut ordered: UnboundedReceiver<Control>,
) {
    let life = match begin(config, &voice).await {
        Ok(life) => life,
        // The program that asked for the node may have gone: there is nobody left to tell then.
        Err(error) => {
            let _ = ready.send(Err(error));
            return;
        }
    };
    let about = match &life {
        Life::Replica(driver) => driver.about(),
        Life::Member(member) => member.about(),
    };
    if ready.send(Ok(about)).is_err() {
        return;
    }
    let why = match life {
        Life::Replica(driver) => return driver.run(&mut ordered).await,
        Life::Member(member) => match member.run(&mut ordered).await {
            RelayEnd::Stopped(why) => why,
            RelayEnd::Enrolled(enrolled) => match become_replica(*enrolled, &voice) {
                Ok(driver) => return driver.run(&mut ordered).await,
                Err(error) => Some(error.to_string()),
            },
        },
    };
    voice.say(Notice::Stopped { why });
}

/// With a log or without.
enum Life {
    Replica(Box<Driver>),
    Member(Box<Member>),
}

async fn begin(config: NodeConfig, voice: &Voice) -> Result<Life, NodeError> {
    let Outfit { joined, memory, listener } = identity::prepare(config).await?;
    let Seat { config, identity, address, credentials, .. } = &joined;
    let connections = Connections::open(listener, config, identity, address, credentials.clone())?;
    Ok(match memory {
        Some(memory) => {
            let guests = Audience::new(Guests::default());
            let driver = Driver::start(joined, memory, connections, guests, voice.clone())?;
            Life::Replica(Box::new(driver))
        }
        None => {
            let role = RaftRole::Relay;
            voice.say(Notice::Role { role, term: 0, leader: None });
            Life::Member(Box::new(Member::start(joined, connections, voice.clone())?))
        }
    })
}

fn become_replica(enrolled: Legacy, voice: &Voice) -> Result<Box<Driver>, NodeError> {
    tracing::info!("this node keeps the log from now on");
    let Legacy { joined, connections, guests, open } = enrolled;
    let memory = identity::enrol(&joined)?;
    let mut driver = Driver::start(joined, memory, connections, guests, voice.clone())?;
    driver.take_over(open);
    Ok(Box::new(driver))
}
