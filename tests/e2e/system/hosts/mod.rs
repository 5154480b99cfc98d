//! Host and network faults, tested on simulated hosts.

mod attempts;
mod defaults;
mod faults;
mod members;
mod nodes;
mod site;
mod stores;
