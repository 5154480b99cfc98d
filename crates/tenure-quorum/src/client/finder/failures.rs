//! What went wrong at each address since a node last served, and whether it is of any use to go on.

use std::collections::BTreeMap;

use crate::{
    client::{ClientError, Endpoint},
    transport::handshake::DialError,
    wire::Rejected,
};

#[derive(Debug, Default)]
pub(super) struct Failures {
    errors: BTreeMap<Endpoint, DialError>,
    has_warned: bool,
}

impl Failures {
    pub(super) fn add(&mut self, endpoint: Endpoint, error: DialError) -> Option<DialError> {
        self.errors.insert(endpoint, error)
    }

    pub(super) fn remove(&mut self, endpoint: &Endpoint) {
        self.errors.remove(endpoint);
    }

    /// The error that a user must hear of, once: the two ends do not trust each other, or all of so
    /// many addresses were tried and one says that the cluster was replaced. Where the cluster
    /// `is_named`, another start would change nothing.
    pub(super) fn warning(&mut self, addresses: usize, is_named: bool) -> Option<String> {
        let warning = self.errors.iter().find_map(|(endpoint, error)| match error {
            DialError::Rejected(Rejected::Cluster { replaced: true, .. })
                if !is_named && self.errors.len() >= addresses =>
            {
                let stays = "this process stays with its cluster until it is started again";
                Some(format!("{stays}: {endpoint}: {error}"))
            }
            _ => error.is_distrust().then(|| format!("no connection: {endpoint}: {error}")),
        })?;
        (!std::mem::replace(&mut self.has_warned, true)).then_some(warning)
    }

    /// The reason to give up, if all `addresses` were tried and retrying would not help.
    pub(super) fn fatal_error(&self, addresses: usize, is_relay: bool) -> Option<ClientError> {
        let is_final = |error: &DialError| {
            matches!(
                error,
                DialError::Rejected(
                    Rejected::Cluster { .. }
                        | Rejected::Protocol { .. }
                        | Rejected::NotMember { .. }
                        | Rejected::Directory { .. }
                ) | DialError::Protocol(_)
            ) || error.is_distrust()
        };
        // One node's word is enough for these. Other addresses may be dead for good.
        let is_conclusive = |error: &DialError| match error {
            DialError::Rejected(Rejected::NotMember { .. }) => true,
            DialError::Rejected(Rejected::Cluster { replaced, .. }) => is_relay && *replaced,
            // The version of a cluster never goes back.
            DialError::Rejected(Rejected::Protocol { ours, theirs }) => is_relay && theirs < ours,
            error => error.is_about_this_end(),
        };
        let certain = self.errors.values().any(is_conclusive);
        if self.errors.len() < addresses || !(certain || self.errors.values().all(is_final)) {
            return None;
        }
        self.errors.iter().find_map(|(endpoint, error)| match error {
            error if certain && !is_conclusive(error) => None,
            error if error.is_distrust() => {
                let (endpoint, why) = (endpoint.to_string(), error.to_string());
                Some(ClientError::Untrusted { endpoint, why })
            }
            DialError::Rejected(why) => {
                Some(ClientError::Rejected { endpoint: endpoint.to_string(), why: why.clone() })
            }
            _ => None,
        })
    }

    /// What happened last at each address, in words.
    pub(super) fn words(&self) -> impl Iterator<Item = String> {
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

    /// Regression: with one node down, a client without certificates waited for ever, as if the
    /// cluster were away.
    #[test]
    fn what_one_node_says_of_this_end_needs_no_word_of_those_that_are_down() {
        let unencrypted = || DialError::Rejected(Rejected::Unencrypted);
        let other_ca = || DialError::Untrusted(TlsError::OtherCa);
        let expired = || DialError::Untrusted(TlsError::Expired { until: "yesterday".into() });
        for (error, is_final) in [
            (unencrypted as fn() -> DialError, true),
            (other_ca, true),
            // The node's own certificate has ended: another node may have a better one.
            (expired, false),
        ] {
            let mut failures = Failures::default();
            failures.add(endpoint(1), DialError::Closed);
            failures.add(endpoint(2), error());
            assert_eq!(failures.fatal_error(3, false), None, "another one may serve");
            failures.add(endpoint(3), DialError::Closed);
            let (endpoint, why) = (endpoint(2).to_string(), error().to_string());
            let expected = is_final.then_some(ClientError::Untrusted { endpoint, why });
            assert_eq!(failures.fatal_error(3, false), expected);
        }
    }

    /// Regression: a removed relay retried for ever, because a removed voter never responded.
    #[test]
    fn one_voter_suffices_to_tell_a_relay_that_it_is_out() {
        let [ours, theirs] = [2, 1].map(ClusterId::new);
        for (why, is_fatal) in [
            (Rejected::NotMember { id: tenure_core::NodeId::new(4).unwrap() }, true),
            (Rejected::Cluster { ours, theirs, replaced: true }, true),
            (Rejected::Protocol { ours: 5, theirs: 4 }, true),
            (Rejected::Cluster { ours, theirs, replaced: false }, false),
        ] {
            let mut failures = Failures::default();
            failures.add(endpoint(1), DialError::Closed);
            failures.add(endpoint(2), DialError::Rejected(why.clone()));
            let expected = ClientError::Rejected { endpoint: endpoint(2).to_string(), why };
            assert_eq!(failures.fatal_error(2, true), is_fatal.then_some(expected));
        }
    }

    /// Regression: a client looked for its lost cluster in silence for as long as it lived, since the
    /// other nodes were gone and refused nobody.
    #[test]
    fn a_client_that_stays_with_a_replaced_cluster_says_so_once_when_all_were_tried_in_vain() {
        let (ours, theirs) = (ClusterId::new(2), ClusterId::new(1));
        for is_named in [false, true] {
            let mut failures = Failures::default();
            let replaced = Rejected::Cluster { ours, theirs, replaced: true };
            failures.add(endpoint(1), DialError::Rejected(replaced));
            assert_eq!(failures.warning(2, is_named), None, "another node may serve");
            failures.add(endpoint(2), DialError::Closed);
            assert_eq!(failures.warning(2, is_named).is_some(), !is_named);
            assert_eq!(failures.warning(2, is_named), None);
        }
    }
}
