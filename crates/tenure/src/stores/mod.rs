//! Which store a URL names.

#[cfg_attr(not(has = "linux"), path = "no_file.rs")]
mod file;
mod mem;

use std::sync::Arc;

use core::{fmt, pin::Pin};
use tenure_core::backend::{Backend, Connect, ConnectError};

pub(crate) use file::Locks;
pub(crate) use mem::Memory;

/// A store that was connected to.
#[derive(Debug)]
pub(crate) struct OpenStore {
    pub(crate) backend: Arc<dyn Backend>,
    /// The locks in files that it keeps its holds by, when it does.
    pub(crate) locks: Option<Locks>,
    /// The store itself, when it is `mem://`.
    pub(crate) memory: Option<Memory>,
}

impl From<Arc<dyn Backend>> for OpenStore {
    fn from(backend: Arc<dyn Backend>) -> Self {
        Self { backend, locks: None, memory: None }
    }
}

type Opening = Pin<Box<dyn Future<Output = Result<Arc<dyn Backend>, ConnectError>> + Send>>;

/// Connects to a store of the application's own.
pub(crate) struct Opener(pub(crate) Box<dyn FnOnce(Connect) -> Opening + Send>);

impl fmt::Debug for Opener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opener").finish_non_exhaustive()
    }
}

/// Connects to the store that a URL names, and checks what the user demands of it. An elector that
/// only looks makes nothing there.
pub(crate) async fn connect(
    connect: &Connect,
    own: Option<Opener>,
) -> Result<OpenStore, ConnectError> {
    connect.url.check()?;
    let (url, required) = connect.url.without("require");
    let connect = Connect { url, ..connect.clone() };
    let opened = match (own, connect.url.scheme()) {
        (Some(Opener(open)), _) => open(connect.clone()).await?.into(),
        (_, "file") => {
            let (backend, locks) = file::connect(&connect, connect.only_looks)?;
            OpenStore { locks: Some(locks), ..backend.into() }
        }
        (_, "mem") => {
            let (backend, memory) = mem::connect(&connect)?;
            OpenStore { memory: Some(memory), ..backend.into() }
        }
        _ => open(&connect).await?.into(),
    };
    let backend = &opened.backend;
    for name in required.iter().flat_map(|names| names.split(',')) {
        backend.capabilities().require(name).map_err(|why| ConnectError::Unusable {
            store: backend.capabilities().store.clone(),
            why: format!("the URL requires {name}, but {why}"),
        })?;
    }
    Ok(opened)
}

async fn open(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    let scheme = connect.url.scheme();
    match feature(scheme) {
        #[cfg(has = "etcd")]
        Some("etcd") => tenure_etcd::connect(connect).await,
        #[cfg(has = "zookeeper")]
        Some("zookeeper") => tenure_zookeeper::connect(connect).await,
        #[cfg(has = "redis")]
        Some("redis") => tenure_redis::connect(connect).await,
        #[cfg(has = "postgres")]
        Some("postgres") => tenure_postgres::connect(connect).await,
        #[cfg(has = "kubernetes")]
        Some("kubernetes") => tenure_kubernetes::connect(connect).await,
        Some(_) if !cfg!(has = "linux") => Err(needs_linux(scheme)),
        Some("client") => Err(ConnectError::Url {
            what: format!("{scheme}://..."),
            why: String::from(
                "this build has no client of a quorum: build the library with its feature client, \
                 or with tls if the nodes have certificates",
            ),
        }),
        Some(feature) => Err(ConnectError::Url {
            what: format!("{scheme}://..."),
            why: format!(
                "this build was made without {feature}: build the command with --features stores, \
                 or the library with its feature {feature}",
            ),
        }),
        None if scheme.is_empty() => Err(ConnectError::Url {
            // Not repeated: it may hold anything, secrets too.
            what: String::from("this URL"),
            why: format!("it has no scheme; known are: {}", known()),
        }),
        None => Err(ConnectError::Url {
            what: format!("{scheme}://..."),
            why: format!("there is no store of that kind in this build; known are: {}", known()),
        }),
    }
}

fn needs_linux(scheme: &str) -> ConnectError {
    let why = String::from("this store needs Linux; mem://name elects inside the process");
    ConnectError::Url { what: format!("{scheme}://..."), why }
}

/// The feature that a scheme needs, in all the ways in which people write it.
fn feature(scheme: &str) -> Option<&'static str> {
    match scheme {
        "tenure" | "tenure+unix" => Some("client"),
        "etcd" | "etcds" | "http" | "https" => Some("etcd"),
        "zk" | "zookeeper" => Some("zookeeper"),
        "redis" | "rediss" | "redis+sentinel" | "rediss+sentinel" | "redis-sentinel"
        | "rediss-sentinel" | "unix" | "redis+unix" | "redis+socket" | "redis-socket"
        | "valkey" | "valkeys" | "valkey+sentinel" | "valkeys+sentinel" | "valkey+unix" => {
            Some("redis")
        }
        "postgres" | "postgresql" => Some("postgres"),
        "k8s" | "kubernetes" => Some("kubernetes"),
        _ => None,
    }
}

fn known() -> String {
    let mut known = vec!["mem://name"];
    if cfg!(has = "linux") {
        known.insert(0, "file:///directory");
    }
    if cfg!(has = "postgres") {
        known.push("postgres://user@host/database");
    }
    if cfg!(has = "client") {
        known.insert(0, "tenure://host:port,host:port");
    }
    if cfg!(has = "etcd") {
        known.push("etcd://host:port,host:port");
    }
    if cfg!(has = "zookeeper") {
        known.push("zk://host:port,host:port/path");
    }
    if cfg!(has = "redis") {
        known.push("redis://host:port");
        known.push("redis+sentinel://host:port,host:port/name");
    }
    if cfg!(has = "kubernetes") {
        known.push("k8s://namespace");
    }
    known.join(", ")
}

/// What a quorum of Tenure nodes promises.
#[cfg(has = "client")]
pub(crate) fn quorum_capabilities() -> tenure_core::backend::Capabilities {
    use core::time::Duration;
    use tenure_core::{
        backend::{Capabilities, Guarantee},
        timing::Ttl,
    };
    Capabilities {
        store: String::from("tenure"),
        shortest_ttl: Ttl::MIN.get(),
        ttl_step: Duration::from_millis(1),
        expired_by: String::from("the quorum leader's CLOCK_BOOTTIME"),
        one_holder: Guarantee::Yes,
        monotonic_token: Guarantee::Yes,
        pushed: Guarantee::Yes,
        queue: true,
        transfer: true,
        pads_leases: true,
        // The end of a lease and the next grant are written and told.
        expiry_delay: Duration::from_millis(150),
    }
}
