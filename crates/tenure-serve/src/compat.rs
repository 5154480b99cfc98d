//! Deprecated aliases for public names of release 0.1.2 that were renamed.
#![allow(deprecated, missing_docs)]

pub(crate) mod etcd {
    #[doc(hidden)]
    #[deprecated = "renamed to `EtcdConfig`"]
    pub use crate::etcd::EtcdConfig as Settings;
    #[doc(hidden)]
    #[deprecated = "renamed to `EtcdEntry`"]
    pub use crate::etcd::EtcdEntry as Kept;
    #[doc(hidden)]
    #[deprecated = "renamed to `EtcdSource`"]
    pub use crate::etcd::EtcdSource as Source;
}

pub(crate) mod http {
    #[doc(hidden)]
    #[deprecated = "renamed to `BoundServer`"]
    pub use crate::http::BoundServer as Bound;
    #[doc(hidden)]
    #[deprecated = "renamed to `ListenConfig`"]
    pub use crate::http::ListenConfig as Places;
    #[doc(hidden)]
    #[deprecated = "renamed to `ServerSetup`"]
    pub use crate::http::ServerSetup as Setup;
    #[doc(hidden)]
    #[deprecated = "renamed to `ShutdownHandle`"]
    pub use crate::http::ShutdownHandle as Farewell;
    #[doc(hidden)]
    #[deprecated = "renamed to `StandalonePage`"]
    pub use crate::http::StandalonePage as LonePage;
    #[doc(hidden)]
    #[deprecated = "renamed to `StoreAccess`"]
    pub use crate::http::StoreAccess as Reach;
}

pub(crate) mod metrics {
    #[doc(hidden)]
    #[deprecated = "renamed to `descriptions`"]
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
