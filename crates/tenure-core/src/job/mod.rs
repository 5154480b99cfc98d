//! Jobs: whether a slot is due, how attempts are counted, and which write comes next.
//!
//! A *slot* is the name or period for which a job runs once. A store keeps two records of a job:
//! the newest slot with its status, and the [latest runs](crate::work::Job). In each tenure, a
//! [`JobMachine`] reads both, takes the slot and records the start. Its [`Recorder`] then writes the
//! result. `docs/jobs.md` lists the rules, and the simulator checks them.
//!
//! **Invariant:** scheduled work starts only after its slot is durably taken.
//! **Invariant:** a success in either record is final, unless a person names the slot.

mod calendar;
mod crontab_id;
mod describe;
mod follow_up;
mod lost_run;
mod machine;
mod missed;
mod order;
mod plan;
mod record;
mod recorder;
mod requests;
mod schedule;
pub mod scheduler;
mod slot;
#[cfg(test)]
mod tests;
mod types;
mod zones;

pub use calendar::Calendar;
pub use follow_up::RetryPolicy;
pub use lost_run::LostRun;
pub use machine::JobMachine;
pub use record::{has_failed, is_later_slot, unrecorded_success};
pub use recorder::{Recorded, Recorder};
pub use requests::{Machine, Now, Request, Response, Step};
pub use schedule::Schedule;
pub use slot::SlotRequest;
pub use types::{
    Decision, JobSpec, Mode, RunEnd, RunOptions, Skip, SkipReason, SlotHolder, Start, StartError,
    Wait, Warning,
};
