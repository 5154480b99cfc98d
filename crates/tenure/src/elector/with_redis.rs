//! Elections over the application's existing Redis client.

use tenure_core::backend::StoreUrl;

use crate::{Elector, ElectorBuilder, Error, storage::StoreOpener};

impl ElectorBuilder {
    /// Connects to the server of a `redis::Client` (version 1), with its database, credentials and
    /// certificates. `settings` is a URL query string such as `"prefix=billing&longest=15s"`, or
    /// empty. The elector opens its own connections, so the application's commands cannot delay a
    /// renewal.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    ///
    /// # Cancel safety
    /// As [`ElectorBuilder::connect`].
    pub async fn connect_redis(
        self,
        client: tenure_redis::Client,
        settings: &str,
    ) -> Result<Elector, Error> {
        let opener = StoreOpener(Box::new(|connect| {
            Box::pin(async move { tenure_redis::connect_by(client, &connect).await })
        }));
        let url = StoreUrl::from(format!("redis://client?{settings}").as_str());
        self.start_with_store(url, Some(opener)).await
    }
}
