//! The embedded Lua scripts.

use redis::Script;

/// Prepends the prelude that refuses to run on a replica.
macro_rules! with_prelude {
    ($($file:literal),+) => {
        Script::new(concat!(
            include_str!("../scripts/server.lua"),
            $("\n", include_str!(concat!("../scripts/", $file))),+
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
    pub(crate) release_session: Script,
    pub(crate) read_elections: Script,
    pub(crate) read_marks: Script,
    pub(crate) set_paused: Script,
    pub(crate) set_request: Script,
    pub(crate) announce: Script,
    pub(crate) sweep: Script,
    pub(crate) take_slot: Script,
    pub(crate) probe_pubsub: Script,
    pub(crate) read_run_records: Script,
    pub(crate) run_record: Script,
}

impl Scripts {
    pub(crate) fn new() -> Self {
        Self {
            hello: with_prelude!("promotion.lua", "hello.lua"),
            acquire: with_prelude!("promotion.lua", "acquire.lua"),
            renew: with_prelude!("renew.lua"),
            release: with_prelude!("release.lua"),
            release_session: with_prelude!("leave.lua"),
            read_elections: with_prelude!("look.lua"),
            read_marks: with_prelude!("marks.lua"),
            set_paused: with_prelude!("pause.lua"),
            set_request: with_prelude!("request.lua"),
            announce: with_prelude!("announce.lua"),
            sweep: with_prelude!("sweep.lua"),
            probe_pubsub: Script::new(include_str!("../scripts/pubsub.lua")),
            take_slot: with_prelude!("take.lua"),
            read_run_records: with_prelude!("read_runs.lua"),
            run_record: with_prelude!("runs.lua"),
        }
    }
}
