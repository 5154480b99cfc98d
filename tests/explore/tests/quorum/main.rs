//! Explores two processes and a quorum, built from the shipped `Contender`, `ClientConnection`,
//! `Voter`, `ClientRegistry`, `Ledger` and `LeaseTimers`. Only Raft is replaced: see [`quorum`].

mod cluster;
mod exhaustive;
mod process;
mod quorum;
mod scenario;
mod walks;
