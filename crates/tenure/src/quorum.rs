//! Re-exports the quorum types used in this crate's API, so that programs need no second
//! dependency.
//!
//! With the `quorum` feature on Linux, a program can embed a node and contend through it with
//! [`ElectorBuilder::on_node`](crate::ElectorBuilder::on_node):
//!
//! ```
//! use tenure::{Elector, quorum::{Node, NodeConfig, NodeName, Start}};
//!
//! # async fn job(lead: tenure::Lead) -> Result<tenure::Token, tenure::Error> { Ok(lead.check()?) }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let data = directory.path().join("n1");
//! # let address = String::from("127.0.0.1:0");
//! let name = NodeName::new("n1")?;
//! let start = Start::Found { peers: vec![(name.clone(), address.clone())], cluster: None };
//! let node = Node::start(NodeConfig::new(name, data, address, start)).await?;
//! let elector = Elector::builder().on_node(&node).await?;
//! let token = elector.candidate("jobs", "n1").run(job).await?;
//! # Ok(())
//! # }
//! ```

pub use tenure_core::{ClusterId, NodeId, NodeName, Zone};
#[cfg(has = "quorum")]
pub use tenure_embedded::{Node, NodeConfig, NodeError, Notice, Start};
pub use tenure_quorum::{
    client::{Client, ClientError, Connected, DeliveryStatus, Endpoint},
    tls::{Files, TlsError},
    wire::Rejected,
};

#[doc(hidden)]
pub use crate::compat::quorum::*;
