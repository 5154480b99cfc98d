//! Aliases for released names that were renamed: see `internals/compatibility.md`.
#![allow(deprecated, missing_docs)]

pub(crate) mod etcd {
    #[doc(hidden)]
    #[deprecated = "renamed to `EtcdConfig`"]
    pub type Settings = crate::etcd::EtcdConfig;
    #[doc(hidden)]
    #[deprecated = "renamed to `EtcdEntry`"]
    pub type Kept = crate::etcd::EtcdEntry;
    #[doc(hidden)]
    #[deprecated = "renamed to `EtcdSource`"]
    pub type Source = crate::etcd::EtcdSource;
}

pub(crate) mod http {
    #[doc(hidden)]
    #[deprecated = "renamed to `BoundServer`"]
    pub type Bound = crate::http::BoundServer;
    #[doc(hidden)]
    #[deprecated = "renamed to `ListenConfig`"]
    pub type Places = crate::http::ListenConfig;
    #[doc(hidden)]
    #[deprecated = "renamed to `ServerSetup`"]
    pub type Setup = crate::http::ServerSetup;
    #[doc(hidden)]
    pub use crate::http::ShutdownHandle as Farewell;
    #[doc(hidden)]
    #[deprecated = "renamed to `StandalonePage`"]
    pub type LonePage = crate::http::StandalonePage;
    #[doc(hidden)]
    pub use crate::http::StoreAccess as Reach;
}

pub(crate) mod json {
    use std::time::Duration;

    use tenure_core::WallTime;
    use tenure_quorum::wire::ElectionDetail;

    #[doc(hidden)]
    #[deprecated = "replaced by `history::endings`"]
    pub fn witnessed(
        detail: &ElectionDetail,
    ) -> impl Iterator<Item = (WallTime, Option<Duration>)> {
        crate::history::endings(detail).into_iter().map(|ending| (ending.led_until, ending.unknown))
    }
}

pub(crate) mod metrics {
    #[doc(hidden)]
    pub use crate::metrics::descriptions as meanings;
}

#[doc(hidden)]
impl crate::etcd::Certificates {
    #[deprecated = "renamed to `requires_client_cert`"]
    pub fn are_asked(&self) -> bool {
        self.requires_client_cert()
    }
}

#[doc(hidden)]
impl crate::etcd::Users {
    #[deprecated = "renamed to `requires_login`"]
    pub fn are_asked(&self) -> bool {
        self.requires_login()
    }
}

#[doc(hidden)]
impl crate::http::BoundServer {
    #[deprecated = "renamed to `shutdown_handle`"]
    pub fn farewell(&self) -> crate::http::ShutdownHandle {
        self.shutdown_handle()
    }
}

#[doc(hidden)]
impl crate::http::ShutdownHandle {
    #[deprecated = "renamed to `withdraw_waiting`"]
    pub async fn say(&self) {
        self.withdraw_waiting().await;
    }
}
