//! The dashboard, in a real browser.

use std::time::Duration;

use serde_json::json;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO, browser::Browser, cluster::ClusterSpec, journal::now, ports::free_address,
    web::HttpClient,
};

#[test]
fn dashboard_shows_failover_and_works_by_keyboard() {
    // A candidate's value is untrusted input and must be rendered as text.
    let xss_value = r#"--value=<img/src=x/onerror=alert(1)>"'&amp;"#;
    let mut cluster =
        ClusterSpec::new(3).with_args("--http=127.0.0.1:0").with_args(xss_value).start();
    let leader = cluster.leader();
    let web = HttpClient::of(&cluster, &cluster.other_live_node(&[&leader.id]));
    let mut browser = Browser::open(&web.url("/"));
    browser.wait_for_text("● connected");
    browser.wait_for_text(&format!("● {} <img/src=x/onerror=alert(1)>\"'&amp;", leader.id));
    assert_eq!(browser.eval("document.querySelectorAll('#main img').length"), 0);

    // Record in the page when it first shows a different leader.
    browser.eval(&format!(
        "new MutationObserver(() => {{
           const shown = document.querySelector('tbody')?.innerText.match(/● (\\w+)/);
           if (shown && shown[1] !== {}) window.replaced ??= performance.timeOrigin + performance.now();
         }}).observe(document.getElementById('main'), {{ childList: true, subtree: true }})",
        json!(leader.id)
    ));
    let before = browser.eval("performance.timeOrigin + performance.now()").as_f64().unwrap();
    let killed_at = now();
    cluster.kill(&leader.id);
    browser.wait_until("window.replaced");
    let next = cluster.leader();
    let took_ms = browser.eval("window.replaced").as_f64().unwrap() - before;
    println!("replaced on the page after {took_ms:.0} ms");
    let elected = cluster.journal.wait(0, "the next leader", |line| {
        line.event == "elected" && line.node == next.id && line.mono_ns > killed_at
    });
    assert_safe!(elected.number("token") > leader.token);
    browser.wait_for_text("One more failure will lose the quorum");

    // Navigate by keyboard to the election, then to its first button after the navigation bar.
    browser.press("/");
    assert_eq!(browser.eval("document.activeElement.id"), "filter");
    browser.press("d");
    browser
        .wait_until("location.hash === '' && document.querySelectorAll('tbody tr').length === 1");
    let tab_to = |browser: &mut Browser, text: &str| {
        let is_focused = format!("document.activeElement.innerText?.startsWith({})", json!(text));
        for _ in 0..30 {
            browser.press("Tab");
            if browser.eval(&is_focused) == true {
                return;
            }
        }
        panic!("cannot tab to {text}");
    };
    tab_to(&mut browser, DEMO);
    browser.press("Enter");
    browser.wait_for_text("Leaders in the last");
    browser.wait_for_text("Timing of recent failovers");
    tab_to(&mut browser, "Pause");
    browser.press("Enter");
    browser.wait_until("document.getElementById('ask').open");
    browser.wait_for_text(&format!("tenure pause {DEMO} --url 'tenure://"));
    // The displayed command works verbatim for this cluster, and the tab title names the cluster.
    let id = web.get("/v1/cluster").ok()["cluster"].as_str().unwrap().to_owned();
    browser.wait_for_text(&format!("?cluster={id}'"));
    browser.wait_until(&format!("document.title.endsWith('Tenure {}')", &id[..8]));
    tab_to(&mut browser, "Pause");
    browser.press("Enter");
    browser.wait_for_text("no new leader will be elected");
    assert_eq!(web.get("/v1/elections/demo").ok()["paused"], true);

    for (page, text) in
        [("#/operators", "paused"), ("#/nodes", "Peer connectivity"), ("#/", "❚❚ paused")]
    {
        browser.eval(&format!("location.hash = {}", json!(page)));
        browser.wait_for_text(text);
    }

    // On a phone in dark mode, nothing overflows horizontally.
    let phone = json!({ "width": 360, "height": 740, "deviceScaleFactor": 2, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", &phone);
    let dark = json!({ "features": [{ "name": "prefers-color-scheme", "value": "dark" }] });
    browser.call("Emulation.setEmulatedMedia", &dark);
    browser.wait_until("getComputedStyle(document.body).backgroundColor === 'rgb(20, 23, 26)'");
    for (page, text) in [
        ("#/", "❚❚ paused"),
        ("#/election/demo", "Previous leaders"),
        ("#/nodes", "Peer connectivity"),
        ("#/operators", "Operator actions"),
    ] {
        browser.eval(&format!("location.hash = {}", json!(page)));
        browser.wait_for_text(text);
        browser.wait_until("document.documentElement.scrollWidth <= innerWidth");
    }
    // A read gets 503 while the quorum replaces its leader, which may be the node that was killed.
    let errors = browser.errors().iter().filter(|error| !error.contains("a status of 503"));
    assert_eq!(errors.collect::<Vec<_>>(), Vec::<&String>::new());
}

/// The table rows, each as its name and CSS class.
const ROWS: &str = "[...document.querySelectorAll('tbody tr')]
  .map((row) => `${row.cells[0].innerText} ${row.className}`.trim()).join(', ')";

/// Regression: a healthy leader was the only orange item, finished jobs were sorted first, and the
/// idle time between two runs counted as a failover.
#[test]
fn only_problems_are_highlighted() {
    // A browser that starts on a busy machine must not cost the leader its lease.
    let spec = ClusterSpec::new(3).with_ttl(Duration::from_secs(15));
    let mut cluster = spec.with_args("--http=127.0.0.1:0").start();
    let leader = cluster.leader();
    let node = cluster.other_live_node(&[&leader.id]);
    let web = HttpClient::of(&cluster, &node);
    crate::cli::work_views::wait_for_work_reports(&|args| cluster.tenure(args));
    for _ in 0..2 {
        cluster.tenure("run cleanup -- true").ok();
    }
    let mut browser = Browser::open(&web.url("/"));
    browser.wait_for_text("renewed in time");
    browser.wait_for_text("idle: ended");
    browser.wait_until(&format!("{ROWS} === 'demo, cleanup quiet'"));
    browser.wait_until("!document.querySelector('#main .bad, #main .gap, #warning:not([hidden])')");
    let cleanup = web.get("/v1/elections/cleanup").ok();
    assert!(cleanup["history"][1]["idle_ms"].as_u64() > Some(0), "{cleanup}");
    assert_eq!(browser.eval("document.querySelector('tr.quiet').lastChild.innerText"), "–");

    cluster.kill(&leader.id);
    browser.wait_for_text(&format!("{node} cannot reach {}. One more failure", leader.id));
    browser.wait_for_text(&format!("{} died, and the failover took", leader.id));
    let metrics = web.get("/metrics").text;
    for series in [r#"{reason="died"} 1"#, r#"{reason="resigned"} 0"#] {
        assert!(metrics.contains(&format!("tenure_failover_seconds_count{series}")), "{metrics}");
    }

    let third = cluster.other_live_node(&[&leader.id, &node]);
    cluster.kill(&third);
    let mut dead_nodes = [leader.id.as_str(), third.as_str()];
    dead_nodes.sort_unstable();
    browser
        .wait_for_text(&format!("No quorum: node {node} cannot reach {}.", dead_nodes.join(", ")));
    browser.wait_for_text("tenure cluster recover --help");

    cluster.kill(&node);
    browser.wait_for_text("The server is not responding.");
    browser.wait_until("document.getElementById('main').className === 'old'");
}

/// Counts the page's requests during one second.
const COUNT_REQUESTS: &str = "(async () => {
  let asked = 0;
  const ask = window.fetch;
  window.fetch = (...all) => { asked += 1; return ask(...all); };
  for (let frame = 0; frame < 60; frame += 1) await new Promise(requestAnimationFrame);
  window.fetch = ask;
  return asked;
})()";

#[test]
fn open_page_follows_replacement_cluster() {
    let http = free_address();
    let spec = ClusterSpec::new(1).with_args(&format!("--http={http}"));
    let web = HttpClient::at(&http);
    let old_cluster = spec.clone().start();
    // Advance the revision, so that the next cluster starts with a lower one.
    for _ in 0..20 {
        web.post("/v1/elections/demo/pause", "{}").ok();
        web.post("/v1/elections/demo/resume", "{}").ok();
    }
    web.post("/v1/elections/demo/evict", "{\"ban_ms\":600000}").ok();
    let mut browser = Browser::open(&web.url("/#/election/demo"));
    browser.wait_for_text("Banned: n1");
    drop(old_cluster);
    browser.wait_for_text("not connected");
    browser.eval("location.hash = '#/election/other'");
    browser.wait_for_text("Loading");
    let requests = browser.eval(COUNT_REQUESTS).as_u64().unwrap();
    assert!(requests < 10, "{requests} requests in one second while the server is down");
    browser.eval("location.hash = '#/election/demo'");
    browser.wait_for_text("Banned: n1");
    let _next = spec.start();
    browser.wait_for_text("This is the first tenure.");
}

/// Regression: six background tabs used up the browser's connection limit for the server.
#[test]
fn hidden_page_closes_event_stream_and_refreshes_when_visible() {
    let cluster = ClusterSpec::new(1).with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    cluster.tenure("run nightly --ttl 1s -- true").ok();
    let mut browser = Browser::open(&web.url("/"));
    browser.wait_for_text("nightly");
    browser.eval(
        "window.streams = [];
         window.EventSource = class extends EventSource {
           constructor(...all) { super(...all); streams.push(this); }
         };
         window.isHidden = false;
         Object.defineProperty(document, 'hidden', { get: () => isHidden });
         window.hide = (is) => {
           isHidden = is;
           document.dispatchEvent(new Event('visibilitychange'));
         };
         hide(true);
         hide(false)",
    );
    browser.wait_until("streams[0]?.readyState === EventSource.OPEN");
    browser.eval("hide(true)");
    assert_eq!(browser.eval("streams.map((stream) => stream.readyState)"), json!([2]));
    web.post("/v1/elections/demo/pause", "{}").ok();
    browser.eval("hide(false)");
    browser.wait_for_text("❚❚ paused");

    // Forgetting an election does not send an event.
    browser.wait_for_text("nightly");
    cluster.tenure("forget nightly").ok();
    browser.wait_until("!document.body.innerText.includes('nightly')");
    browser.wait_for_text("❚❚ paused");
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

/// Regression: until the event stream delivered, the page said that there were no elections.
#[test]
fn page_claims_no_elections_only_when_the_server_says_so() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let mut browser = Browser::open(&web.url("/"));
    browser.wait_for_text("No elections yet");

    crate::cli::work_views::wait_for_work_reports(&|args| cluster.tenure(args));
    cluster.tenure("run nightly --once-per v1 -- true").ok();
    browser.wait_for_text("nightly");
    let silent_stream = json!({ "source": "window.EventSource = class { close() {} }" });
    browser.call("Page.addScriptToEvaluateOnNewDocument", &silent_stream);
    browser.call("Page.reload", &json!({}));
    browser.wait_until(
        "document.body?.innerText.includes('Processes') && !document.querySelector('tbody')",
    );
    let page = browser.eval("document.body.innerText").to_string();
    assert!(page.contains("Loading") && !page.contains("No elections yet"), "{page}");
}

#[test]
fn list_shows_whole_names_and_only_the_runs_of_its_window() {
    let spec = ClusterSpec::new(1).with_ttl(Duration::from_secs(15));
    let cluster = spec.with_args("--http=127.0.0.1:0").start();
    crate::cli::work_views::wait_for_work_reports(&|args| cluster.tenure(args));
    cluster.tenure("run shop/send-abandoned-cart-reminders --once-per v1 -- true").ok();
    let mut browser = Browser::open(&HttpClient::of(&cluster, "n1").url("/"));
    let laptop = json!({ "width": 1280, "height": 720, "deviceScaleFactor": 1, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", &laptop);
    for (page, text) in [("#/jobs", "Last success"), ("#/", "Longest gap")] {
        browser.eval(&format!("location.hash = {}", json!(page)));
        browser.wait_for_text(text);
        browser.wait_until("document.querySelector('td .runs i')");
        browser.wait_until(
            "[...document.querySelectorAll('td.name')].every((it) => it.scrollWidth <= it.clientWidth)",
        );
    }
    browser.eval("const nextYear = Date.now() + 365 * 86_400_000; Date.now = () => nextYear");
    browser.wait_until("document.querySelector('td .runs:empty')");
}
