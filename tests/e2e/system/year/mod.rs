//! A year of routine maintenance, on real processes with default leases. Nothing fails, so no work
//! may stop, and the operator only follows the manual.
//!
//! | file | what happens |
//! |---|---|
//! | `machines.rs` | reboots, a longer list of peers, all machines replaced, stale URLs and backups |
//! | `jobs.rs` | cron on many hosts, a night without a quorum, concurrent migrations, retention of finished slots |
//! | `alerts.rs` | alerts in a normal week and after real failures; expiring certificates |
//! | `work.rs` | alerts for a crash loop, and for jobs that fail, hang or are overdue |
//! | `../recipes/three_machines.rs` | under the package's units: upgrades, a program that does not start, a removed node |

mod alerts;
mod fleet;
mod jobs;
mod machines;
mod work;
