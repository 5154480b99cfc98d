//! Text that users write, or that external stores hold.

use tenure_core::{
    Token,
    backend::{PemKind, normalize_pem},
    work::{ExitStatus, Job, RunResult, Work},
};
use tenure_fuzz::{Fuzzer, fuzz_store_urls, is_local_url};
use tenure_quorum::client::QuorumUrl;

use crate::corpus::{WALL_TIME, run_report};

#[test]
fn fuzz_store_url() {
    let corpus = [
        "redis://me:hunter2@a:6379,[::1]/0?prefix=app%2F#main",
        "postgres://me:hunter2@%2Frun%2Fpostgresql/db?sslmode=require&table=t",
        "http://a:2379,http://b:2379",
        " \"zk://a:2181/app\"\n",
        "file:///var/lib/my%20app?prefix=a%20b",
        "tenure+unix:///run/tenure/node.sock",
        "mem://test",
    ];
    fuzz_store_urls(&corpus, |url| {
        let _ = url.without("prefix");
        if is_local_url(url) { url.check() } else { url.parts().map(drop) }
    });
}

#[test]
fn fuzz_quorum_url() {
    let corpus = [
        "tenure://a:7001,[::1]:7002/?cluster=00000000000000a7&certs=/etc/my%20certs",
        "tenure://10.0.0.1:7001?ca=ca.crt&cert=tls.crt&key=tls.key",
        "tenure+unix:///run/tenure/node.sock",
    ];
    fuzz_store_urls(&corpus, |url| QuorumUrl::parse(url.expose()));
}

#[test]
fn fuzz_pem() {
    let der: Vec<u8> = [0x30, 0x81, 0x64, 0x30].into_iter().chain(0..99).collect();
    let pem = String::from_utf8(normalize_pem(&der, PemKind::Certificates).unwrap()).unwrap();
    let utf16 = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let key = format!("\u{feff}{}", pem.replace("CERTIFICATE", "PRIVATE KEY"));
    let indented = pem.repeat(2).replace('\n', "\r\n  ");
    let corpus = [der, utf16, pem.into_bytes(), key.into_bytes(), indented.into_bytes()];
    let dictionary = ["-----BEGIN", "-----", "ENCRYPTED", "PRIVATE KEY", "\r"];
    Fuzzer::new(corpus).dictionary(&dictionary).quick_inputs(1000).run(|input| {
        let results = [PemKind::Certificates, PemKind::Key].map(|kind| {
            let pem = normalize_pem(input, kind).ok()?;
            assert!(normalize_pem(&pem, kind).is_ok(), "the output is rejected");
            Some(pem)
        });
        results.iter().any(Option::is_some)
    });
}

#[test]
fn fuzz_run_record() {
    let failed = RunResult::Failed(Some(ExitStatus::Code(3)));
    let results = [RunResult::Succeeded, failed, RunResult::TimedOut, RunResult::Running];
    let mut work = Work::default();
    let corpus = (1..).zip(results).map(|(token, result)| {
        work.apply(run_report(Token::new(token), result), Job::MAX_RUNS);
        serde_json::to_vec(&work.job).unwrap()
    });
    Fuzzer::new(corpus).dictionary(&["[]", "{}", "lost"]).run(|input| {
        let Ok(mut job) = serde_json::from_slice::<Job>(input) else { return false };
        assert_eq!(serde_json::from_slice::<Job>(&serde_json::to_vec(&job).unwrap()).unwrap(), job);
        let _ = job.health(WALL_TIME);
        job.runs().iter().for_each(|run| _ = run.duration(WALL_TIME));
        job.end_tenure(Token::new(4), None);
        let mut work = Work::default();
        work.job = Some(job);
        work.apply(run_report(Token::new(3), RunResult::Succeeded), Job::MIN_RUNS);
        work.summary().job.is_some()
    });
}
