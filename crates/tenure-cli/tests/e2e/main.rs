//! End-to-end tests: real processes, real signals, real disks and sockets.
//!
//! One scenario per file. Each cluster judges when it ends that no two processes held the same
//! election at once and that tokens only went up (`support/exclusivity.rs`). Tests wait for
//! events, and compare times with the ttl or the election timeout of the same cluster.
// Helpers of tests may fail and print like tests.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod adaptive;
mod address;
mod bad_usage;
mod candidates;
mod certificates;
mod data_dirs;
mod databases;
mod dev;
mod directory;
mod etcd_answers;
mod etcd_clients;
mod etcd_dev;
mod etcd_elections;
mod etcd_members;
mod etcd_probes;
mod etcd_security;
mod etcd_trouble;
mod examples;
mod fence_proxy;
mod founders;
mod hand_over;
mod hosts;
mod interrupted;
mod kubernetes;
mod lab;
mod latecomers;
mod leader_death;
mod majority_lost;
mod membership;
mod operators;
mod partitions;
mod plain_members;
mod quorum_leader_death;
mod readme;
mod realtime;
mod recipes;
mod recovery;
mod rolling;
mod run_basics;
mod run_command;
mod run_deaths;
mod run_files;
mod run_here;
mod run_losses;
mod run_once;
mod run_options;
mod run_places;
mod run_share;
mod run_words;
mod sentinel;
mod settings;
mod sleepers;
mod strangers;
mod support;
mod text;
mod two_clusters;
mod upgrade;
mod users;
mod web;
mod web_candidates;
mod web_clients;
mod web_crowd;
mod web_dashboard;
mod web_described;
mod web_monitored;
mod web_protocol;
mod web_runs;
mod year;
mod zones;
