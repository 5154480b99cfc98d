//! A year of ordinary maintenance, on real processes with the leases that nobody chose. Nothing is broken, so no
//! work may stop, and the operator does nothing but what the manual names.
//!
//! | file | what happens |
//! |---|---|
//! | `machines.rs` | reboots, a longer list of peers, all machines replaced, stale URLs and backups |
//! | `jobs.rs` | cron on many hosts, a night without a quorum, a crowd at one migration, what must be remembered |
//! | `alerts.rs` | what Prometheus makes of a calm week, and of real losses; certificates that end |
//! | `work.rs` | alerts for a crash loop, and for jobs that fail, hang or are overdue |
//! | `../recipes/three_machines.rs` | under the package's units: upgrades, a program that does not start, a removed node |

mod alerts;
mod fleet;
mod jobs;
mod machines;
mod work;
