//! Rendering of the `tenure dev` live view.

use std::{path::Path, time::Duration};

use ratatui::{
    Frame,
    layout::{Constraint, Layout, Margin, Rect},
    style::{Modifier, Style},
    text::{Line, Span},
    widgets::{Cell, Paragraph, Row, Table},
};
use tenure_command::{cluster_client::RaftRole, output::time::span};

use super::{
    heights::{COLUMNS, Heights},
    model::{ClusterModel, Handover, NodeState, ProcessState},
};
use crate::{
    events::{ViewKind, role_name},
    theme::Theme,
};

/// Widths of the lease bar and of the labels next to it.
const BAR_WIDTH: u16 = 24;
const BAR_LABEL_WIDTH: u16 = 22;
const KEYS: [(&str, &str); 7] = [
    ("k", "kill leader"),
    ("K", "kill quorum leader"),
    ("p", "pause leader"),
    ("r", "restart or resume nodes"),
    ("t", "transfer"),
    ("a", "add a node"),
    ("q", "quit"),
];

/// Everything the view needs besides the model.
#[derive(Debug, Clone, Copy)]
pub(super) struct RenderContext<'a> {
    pub(super) dir: &'a Path,
    /// The flags that commands in other terminals need to find the cluster.
    pub(super) dir_flag: &'a str,
    /// CLOCK_MONOTONIC in nanoseconds.
    pub(super) now: u64,
    /// The status line.
    pub(super) note: Option<&'a str>,
    /// The URL of the web page.
    pub(super) http: Option<&'a str>,
}

pub(super) fn draw(
    frame: &mut Frame<'_>,
    model: &ClusterModel,
    context: RenderContext<'_>,
    theme: Theme,
) {
    let area = frame.area().inner(Margin::new(if frame.area().width < 60 { 1 } else { 2 }, 0));
    let keys = key_legend(area.width);
    let lines = u16::try_from(keys.len()).unwrap_or(u16::MAX);
    let heights = Heights::allocate(area.height, model.nodes.len(), context.note.is_some(), lines);
    let [title, _, headline, lease, _, table, _, history, note, keys_area, suggestions_area] =
        Layout::vertical([
            Constraint::Length(heights.title),
            Constraint::Length(heights.gap),
            Constraint::Length(heights.headline),
            Constraint::Length(heights.lease),
            Constraint::Length(heights.gap),
            Constraint::Length(heights.nodes),
            Constraint::Length(heights.gap),
            Constraint::Fill(1),
            Constraint::Length(heights.note),
            Constraint::Length(heights.keys),
            Constraint::Length(heights.suggestions),
        ])
        .areas(area);
    frame.render_widget(title_line(model, context), title);
    frame.render_widget(headline_line(model, theme), headline);
    frame.render_widget(lease_line(model, context.now, lease.width, theme), lease);
    frame.render_widget(nodes_table(model, table.width, theme), table);
    draw_history(frame, model, history);
    frame.render_widget(Line::styled(context.note.unwrap_or_default(), theme.warning()), note);
    frame.render_widget(Paragraph::new(keys), keys_area);
    let suggestion_text = suggestions(model, context.dir_flag, suggestions_area.width);
    frame.render_widget(Line::styled(suggestion_text, Theme::dim()), suggestions_area);
}

fn title_line(model: &ClusterModel, context: RenderContext<'_>) -> Line<'static> {
    let page = context.http.map(|page| format!("   {page}")).unwrap_or_default();
    let rest = format!("   ttl {}{page}   {}", span(model.ttl), context.dir.display());
    Line::from(vec![Span::styled("tenure dev", Theme::strong()), Span::styled(rest, Theme::dim())])
}

fn headline_line(model: &ClusterModel, theme: Theme) -> Line<'static> {
    let election = Span::styled(model.election.to_string(), Theme::strong());
    if let Some(leader) = model.leader() {
        let is_agreed = model.agreed_leader().is_some();
        let mut line = vec![
            election,
            Span::raw(" is led by "),
            Span::styled(leader.id.to_string(), theme.good().add_modifier(Modifier::BOLD)),
            Span::raw("   token "),
            Span::styled(leader.token.to_string(), Theme::strong()),
        ];
        if !is_agreed {
            line.push(Span::styled("   not yet seen by all nodes", theme.warning()));
        }
        return Line::from(line);
    }
    match model.unknown_leader_reason() {
        Some(reason) => Line::from(vec![
            election,
            Span::raw(": "),
            Span::styled(format!("leader unknown, {reason}"), theme.bad()),
        ]),
        None if model.live_nodes().next().is_none() => {
            Line::from(vec![election, Span::styled(": no node is running", theme.bad())])
        }
        None => Line::from(vec![election, Span::styled(": no leader", theme.warning())]),
    }
}

/// Shows whether the leader renews in time, with a countdown bar if it does not. Without a quorum,
/// shows the next step instead.
fn lease_line(model: &ClusterModel, now: u64, width: u16, theme: Theme) -> Line<'static> {
    if model.leader().is_none() && model.missing_for_quorum().is_some() {
        return Line::styled("press r to restart the nodes", Theme::strong());
    }
    let deadline = model.leader_node().and_then(|node| node.lease_deadline);
    let Some(deadline) = deadline else { return Line::from("") };
    let remaining = Duration::from_nanos(deadline.saturating_sub(now)).min(model.ttl);
    let fraction = remaining.as_secs_f64() / model.ttl.as_secs_f64().max(1e-9);
    if fraction >= 0.5 {
        return Line::styled(format!("lease of {} renewed in time", span(model.ttl)), Theme::dim());
    }
    let bar = BAR_WIDTH.min(width.saturating_sub(BAR_LABEL_WIDTH));
    let filled = (0..bar).filter(|cell| fraction * f64::from(bar) > f64::from(*cell)).count();
    let style = if fraction >= 0.25 { theme.warning() } else { theme.bad() };
    Line::from(vec![
        Span::styled("lease ", Theme::dim()),
        Span::styled("━".repeat(filled), style),
        Span::styled("╌".repeat(usize::from(bar) - filled), Theme::dim()),
        Span::styled(format!(" {:>6} of {}", span(remaining), span(model.ttl)), Theme::dim()),
    ])
}

fn nodes_table(model: &ClusterModel, width: u16, theme: Theme) -> Table<'static> {
    // The third field of a column is the least table width at which it is shown.
    let is_visible = |index: usize| COLUMNS[index].2 <= width;
    let leader = model.leader().map(|leader| leader.id.to_string());
    let quorum_leader = model.quorum_leader().map(|(node, _)| node.name.clone());
    let rows = model.nodes.iter().map(|node| {
        let is_leader = leader.as_deref() == Some(node.name.as_str());
        let cells = vec![
            Cell::from(if is_leader { "▸" } else { "" }).style(theme.good()),
            Cell::from(node.name.to_string()).style(if is_leader {
                Theme::strong()
            } else {
                Style::new()
            }),
            Cell::from(node.pid.map(|pid| pid.to_string()).unwrap_or_default()),
            process_cell(node, is_leader, theme),
            quorum_cell(node, quorum_leader.as_ref() == Some(&node.name)),
            view_cell(node, theme),
            Cell::from(node.addr.clone()).style(Theme::dim()),
        ];
        let cells = cells.into_iter().enumerate().filter(|(index, _)| is_visible(*index));
        Row::new(cells.map(|(_, cell)| cell))
    });
    let columns = COLUMNS.iter().enumerate().filter(|(index, _)| is_visible(*index));
    let (header, widths): (Vec<_>, Vec<_>) =
        columns.map(|(_, (header, width, _))| (*header, Constraint::Max(*width))).unzip();
    Table::new(rows, widths).header(Row::new(header).style(Theme::dim())).column_spacing(1)
}

fn process_cell(node: &NodeState, is_leader: bool, theme: Theme) -> Cell<'static> {
    match &node.process_state {
        ProcessState::Running if is_leader => Cell::from("leading").style(theme.good()),
        ProcessState::Running => Cell::from("running").style(Theme::dim()),
        ProcessState::Starting => Cell::from("starting").style(theme.warning()),
        ProcessState::Paused => Cell::from("paused").style(theme.warning()),
        ProcessState::Down(status) => Cell::from(status.clone()).style(theme.bad()),
    }
}

/// The role of a node in the quorum. A bare "leader" is reserved for the leader of the election.
fn quorum_cell(node: &NodeState, is_quorum_leader: bool) -> Cell<'static> {
    let label = match node.role {
        _ if is_quorum_leader => "leads quorum",
        Some(role @ (RaftRole::Learner | RaftRole::Relay)) if node.is_live() => role_name(role),
        Some(_) if node.is_live() => "voter",
        _ => "",
    };
    Cell::from(label).style(Theme::dim())
}

fn view_cell(node: &NodeState, theme: Theme) -> Cell<'static> {
    let Some((_, view)) = &node.view else { return Cell::from("") };
    match (&view.leader, view.view) {
        // Dim the view of a paused node, because it is stale.
        (Some(leader), _) => Cell::from(format!("{} token {}", leader.id, leader.token))
            .style(if node.is_live() { Style::new() } else { Theme::dim() }),
        (None, ViewKind::Vacant) => Cell::from("vacant").style(theme.warning()),
        (None, _) => Cell::from("unknown").style(Theme::dim()),
    }
}

fn draw_history(frame: &mut Frame<'_>, model: &ClusterModel, area: Rect) {
    if model.handovers.is_empty() || area.height < 2 {
        return;
    }
    let max_rows = usize::from(area.height) - 1;
    let rows = model.handovers.iter().rev().take(max_rows).map(history_row);
    // Show only the columns that fit completely.
    let fits = |used: &mut u16, width: u16| {
        *used += width + 2;
        (*used <= area.width + 2).then_some(Constraint::Length(width))
    };
    let widths = [15, 14, 10, 12, 12].into_iter().scan(0, fits);
    let header = ["last handovers", "", "token", "known to one", "known to all"];
    let table = Table::new(rows, widths).header(Row::new(header).style(Theme::dim()));
    frame.render_widget(table.column_spacing(2), area);
}

fn history_row(handover: &Handover) -> Row<'static> {
    let from = handover.from.as_ref().map(|from| format!("{from} → ")).unwrap_or_default();
    let time = |length: Option<Duration>| length.map_or_else(|| String::from("-"), span);
    Row::new(vec![
        Cell::from(handover.cause),
        Cell::from(format!("{from}{}", handover.to)),
        Cell::from(handover.token.to_string()),
        Cell::from(time(handover.first_seen_after())).style(Theme::strong()),
        Cell::from(time(handover.all_seen_after())),
    ])
}

/// The key legend, wrapped to `width`.
fn key_legend(width: u16) -> Vec<Line<'static>> {
    let mut lines = vec![Line::default()];
    for (key, label) in KEYS {
        let length = key.len() + 1 + label.len();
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
        line.push_span(Span::styled(key, Theme::strong()));
        line.push_span(Span::styled(format!(" {label}"), Theme::dim()));
    }
    lines
}

/// Suggests commands for another terminal, as many as fit.
fn suggestions(model: &ClusterModel, dir_flag: &str, width: u16) -> String {
    let commands = [
        format!("tenure leader {} --all{dir_flag}", model.election),
        format!("tenure watch{dir_flag}"),
        format!("tenure dev{dir_flag} kill leader"),
    ];
    let mut line = String::new();
    for command in commands {
        let separator = if line.is_empty() { "in another terminal: " } else { " · " };
        if line.chars().count() + separator.chars().count() + command.len() <= usize::from(width) {
            line.push_str(separator);
            line.push_str(&command);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::super::model::tests::{emit, emit_view, name, three_nodes};
    use super::*;
    use ratatui::{Terminal, backend::TestBackend};

    const MS: u64 = 1_000_000;

    fn render(model: &ClusterModel, now: u64) -> String {
        render_sized(model, now, 92, 20)
    }

    fn render_sized(model: &ClusterModel, now: u64, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        let theme = Theme { colour: true };
        let note = Some("nobody can be killed: the election has no leader");
        let dir = Path::new("/run/tenure/dev");
        let context = RenderContext { dir, dir_flag: "", now, note, http: None };
        terminal.draw(|frame| draw(frame, model, context, theme)).unwrap();
        let text = terminal.backend().to_string();
        let lines = text.lines().map(|line| line.trim_matches('"').trim_end());
        lines.collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn a_calm_cluster() {
        let mut model = three_nodes();
        emit(
            &mut model,
            "n1",
            4 * MS,
            r#""event":"lease","election":"demo","token":5,"remaining_ms":990"#,
        );
        insta::assert_snapshot!(render(&model, 254 * MS));
    }

    #[test]
    fn lease_bar_appears_only_when_renewals_are_late() {
        let mut model = three_nodes();
        model.ttl = Duration::from_secs(5);
        let renewed = r#""event":"lease","election":"demo","token":5,"remaining_ms":4987"#;
        emit(&mut model, "n1", 4 * MS, renewed);
        let text = render(&model, 1254 * MS);
        assert!(text.contains("lease of 5 s renewed in time"), "{text}");
        let text = render(&model, 3004 * MS);
        assert!(text.contains("  1.9 s of 5 s"), "{text}");
    }

    #[test]
    fn after_a_kill() {
        let mut model = three_nodes();
        model.record_cause(&name("n1"), "killed", 100 * MS);
        model.on_exited(&name("n1"), "killed".into(), 101 * MS);
        emit_view(&mut model, "n2", 104 * MS, "n2", 9);
        emit_view(&mut model, "n3", 106 * MS, "n2", 9);
        insta::assert_snapshot!(render(&model, 200 * MS));
    }

    #[test]
    fn without_a_quorum() {
        let mut model = three_nodes();
        model.on_exited(&name("n1"), "killed".into(), 100 * MS);
        model.on_paused(&name("n2"), 101 * MS);
        let unknown = r#""event":"view","election":"demo","view":"unknown","leader":null,"revision":5,"reason":"no quorum: 1 of 3 voters answers""#;
        emit(&mut model, "n3", 600 * MS, unknown);
        let role = r#""event":"role","role":"pre_candidate","term":2,"leader":null"#;
        emit(&mut model, "n3", 600 * MS, role);
        insta::assert_snapshot!(render(&model, 700 * MS));
    }

    #[test]
    fn suggested_commands_include_the_dir_flag() {
        let line = suggestions(&three_nodes(), " --dir three", 150);
        let expected = "in another terminal: tenure leader demo --all --dir three · tenure watch \
                        --dir three · tenure dev --dir three kill leader";
        assert_eq!(line, expected);
    }

    #[test]
    fn tiny_terminal_does_not_panic() {
        for (width, height) in [(1, 1), (10, 3), (40, 8)] {
            render_sized(&three_nodes(), 0, width, height);
        }
    }

    #[test]
    fn a_small_terminal_shows_who_leads_and_the_nodes() {
        insta::assert_snapshot!(render_sized(&three_nodes(), 0, 40, 12));
    }
}
