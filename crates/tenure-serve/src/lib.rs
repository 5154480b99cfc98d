//! Servers for third-party programs: the etcd v3 API, HTTP and Prometheus metrics.
//!
//! Each server is an ordinary client of its node; the node's event loop is unaware of it.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

pub mod accept;
pub mod certificates;
pub mod etcd;
pub mod health;
pub mod history;
pub mod http;
pub mod json;
mod local_node;
pub mod metrics;
mod own_tenure;
mod revocation;
pub mod work;

/// Whether a secret read from a file is wrapped in shell or YAML quotes.
fn is_quoted(text: &str) -> bool {
    let pairs = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}')];
    pairs
        .iter()
        .any(|(open, close)| text.strip_prefix(*open).is_some_and(|rest| rest.ends_with(*close)))
}
