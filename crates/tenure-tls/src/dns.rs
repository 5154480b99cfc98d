//! Name resolution that tolerates a slow or failing name server.
//!
//! A process has at most one lookup in flight for each name. The lookup continues when a connection attempt
//! gives up, so a retry gets its result. While lookups are slow or fail, the last known addresses are used.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use tenure_core::Span;
use tokio::{sync::watch, task::JoinSet, time::timeout};

/// How long a lookup may take before the last known addresses are used instead.
pub const SLOW_LOOKUP: Duration = Duration::from_millis(250);
/// A lookup that takes this long has probably waited for a name server that is down.
const WARN_AFTER: Duration = Duration::from_secs(2);
const MAX_NAMES: usize = 1024;

static NAMES: Mutex<BTreeMap<String, watch::Sender<Entry>>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Default)]
struct Entry {
    /// The result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    error: Option<String>,
    /// How long the last lookup took.
    duration: Duration,
    finished_at: Option<Instant>,
    pending_since: Option<Instant>,
}

impl Entry {
    /// Returns whether the caller must run a lookup. The slower the name server, the longer a result is
    /// cached: a lookup that took 5 s is reused for 5 s.
    fn begin_lookup(&mut self) -> bool {
        let is_due = self.pending_since.is_none()
            && self.finished_at.is_none_or(|at| at.elapsed() >= self.duration);
        if is_due {
            self.pending_since = Some(Instant::now());
        }
        is_due
    }

    /// Returns a warning if lookups have just become slow, or begun to fail.
    fn finish_lookup(&mut self, result: io::Result<Vec<SocketAddr>>) -> Option<String> {
        let was_healthy = self.error.is_none() && self.duration < WARN_AFTER;
        self.duration = self.pending_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        self.finished_at = Some(Instant::now());
        self.error =
            result.map(|addresses| self.addresses = addresses).err().map(|error| error.to_string());
        match &self.error {
            _ if !was_healthy || self.addresses.is_empty() => None,
            Some(error) => Some(format!("failed, so its last addresses stay in use: {error}")),
            None => (self.duration >= WARN_AFTER)
                .then(|| format!("took {:.1?}; check the name servers", self.duration)),
        }
    }
}

fn entry(address: &str) -> watch::Sender<Entry> {
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if names.len() >= MAX_NAMES && !names.contains_key(address) {
        names.pop_first();
    }
    names.entry(address.to_owned()).or_default().clone()
}

/// Formats `HOST:PORT`, with brackets around an IPv6 address.
#[must_use]
pub fn join_host_port(host: &str, port: u16) -> String {
    // The system's resolver parses an address with a zone, but only without brackets.
    host.parse()
        .map_or_else(|_| format!("{host}:{port}"), |ip| SocketAddr::new(ip, port).to_string())
}

/// Resolves `HOST:PORT` to at least one address. Cancelling this does not cancel the lookup.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    resolve_with(address, |address| address.to_socket_addrs().map(Iterator::collect)).await
}

async fn resolve_with(
    address: &str,
    lookup: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let entry = entry(address);
    if entry.send_if_modified(Entry::begin_lookup) {
        let (shared_entry, address) = (entry.clone(), address.to_owned());
        // Not on the runtime's blocking pool, whose shutdown would wait for the lookup.
        let thread = std::thread::Builder::new().name("tenure-lookup".into()).spawn(move || {
            let result = lookup(&address);
            let mut warning = None;
            shared_entry.send_modify(|entry| warning = entry.finish_lookup(result));
            if let Some(warning) = warning {
                tracing::warn!("the DNS lookup of {address} {warning}");
            }
        });
        if let Err(error) = thread {
            entry.send_modify(|entry| drop(entry.finish_lookup(Err(error))));
        }
    }
    // With old addresses to fall back on, wait only until the lookup counts as slow. `None` waits for its end.
    let max_wait = match &*entry.borrow() {
        Entry { pending_since: Some(since), addresses, .. } if !addresses.is_empty() => {
            Some(SLOW_LOOKUP.saturating_sub(since.elapsed()))
        }
        _ => None,
    };
    let mut updates = entry.subscribe();
    let is_pending = updates.borrow_and_update().pending_since.is_some();
    match max_wait {
        _ if !is_pending => {}
        Some(max_wait) => _ = timeout(max_wait, updates.changed()).await,
        None => _ = updates.changed().await,
    }
    let entry = entry.borrow();
    if entry.addresses.is_empty() {
        return Err(io::Error::other(entry.error.as_deref().unwrap_or("the name has no address")));
    }
    Ok(entry.addresses.clone())
}

/// The last addresses of each name, for [`inherit`] in a job of `tenure cron`.
#[must_use]
pub fn known_addresses() -> BTreeMap<String, Vec<SocketAddr>> {
    let names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.iter().map(|(name, entry)| (name.clone(), entry.borrow().addresses.clone())).collect()
}

/// Sets the addresses to use while this process's own lookups are slow or fail.
pub fn inherit(known: BTreeMap<String, Vec<SocketAddr>>) {
    for (name, addresses) in known {
        entry(&name).send_modify(|entry| entry.addresses = addresses);
    }
}

/// Whether lookups of `HOST:PORT` are slow or fail.
#[must_use]
pub fn is_degraded(address: &str) -> bool {
    let entry = entry(address);
    let entry = entry.borrow();
    let duration = entry.pending_since.map_or(entry.duration, |since| since.elapsed());
    entry.error.is_some() || duration >= SLOW_LOOKUP
}

/// Looks up all addresses before a first connection, and waits until one is resolved or all have
/// failed. That may take twice the connect timeout: its default is 5 s, and so is the time that the
/// system's resolver waits for a name server that is down.
///
/// # Errors
/// Only on a timeout. The connection attempt reports a failed lookup.
pub async fn prefetch(addresses: Vec<String>, connect_timeout: Duration) -> Result<(), String> {
    if addresses.iter().all(|address| address.parse::<SocketAddr>().is_ok()) {
        return Ok(());
    }
    let names = addresses.join(", ");
    let mut lookups = JoinSet::new();
    for address in addresses {
        lookups.spawn(async move { resolve(&address).await });
    }
    let first_success = async { while let Some(Ok(Err(_))) = lookups.join_next().await {} };
    let limit = connect_timeout.saturating_mul(2);
    timeout(limit, first_success).await.map_err(|_| {
        format!(
            "the DNS lookup of {names} did not finish within {}; check the name servers, or give \
             IP addresses",
            Span(limit)
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn addresses(port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, 1], port))]
    }

    /// Waits for the pending lookup, and lets its result expire.
    async fn settle(name: &str) {
        entry(name).subscribe().wait_for(|entry| entry.pending_since.is_none()).await.unwrap();
        entry(name).send_modify(|entry| entry.finished_at = None);
    }

    #[tokio::test]
    async fn retry_joins_the_lookup_of_a_cancelled_attempt() {
        let (respond, response) = mpsc::channel();
        let attempt = resolve_with("retry", move |_| response.recv().unwrap());
        assert!(timeout(Duration::from_millis(1), attempt).await.is_err());
        let retry = resolve_with("retry", |_| Ok(addresses(2)));
        let (resolved, ()) =
            tokio::join!(biased; retry, async { respond.send(Ok(addresses(1))).unwrap() });
        assert_eq!(resolved.unwrap(), addresses(1));
    }

    #[tokio::test]
    async fn last_addresses_serve_until_a_lookup_succeeds() {
        let fail = |_: &str| Err(io::Error::other("no such name"));
        assert_eq!(resolve_with("moves", fail).await.unwrap_err().to_string(), "no such name");
        settle("moves").await;
        resolve_with("moves", |_| Ok(addresses(1))).await.unwrap();
        settle("moves").await;
        let (respond, response) = mpsc::channel();
        let while_pending = resolve_with("moves", move |_| response.recv().unwrap()).await;
        assert_eq!(while_pending.unwrap(), addresses(1));
        assert!(is_degraded("moves"));
        respond.send(Ok(addresses(2))).unwrap();
        settle("moves").await;
        assert_eq!(resolve_with("moves", fail).await.unwrap(), addresses(2));
    }
}
