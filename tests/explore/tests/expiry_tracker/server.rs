//! An API server with one Lease. It has compare-and-swap and no clock.

use std::time::Duration;

use tenure_core::{
    Leader, Token, WallTime,
    backend::expiry_tracker::{CarriedOver, CasAction, CasResponse, Holder, Lease, LeaseEdit},
    timing::Ttl,
};

use crate::model::Bug;

/// The precondition of a write: the version that it is based on.
pub(crate) type Document = u64;

#[derive(Debug, Clone)]
pub(crate) struct Server {
    pub(crate) lease: Option<Lease<Document>>,
    /// The latest `resourceVersion`.
    version: u64,
    /// The number of Leases that were created.
    objects: u32,
    bug: Option<Bug>,
}

impl Server {
    pub(crate) fn new(bug: Option<Bug>) -> Self {
        Self { lease: None, version: 0, objects: 0, bug }
    }

    pub(crate) fn serve(&mut self, action: CasAction<Document>) -> CasResponse<Document> {
        match (action, self.lease.clone()) {
            (CasAction::Read, Some(mut lease)) if self.bug == Some(Bug::ReadChangesStamp) => {
                self.restamp(&mut lease);
                CasResponse::Read(Some(self.store(lease)))
            }
            (CasAction::Read, lease) => CasResponse::Read(lease),
            (CasAction::Create(carried_over), None) => {
                self.objects += 1;
                let lease = self.blank_lease();
                self.write(lease, LeaseEdit::Restore(carried_over))
            }
            (CasAction::Write(version, edit), Some(lease))
                if version == lease.version || self.bug == Some(Bug::UnconditionalWrite) =>
            {
                self.write(lease, edit)
            }
            (CasAction::Create(_) | CasAction::Write(..), _) => CasResponse::Conflict,
            (CasAction::End(_), _) => unreachable!("not a request"),
        }
    }

    /// Writes an annotation, as `tenure resign` does.
    pub(crate) fn annotate(&mut self) {
        if let Some(lease) = self.lease.take() {
            self.store(lease);
        }
    }

    pub(crate) fn delete(&mut self) {
        self.lease = None;
        if self.bug == Some(Bug::VersionsRestart) {
            self.version = 0;
        }
    }

    /// Overwrites the Lease with an empty one, as `kubectl replace` does.
    pub(crate) fn replace(&mut self) {
        self.store(self.blank_lease());
    }

    fn blank_lease(&self) -> Lease<Document> {
        Lease {
            object: self.objects.to_string(),
            version: 0,
            stamp: String::new(),
            holder: Holder::Blank,
            token: Token::default(),
            slot: None,
            looks_abandoned: false,
            document: 0,
        }
    }

    fn write(&mut self, mut lease: Lease<Document>, edit: LeaseEdit) -> CasResponse<Document> {
        let changes_spec = match edit {
            LeaseEdit::Grant(request, token) => {
                let ttl = match self.bug {
                    Some(Bug::ShorterTtlStored) => {
                        Ttl::new(request.ttl.get() - Duration::from_secs(1)).expect("a valid ttl")
                    }
                    _ => request.ttl,
                };
                let since = WallTime::default();
                let leader =
                    Leader { id: request.candidate, value: request.value, token, ttl, since };
                lease.holder = Holder::Candidate(request.session, leader);
                lease.token = token;
                true
            }
            LeaseEdit::Renew => self.bug != Some(Bug::RenewalKeepsStamp),
            LeaseEdit::Release(successor) => {
                lease.holder = Holder::Nobody(successor);
                true
            }
            LeaseEdit::Restore(CarriedOver { held_for, token, slot: _ }) => {
                lease.holder = held_for.map_or(Holder::Blank, Holder::Nameless);
                lease.token = token;
                held_for.is_some()
            }
            LeaseEdit::Slot(_) => unreachable!("no candidate takes a slot"),
        };
        if changes_spec {
            self.restamp(&mut lease);
        }
        CasResponse::Written(self.store(lease))
    }

    fn restamp(&self, lease: &mut Lease<Document>) {
        lease.stamp = self.version.to_string();
    }

    fn store(&mut self, lease: Lease<Document>) -> Lease<Document> {
        self.version += 1;
        self.lease.insert(Lease { version: self.version, document: self.version, ..lease }).clone()
    }
}
