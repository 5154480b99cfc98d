//! What other people's programs speak: etcd's protocol, HTTP and metrics.
//!
//! Everything here asks a node as any client does; the node's loop knows nothing of it.

pub mod etcd;
pub mod http;
#[doc(hidden)] // for the program `tenure`, and no promise to anybody else
pub mod json;
pub mod metrics;
mod near;
#[doc(hidden)] // like `json`
pub mod work;

/// Whether a secret from a file is wrapped in quotes, as a shell or YAML would have it.
fn is_quoted(text: &str) -> bool {
    let pairs = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}')];
    pairs
        .iter()
        .any(|(open, close)| text.strip_prefix(*open).is_some_and(|rest| rest.ends_with(*close)))
}
