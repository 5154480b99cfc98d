//! An operator's requests for a tenure of this process.

use super::{
    super::{LeaderRequest, StoreEvent},
    StoreAdapter,
};
use crate::{ElectionName, Moment, Token};

impl StoreAdapter {
    /// [`StoreAdapter::on_request`] for a handover to any candidate.
    pub fn handover_requested(&mut self, election: &ElectionName, token: Token, now: Moment) {
        self.on_request(election, token, LeaderRequest::Handover(None), now);
    }

    /// Handles a request for the tenure with this token. If this process is the holder, it lets
    /// other candidates go first after its release. An evicted tenure is not renewed again, so it
    /// ends with its lease even if the work never stops.
    pub fn on_request(
        &mut self,
        election: &ElectionName,
        token: Token,
        request: LeaderRequest,
        now: Moment,
    ) {
        let Some(entry) = self.entries.get_mut(election) else { return };
        // The leader may already be stopping, so a cancellation changes nothing.
        if request == LeaderRequest::Keep
            || entry.held_token().is_some_and(|held| held != token)
            || entry.is_revoked()
            || entry.request_for(token) == Some(&request)
        {
            return;
        }
        entry.candidacy.request = Some((token, request));
        let is_revoked = entry.is_revoked();
        self.emit_request(election, now);
        if is_revoked {
            // Renewals no longer confirm the election's state.
            self.process_now(election, now);
        }
    }

    /// Tells the contender of the request for the held tenure, if there is one.
    pub(super) fn emit_request(&mut self, election: &ElectionName, now: Moment) {
        if let Some(update) = self.entry(election).request_update(election, now) {
            self.emit(StoreEvent::Seen(update.into()));
        }
    }
}
