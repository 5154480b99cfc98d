//! The pages that people copy from, line for line, with the real programs. `docs/recipes.md` runs
//! once more without ours.

mod containers;
mod machines;
mod page;
mod pasted;
mod postgres;
mod schedules;
mod services;
mod stage;
mod systemd;
mod three_machines;

/// The quorum of all recipes.
const URL: &str = "tenure://10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400";
/// The certificate of its clients.
const CERTS: &str = "/etc/tenure/client";
