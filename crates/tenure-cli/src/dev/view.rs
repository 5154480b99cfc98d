//! What the terminal shows.

use std::{path::Path, time::Duration};

use ratatui::{
    Frame,
    layout::{Constraint, Layout, Margin, Rect},
    style::{Modifier, Style},
    text::{Line, Span},
    widgets::{Cell, Paragraph, Row, Table},
};
use tenure_command::{ask::RaftRole, output::time::span};

use super::{
    model::{Handover, Model, NodeState, Phase},
    room::{COLUMNS, Room},
};
use crate::{
    events::{ViewKind, role_word},
    look::Look,
};

/// Cells of the bar that shows the lease, and of what is written beside it.
const BAR: u16 = 24;
const BESIDE_BAR: u16 = 22;
/// Keys, as the last lines show them.
const KEYS: [(&str, &str); 7] = [
    ("k", "kill leader"),
    ("K", "kill quorum leader"),
    ("p", "pause leader"),
    ("r", "restart dead, wake paused"),
    ("t", "transfer"),
    ("a", "add a node"),
    ("q", "quit"),
];

/// What is around the model.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scene<'a> {
    /// The directory of the cluster.
    pub(super) dir: &'a Path,
    /// What commands in other terminals need to find it.
    pub(super) hint: &'a str,
    /// CLOCK_MONOTONIC in nanoseconds.
    pub(super) now: u64,
    /// What became of the last key.
    pub(super) note: Option<&'a str>,
    /// What a browser opens.
    pub(super) http: Option<&'a str>,
}

/// Draws everything.
pub(super) fn draw(frame: &mut Frame<'_>, model: &Model, scene: Scene<'_>, look: Look) {
    let area = frame.area().inner(Margin::new(if frame.area().width < 60 { 1 } else { 2 }, 0));
    let keys = keys(area.width);
    let lines = u16::try_from(keys.len()).unwrap_or(u16::MAX);
    let room = Room::share(area.height, model.nodes.len(), scene.note.is_some(), lines);
    let [title, _, headline, lease, _, table, _, history, note, keys_at, tries] =
        Layout::vertical([
            Constraint::Length(room.title),
            Constraint::Length(room.gap),
            Constraint::Length(room.headline),
            Constraint::Length(room.lease),
            Constraint::Length(room.gap),
            Constraint::Length(room.nodes),
            Constraint::Length(room.gap),
            Constraint::Fill(1),
            Constraint::Length(room.note),
            Constraint::Length(room.keys),
            Constraint::Length(room.tries),
        ])
        .areas(area);
    frame.render_widget(title_line(model, scene), title);
    frame.render_widget(headline_of(model, look), headline);
    frame.render_widget(lease_of(model, scene.now, lease.width, look), lease);
    frame.render_widget(nodes_table(model, table.width, look), table);
    draw_history(frame, model, history);
    frame.render_widget(Line::styled(scene.note.unwrap_or_default(), look.unsure()), note);
    frame.render_widget(Paragraph::new(keys), keys_at);
    let to_try = what_to_try(model, scene.hint, tries.width);
    frame.render_widget(Line::styled(to_try, Look::dim()), tries);
}

fn title_line(model: &Model, scene: Scene<'_>) -> Line<'static> {
    let page = scene.http.map(|page| format!("   {page}")).unwrap_or_default();
    let rest = format!("   ttl {}{page}   {}", span(model.ttl), scene.dir.display());
    Line::from(vec![Span::styled("tenure dev", Look::strong()), Span::styled(rest, Look::dim())])
}

fn headline_of(model: &Model, look: Look) -> Line<'static> {
    let election = Span::styled(model.election.to_string(), Look::strong());
    if let Some(leader) = model.leader() {
        let agreed = model.agreed().is_some();
        let mut line = vec![
            election,
            Span::raw(" is led by "),
            Span::styled(leader.id.to_string(), look.good().add_modifier(Modifier::BOLD)),
            Span::raw("   token "),
            Span::styled(leader.token.to_string(), Look::strong()),
        ];
        if !agreed {
            line.push(Span::styled("   some nodes do not see that yet", look.unsure()));
        }
        return Line::from(line);
    }
    match model.why_unknown() {
        Some(why) => Line::from(vec![
            election,
            Span::raw(": "),
            Span::styled(format!("leader unknown, {why}"), look.bad()),
        ]),
        None if model.live().next().is_none() => {
            Line::from(vec![election, Span::styled(": no node runs", look.bad())])
        }
        None => Line::from(vec![election, Span::styled(": no leader", look.unsure())]),
    }
}

/// Whether the leader renews in time. A lease runs down only when it does not; without a quorum, the next
/// step stands here.
fn lease_of(model: &Model, now: u64, width: u16, look: Look) -> Line<'static> {
    if model.leader().is_none() && model.missing_for_quorum().is_some() {
        return Line::styled("press r to bring the nodes back", Look::strong());
    }
    let until = model.leader_node().and_then(|node| node.lease_until);
    let Some(until) = until else { return Line::from("") };
    let left = Duration::from_nanos(until.saturating_sub(now)).min(model.ttl);
    let share = left.as_secs_f64() / model.ttl.as_secs_f64().max(1e-9);
    if share >= 0.5 {
        return Line::styled(format!("lease of {} renewed in time", span(model.ttl)), Look::dim());
    }
    let bar = BAR.min(width.saturating_sub(BESIDE_BAR));
    let full = (0..bar).filter(|cell| share * f64::from(bar) > f64::from(*cell)).count();
    let style = if share >= 0.25 { look.unsure() } else { look.bad() };
    Line::from(vec![
        Span::styled("lease ", Look::dim()),
        Span::styled("━".repeat(full), style),
        Span::styled("╌".repeat(usize::from(bar) - full), Look::dim()),
        Span::styled(format!(" {:>6} of {}", span(left), span(model.ttl)), Look::dim()),
    ])
}

fn nodes_table(model: &Model, width: u16, look: Look) -> Table<'static> {
    let shown = |at: usize| COLUMNS[at].2 <= width;
    let leader = model.leader().map(|leader| leader.id.to_string());
    let quorum = model.quorum_leader().map(|(node, _)| node.name.clone());
    let rows = model.nodes.iter().map(|node| {
        let leads = leader.as_deref() == Some(node.name.as_str());
        let cells = vec![
            Cell::from(if leads { "▸" } else { "" }).style(look.good()),
            Cell::from(node.name.to_string()).style(if leads {
                Look::strong()
            } else {
                Style::new()
            }),
            Cell::from(node.pid.map(|pid| pid.to_string()).unwrap_or_default()),
            process_cell(node, look),
            quorum_cell(node, quorum.as_ref() == Some(&node.name)),
            sees_cell(node, look),
            Cell::from(node.addr.clone()).style(Look::dim()),
        ];
        let cells = cells.into_iter().enumerate().filter(|(at, _)| shown(*at));
        Row::new(cells.map(|(_, cell)| cell))
    });
    let columns = COLUMNS.iter().enumerate().filter(|(at, _)| shown(*at));
    let (head, widths): (Vec<_>, Vec<_>) =
        columns.map(|(_, (head, width, _))| (*head, Constraint::Max(*width))).unzip();
    Table::new(rows, widths).header(Row::new(head).style(Look::dim())).column_spacing(1)
}

fn process_cell(node: &NodeState, look: Look) -> Cell<'static> {
    match &node.phase {
        Phase::Running => Cell::from("running").style(Look::dim()),
        Phase::Starting => Cell::from("starting").style(look.unsure()),
        Phase::Paused => Cell::from("paused").style(look.unsure()),
        Phase::Down(status) => Cell::from(status.clone()).style(look.bad()),
    }
}

/// "leader" is the word for who leads the election, so it does not stand in this column.
fn quorum_cell(node: &NodeState, leads: bool) -> Cell<'static> {
    let word = match node.role {
        _ if leads => "leads Raft",
        Some(role @ (RaftRole::Learner | RaftRole::Relay)) if node.is_live() => role_word(role),
        Some(_) if node.is_live() => "voter",
        _ => "",
    };
    Cell::from(word).style(Look::dim())
}

fn sees_cell(node: &NodeState, look: Look) -> Cell<'static> {
    let Some((_, belief)) = &node.belief else { return Cell::from("") };
    match (&belief.leader, belief.view) {
        // What a paused node saw last is old.
        (Some(leader), _) => Cell::from(format!("{} token {}", leader.id, leader.token))
            .style(if node.is_live() { Style::new() } else { Look::dim() }),
        (None, ViewKind::Vacant) => Cell::from("vacant").style(look.unsure()),
        (None, _) => Cell::from("unknown").style(Look::dim()),
    }
}

fn draw_history(frame: &mut Frame<'_>, model: &Model, area: Rect) {
    if model.handovers.is_empty() || area.height < 2 {
        return;
    }
    let fits = usize::from(area.height) - 1;
    let rows = model.handovers.iter().rev().take(fits).map(history_row);
    // Whole columns, as many as fit.
    let fits = |used: &mut u16, width: u16| {
        *used += width + 2;
        (*used <= area.width + 2).then_some(Constraint::Length(width))
    };
    let widths = [15, 14, 10, 12, 12].into_iter().scan(0, fits);
    let head = ["last hand-overs", "", "token", "first view", "last view"];
    let table = Table::new(rows, widths).header(Row::new(head).style(Look::dim()));
    frame.render_widget(table.column_spacing(2), area);
}

fn history_row(handover: &Handover) -> Row<'static> {
    let from = handover.from.as_ref().map(|from| format!("{from} → ")).unwrap_or_default();
    let time = |length: Option<Duration>| length.map_or_else(|| String::from("-"), span);
    Row::new(vec![
        Cell::from(handover.cause),
        Cell::from(format!("{from}{}", handover.to)),
        Cell::from(handover.token.to_string()),
        Cell::from(time(handover.took())).style(Look::strong()),
        Cell::from(time(handover.took_all())),
    ])
}

/// Keys and what they do, as many in a line as fit.
fn keys(width: u16) -> Vec<Line<'static>> {
    let mut lines = vec![Line::default()];
    for (key, what) in KEYS {
        let length = key.len() + 1 + what.len();
        let line = lines.last_mut().filter(|line| {
            line.spans.is_empty() || line.width() + 3 + length <= usize::from(width)
        });
        let line = match line {
            Some(line) => line,
            None => {
                lines.push(Line::default());
                let last = lines.len() - 1;
                &mut lines[last]
            }
        };
        let space = if line.spans.is_empty() { "" } else { "   " };
        line.push_span(Span::raw(space));
        line.push_span(Span::styled(key, Look::strong()));
        line.push_span(Span::styled(format!(" {what}"), Look::dim()));
    }
    lines
}

/// Commands for another terminal, as many as fit in whole.
fn what_to_try(model: &Model, hint: &str, width: u16) -> String {
    let commands = [
        format!("tenure leader {} --all{hint}", model.election),
        format!("tenure watch{hint}"),
        format!("tenure dev{hint} kill leader"),
    ];
    let mut line = String::new();
    for command in commands {
        let before = if line.is_empty() { "in another terminal: " } else { " · " };
        if line.chars().count() + before.chars().count() + command.len() <= usize::from(width) {
            line.push_str(before);
            line.push_str(&command);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::super::model::tests::{name, say, three, view};
    use super::*;
    use ratatui::{Terminal, backend::TestBackend};

    const MS: u64 = 1_000_000;

    fn shown(model: &Model, now: u64) -> String {
        sized(model, now, 92, 20)
    }

    fn sized(model: &Model, now: u64, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        let look = Look { colour: true };
        let note = Some("nobody can be killed: no node leads the election");
        let dir = Path::new("/run/tenure/dev");
        let scene = Scene { dir, hint: "", now, note, http: None };
        terminal.draw(|frame| draw(frame, model, scene, look)).unwrap();
        let text = terminal.backend().to_string();
        let lines = text.lines().map(|line| line.trim_matches('"').trim_end());
        lines.collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn a_calm_cluster() {
        let mut model = three();
        say(
            &mut model,
            "n1",
            4 * MS,
            r#""event":"lease","election":"demo","token":5,"remaining_ms":990"#,
        );
        insta::assert_snapshot!(shown(&model, 254 * MS));
    }

    #[test]
    fn a_lease_runs_down_only_when_renewals_stay_away() {
        let mut model = three();
        model.ttl = Duration::from_secs(5);
        let renewed = r#""event":"lease","election":"demo","token":5,"remaining_ms":4987"#;
        say(&mut model, "n1", 4 * MS, renewed);
        let text = shown(&model, 1254 * MS);
        assert!(text.contains("lease of 5 s renewed in time"), "{text}");
        let text = shown(&model, 3004 * MS);
        assert!(text.contains("  1.9 s of 5 s"), "{text}");
    }

    #[test]
    fn after_a_kill() {
        let mut model = three();
        model.struck(&name("n1"), "killed", 100 * MS);
        model.exited(&name("n1"), "killed".into(), 101 * MS);
        view(&mut model, "n2", 104 * MS, "n2", 9);
        view(&mut model, "n3", 106 * MS, "n2", 9);
        insta::assert_snapshot!(shown(&model, 200 * MS));
    }

    #[test]
    fn without_a_quorum() {
        let mut model = three();
        model.exited(&name("n1"), "killed".into(), 100 * MS);
        model.paused(&name("n2"), 101 * MS);
        let unknown = r#""event":"view","election":"demo","view":"unknown","leader":null,"revision":5,"reason":"no quorum: 1 of 3 voters answers""#;
        say(&mut model, "n3", 600 * MS, unknown);
        let role = r#""event":"role","role":"pre_candidate","term":2,"leader":null"#;
        say(&mut model, "n3", 600 * MS, role);
        insta::assert_snapshot!(shown(&model, 700 * MS));
    }

    #[test]
    fn another_terminal_is_led_to_this_cluster() {
        let line = what_to_try(&three(), " --dir three", 150);
        let expected = "in another terminal: tenure leader demo --all --dir three · tenure watch \
                        --dir three · tenure dev --dir three kill leader";
        assert_eq!(line, expected);
    }

    #[test]
    fn a_tiny_terminal_is_no_reason_to_panic() {
        for (width, height) in [(1, 1), (10, 3), (40, 8)] {
            sized(&three(), 0, width, height);
        }
    }

    #[test]
    fn a_small_terminal_shows_who_leads_and_the_nodes() {
        insta::assert_snapshot!(sized(&three(), 0, 40, 12));
    }
}
