//! The page for people, in a real browser.

use std::time::Duration;

use serde_json::json;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO, browser::Browser, cluster::Plan, journal::now, ports::free_address, web::Web,
};

#[test]
fn a_killed_leader_is_replaced_on_the_page_and_keys_are_enough() {
    // What a candidate says of itself comes from outside, and stays text.
    let nasty = r#"--value=<img/src=x/onerror=alert(1)>"'&amp;"#;
    let mut cluster = Plan::new(3).with("--http=127.0.0.1:0").with(nasty).start();
    let leader = cluster.leader();
    let web = Web::of(&cluster, &cluster.another(&[&leader.id]));
    let mut browser = Browser::open(&web.url("/"));
    browser.shows("● connected");
    browser.shows(&format!("● {} <img/src=x/onerror=alert(1)>\"'&amp;", leader.id));
    assert_eq!(browser.eval("document.querySelectorAll('#main img').length"), 0);

    // The page notes by itself when it shows somebody else.
    browser.eval(&format!(
        "new MutationObserver(() => {{
           const shown = document.querySelector('tbody')?.innerText.match(/● (\\w+)/);
           if (shown && shown[1] !== {}) window.replaced ??= performance.timeOrigin + performance.now();
         }}).observe(document.getElementById('main'), {{ childList: true, subtree: true }})",
        json!(leader.id)
    ));
    let before = browser.eval("performance.timeOrigin + performance.now()").as_f64().unwrap();
    let killed = now();
    cluster.kill(&leader.id);
    browser.until("window.replaced");
    let next = cluster.leader();
    let took = browser.eval("window.replaced").as_f64().unwrap() - before;
    println!("replaced on the page after {took:.0} ms");
    let elected = cluster.journal.wait(0, "the next leader", |line| {
        line.event == "elected" && line.node == next.id && line.mono_ns > killed
    });
    assert_safe!(elected.number("token") > leader.token);
    browser.shows("One more failure, and no quorum is left");

    // Without a mouse: to the election, and to its first button behind the navigation.
    browser.press("/");
    assert_eq!(browser.eval("document.activeElement.id"), "filter");
    browser.press("d");
    browser.until("location.hash === '' && document.querySelectorAll('tbody tr').length === 1");
    let tab_to = |browser: &mut Browser, text: &str| {
        let is_there = format!("document.activeElement.innerText?.startsWith({})", json!(text));
        for _ in 0..30 {
            browser.press("Tab");
            if browser.eval(&is_there) == true {
                return;
            }
        }
        panic!("no way to {text}");
    };
    tab_to(&mut browser, DEMO);
    browser.press("Enter");
    browser.shows("Who led in the last");
    browser.shows("Where the time of the latest failovers went");
    tab_to(&mut browser, "Pause");
    browser.press("Enter");
    browser.until("document.getElementById('ask').open");
    browser.shows(&format!("tenure pause {DEMO} --url 'tenure://"));
    // The command reaches this cluster as it stands there, and the tab names the cluster.
    let id = web.get("/v1/cluster").ok()["cluster"].as_str().unwrap().to_owned();
    browser.shows(&format!("?cluster={id}'"));
    browser.until(&format!("document.title.endsWith('Tenure {}')", &id[..8]));
    tab_to(&mut browser, "Pause");
    browser.press("Enter");
    browser.shows("elects no new leader");
    assert_eq!(web.get("/v1/elections/demo").ok()["paused"], true);

    for (page, text) in
        [("#/operators", "paused"), ("#/nodes", "Who hears whom"), ("#/", "❚❚ paused")]
    {
        browser.eval(&format!("location.hash = {}", json!(page)));
        browser.shows(text);
    }

    // On a phone, in the dark, nothing lies beside the screen.
    let phone = json!({ "width": 360, "height": 740, "deviceScaleFactor": 2, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", &phone);
    let dark = json!({ "features": [{ "name": "prefers-color-scheme", "value": "dark" }] });
    browser.call("Emulation.setEmulatedMedia", &dark);
    browser.until("getComputedStyle(document.body).backgroundColor === 'rgb(20, 23, 26)'");
    for (page, text) in [
        ("#/", "❚❚ paused"),
        ("#/election/demo", "Former leaders"),
        ("#/nodes", "Who hears whom"),
        ("#/operators", "What operators did"),
    ] {
        browser.eval(&format!("location.hash = {}", json!(page)));
        browser.shows(text);
        browser.until("document.documentElement.scrollWidth <= innerWidth");
    }
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

/// The rows of the list, each as its name and its class.
const ROWS: &str = "[...document.querySelectorAll('tbody tr')]
  .map((row) => `${row.cells[0].innerText} ${row.className}`.trim()).join(', ')";

/// A healthy leader was the only orange on the page, finished jobs stood on top, and the night between two
/// runs counted as a failover.
#[test]
fn only_what_is_ill_stands_out() {
    // A browser that starts on a busy machine must not cost the leader its lease.
    let plan = Plan::new(3).with_ttl(Duration::from_secs(15));
    let mut cluster = plan.with("--http=127.0.0.1:0").start();
    let leader = cluster.leader();
    let node = cluster.another(&[&leader.id]);
    let web = Web::of(&cluster, &node);
    crate::work_views::wait_for_work_reports(&|words| cluster.tenure(words));
    for _ in 0..2 {
        cluster.tenure("run cleanup -- true").ok();
    }
    let mut browser = Browser::open(&web.url("/"));
    browser.shows("renewed in time");
    browser.shows("idle: ended");
    browser.until(&format!("{ROWS} === 'demo, cleanup quiet'"));
    browser.until("!document.querySelector('#main .bad, #main .gap, #warning:not([hidden])')");
    let cleanup = web.get("/v1/elections/cleanup").ok();
    assert!(cleanup["history"][1]["idle_ms"].as_u64() > Some(0), "{cleanup}");
    assert_eq!(browser.eval("document.querySelector('tr.quiet').lastChild.innerText"), "–");

    cluster.kill(&leader.id);
    browser.shows(&format!("{node} does not hear {}. One more failure", leader.id));
    browser.shows(&format!("{} died, and the failover took", leader.id));
    let metrics = web.get("/metrics").text;
    for counted in [r#"{reason="died"} 1"#, r#"{reason="resigned"} 0"#] {
        assert!(metrics.contains(&format!("tenure_failover_seconds_count{counted}")), "{metrics}");
    }

    let third = cluster.another(&[&leader.id, &node]);
    cluster.kill(&third);
    let mut gone = [leader.id.as_str(), third.as_str()];
    gone.sort_unstable();
    browser.shows(&format!("No quorum: node {node} does not hear {}.", gone.join(", ")));
    browser.shows("tenure cluster recover --help");

    cluster.kill(&node);
    browser.shows("The server does not answer.");
    browser.until("document.getElementById('main').className === 'old'");
}

/// Counts the questions of the page during a second.
const ASKED: &str = "(async () => {
  let asked = 0;
  const ask = window.fetch;
  window.fetch = (...all) => { asked += 1; return ask(...all); };
  for (let frame = 0; frame < 60; frame += 1) await new Promise(requestAnimationFrame);
  window.fetch = ask;
  return asked;
})()";

#[test]
fn a_page_that_stays_open_follows_whatever_cluster_is_there_next() {
    let http = free_address();
    let (plan, web) = (Plan::new(1).with(&format!("--http={http}")), Web::at(&http));
    let former = plan.clone().start();
    // The next cluster begins with lower numbers.
    for _ in 0..20 {
        web.post("/v1/elections/demo/pause", "{}").ok();
        web.post("/v1/elections/demo/resume", "{}").ok();
    }
    web.post("/v1/elections/demo/evict", "{\"ban_ms\":600000}").ok();
    let mut browser = Browser::open(&web.url("/#/election/demo"));
    browser.shows("Banned: n1");
    drop(former);
    browser.shows("not connected");
    browser.eval("location.hash = '#/election/other'");
    browser.shows("Asking");
    let asked = browser.eval(ASKED).as_u64().unwrap();
    assert!(asked < 10, "{asked} questions in a second, and nobody there to answer");
    browser.eval("location.hash = '#/election/demo'");
    browser.shows("Banned: n1");
    let _next = plan.start();
    browser.shows("This is the first tenure.");
}

/// Six tabs that nobody looked at took all connections that a browser has for one server.
#[test]
fn a_page_keeps_a_connection_while_it_is_looked_at_and_then_shows_what_is_there() {
    let cluster = Plan::new(1).with("--http=127.0.0.1:0").start();
    let web = Web::of(&cluster, "n1");
    cluster.tenure("run nightly --ttl 1s -- true").ok();
    let mut browser = Browser::open(&web.url("/"));
    browser.shows("nightly");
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
    browser.until("streams[0]?.readyState === EventSource.OPEN");
    browser.eval("hide(true)");
    assert_eq!(browser.eval("streams.map((stream) => stream.readyState)"), json!([2]));
    web.post("/v1/elections/demo/pause", "{}").ok();
    browser.eval("hide(false)");
    browser.shows("❚❚ paused");

    // No event tells the page that an election is forgotten.
    browser.shows("nightly");
    cluster.tenure("forget nightly").ok();
    browser.until("!document.body.innerText.includes('nightly')");
    browser.shows("❚❚ paused");
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}
