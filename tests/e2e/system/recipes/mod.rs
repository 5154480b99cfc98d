//! Runs the snippets in the manual verbatim, with the real programs. The recipes in
//! `docs/recipes.md` also run without Tenure, as a control.

mod containers;
mod machines;
mod page;
mod pasted;
mod postgres;
mod postgres_or_redis;
mod sandbox;
mod schedules;
mod services;
mod systemd;
mod three_machines;

/// The quorum that all recipes use.
const URL: &str = "tenure://10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400";
/// The client certificate directory.
const CERTS: &str = "/etc/tenure/client";
