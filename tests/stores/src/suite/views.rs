//! What observers are shown while the store does not respond.

use rustix::process::Signal;
use tenure::View;

use super::{
    StoreConfig,
    electors::{campaign, elected, elector, wait_for_view},
};

/// While the store is frozen, neither an observer nor a later query shows the former leader.
/// `signal` sends a signal to all servers.
///
/// # Panics
/// When the check fails.
#[tokio::main(flavor = "current_thread")]
pub async fn unresponsive_store_has_no_known_leader(store: &StoreConfig, signal: impl Fn(Signal)) {
    let leading = elector(store).await;
    let waiting = elector(store).await;
    let mut leader = campaign(&leading, "unknown", "leader");
    let leadership = elected(&mut leader).await;
    let _waiter = campaign(&waiting, "unknown", "waiter");
    let election = waiting.election("unknown");
    let mut observer = election.observe().await.expect("an observer");
    wait_for_view(&mut observer, "the leader", |view| view.leader().is_some()).await;

    signal(Signal::STOP);
    wait_for_view(&mut observer, "that nothing is known", |view| *view == View::Unknown).await;
    let later = election.leader().await.expect("a sighting");
    let latest = observer.latest();
    signal(Signal::CONT);
    assert_eq!((later.view, latest.view), (View::Unknown, View::Unknown));

    drop(leadership);
    wait_for_view(&mut observer, "the store again", |view| *view != View::Unknown).await;
}
