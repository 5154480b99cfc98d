//! Leaves a busy lock free between two callers while a slow standby waits for it.
//!
//! Without notifications, as behind PgBouncer, an ordinary standby looks only twice in a lease, apart from
//! a few early polls. Callers in a loop would take the lock again within milliseconds, so it would hardly
//! ever find the lock free. Such a standby is called *slow*.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure_core::{ElectionName, backend::Announcement};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The standbys of a busy lock are read at most this often, so that its callers add little to the load.
const READ_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
struct Vacancy {
    ends_at: Instant,
    next_read_at: Instant,
    has_slow_standby: bool,
}

#[derive(Debug, Default)]
struct Entries {
    by_election: BTreeMap<ElectionName, Vacancy>,
    pruned_at: Option<Instant>,
}

/// The locks that callers of this port have just released.
#[derive(Debug, Clone, Default)]
pub(super) struct Vacancies {
    entries: Arc<Mutex<Entries>>,
}

impl Vacancies {
    /// Starts a vacancy, which lasts half as long as the lock was held. So a standby that was killed, and stays
    /// listed for a minute, costs at most a third of the throughput. A vacancy also lasts no longer than the
    /// 250 ms for which the store reserves a lock for a waiter that polls often.
    pub(super) fn on_release(&self, election: &ElectionName, held_for: Duration) {
        let (mut entries, now) = (self.entries.lock(), Instant::now());
        if entries.pruned_at.is_none_or(|at| at + READ_INTERVAL <= now) {
            entries.pruned_at = Some(now);
            entries.by_election.retain(|_, it| now < it.ends_at.max(it.next_read_at));
        }
        let ends_at = now + (held_for / 2).min(Announcement::TURN);
        let new = Vacancy { ends_at, next_read_at: now, has_slow_standby: false };
        entries.by_election.entry(election.clone()).or_insert(new).ends_at = ends_at;
    }

    /// Waits for the end of the vacancy, but no longer than `limit`, if a slow standby is listed.
    /// `read` asks the store about that.
    pub(super) async fn wait(
        &self,
        election: &ElectionName,
        limit: Duration,
        read: impl Future<Output = bool> + Send + 'static,
    ) {
        let now = Instant::now();
        let ends_at = self.with_entry(election, |it| it.ends_at.min(now + limit));
        let Some(ends_at) = ends_at.filter(|at| now < *at) else { return };
        let is_read_due = self.with_entry(election, |it| {
            let is_due = it.next_read_at <= now;
            if is_due {
                it.next_read_at = now + READ_INTERVAL;
            }
            is_due
        });
        if is_read_due == Some(true) {
            let (vacancies, election) = (self.clone(), election.clone());
            // A slow read goes on in the background, because cancelling it would close the connection.
            let task = tokio::spawn(async move {
                let has_slow_standby = read.await;
                vacancies.with_entry(&election, |it| it.has_slow_standby = has_slow_standby);
            });
            drop(timeout_at(ends_at, task).await);
        }
        if self.with_entry(election, |it| it.has_slow_standby) == Some(true) {
            sleep_until(ends_at).await;
        }
    }

    fn with_entry<T>(
        &self,
        election: &ElectionName,
        change: impl FnOnce(&mut Vacancy) -> T,
    ) -> Option<T> {
        self.entries.lock().by_election.get_mut(election).map(change)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::time::sleep;

    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn name(text: &str) -> ElectionName {
        ElectionName::new(text).expect("a name of letters")
    }

    #[tokio::test(start_paused = true)]
    async fn caller_waits_only_for_a_slow_standby_and_only_briefly() {
        // Times in ms: held, already free, the caller's limit, the read, and the expected wait.
        for (has_slow_standby, [held, free, limit, read, expected]) in [
            (true, [100, 0, 500, 2, 50]),
            (true, [100, 30, 500, 2, 20]),
            (true, [100, 60, 500, 2, 0]),
            (true, [9000, 0, 500, 2, 250]),
            (true, [100, 0, 10, 2, 10]),
            (false, [100, 0, 500, 2, 2]),
            (false, [100, 0, 500, 5000, 50]),
        ] {
            let vacancies = Vacancies::default();
            vacancies.on_release(&name("x"), ms(held));
            sleep(ms(free)).await;
            let started_at = Instant::now();
            let response = async move {
                sleep(ms(read)).await;
                has_slow_standby
            };
            vacancies.wait(&name("other"), ms(limit), async { true }).await;
            vacancies.wait(&name("x"), ms(limit), response).await;
            assert_eq!(started_at.elapsed(), ms(expected), "{held} {free} {limit} {read}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn busy_lock_costs_two_reads_a_second_and_is_then_forgotten() {
        static READS: AtomicU32 = AtomicU32::new(0);
        let vacancies = Vacancies::default();
        for _ in 0..200 {
            vacancies.on_release(&name("x"), ms(10));
            let read = async {
                READS.fetch_add(1, Ordering::Relaxed);
                false
            };
            vacancies.wait(&name("x"), ms(500), read).await;
            sleep(ms(10)).await;
        }
        assert_eq!(READS.load(Ordering::Relaxed), 4);
        sleep(READ_INTERVAL).await;
        vacancies.on_release(&name("other"), ms(10));
        assert_eq!(vacancies.entries.lock().by_election.len(), 1);
    }
}
