//! What operators type: where it is looked, and what they are told.

use std::{io::Write, os::unix::fs::symlink, sync::Arc};

use rustix::process::Signal;

use crate::support::{
    DEMO, PATIENCE,
    cluster::Plan,
    command::until_it_asks,
    dev::Dev,
    journal::Journal,
    process::{program, said_until, wait},
    tenure,
    wrapper::{FAST, MEEK, Wrapper},
};

/// `tenure run` elects in files, whatever else runs: commands that look find it there, and say
/// where.
#[test]
fn common_mistakes_name_their_cause() {
    let cluster = Plan::new(2).with("--http=127.0.0.1:0").start();
    let standby = cluster.another(&[&cluster.leader().id]);
    cluster.contends(&standby);
    let typo = cluster.tenure(&format!("transfer {DEMO} --to n")).run().expect(6);
    typo.explains(&["no candidate is called n", &format!("did you mean {standby}?")]);

    let http = crate::support::web::Web::of(&cluster, "n1").0;
    let ls = |url: &str| tenure("ls --timeout 2s").url(url).run().expect(3);
    ls(&format!("tenure://{http}")).explains(&["this is an HTTP port"]);
    tenure("logs").run().expect(2).explains(&["try history, jobs or watch"]);
}

#[test]
fn an_election_is_found_where_it_is_also_beside_tenure_dev() {
    let dev = Dev::start("--nodes 1 --ttl 1s");
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("tenure")).unwrap();
    symlink(dev.dir(), home.path().join("tenure/dev")).unwrap();
    let here = |words: &str| {
        let call = tenure(words).env("XDG_RUNTIME_DIR", home.path());
        call.own_elections(&home.path().join("state"))
    };
    let of_dev = here(&format!("leader {DEMO} -q")).ok();
    assert_eq!(of_dev.out, "n1\n");
    let said = here(&format!("leader {DEMO}")).ok().err;
    assert!(said.contains("local cluster of tenure dev"), "{said}");

    // A vacancy in the files says nothing about the cluster, which is silent.
    dev.about_to_strike("n1");
    here("dev pause n1").ok();
    here(&format!("leader {DEMO} --wait 300ms --timeout 500ms")).run().expect(3);
    here("dev resume n1").ok();

    // Elections of one name at two places are two: they are judged apart.
    let journal = Arc::<Journal>::default();
    let worker = Wrapper::spawn(home.path(), &journal, "w1", "nightly", FAST, MEEK);
    worker.command_says("runs");
    let found = here("leader nightly --json").ok().json();
    assert_eq!(found["leader"]["id"], "w1", "{found}");
    assert!(found["place"].as_str().unwrap().starts_with("file://"), "{found}");
    assert!(here("status nightly").ok().out.contains("led by w1"));
    here("history nightly").run().expect(2).explains(&["keeps no past tenures", "led by w1"]);
    // Regression: these commands said that nobody ever contended for the election.
    for words in
        ["resign nightly", "transfer nightly --to w2", "evict nightly --yes", "pause nightly"]
    {
        here(words).run().expect(6).explains(&["nightly is led in files", "by w1", "SIGTERM"]);
    }
    here("resign never-run").run().expect(6).explains(&["there is no election never-run"]);
    let all = here("ls --json").ok().json();
    let names: Vec<_> = all.as_array().unwrap().iter().map(|it| it["election"].as_str()).collect();
    assert_eq!(names, [Some("nightly"), Some(DEMO)], "{all}");

    // One name at both places: the election that works counts, and the other one is mentioned.
    let second = Wrapper::spawn(home.path(), &journal, "w2", DEMO, FAST, MEEK);
    second.command_says("runs");
    let both = here(&format!("leader {DEMO}")).ok();
    assert!(both.out.starts_with("w2 "), "{both:?}");
    assert!(both.err.contains("has an election of that name, too"), "{both:?}");
    let told = here(&format!("lock {DEMO} -n {FAST} -- true")).run().expect(124).err;
    assert!(told.contains("w2 leads") && told.contains("--dir"), "{told}");
    // Once tenure dev is gone, nothing else is to be looked for.
    dev.about_to_end();
    here("dev down").ok();
    assert_eq!(here("leader nightly -q").ok().out, "w1\n");
    let nobody = here("leader never-run").run().expect(1).err;
    assert!(nobody.contains("nobody leads") && nobody.contains("on this machine"), "{nobody}");
    worker.process.ask_to_stop(Signal::TERM);
    second.process.ask_to_stop(Signal::TERM);
}

#[test]
fn monitoring_and_people_are_told_how_it_stands() {
    let mut cluster = Plan::new(3).start();
    let leader = cluster.leader();
    let check = |words: &str| cluster.tenure(&format!("check {words}")).run();
    let good = check(DEMO).expect(0);
    assert!(good.out.starts_with(&format!("OK: {DEMO} is led by {}", leader.id)), "{good:?}");
    assert!(good.out.contains(&format!(" | '{DEMO} leaders'=1 ")), "{good:?}");
    assert!(check(&format!("{DEMO} --standbys 5")).expect(1).out.starts_with("WARNING: "));
    assert!(check(&format!("{DEMO} nobody")).expect(2).out.starts_with("CRITICAL: nobody: "));
    assert!(check("").expect(0).out.contains("3 of 3 voters are heard, 1 more may fail"));
    assert!(check("--no-such-flag").expect(3).out.starts_with("UNKNOWN: "));
    // A check for so many changes could never warn.
    assert!(check(&format!("{DEMO} --changes 32")).expect(3).out.starts_with("UNKNOWN: "));
    let silent = tenure("check demo --timeout 300ms").url("tenure://127.0.0.1:1").run().expect(3);
    assert!(silent.out.starts_with("UNKNOWN: demo: no node"), "{silent:?}");

    let frame = cluster.tenure("top --once").ok().out;
    for part in ["3 of 3 voters heard", DEMO, &leader.id, "quorum led by", "q quit"] {
        assert!(frame.contains(part), "{part} is not in {frame}");
    }
    assert!(tenure("explain 122").ok().out.contains("alarm"));
    tenure("explain rubbish").run().expect(6).explains(&["rubbish"]);

    // One more, and nobody can tell any more.
    let two: Vec<_> = cluster.names().into_iter().filter(|name| *name != leader.id).collect();
    cluster.kill(&two[0]);
    let url = cluster.url_of(std::slice::from_ref(&leader.id));
    let check = || tenure("check").url(&url).run();
    let begun = std::time::Instant::now();
    while check().code != Some(1) {
        assert!(begun.elapsed() < PATIENCE, "{:?}", check());
    }
    assert!(check().out.contains("one failure from losing the quorum"));
    cluster.kill(&two[1]);
    while check().code != Some(2) {
        assert!(begun.elapsed() < PATIENCE * 2, "{:?}", check());
    }
    // Nodes answer, and nobody can be elected: that was taken for a good sign.
    cluster.all_show("unknown");
    let doctor = cluster.tenure_at(&leader.id, "doctor").run().expect(3);
    doctor.explains(&["who leads is not known", "no quorum"]);
    // A candidate that comes now is told what it waits for.
    let late = cluster.candidate("late", std::slice::from_ref(&leader.id), "");
    assert!(late.says("unanswered").text("reason").contains("quorum"));
    let mut joining = program();
    joining.args(["node", "--id", "n9", "--listen", "127.0.0.1:0"]);
    joining.args(["--join", cluster.address(&leader.id), "--data-dir"]);
    joining.arg(cluster.path().join("n9"));
    said_until(joining, "has not let it in");
}

/// On a terminal, which `script` makes.
#[test]
fn ctrl_c_ends_a_command_that_asks() {
    let cluster = Plan::new(1).start();
    let leader = cluster.leader();
    let (mut terminal, said) = until_it_asks(&format!("evict {DEMO} --url {}", cluster.url()));
    terminal.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
    let status = wait(&mut terminal, PATIENCE).expect("its end");
    assert_eq!(status.code(), Some(130), "{said}");
    cluster.everybody_says(&leader);
}
