//! Elections through a Redis client that the application has already.

use crate::{Elector, ElectorBuilder, Error, store::StoreUrl, stores::Opener};

impl ElectorBuilder {
    /// Connects to the server of a `redis::Client` (version 1), with its database, login and
    /// certificates. `settings` is what would stand behind the question mark of a URL, such as
    /// `"prefix=billing&longest=15s"`, or nothing. The elector opens connections of its own with the
    /// client, so the application's commands do not hold a renewal up.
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
        let own = Opener(Box::new(|connect| {
            Box::pin(async move { tenure_redis::connect_by(client, &connect).await })
        }));
        let url = StoreUrl::from(format!("redis://client?{settings}").as_str());
        self.start_at_store(url, Some(own)).await
    }
}
