//! Checks that a node responds at every address of a URL. One working address is enough to connect,
//! so stale addresses would go unnoticed until the last working one fails.

use std::time::Duration;

use tenure_command::global::GlobalArgs;
use tenure_core::ledger::Role;
use tenure_quorum::{
    client::{Client, ClientOptions, Endpoint, QuorumUrl},
    tls::Credentials,
    wire::ClusterView,
};
use tokio::{task::JoinSet, time::timeout};

use super::Diagnostic;

/// A live node responds within this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns `None` unless the URL names a quorum with several addresses.
pub(super) async fn check(url: &str, global: &GlobalArgs) -> Option<Diagnostic> {
    let QuorumUrl { endpoints, certificates, cluster } = QuorumUrl::parse(url).ok()?;
    if endpoints.len() < 2 {
        return None;
    }
    let files = certificates.or_else(|| global.certificates());
    let credentials = files.map(Credentials::load).transpose().ok()?;
    let options = ClientOptions { cluster, credentials, ..ClientOptions::default() };
    let mut probes = JoinSet::new();
    for endpoint in endpoints.iter().cloned() {
        let options = options.clone();
        probes.spawn(async move { (probe(endpoint.clone(), options).await, endpoint) });
    }
    let responses = probes.join_all().await;
    let unreachable = responses.iter().filter(|(view, _)| view.is_none());
    let mut unreachable: Vec<_> = unreachable.map(|(_, endpoint)| endpoint.to_string()).collect();
    unreachable.sort();
    let name = "addresses";
    let total = endpoints.len();
    if unreachable.is_empty() {
        return Some(Diagnostic::ok(name, format!("all {total} are reachable")));
    }
    let finding =
        format!("{} of {total} are unreachable: {}", unreachable.len(), unreachable.join(", "));
    let view = responses.iter().find_map(|(view, _)| view.as_ref());
    let members = view.iter().flat_map(|view| &view.members);
    let voters = members.filter(|member| member.role == Role::Voter);
    let voters: Vec<_> = voters.map(|member| member.address.as_str()).collect();
    let advice = format!(
        "if the other nodes go down too, no process can start: start those nodes, or write the \
         addresses of the voters into the URL: {}",
        voters.join(",")
    );
    Some(Diagnostic::warn_if(true, name, finding, advice))
}

async fn probe(endpoint: Endpoint, options: ClientOptions) -> Option<ClusterView> {
    let request =
        async { Client::connect(vec![endpoint], options).await.ok()?.cluster().await.ok() };
    timeout(PROBE_TIMEOUT, request).await.ok()?
}
