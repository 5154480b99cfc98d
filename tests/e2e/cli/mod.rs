//! The commands other than `tenure run` and `tenure node`, and what they print.

mod audit;
mod bad_usage;
mod client_env;
mod dev;
mod directory;
mod fence;
mod history;
mod interrupted;
pub(crate) mod job_alerts;
mod lab;
mod logs;
mod operators;
mod readme;
mod scripts;
mod settings;
mod terminal_escapes;
mod tutorial;
mod users;
pub(crate) mod work_views;
