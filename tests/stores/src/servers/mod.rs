//! Real servers, mostly from Debian's packages, each with its own directory and ports.

mod certificate;
mod etcd;
mod kubernetes;
mod objects;
pub mod old_names;
pub mod others;
mod pgbouncer;
mod postgres;
mod process;
mod redis;
mod sentinel;
mod shared_pool;
mod zookeeper;

pub use certificate::Certificate;
pub use etcd::Etcd;
pub use kubernetes::Kubernetes;
pub use objects::{Bucket, S3Server, python};
pub use pgbouncer::PgBouncer;
pub use postgres::Postgres;
pub use process::Server;
pub use redis::{Redis, redis_cli};
pub use sentinel::{Sentinels, start_sentinel};
pub use shared_pool::{PoolClient, SHARED_POOL_SETTINGS, SlowErrors};
pub use tenure_test_support::{free_port, free_ports};
pub use zookeeper::ZooKeeper;
