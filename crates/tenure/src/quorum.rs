//! Re-exports the quorum types used in this crate's API, so that programs need no second
//! dependency.
//!
//! With the `quorum` feature on Linux, a program can embed a node and contend through it with
//! [`ElectorBuilder::on_node`](crate::ElectorBuilder::on_node):
//!
//! ```
//! use tenure::{Elector, quorum::{Node, NodeConfig, NodeName, Start}};
//!
//! # async fn bill(_: tenure::Lead) -> Result<(), tenure::Error> { std::future::pending().await }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let data = directory.path().join("n1");
//! # let address = String::from("127.0.0.1:0");
//! let name = NodeName::new("n1")?;
//! let start = Start::Found { peers: vec![(name.clone(), address.clone())], cluster: None };
//! let node = Node::start(NodeConfig::new(name, data, address, start)).await?;
//! let elector = Elector::builder().on_node(&node).await?;
//! let billing = elector.candidate("billing", "n1").spawn(bill)?;
//! let shutdown = tenure::shutdown_signal();
//! # let shutdown = async { while elector.lead_of("billing").is_none() { tokio::task::yield_now().await } };
//! tokio::select! {
//!     _ = shutdown => billing.stop().await,
//!     reason = node.stopped() => return Err(reason.into()),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A node can stop by itself: its disk fails, or it has lost its data and must restart to rejoin.
//! Your program would go on serving while the cluster has a voter less. So wait for `Node::stopped` as
//! above, exit, and let your supervisor restart the program.

pub use tenure_core::{ClusterId, NodeId, NodeName, Zone};
#[cfg(has = "quorum")]
pub use tenure_embedded::{Node, NodeConfig, NodeError, Notice, Start};
pub use tenure_quorum::{
    client::{Client, ClientError, Connected, DeliveryStatus, Endpoint},
    tls::{Files, TlsError},
    wire::Rejected,
};
