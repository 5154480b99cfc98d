//! Renders traces and tables as standalone SVG, with light and dark themes.

use std::fmt::Write as _;

use crate::{Algorithm, Trace, WriteOutcome, compare::Row};

const WIDTH: f64 = 760.0;
const LEFT_MARGIN: f64 = 92.0;
const LANE_HEIGHT: f64 = 34.0;
const TOP_MARGIN: f64 = 34.0;

/// The Okabe-Ito palette, which is safe for colour-blind readers. Shapes repeat what the colours
/// mean.
const STYLE: &str = "<style>\
text{font:13px system-ui,sans-serif;fill:#1b1f24}.soft{fill:#59636e;font-size:12px}\
.lane{fill:#e8ebee}.leads{fill:#0072b2}.down{fill:#fff;stroke:#59636e;stroke-dasharray:3 3}\
.paused{fill:#e69f00}.kept{fill:#0072b2}.bad{fill:#d55e00}.mark{stroke:#59636e;stroke-dasharray:2 3}\
.none{fill:#59636e}.two{fill:#d55e00}.paper{fill:#fff}\
@media(prefers-color-scheme:dark){text{fill:#e6e9ec}.soft{fill:#9aa4ae}.lane{fill:#2a3036}\
.leads,.kept{fill:#56b4e9}.down{fill:#14171a;stroke:#9aa4ae}.mark{stroke:#9aa4ae}.none{fill:#9aa4ae}\
.paper{fill:#14171a}}</style>";

fn svg_header(height: f64, title: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height:.0}\" role=\"img\" \
         aria-label=\"{title}\">{STYLE}<rect class=\"paper\" width=\"{WIDTH}\" height=\"{height:.0}\"/>"
    )
}

/// Renders a timeline between two times in milliseconds. Each node's lane shows when it led, the
/// actions applied to it, and the outcome of its writes.
#[must_use]
pub fn timeline(trace: &Trace, nodes: usize, from: u64, to: u64) -> String {
    let (from, to) = (from * 1000, (to * 1000).max(from * 1000 + 1));
    let x_of = |at: u64| {
        let fraction = (at.clamp(from, to) - from) as f64 / (to - from) as f64;
        LEFT_MARGIN + fraction * (WIDTH - LEFT_MARGIN - 12.0)
    };
    let height = TOP_MARGIN + LANE_HEIGHT * nodes as f64 + 62.0;
    let mut svg = svg_header(height, "Who led when");
    let y_of = |node: usize| TOP_MARGIN + LANE_HEIGHT * (node as f64 + 0.5);
    for node in 0..nodes {
        let y = y_of(node);
        let _ = write!(svg, "<text x=\"8\" y=\"{:.1}\">node {}</text>", y + 4.0, node + 1);
        let changes = trace.changes.iter().filter(|change| change.node == node);
        let mut changes = changes.peekable();
        while let Some(change) = changes.next() {
            let end = changes.peek().map_or(to, |next| next.at);
            if end <= from || change.at >= to || end == change.at {
                continue;
            }
            let kind = match (change.life, change.leads) {
                ("down", _) => "down",
                ("paused", _) => "paused",
                (_, true) => "leads",
                _ => "lane",
            };
            let x = x_of(change.at);
            let bar_height = if kind == "lane" { 6.0 } else { 16.0 };
            let _ = write!(
                svg,
                "<rect class=\"{kind}\" x=\"{x:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{bar_height}\"/>",
                y - bar_height / 2.0,
                (x_of(end) - x).max(0.5),
            );
        }
    }
    for write in trace.writes.iter().filter(|write| write.arrived >= from && write.arrived < to) {
        let x = x_of(write.arrived);
        let y = y_of(write.node);
        let _ = match write.verdict {
            WriteOutcome::Kept => {
                write!(svg, "<circle class=\"paper\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"1.6\"/>")
            }
            WriteOutcome::Overwrote | WriteOutcome::Refused => {
                let label =
                    if write.verdict == WriteOutcome::Refused { "refused" } else { "overwrote" };
                write!(
                    svg,
                    "<path class=\"bad\" d=\"M{x:.1} {:.1}l7 12h-14z\"/>\
                     <text x=\"{:.1}\" y=\"{:.1}\">{label}</text>",
                    y - 7.0,
                    x + 10.0,
                    y + 4.0,
                )
            }
        };
    }
    let bottom = TOP_MARGIN + LANE_HEIGHT * nodes as f64 + 4.0;
    for (at, action) in trace.actions.iter().filter(|(at, _)| (from..to).contains(at)) {
        let x = x_of(*at);
        let action = action.replace('.', " ");
        let _ = write!(
            svg,
            "<line class=\"mark\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"22\" y2=\"{bottom:.1}\"/>\
             <text class=\"soft\" x=\"{x:.1}\" y=\"16\">{action}</text>"
        );
    }
    for second in from.div_ceil(1_000_000)..=to / 1_000_000 {
        let x = x_of(second * 1_000_000);
        let _ = write!(
            svg,
            "<text class=\"soft\" x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{second} s</text>",
            bottom + 14.0
        );
    }
    let y = bottom + 38.0;
    let mut x = LEFT_MARGIN;
    for (kind, label) in [("leads", "leads"), ("paused", "stands still"), ("down", "is down")] {
        let _ = write!(
            svg,
            "<rect class=\"{kind}\" x=\"{x}\" y=\"{:.1}\" width=\"16\" height=\"12\"/>\
             <text class=\"soft\" x=\"{:.1}\" y=\"{y:.1}\">{label}</text>",
            y - 11.0,
            x + 22.0
        );
        x += 120.0;
    }
    svg + "</svg>\n"
}

/// Renders the table as a bar chart of the time without a leader and the time with two, grouped by
/// node count and fault.
#[must_use]
pub fn bars(rows: &[Row]) -> String {
    let mut groups: Vec<(usize, &str)> = rows.iter().map(|row| (row.nodes, row.fault)).collect();
    groups.dedup();
    let height = 54.0 + 22.0 * rows.len() as f64 + 34.0 * groups.len() as f64;
    let max_ms =
        rows.iter().map(|row| row.leaderless_ms.max(row.two_leaders_ms)).max().unwrap_or(1);
    let left = 176.0;
    let bar_width = |ms: u64| ms as f64 / max_ms.max(1) as f64 * (WIDTH - left - 120.0);
    let mut svg = svg_header(height, "Time without a leader and with two");
    svg += "<rect class=\"none\" x=\"8\" y=\"12\" width=\"16\" height=\"12\"/>\
            <text x=\"30\" y=\"23\">nobody leads</text>\
            <rect class=\"two\" x=\"140\" y=\"12\" width=\"16\" height=\"12\"/>\
            <text x=\"162\" y=\"23\">two lead</text>";
    let mut y = 34.0;
    let mut last_group = None;
    for row in rows {
        if last_group.replace((row.nodes, row.fault)) != Some((row.nodes, row.fault)) {
            let fault =
                row.fault.parse::<crate::compare::Fault>().map_or("", |parsed| parsed.title());
            y += 34.0;
            let nodes = row.nodes;
            let _ = write!(
                svg,
                "<text class=\"soft\" x=\"8\" y=\"{y:.1}\">{nodes} nodes: {fault}</text>"
            );
        }
        y += 22.0;
        let algorithm = row.way.parse::<Algorithm>().map_or("", Algorithm::title);
        let leaderless_width = bar_width(row.leaderless_ms);
        let overlap_width = bar_width(row.two_leaders_ms);
        let label = match row.two_leaders_ms {
            0 => format!("{} ms", row.leaderless_ms),
            overlap_ms => format!("{} ms, two for {overlap_ms} ms", row.leaderless_ms),
        };
        let _ = write!(
            svg,
            "<text x=\"20\" y=\"{y:.1}\">{algorithm}</text>\
             <rect class=\"none\" x=\"{left}\" y=\"{:.1}\" width=\"{leaderless_width:.1}\" height=\"6\"/>\
             <rect class=\"two\" x=\"{left}\" y=\"{:.1}\" width=\"{overlap_width:.1}\" height=\"6\"/>\
             <text class=\"soft\" x=\"{:.1}\" y=\"{y:.1}\">{label}</text>",
            y - 11.0,
            y - 4.0,
            left + leaderless_width.max(overlap_width).min(WIDTH - left - 190.0) + 8.0,
        );
    }
    svg + "</svg>\n"
}
