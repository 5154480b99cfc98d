//! Content negotiation: some scrapers read only the Prometheus text format that preceded
//! OpenMetrics.

use std::collections::BTreeSet;

use hyper::header::{ACCEPT, HeaderMap};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PLAIN: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the content type and the body for the request's `Accept` header. The input, and the
/// default, is OpenMetrics.
pub(crate) fn negotiate_format(headers: &HeaderMap, text: String) -> (&'static str, String) {
    let accepted = headers.get_all(ACCEPT).iter().filter_map(|accept| accept.to_str().ok());
    let accepted: String = accepted.collect::<Vec<_>>().join(",").to_lowercase();
    if accepted.contains("text/plain") && !accepted.contains("openmetrics") {
        (PLAIN, to_legacy_format(&text))
    } else {
        (OPEN_METRICS, text)
    }
}

/// The older format has no `# EOF`, and includes a counter's `_total` suffix in its `HELP` and
/// `TYPE` lines.
pub fn to_legacy_format(text: &str) -> String {
    let counter =
        |line: &str| line.strip_prefix("# TYPE ")?.strip_suffix(" counter").map(String::from);
    let counters: BTreeSet<String> = text.lines().filter_map(counter).collect();
    let mut plain = String::with_capacity(text.len());
    for line in text.lines().filter(|line| *line != "# EOF") {
        let renamed_line = line.strip_prefix("# ").and_then(|line| {
            let (keyword, line) = line.split_once(' ')?;
            let (name, rest) = line.split_once(' ')?;
            counters.contains(name).then(|| format!("# {keyword} {name}_total {rest}"))
        });
        plain += renamed_line.as_deref().unwrap_or(line);
        plain.push('\n');
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Metrics, ScrapeSnapshot};

    #[test]
    fn legacy_format_declares_counters_with_total_suffix() {
        let text = Metrics::default().render(&ScrapeSnapshot::default());
        let negotiate = |accept: Option<&str>| {
            let accept = accept.map(|accept| (ACCEPT, accept.parse().unwrap()));
            negotiate_format(&accept.into_iter().collect(), text.clone())
        };
        for accept in [None, Some("*/*"), Some("application/openmetrics-text,text/plain;q=0.5")] {
            assert_eq!(negotiate(accept), (OPEN_METRICS, text.clone()), "{accept:?}");
        }
        let (content_type, plain) = negotiate(Some("text/plain;version=0.0.4;q=1,*/*;q=0.1"));
        assert_eq!(content_type, PLAIN);
        let counter = "# TYPE process_cpu_seconds_total counter\nprocess_cpu_seconds_total ";
        assert!(plain.contains(counter), "{plain}");
        assert!(plain.contains("# TYPE process_open_fds gauge\n") && !plain.contains("# EOF"));
    }
}
