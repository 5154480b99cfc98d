//! What observers are shown while the store does not respond.

use rustix::process::Signal;
use tenure::View;

use super::{
    Store,
    electors::{campaign, elected, elector, sees},
};

/// While the store is frozen, neither an observer nor a later query shows the former leader.
/// `signal` sends a signal to all servers.
///
/// # Panics
/// When that is not so.
#[tokio::main(flavor = "current_thread")]
pub async fn a_silent_store_has_no_known_leader(store: &Store, signal: impl Fn(Signal)) {
    let leading = elector(store).await;
    let waiting = elector(store).await;
    let mut leader = campaign(&leading, "unknown", "leader");
    let leadership = elected(&mut leader).await;
    let _waiter = campaign(&waiting, "unknown", "waiter");
    let election = waiting.election("unknown");
    let mut observer = election.observe().await.expect("an observer");
    sees(&mut observer, "the leader", |view| view.leader().is_some()).await;

    signal(Signal::STOP);
    sees(&mut observer, "that nothing is known", |view| *view == View::Unknown).await;
    let later = election.leader().await.expect("a sighting");
    let latest = observer.latest();
    signal(Signal::CONT);
    assert_eq!((later.view, latest.view), (View::Unknown, View::Unknown));

    drop(leadership);
    sees(&mut observer, "the store again", |view| *view != View::Unknown).await;
}
