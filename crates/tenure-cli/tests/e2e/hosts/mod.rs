//! What happens to hosts and to the network between them, with hosts of their own.

mod attempts;
mod defaults;
mod faults;
mod members;
mod nodes;
mod site;
mod stores;
