//! A response carries the number of its request. The range of that number says who gets it:
//!
//! | numbers | request | response goes to |
//! |---|---|---|
//! | below [`FIRST_INTERNAL_NUMBER`] | a frame that the caller has posted | the raw subscribers |
//! | from there upwards | a call of a `Client` method | the pending calls |
//! | from [`MIN_SUBSCRIBE_NUMBER`] to below [`SUBSCRIBE_NUMBER`] | the subscription of one watch | the watches |
//! | [`SUBSCRIBE_NUMBER`] | any other change of subscriptions | nobody |
//! | [`VOTERS_NUMBER`], [`PING_NUMBER`] | the engine's own | the engine |

pub(super) const FIRST_INTERNAL_NUMBER: u64 = 1 << 63;
pub(super) const MIN_SUBSCRIBE_NUMBER: u64 = SUBSCRIBE_NUMBER - (1 << 40);
/// The numbers of watches count down from here.
pub(super) const SUBSCRIBE_NUMBER: u64 = u64::MAX - 2;
pub(super) const VOTERS_NUMBER: u64 = u64::MAX - 1;
pub(super) const PING_NUMBER: u64 = u64::MAX;
