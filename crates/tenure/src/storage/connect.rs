//! Selects and connects a store by URL.

use std::sync::Arc;

use core::{fmt, pin::Pin};
use tenure_core::backend::{
    Backend, Connect, ConnectError, ConnectMode, Guarantee, StoreKind, StoreProfile, StoreUrl,
};

use super::{Locks, MemStoreHandle, file, mem};

/// A connected store.
#[derive(Debug)]
pub(crate) struct ConnectedStore {
    pub(crate) backend: Arc<dyn Backend>,
    /// The file locks, if the store is `file://`.
    pub(crate) locks: Option<Locks>,
    /// The store itself, when it is `mem://`.
    pub(crate) mem_store: Option<MemStoreHandle>,
}

impl From<Arc<dyn Backend>> for ConnectedStore {
    fn from(backend: Arc<dyn Backend>) -> Self {
        Self { backend, locks: None, mem_store: None }
    }
}

type OpenFuture = Pin<Box<dyn Future<Output = Result<Arc<dyn Backend>, ConnectError>> + Send>>;

/// Connects to a custom store.
pub(crate) struct StoreOpener(pub(crate) Box<dyn FnOnce(Connect) -> OpenFuture + Send>);

impl fmt::Debug for StoreOpener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreOpener").finish_non_exhaustive()
    }
}

/// Connects to the store that a URL names, and checks the guarantees that the URL requires. A
/// read-only elector creates nothing in the store.
pub(crate) async fn connect(
    connect: &Connect,
    mode: ConnectMode,
    opener: Option<StoreOpener>,
) -> Result<ConnectedStore, ConnectError> {
    connect.url.check()?;
    connect_unredacted(connect, mode, opener).await.map_err(|error| match error {
        // `StoreUrl::refused` has redacted it.
        ConnectError::Url { .. } => error,
        // Servers and libraries quote the names that they were given.
        _ => connect.url.redact_error(error),
    })
}

async fn connect_unredacted(
    connect: &Connect,
    mode: ConnectMode,
    opener: Option<StoreOpener>,
) -> Result<ConnectedStore, ConnectError> {
    let (url, required_guarantees) = connect.url.without("require");
    let connect = Connect { url, ..connect.clone() };
    // These two modes skip the test of whether notifications arrive, which `require=push` needs.
    let skips_test = matches!(mode, ConnectMode::OneShot | ConnectMode::Lazy);
    let mode =
        if skips_test && !required_guarantees.is_empty() { ConnectMode::Normal } else { mode };
    let opened = match (opener, connect.url.scheme()) {
        (_, scheme) if scheme != "mem" && !tenure_clock::COUNTS_SUSPENSION => {
            return Err(ConnectError::Url {
                what: String::from("this store"),
                why: String::from(
                    "leases need a clock that counts suspension, which Tenure has only on Linux, \
                     macOS and Windows; mem://name elects inside the process",
                ),
            });
        }
        (Some(StoreOpener(open)), _) => open(connect.clone()).await?.into(),
        (_, "file") => {
            let (backend, locks) = file::connect(&connect, connect.only_looks)?;
            ConnectedStore { locks: Some(locks), ..backend.into() }
        }
        (_, "mem") => {
            let (backend, mem_store) = mem::connect(&connect)?;
            ConnectedStore { mem_store: Some(mem_store), ..backend.into() }
        }
        _ => open(&connect, mode).await?.into(),
    };
    let capabilities = opened.backend.capabilities();
    for name in required_guarantees.iter().flat_map(|names| names.split(',')) {
        capabilities.require(name).map_err(|reason| {
            let store = capabilities.store.clone();
            let why = format!("the URL requires {name}, but {reason}");
            match (StoreProfile::of(&connect.url).kind, name, &capabilities.pushed) {
                // The server was too full for the test, which may pass later.
                (Some(StoreKind::Postgres), "push", Guarantee::If(_)) => {
                    ConnectError::Unavailable { store, why }
                }
                _ => ConnectError::Unusable { store, why },
            }
        })?;
    }
    Ok(opened)
}

/// For Tenure's commands: fixes which store the URL means, as the first connection would. A process
/// may start others before it connects, or never connect itself.
pub fn pin_store(url: &StoreUrl) {
    if StoreProfile::of(url).kind == Some(StoreKind::Kubernetes) {
        #[cfg(has = "kubernetes")]
        tenure_kubernetes::pin(&url.without("require").0);
    }
}

/// Connects to an external store.
#[cfg_attr(not(any(has = "postgres", has = "zookeeper")), allow(unused_variables))]
async fn open(connect: &Connect, mode: ConnectMode) -> Result<Arc<dyn Backend>, ConnectError> {
    // No wildcard, so that a forgotten store does not compile.
    match StoreProfile::of(&connect.url).kind {
        Some(StoreKind::Etcd) => {
            #[cfg(has = "etcd")]
            return tenure_etcd::connect(connect).await;
        }
        Some(StoreKind::Kubernetes) => {
            #[cfg(has = "kubernetes")]
            return tenure_kubernetes::connect(connect).await;
        }
        Some(StoreKind::Postgres) => {
            #[cfg(has = "postgres")]
            return tenure_postgres::connect(connect, mode).await;
        }
        Some(StoreKind::Redis) => {
            #[cfg(has = "redis")]
            return tenure_redis::connect(connect).await;
        }
        Some(StoreKind::ZooKeeper) => {
            #[cfg(has = "zookeeper")]
            return tenure_zookeeper::connect(connect, mode).await;
        }
        None => {}
    }
    Err(unsupported_url(&connect.url))
}

/// Explains why this build has no store for a URL.
fn unsupported_url(url: &StoreUrl) -> ConnectError {
    let scheme = url.scheme();
    let why = if let StoreProfile { kind: Some(_), feature, .. } = StoreProfile::of(url) {
        format!(
            "this build was made without {feature}: build the command with --features stores, \
             or the library with its feature {feature}",
        )
    } else if matches!(scheme, "tenure" | "tenure+unix") {
        String::from(
            "this build has no quorum client: build the library with its feature client, or \
             with tls if the nodes have certificates",
        )
    } else if ["mysql", "mariadb", "mongodb"].iter().any(|name| scheme.starts_with(name)) {
        String::from(
            "Tenure cannot hold elections in MySQL, MariaDB or MongoDB; keep your data \
             there, and elect in Redis, in Kubernetes Leases or on three Tenure nodes \
             (docs/stores.md)",
        )
    } else if scheme.is_empty() {
        format!("it has no scheme; supported schemes: {}", supported_urls())
    } else {
        let supported = supported_urls();
        format!("there is no store of that kind in this build; supported schemes: {supported}")
    };
    // Do not echo the URL: it may contain secrets.
    let what = match url.to_string().split_once("://") {
        Some((scheme, _)) => format!("{scheme}://..."),
        None => String::from("this URL"),
    };
    ConnectError::Url { what, why }
}

fn supported_urls() -> String {
    let stores = [
        (cfg!(has = "client"), "tenure://host:port,host:port"),
        (cfg!(has = "linux"), "file:///directory"),
        (true, "mem://name"),
        (cfg!(has = "postgres"), StoreProfile::POSTGRES.url_forms),
        (cfg!(has = "etcd"), StoreProfile::ETCD.url_forms),
        (cfg!(has = "zookeeper"), StoreProfile::ZOOKEEPER.url_forms),
        (cfg!(has = "redis"), StoreProfile::REDIS.url_forms),
        (cfg!(has = "kubernetes"), StoreProfile::KUBERNETES.url_forms),
    ];
    let urls = stores.into_iter().filter_map(|(is_built, forms)| is_built.then_some(forms));
    urls.collect::<Vec<_>>().join(", ")
}
