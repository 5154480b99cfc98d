//! Alembic and Flyway, which the tests run on a database that Tenure uses too.

use std::process::{Command, Stdio};

use super::{host::workspace, pip::Pip};
use crate::failure::{Failure, Outcome};

const ALEMBIC: Pip = Pip {
    python: "python3",
    dir: "target/alembic",
    packages: &["alembic==1.21.0", "psycopg[binary]"],
    modules: "alembic, psycopg",
    purpose: "a migration tool beside Tenure",
};

pub(super) fn install() -> Outcome {
    ALEMBIC.install()?;
    // A skipped goal still downloads the plugin and its dependencies.
    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "--quiet", "flyway:info", "-Dflyway.skip"]);
    maven.current_dir(workspace().join("tests/e2e/stores/flyway")).stdin(Stdio::null());
    if maven.status().is_ok_and(|status| status.success()) {
        return Ok(());
    }
    Err(Failure::new(
        "cannot download Flyway",
        "mvn failed; see above",
        "check that Maven can download artifacts, then try again",
    ))
}
