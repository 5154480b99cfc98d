//! Where Tenure's tables are on PostgreSQL, and who may use them.

use std::{path::Path, sync::Arc};

use tenure_test_support::wait_until;
use tenure_testkit::{assert_safe, servers::Postgres};

use super::{
    databases::database,
    services::{start_agent, stop, wait_for_store_up},
};
use crate::support::{
    process::program_at,
    tenure,
    wrapper::{OverlapDetector, SLEEPER, Wrapper},
};

#[test]
fn logged_sql_sets_up_a_role_without_privileges() {
    let (server, url) = database();
    for schema in ["public", "tenure"] {
        // Tables in `public` would keep Tenure from creating others.
        server
            .sql("DROP TABLE IF EXISTS tenure_lease, tenure_lease_line, tenure_lease_slots")
            .unwrap();
        let lock =
            || tenure("run job --once-per v1 -- true").url(&format!("{url}&schema={schema}"));
        let log = lock().run().expect(125).err;
        let script = log.split("run this: ").nth(1).unwrap().split("; next:").next().unwrap();
        server.sql(script).unwrap();
        lock().ok();
    }
    // This role may not create a schema, even one that exists.
    server.sql("CREATE SCHEMA own AUTHORIZATION app").unwrap();
    tenure("lock web -- true").url(&format!("{url}&schema=own")).ok();
    server.sql("REVOKE USAGE ON SCHEMA tenure FROM app").unwrap();
    let denied = tenure("lock web -- true").url(&format!("{url}&schema=tenure")).run();
    denied.assert_error(&["GRANT USAGE ON SCHEMA tenure"]);
}

#[test]
fn readers_start_before_the_schema_exists() {
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::start(&[]).unwrap());
    let url = |schema| format!("{}&schema={schema}", server.url());
    let (_agent, web) = start_agent(&url("tenure_staging"), dir.path());
    wait_for_store_up(&web, 1);
    tenure("ls").url(&url("tenure")).ok();
    assert_eq!(super::doctor::warnings(&url("tenure")), "");
    assert_eq!(
        server.sql("SELECT nspname FROM pg_namespace WHERE nspname ~ 'tenure'").unwrap(),
        ""
    );
}

#[test]
fn second_place_and_ignored_search_path_are_named() {
    let server = Postgres::start(&[]).unwrap();
    let run = |args, parameters| tenure(args).url(&format!("{}&{parameters}", server.url())).run();
    assert!(run("lock web -- true", "").err.contains("prefer schema=tenure"));
    assert!(!run("lock web -- true", "").err.contains("schema"));
    for (parameters, text, is_named) in [
        ("options=-csearch_path%3Dstaging", "ignores search_path", true),
        ("currentSchema=staging", "ignores search_path", true),
        ("currentSchema=staging&schema=staging", "ignores search_path", false),
        ("schema=staging", "tables too", false),
    ] {
        for output in
            [run("lock web -- true", parameters).expect(0).err, run("doctor", parameters).out]
        {
            assert_eq!(output.contains(text), is_named, "{parameters}: {output}");
        }
    }
}

/// Regression: a machine whose URL lacked `schema=tenure` created its own tables, and led too.
#[test]
fn no_tables_are_created_beside_those_of_the_other_schema() {
    for (first, second) in [("public", "tenure"), ("tenure", "public")] {
        let server = Postgres::start(&[]).unwrap();
        let lock = |schema| {
            tenure("lock web -- true").url(&format!("{}&schema={schema}", server.url())).run()
        };
        lock(first).expect(0);
        lock(second).expect(125).assert_error(&["second leader", &format!("schema={first}")]);

        let reader = tenure("ls").url(&format!("{}&schema={second}", server.url())).ok();
        assert!(reader.err.contains(&format!("use schema={first}")), "{reader:?}");

        // A database that already has both keeps working.
        lock("staging").expect(0);
        let rename =
            format!("DROP SCHEMA IF EXISTS {second}; ALTER SCHEMA staging RENAME TO {second}");
        server.sql(&rename).unwrap();
        for (own, other) in [(first, second), (second, first)] {
            assert!(lock(own).expect(0).err.contains(&format!("{other} has Tenure's tables too")));
        }
    }
}

/// Regression: each of two first starts found the other's schema empty.
#[test]
fn only_one_of_two_first_starts_creates_tables() {
    let server = Postgres::start(&[]).unwrap();
    // Keeps each migration open until the other process has read the catalogue.
    let delay = "CREATE FUNCTION delay() RETURNS event_trigger AS 'BEGIN PERFORM pg_sleep(0.3); END' LANGUAGE plpgsql;
        CREATE EVENT TRIGGER delay ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION delay()";
    server.sql(delay).unwrap();
    let url = server.url();
    let results = std::thread::scope(|scope| {
        let lock = |schema| tenure("lock web -- true").url(&format!("{url}&schema={schema}")).run();
        let starts = ["public", "tenure"].map(|schema| scope.spawn(move || lock(schema)));
        starts.map(|start| start.join().unwrap())
    });
    let refused = results.iter().filter(|result| result.err.contains("second leader"));
    assert_eq!(refused.count(), 1, "{results:?}");
    let tables = server.sql("SELECT count(*) FROM pg_tables WHERE tablename = 'tenure_lease'");
    assert_eq!(tables.unwrap(), "1");
}

#[test]
fn url_of_doctrine_is_accepted_and_a_node_does_not_serve_it() {
    let server = Postgres::start(&[]).unwrap();
    let url = format!("{}&serverVersion=16&charset=utf8", server.url());
    tenure("lock web -- true").url(&url).ok();
    tenure("node --http 127.0.0.1:0").url(&url).run().expect(2).assert_error(&["tenure agent"]);
}

#[test]
fn doctor_names_the_search_path_of_a_role() {
    let server = Postgres::start(&[]).unwrap();
    server.sql("CREATE SCHEMA staging").unwrap();
    for (path, parameters, is_named) in [
        ("staging, public", "", true),
        ("staging", "&schema=public", false),
        // As on Supabase.
        (r#""$user", public, staging"#, "", false),
    ] {
        server.sql(&format!("ALTER ROLE CURRENT_USER SET search_path = {path}")).unwrap();
        let report = tenure("doctor").url(&format!("{}{parameters}", server.url())).run().out;
        assert_eq!(report.contains("search_path selects the schema staging"), is_named, "{report}");
    }
}

/// The manual's scripts for the move out of `public`.
fn move_steps() -> impl Iterator<Item = &'static str> {
    let page = include_str!("../../../docs/move-out-of-public.md");
    page.split("```sql").skip(1).map(|text| text.split("```").next().unwrap())
}

/// Follows the manual while `program` leads under the old URL.
pub(crate) fn assert_move_keeps_one_leader(program: &Path) {
    let mut steps = move_steps();
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::start(&[]).unwrap());
    let (old_url, new_url) = (&server.url(), &format!("{}&schema=tenure", server.url()));
    let detector = OverlapDetector::new(dir.path());
    let (dir, script) = (dir.path(), &detector.script(SLEEPER));
    let args = |url| format!("--forever --url {url}");
    let old_job = |slot| {
        let args = ["run", "job", "--once-per", slot, "--url", old_url, "--", "true"];
        program_at(program).args(args).output().unwrap().status.success()
    };
    let old = Wrapper::with_program(
        program_at(program),
        dir,
        &Arc::default(),
        "old",
        "web",
        &args(old_url),
        script,
    );
    old.wait_for_output("runs");
    assert!(old_job("v1"));

    server.sql(steps.next().unwrap()).unwrap();
    let new = Wrapper::spawn(dir, &Arc::default(), "new", "web", &args(new_url), script);
    wait_until("the standby", || {
        tenure("check web --standbys 1").url(old_url).run().code == Some(0)
    });
    assert!(old_job("v2"));
    tenure("run job --once-per v2 -- echo again").url(new_url).run().assert_not_run().expect(0);
    stop(old);
    new.wait_for_output("runs");

    server.sql(steps.next().unwrap()).unwrap();
    assert_safe!(!old_job("v3"));
    tenure("lock web -- true").url(old_url).run().assert_error(&["has moved", "schema=tenure"]);
    detector.assert_sequential(2);
    assert!(!new.process.stderr().contains("tables too"));
}

#[test]
fn documented_move_keeps_one_leader() {
    assert_move_keeps_one_leader(Path::new(env!("CARGO_BIN_EXE_tenure")));
}

#[test]
fn new_tables_are_closed_to_the_public_api() {
    let server = Postgres::start(&[]).unwrap();
    let supabase = "CREATE ROLE anon; CREATE ROLE authenticated; \
                    ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, authenticated";
    server.sql(supabase).unwrap();
    tenure("lock web -- true").url(&server.url()).ok();
    server.sql(tenure::fence::POSTGRES).unwrap();
    let grants = || {
        let query = "SELECT DISTINCT table_name FROM information_schema.table_privileges \
                     WHERE grantee IN ('anon', 'authenticated') ORDER BY 1";
        server.sql(query).unwrap()
    };
    let doctor = || tenure("doctor").url(&server.url()).run().out;
    assert_eq!(grants(), "");
    assert!(!doctor().contains("anon"));

    server.sql("GRANT UPDATE ON tenure_fence, tenure_lease TO anon").unwrap();
    server.sql(tenure::fence::POSTGRES).unwrap();
    assert_eq!(grants(), "tenure_fence\ntenure_lease", "an upgrade keeps the owner's grants");
    server.sql(doctor().split("owner run: ").nth(1).unwrap().lines().next().unwrap()).unwrap();
    assert_eq!(grants(), "");

    // Regression: the views got the default grants, and `doctor` ignored them under the new URL.
    server.sql(move_steps().next().unwrap()).unwrap();
    assert_eq!(grants(), "");
    server.sql("GRANT UPDATE ON tenure_lease TO anon").unwrap();
    let report = tenure("doctor").url(&format!("{}&schema=tenure", server.url())).run().out;
    assert!(report.contains("REVOKE ALL ON public.tenure_lease FROM"), "{report}");
}

#[test]
fn doctor_names_a_fence_without_a_timeout() {
    const SETTING: &str = "idle_in_transaction_session_timeout";
    let server = Postgres::start(&[]).unwrap();
    let doctor = || tenure("doctor").url(&server.url()).run().out;
    assert!(!doctor().contains(SETTING));
    server.sql(tenure::fence::POSTGRES).unwrap();
    let report = doctor();
    assert!(report.contains(SETTING), "{report}");
    server.sql(report.split("or run: ").nth(1).unwrap().split(';').next().unwrap()).unwrap();
    assert!(!doctor().contains(SETTING));
}

#[test]
fn first_use_needs_no_access_to_the_statistics() {
    let (server, url) = database();
    let revoke = "REVOKE ALL ON FUNCTION pg_stat_get_activity FROM PUBLIC";
    server.sql(&format!("{revoke}; CREATE SCHEMA own AUTHORIZATION app")).unwrap();
    let log = tenure("lock web -- true").url(&format!("{url}&schema=own")).ok().err;
    assert!(!log.contains("grace period"), "{log}");
}

#[test]
fn row_level_security_suits_the_owner_and_is_named_to_others() {
    let (server, url) = database();
    server.sql("GRANT ALL ON SCHEMA public TO app; CREATE ROLE other LOGIN").unwrap();
    tenure("lock web -- true").url(&url).ok();
    for table in ["tenure_lease", "tenure_lease_line", "tenure_lease_slots"] {
        server
            .sql(&format!(
                "ALTER TABLE {table} ENABLE ROW LEVEL SECURITY; GRANT ALL ON {table} TO other"
            ))
            .unwrap();
    }
    tenure("run job --once-per v1 -- true").url(&url).ok();
    for args in ["lock web -- true", "leader web"] {
        tenure(args)
            .url(&url.replace("app@", "other@"))
            .run()
            .assert_error(&["row-level security"]);
    }
}

#[test]
fn fsync_may_be_off_only_on_neon() {
    for (standby, is_safe) in [("walproposer", true), ("", false)] {
        let server =
            Postgres::start(&["fsync=off", &format!("synchronous_standby_names={standby}")])
                .unwrap();
        let report = tenure("doctor").url(&server.url()).run().out;
        assert!(report.contains("mutual exclusion"), "{report}");
        assert_eq!(report.contains("fsync is off"), !is_safe, "{report}");
    }
}
