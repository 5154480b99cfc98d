//! Programs and data of earlier releases.

mod rolling;
mod upgrade;
