//! Real migration tools, under the guide's URL and the manual's recipe, see nothing of Tenure.

use std::{fs, path::Path};

use tenure_testkit::servers::Postgres;

use super::databases::database;
use crate::support::{process::program_at, wrapper::make_executable};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// A fresh database, and the application's URL for it without a scheme.
fn fresh_database() -> (Postgres, String) {
    let (server, _) = database();
    server.sql("CREATE DATABASE app OWNER app").unwrap();
    let address = format!("127.0.0.1:{}/app?user=app", server.port());
    (server, address)
}

/// Runs the recipe with this script as the tool. With `has_schema`, Tenure's URL gets the guide's parameters.
fn migrate(dir: &Path, url: &str, has_schema: bool, script: &str) -> String {
    let guide = include_str!("../../../docs/postgres-or-redis.md");
    let parameters = guide.split("/app?").nth(1).unwrap().split('\'').next().unwrap();
    let section =
        include_str!("../../../docs/jobs.md").split("## Migrate a database").nth(1).unwrap();
    let recipe = section.lines().find(|line| line.starts_with("tenure ")).unwrap();
    for (name, script) in [("migrate", script), ("app", "echo app started")] {
        fs::write(dir.join(name), format!("#!/bin/sh -e\n{script}\n")).unwrap();
        make_executable(&dir.join(name));
    }
    let line = format!("exec 2>&1; {}", recipe.replacen("tenure", env!("CARGO_BIN_EXE_tenure"), 1));
    let mut shell = program_at(Path::new("sh"));
    shell.args(["-c", &line]).current_dir(dir);
    shell.env("TENURE_URL", if has_schema { format!("{url}&{parameters}") } else { url.into() });
    String::from_utf8(shell.output().unwrap().stdout).unwrap()
}

#[test]
fn flyway_migrates_a_fresh_database() {
    for (has_schema, expected) in [(true, "app started"), (false, "non-empty schema")] {
        let (dir, (_server, address)) = (tempfile::tempdir().unwrap(), fresh_database());
        fs::write(dir.path().join("V1__orders.sql"), "CREATE TABLE orders (id int)").unwrap();
        let url = format!("jdbc:postgresql://{address}");
        let script = format!(
            "mvn --batch-mode --offline -f {ROOT}/tests/e2e/stores/flyway flyway:migrate \
             '-Dflyway.url={url}' -Dflyway.locations=filesystem:$PWD\n\
             psql 'postgres://{address}' -c 'TABLE orders'"
        );
        let output = migrate(dir.path(), &url, has_schema, &script);
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn alembic_finds_no_table_to_drop() {
    for (has_schema, expected) in [(true, "app started"), (false, "removed table 'tenure_lease'")] {
        let (dir, (_server, address)) = (tempfile::tempdir().unwrap(), fresh_database());
        let url = format!("postgresql+psycopg://{address}");
        let script = format!(
            "export PYTHONPATH={ROOT}/target/alembic\n\
             python3 -m alembic init versions\n\
             sed -i 's|^sqlalchemy.url.*|sqlalchemy.url = {url}|' alembic.ini\n\
             sed -i 's|^target_metadata.*|import sqlalchemy; target_metadata = sqlalchemy.MetaData()|' versions/env.py\n\
             python3 -m alembic upgrade head\n\
             python3 -m alembic check"
        );
        let output = migrate(dir.path(), &url, has_schema, &script);
        assert!(output.contains(expected), "{output}");
    }
}
