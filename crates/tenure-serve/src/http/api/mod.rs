//! The routes.

pub(crate) mod conditions;
pub(crate) mod dashboard;
pub(crate) mod jobs;
pub(crate) mod metrics;
pub(crate) mod operator;
pub(crate) mod routes;
pub(crate) mod runs;
pub(crate) mod state;
