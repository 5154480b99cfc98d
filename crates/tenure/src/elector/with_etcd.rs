//! Elections over the application's existing etcd channel.

use tenure_core::backend::StoreUrl;

use crate::{Elector, ElectorBuilder, Error, storage::StoreOpener};

impl ElectorBuilder {
    /// Connects to etcd through a `tonic::transport::Channel` (version 0.14), such as the one that an
    /// `etcd_client::Client` was created from. The URL, like
    /// `"etcd://user:password@name?prefix=jobs/"`, supplies the credentials and settings; its host
    /// is only used in messages.
    ///
    /// A channel is driven by the runtime that created it. While that runtime is blocked, the lease
    /// is not renewed.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    ///
    /// # Cancel safety
    /// As [`ElectorBuilder::connect`].
    pub async fn connect_etcd(
        self,
        channel: tenure_etcd::Channel,
        url: &str,
    ) -> Result<Elector, Error> {
        let opener = StoreOpener(Box::new(|connect| {
            Box::pin(async move { tenure_etcd::connect_by(channel, &connect).await })
        }));
        self.start_with_store(StoreUrl::from(url), Some(opener)).await
    }
}
