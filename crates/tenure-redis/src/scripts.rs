//! The embedded Lua scripts.

use redis::Script;

/// Prepends the prelude that refuses to run on a replica.
macro_rules! with_server {
    ($file:literal) => {
        Script::new(concat!(
            include_str!("../scripts/server.lua"),
            "\n",
            include_str!(concat!("../scripts/", $file))
        ))
    };
}

/// One script per state transition. Each is invoked by hash, and loaded if the server lacks it.
#[derive(Debug, Clone)]
pub(crate) struct Scripts {
    pub(crate) hello: Script,
    pub(crate) acquire: Script,
    pub(crate) renew: Script,
    pub(crate) release: Script,
    pub(crate) leave: Script,
    pub(crate) look: Script,
    pub(crate) take: Script,
    pub(crate) pubsub: Script,
    pub(crate) runs: Script,
}

impl Scripts {
    pub(crate) fn new() -> Self {
        Self {
            hello: with_server!("hello.lua"),
            acquire: with_server!("acquire.lua"),
            renew: with_server!("renew.lua"),
            release: Script::new(include_str!("../scripts/release.lua")),
            leave: Script::new(include_str!("../scripts/leave.lua")),
            look: with_server!("look.lua"),
            pubsub: Script::new(include_str!("../scripts/pubsub.lua")),
            take: with_server!("take.lua"),
            runs: with_server!("runs.lua"),
        }
    }
}
