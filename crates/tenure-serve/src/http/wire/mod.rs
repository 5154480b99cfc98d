//! Bodies, errors and query strings.

pub(crate) mod body;
pub(crate) mod json_lines;
pub(crate) mod problem;
pub(crate) mod render;
pub(crate) mod target;
