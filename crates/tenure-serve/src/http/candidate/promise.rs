//! Tells a client until when it may act.
//!
//! The client cannot see its lease, because this port renews it. So each check gets a *promise*: the tenure
//! will not be released before this deadline. `ending.rs` keeps the promise.

use std::time::Duration;

use serde_json::{Value, json};
use tenure::internal::{LeadExt, Ticket};
use tenure_core::{
    Moment, Token,
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_quorum::clock;

use super::registration::Registration;
use crate::{http::access::Credential, json::millis};

#[derive(Debug)]
pub(super) struct Promise {
    pub(super) token: Token,
    pub(super) deadline: Moment,
    ttl: Duration,
    ticket: Option<Ticket>,
}

impl Registration {
    /// Handles a check. A leader that reports with it that it has crashed gets no more time. A standby has no
    /// work that could have failed, so its report counts for nothing.
    pub(crate) fn check(&self, credential: Credential, has_crashed: bool, drift: Drift) -> Value {
        self.update(|status| {
            status.last_check_at = clock::moment();
            status.credential = credential;
            if has_crashed && status.lead().is_some() && !status.flags.has_crashed {
                status.flags.has_crashed = true;
                status.crashed_at = status.last_check_at;
            }
        });
        let Some(promise) = self.issue_promise() else {
            return json!({ "leads": false, "token": null, "valid_ms": 0 });
        };
        let mut response = json!({ "leads": true, "ttl_ms": millis(promise.ttl) });
        promise.add_to(&mut response, clock::moment(), drift);
        response
    }

    /// Promises the client the rest of its lease, and records that. `None` if it may not act.
    ///
    /// If the client wants a ticket, this also issues it. From then on, no deadline releases the tenure.
    pub(super) fn issue_promise(&self) -> Option<Promise> {
        self.update(|status| {
            let lead = status.active_lead().filter(|_| !status.flags.has_crashed)?;
            let now = clock::moment();
            let token = lead.check().ok()?;
            let (deadline, ttl) = (now + lead.remaining()?, lead.ttl());
            if status.wants_ticket {
                status.ticket = Some(lead.ticket()?);
            }
            status.promised_until = status.promised_until.max(deadline);
            Some(Promise { token, deadline, ttl, ticket: status.ticket })
        })
    }
}

impl Promise {
    /// Adds the token, the validity and the ticket to a response.
    ///
    /// The client has another clock, so it gets a duration. It counts that from when it *sent* its
    /// request, which is safe whatever the network's delay. `start` may be any moment after that request
    /// arrived.
    pub(super) fn add_to(&self, response: &mut Value, start: Moment, drift: Drift) {
        response["token"] = json!(self.token);
        response["valid_ms"] = json!(millis(adjust_for_drift(self.deadline.since(start), drift)));
        if let Some(ticket) = self.ticket {
            response["resume"] = json!(ticket.to_string());
        }
    }
}

/// The client's clock may run at another rate, so a duration is shortened like a lease. What is too short
/// for a lease becomes zero.
fn adjust_for_drift(duration: Duration, drift: Drift) -> Duration {
    let Ok(lease) = Ttl::new(duration.min(Ttl::MAX.get())) else { return Duration::ZERO };
    let start = Moment::default();
    holder_deadline(start, lease, drift.of_both_sides()).since(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_adjustment_never_lengthens_a_lease() {
        let drift = Drift::default();
        assert_eq!(adjust_for_drift(Duration::from_millis(9), drift), Duration::ZERO);
        let adjusted = adjust_for_drift(Duration::from_secs(1), drift);
        // One clock runs 1 % too fast, the other 1 % too slow.
        assert!(adjusted.as_secs_f64() * 1.01 / 0.99 <= 1.0, "{adjusted:?}");
        assert!(adjusted > Duration::from_millis(970), "{adjusted:?}");
    }
}
