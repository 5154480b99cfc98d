//! The last error at each endpoint since the last connection, and whether retrying can help.

use std::collections::BTreeMap;

use crate::{
    client::{ClientError, Endpoint},
    transport::handshake::DialError,
    wire::Rejected,
};

#[derive(Debug, Default)]
pub(super) struct DialFailures {
    errors: BTreeMap<Endpoint, DialError>,
    has_warned: bool,
}

impl DialFailures {
    pub(super) fn add(&mut self, endpoint: Endpoint, error: DialError) -> Option<DialError> {
        self.errors.insert(endpoint, error)
    }

    pub(super) fn remove(&mut self, endpoint: &Endpoint) {
        self.errors.remove(endpoint);
    }

    /// Returns a warning, at most once: either TLS verification failed, or all addresses were tried
    /// and a node reports that the cluster was replaced. The latter is skipped if the cluster id is
    /// explicit, because a restart would not help then.
    pub(super) fn warning(
        &mut self,
        address_count: usize,
        is_cluster_explicit: bool,
    ) -> Option<String> {
        let warning = self.errors.iter().find_map(|(endpoint, error)| match error {
            DialError::Rejected(Rejected::Cluster { replaced: true, .. })
                if !is_cluster_explicit && self.errors.len() >= address_count =>
            {
                let prefix = "restart this process to use another cluster";
                Some(format!("{prefix}: {endpoint}: {error}"))
            }
            _ => error.is_auth_failure().then(|| format!("no connection: {endpoint}: {error}")),
        })?;
        (!std::mem::replace(&mut self.has_warned, true)).then_some(warning)
    }

    /// The reason to give up, if all addresses were tried and retrying would not help.
    pub(super) fn fatal_error(&self, address_count: usize, is_relay: bool) -> Option<ClientError> {
        let is_final = |error: &DialError| {
            matches!(
                error,
                DialError::Rejected(
                    Rejected::Cluster { .. }
                        | Rejected::Protocol { .. }
                        | Rejected::NotMember { .. }
                        | Rejected::Directory { .. }
                ) | DialError::Protocol(_)
            ) || error.is_auth_failure()
        };
        // For these errors, one node's response is enough. Other addresses may be permanently dead.
        let is_conclusive = |error: &DialError| match error {
            DialError::Rejected(Rejected::NotMember { .. }) => true,
            DialError::Rejected(Rejected::Cluster { replaced, .. }) => is_relay && *replaced,
            // A cluster's version never decreases.
            DialError::Rejected(Rejected::Protocol { ours, theirs }) => is_relay && theirs < ours,
            error => error.is_local_misconfiguration(),
        };
        let has_conclusive = self.errors.values().any(is_conclusive);
        if self.errors.len() < address_count
            || !(has_conclusive || self.errors.values().all(is_final))
        {
            return None;
        }
        self.errors.iter().find_map(|(endpoint, error)| match error {
            error if has_conclusive && !is_conclusive(error) => None,
            error if error.is_auth_failure() => {
                let endpoint = endpoint.to_string();
                let reason = error.to_string();
                Some(ClientError::Untrusted { endpoint, why: reason })
            }
            DialError::Rejected(reason) => {
                Some(ClientError::Rejected { endpoint: endpoint.to_string(), why: reason.clone() })
            }
            _ => None,
        })
    }

    /// The last error at each endpoint, formatted.
    pub(super) fn messages(&self) -> impl Iterator<Item = String> {
        self.errors.iter().map(|(endpoint, error)| format!("{endpoint}: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::ClusterId;

    use super::*;
    use crate::tls::TlsError;

    fn endpoint(port: u16) -> Endpoint {
        Endpoint::Tcp(format!("127.0.0.1:{port}"))
    }

    /// Regression: with one node down, a client without certificates waited forever, as if the
    /// whole cluster were down.
    #[test]
    fn client_certificate_error_is_fatal_even_if_other_nodes_are_down() {
        let unencrypted = || DialError::Rejected(Rejected::Unencrypted);
        let other_ca = || DialError::Untrusted(TlsError::OtherCa);
        let expired = || DialError::Untrusted(TlsError::Expired { until: "yesterday".into() });
        for (error, is_final) in [
            (unencrypted as fn() -> DialError, true),
            (other_ca, true),
            // The node's own certificate has expired. Another node may have a valid one.
            (expired, false),
        ] {
            let mut failures = DialFailures::default();
            failures.add(endpoint(1), DialError::Closed);
            failures.add(endpoint(2), error());
            assert_eq!(failures.fatal_error(3, false), None, "another node may still accept");
            failures.add(endpoint(3), DialError::Closed);
            let endpoint = endpoint(2).to_string();
            let reason = error().to_string();
            let expected = is_final.then_some(ClientError::Untrusted { endpoint, why: reason });
            assert_eq!(failures.fatal_error(3, false), expected);
        }
    }

    /// Regression: a removed relay retried for ever, because a removed voter never responded.
    #[test]
    fn rejection_by_one_voter_is_fatal_for_relay() {
        let [ours, theirs] = [2, 1].map(ClusterId::new);
        for (reason, is_fatal) in [
            (Rejected::NotMember { id: tenure_core::NodeId::new(4).unwrap() }, true),
            (Rejected::Cluster { ours, theirs, replaced: true }, true),
            (Rejected::Protocol { ours: 5, theirs: 4 }, true),
            (Rejected::Cluster { ours, theirs, replaced: false }, false),
        ] {
            let mut failures = DialFailures::default();
            failures.add(endpoint(1), DialError::Closed);
            failures.add(endpoint(2), DialError::Rejected(reason.clone()));
            let expected = ClientError::Rejected { endpoint: endpoint(2).to_string(), why: reason };
            assert_eq!(failures.fatal_error(2, true), is_fatal.then_some(expected));
        }
    }

    /// Regression: a client searched for its replaced cluster forever without a warning, because
    /// the other nodes were down and so rejected nothing.
    #[test]
    fn replaced_cluster_warns_once_after_all_addresses_fail() {
        let ours = ClusterId::new(2);
        let theirs = ClusterId::new(1);
        for is_cluster_explicit in [false, true] {
            let mut failures = DialFailures::default();
            let replaced = Rejected::Cluster { ours, theirs, replaced: true };
            failures.add(endpoint(1), DialError::Rejected(replaced));
            assert_eq!(failures.warning(2, is_cluster_explicit), None, "another node may serve");
            failures.add(endpoint(2), DialError::Closed);
            assert_eq!(failures.warning(2, is_cluster_explicit).is_some(), !is_cluster_explicit);
            assert_eq!(failures.warning(2, is_cluster_explicit), None);
        }
    }
}
