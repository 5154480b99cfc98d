//! Tenure's own nodes: elections, faults, membership and recovery.

mod adaptive;
mod advice;
mod candidates;
mod certificates;
mod credentials;
mod data_dirs;
mod descriptors;
mod founders;
mod handover;
mod leader_death;
mod majority_lost;
mod membership;
mod network_partitions;
mod paused_leaders;
mod quorum_leader_death;
mod realtime;
mod recovery;
mod rejoin;
mod relays;
mod slow_disks;
mod stale_views;
mod two_clusters;
mod unread_output;
mod untrusted_clients;
mod zones;
