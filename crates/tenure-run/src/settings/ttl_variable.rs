//! `TENURE_TTL` for a crontab. The variable is often meant for a service with the same environment, so
//! it can lengthen a job's default lease, but never shortens it or prevents a start.

use std::time::Duration;

use tenure_command::{args, global::GlobalArgs, targets};
use tenure_core::{
    backend::StoreProfile,
    timing::{Ttl, adaptive::TtlRange},
};

use crate::budget::{Budget, Defaults, TimingArgs};

/// The lease for a job without `--ttl`, if the variable lengthens it.
pub(super) fn lease(
    timing: &TimingArgs,
    defaults: &Defaults,
    global: &GlobalArgs,
) -> Option<TtlRange> {
    let lease = read(global)?.ok()?;
    // A long `--stop-timeout` raises the default, or leaves none that is long enough.
    let default = Budget::choose(timing, defaults, |_| true).ok();
    default.is_none_or(|(_, budget)| lease.min_ttl() >= budget.ttl).then_some(lease)
}

/// What the scheduler says about the variable when it starts. An error is a warning.
pub(crate) fn notice(global: &GlobalArgs) -> Option<Result<String, String>> {
    let max_ttl = targets::store_url(global).and_then(|url| StoreProfile::of(url).max_ttl);
    let default = Ttl::OF_JOBS.get().min(max_ttl.unwrap_or(Duration::MAX));
    Some(match read(global)? {
        Ok(lease) if lease.min_ttl().get() < default => Ok(format!(
            "ignoring TENURE_TTL, which is below the default of {default:?}; for a shorter lease, use --ttl"
        )),
        Ok(lease) => Ok(format!(
            "TENURE_TTL gives jobs without --ttl a lease of at least {}",
            lease.min_ttl()
        )),
        Err(reason) => Err(format!("ignoring TENURE_TTL: {reason}")),
    })
}

/// The variable as a lease that the store accepts. `None` if it is not set.
fn read(global: &GlobalArgs) -> Option<Result<TtlRange, String>> {
    let text = std::env::var_os("TENURE_TTL")?;
    let url = targets::store_url(global);
    Some(args::lease(&text.to_string_lossy()).and_then(|lease| {
        let ttl = lease.min_ttl();
        match url.and_then(|url| StoreProfile::of(url).max_ttl) {
            Some(max) if ttl.get() > max => Err(format!(
                "{ttl} exceeds the store's maximum of {max:?}; to use it, add longest={}ms to the URL of every candidate",
                ttl.get().as_millis()
            )),
            // Only Tenure's nodes take a range.
            _ if url.is_some_and(|url| !url.scheme().starts_with("tenure")) => Ok(ttl.into()),
            _ => Ok(lease),
        }
    }))
}
