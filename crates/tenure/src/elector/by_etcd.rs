//! Elections through a channel to etcd that the application has already.

use crate::{Elector, ElectorBuilder, Error, store::StoreUrl, stores::Opener};

impl ElectorBuilder {
    /// Connects to etcd through a `tonic::transport::Channel` (version 0.14), such as the one that an
    /// `etcd_client::Client` was made from. The URL, like `"etcd://user:password@name?prefix=jobs/"`,
    /// gives the login and the settings; its host only names the store in messages.
    ///
    /// A channel works on the runtime that made it: while that is blocked, the lease is not renewed.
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
        let own = Opener(Box::new(|connect| {
            Box::pin(async move { tenure_etcd::connect_by(channel, &connect).await })
        }));
        self.start_at_store(StoreUrl::from(url), Some(own)).await
    }
}
