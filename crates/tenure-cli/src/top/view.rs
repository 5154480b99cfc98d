//! Rendering of `tenure top`.

use ratatui::{
    Frame,
    layout::{Constraint, Layout, Margin, Rect},
    style::Style,
    text::{Line, Span},
    widgets::{Cell, Paragraph, Row as TableRow, Table, TableState},
};
use tenure_command::{
    cluster_client::RaftRole,
    output::{
        human::{self, Styler},
        time,
    },
};
use tenure_core::{View, ledger::Role};
use tenure_quorum::wire::ClusterView;
use tenure_serve::health::{Assessment, Severity};

use super::{
    source::{Row, RowKey, Snapshot},
    state::UiState,
};
use crate::{command::status, theme::Theme};

/// Lines needed in addition to the rows of both tables.
pub(super) const CHROME_HEIGHT: usize = 9;
const DETAIL_HEIGHT: u16 = 7;
const KEYS: [(&str, &str); 7] = [
    ("↑↓", "choose"),
    ("Enter", "details"),
    ("/", "filter"),
    ("t", "hand over"),
    ("p", "pause, resume"),
    ("?", "help"),
    ("q", "quit"),
];
const HELP: &str = "An election has at most one leader. Each new leader gets a higher token.
(no leader) candidates are waiting   (idle) no candidates   (unknown) no quorum
t asks the leader to hand over to the next in line. p stops electing new leaders.
Both keys ask first, and show the command that does the same.";

pub(super) fn draw(frame: &mut Frame<'_>, snapshot: &Snapshot, state: &UiState, theme: Theme) {
    let area = frame.area().inner(Margin::new(u16::from(frame.area().width > 60), 0));
    let members = u16::try_from(snapshot.member_count()).unwrap_or(u16::MAX);
    let detail_height = match (&state.open_row, state.shows_help) {
        (_, true) => u16::try_from(HELP.lines().count()).unwrap_or(0) + 1,
        (Some(_), _) => DETAIL_HEIGHT,
        (None, _) => 0,
    };
    // Elections take priority. The node table gets at most a third of the height.
    let nodes_height = if members == 0 { 0 } else { (members + 2).min(area.height / 3) };
    let nodes_height = if area.height < 14 { 0 } else { nodes_height };
    let [title, quorum, table, detail, nodes_area, line, keys] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Length(2),
        Constraint::Fill(1),
        Constraint::Length(detail_height),
        Constraint::Length(nodes_height),
        Constraint::Length(1 + u16::from(state.pending_action.is_some())),
        Constraint::Length(1),
    ])
    .areas(area);
    frame.render_widget(title_line(snapshot), title);
    frame.render_widget(Paragraph::new(quorum_lines(snapshot, theme)), quorum);
    draw_elections(frame, snapshot, state, theme, table);
    if state.shows_help {
        frame.render_widget(Paragraph::new(HELP), detail);
    } else if state.open_row.is_some() {
        frame.render_widget(Paragraph::new(details(state)), detail);
    }
    if let Some(cluster) = &snapshot.cluster {
        frame.render_widget(nodes_table(cluster, theme), nodes_area);
    }
    if snapshot.error.is_some() {
        // Dim stale data, including rows that showed a problem.
        frame.buffer_mut().set_style(table.union(nodes_area), Style::reset().patch(Theme::dim()));
    }
    frame.render_widget(Paragraph::new(status_lines(snapshot, state, theme)), line);
    frame.render_widget(keys_line(keys.width), keys);
}

fn title_line(snapshot: &Snapshot) -> Line<'static> {
    let clock = time::rfc3339(snapshot.fetched_at);
    // Keep only HH:MM:SS.
    let clock = clock.get(11..19).unwrap_or_default().to_owned();
    let cluster = snapshot.cluster.as_ref().map(|view| format!("   cluster {}", view.cluster));
    Line::from(vec![
        Span::styled("tenure top", Theme::strong()),
        Span::raw(cluster.unwrap_or_default()),
        Span::styled(format!("   {clock}Z   {}", snapshot.targets.join("; and ")), Theme::dim()),
    ])
}

/// The quorum's health. If it is degraded, also the missing nodes and the next step.
fn quorum_lines(snapshot: &Snapshot, theme: Theme) -> Vec<Line<'static>> {
    if let Some(error) = &snapshot.error {
        return vec![Line::styled(format!("stale: {}", error.replace('\n', "; ")), theme.bad())];
    }
    let Some(cluster) = &snapshot.cluster else { return Vec::new() };
    let health = cluster.health();
    let leader = cluster.members.iter().find(|member| Some(member.id) == cluster.status.leader);
    let (voters, reachable) = (health.voters.len(), health.heard());
    let missing = health.unreachable.join(", ");
    let voter_counts = format!("{reachable} of {voters} voters reachable");
    let advice = format!("start {missing}, or check the network");
    let (text, style, next_step) = match leader {
        // A learner is in contact with the quorum leader only.
        Some(leader) if cluster.status.role == RaftRole::Learner => {
            (format!("quorum leader {}", leader.name), Theme::dim(), String::new())
        }
        _ if reachable <= voters / 2 => (
            format!("no quorum: {voter_counts} ({missing} down)"),
            theme.bad(),
            format!("{advice}; if they are permanently gone: tenure cluster recover --help"),
        ),
        None => (format!("no quorum leader yet: {voter_counts}"), theme.bad(), String::new()),
        Some(leader) => {
            let leader_text = format!("quorum leader {}, {voter_counts}", leader.name);
            let spare_text = match health.failure_tolerance() {
                ..0 => String::from("cannot commit in time"),
                0 if voters > 1 => String::from("one failure from losing the quorum"),
                spare_voters => format!("failure tolerance {spare_voters}"),
            };
            let faults = health.faults();
            if !faults.is_empty() {
                (format!("{leader_text}, {spare_text}"), theme.warning(), faults.join(", "))
            } else if missing.is_empty() {
                (format!("{leader_text}, {spare_text}"), Theme::dim(), String::new())
            } else {
                (format!("{leader_text} ({missing} down), {spare_text}"), theme.warning(), advice)
            }
        }
    };
    vec![Line::styled(text, style), Line::raw(next_step)]
}

fn draw_elections(
    frame: &mut Frame<'_>,
    snapshot: &Snapshot,
    state: &UiState,
    theme: Theme,
    area: Rect,
) {
    let visible = state.visible_rows(snapshot);
    if visible.is_empty() {
        let text = if state.filter.is_empty() {
            String::from("no elections yet")
        } else {
            format!("no election has {:?} in its name", state.filter)
        };
        return frame.render_widget(Line::styled(text, Theme::dim()), area);
    }
    let widest = |length: fn(&Row) -> Option<usize>| {
        let widest = visible.iter().filter_map(|row| length(row)).max();
        widest.map(|widest| u16::try_from(widest).unwrap_or(u16::MAX))
    };
    // A truncated token would look like a different number.
    let token_width = widest(|row| Some(row.observation.view.leader()?.token.to_string().len()));
    let token_width = token_width.unwrap_or(0).max(5);
    let work_width = widest(|row| Some(row.work.as_ref()?.chars().count()));
    let work_width = work_width.map(|work_width| work_width.clamp(4, (area.width * 2 / 5).max(4)));
    let has_paused = visible.iter().any(|row| row.paused);
    // Each column is (header, width, minimum terminal width at which it is shown); `u16::MAX` hides it. The
    // work column and tokens longer than 5 digits take `extra_width` away from the detail columns.
    let extra_width = work_width.unwrap_or(0) + token_width - 5;
    let columns = [
        ("election", Constraint::Fill(3), 0),
        ("leader", Constraint::Fill(2), 0),
        (
            "work",
            Constraint::Length(work_width.unwrap_or(0)),
            work_width.map_or(u16::MAX, |_| 45 + token_width),
        ),
        ("token", Constraint::Length(token_width), 0),
        ("for", Constraint::Length(9), 50 + extra_width),
        ("lease", Constraint::Length(15), 88 + extra_width),
        ("candidates", Constraint::Length(10), 70 + extra_width),
        ("", Constraint::Length(6), if has_paused { 50 + extra_width } else { u16::MAX }),
    ];
    let fits = |index: &usize| area.width >= columns[*index].2;
    let visible_columns = || (0..columns.len()).filter(fits).map(move |index| columns[index]);
    let mut table_state = TableState::default().with_selected(state.selected_index(&visible));
    let row_width = area.width.saturating_sub(if table_state.selected().is_some() { 2 } else { 0 });
    // Work out the widths that the table will give its columns, so that names can be shortened to fit. The
    // selection marker takes two cells.
    let widths = Layout::horizontal(visible_columns().map(|(_, width, _)| width)).spacing(2);
    let widths = widths.split(Rect { width: row_width, ..area });
    let rows = visible.iter().map(|row| {
        let cells =
            cells(row, snapshot, [widths[0].width, widths[1].width, work_width.unwrap_or(0)]);
        let cells = cells.into_iter().enumerate().filter(|(index, _)| fits(index));
        TableRow::new(cells.map(|(_, cell)| cell)).style(match row.condition.severity() {
            _ if row.is_renewal_late() => theme.bad(),
            Severity::Critical => theme.bad(),
            Severity::Warning => theme.warning(),
            Severity::Ok if row.condition.is_in_use() => Style::new(),
            // The quorum line already says why a leader is unknown.
            Severity::Ok | Severity::Unknown => Theme::dim(),
        })
    });
    let header = TableRow::new(visible_columns().map(|(header, ..)| header)).style(Theme::dim());
    let table = Table::new(rows, visible_columns().map(|(_, width, _)| width)).header(header);
    let table = table.column_spacing(2).highlight_symbol("▸ ").row_highlight_style(Theme::strong());
    frame.render_stateful_widget(table, area, &mut table_state);
}

/// `widths` are the widths of the election, leader and work columns.
fn cells(row: &Row, snapshot: &Snapshot, widths: [u16; 3]) -> [Cell<'static>; 8] {
    let leader = row.observation.view.leader();
    let dash = || String::from("-");
    let leader_text = match &row.observation.view {
        View::Led(leader) => human::leader_name(leader),
        View::Vacant if row.is_partitioned => String::from("(partitions)"),
        View::Vacant if row.candidates.is_some_and(|count| count > 0) => {
            String::from("(no leader)")
        }
        View::Vacant if row.work.is_some() => dash(),
        View::Vacant => String::from("(idle)"),
        View::Unknown => String::from("(unknown)"),
    };
    let lease = match row.lease_remaining.filter(|_| leader.is_some()) {
        Some(remaining) if row.is_renewal_late() => {
            Cell::from(format!("late: {}", time::span(remaining)))
        }
        Some(_) => Cell::from("renewed in time").style(Theme::dim()),
        None => Cell::from(dash()),
    };
    [
        Cell::from(elide_middle(row.election.as_str(), widths[0])),
        Cell::from(elide_middle(&leader_text, widths[1])),
        Cell::from(row.work.as_ref().map(|work| truncate(work, widths[2])).unwrap_or_default()),
        Cell::from(leader.map_or_else(dash, |leader| leader.token.to_string())),
        Cell::from(
            leader.map_or_else(dash, |leader| time::span(snapshot.fetched_at.since(leader.since))),
        ),
        lease,
        Cell::from(row.candidates.map_or_else(dash, |count| count.to_string())),
        Cell::from(if row.paused { "paused" } else { "" }),
    ]
}

/// Shortens a name in the middle, because related names differ at their ends.
fn elide_middle(name: &str, width: u16) -> String {
    let chars = name.chars().collect::<Vec<_>>();
    let width = usize::from(width);
    if chars.len() <= width {
        return name.to_owned();
    }
    let head = width / 2;
    let tail = width.saturating_sub(1) / 2;
    chars[..head].iter().chain(&['…']).chain(&chars[chars.len() - tail..]).collect()
}

/// Shortens a phrase at the end.
fn truncate(text: &str, width: u16) -> String {
    let width = usize::from(width);
    if text.chars().count() <= width {
        return text.to_owned();
    }
    text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}

fn details(state: &UiState) -> String {
    match (&state.detail, &state.open_row) {
        (Some(detail), _) => {
            let now = tenure_quorum::clock::wall_time();
            let entry = Assessment::new(detail.line.clone(), None, now);
            status::to_text(&entry, Some(detail), now, Styler::default())
        }
        (None, Some(RowKey { election, is_controllable: true })) => {
            format!("{election}\n  not known yet")
        }
        (None, Some(RowKey { election, .. })) => {
            format!("{election}\n  has no history here; see tenure status {election}")
        }
        (None, None) => String::new(),
    }
}

fn nodes_table(cluster: &ClusterView, theme: Theme) -> Table<'static> {
    let rows = cluster.members.iter().map(|member| {
        let is_queried_node = member.id == cluster.status.id;
        let peer = cluster.status.peers.iter().find(|peer| peer.id == member.id);
        let reachability = match peer {
            _ if is_queried_node => Cell::from("this node").style(Theme::dim()),
            Some(peer) if peer.reachable => Cell::from("reachable").style(Theme::dim()),
            _ if member.role != Role::Voter || cluster.status.role == RaftRole::Learner => {
                Cell::from("-")
            }
            // A voter that is not among the peers is the one that reported this view, through a relay.
            None => Cell::from("reachable").style(Theme::dim()),
            Some(_) => Cell::from("unreachable").style(theme.bad()),
        };
        let role = match member.role {
            Role::Voter if Some(member.id) == cluster.status.leader => "voter, quorum leader",
            Role::Voter => "voter",
            Role::Learner => "learner",
            Role::Relay => "member",
        };
        TableRow::new([
            Cell::from(member.name.to_string()),
            Cell::from(role),
            reachability,
            Cell::from(member.address.clone()).style(Theme::dim()),
        ])
    });
    let widths =
        [Constraint::Max(16), Constraint::Length(23), Constraint::Length(11), Constraint::Fill(1)];
    let header = TableRow::new(["node", "role", "", "address"]).style(Theme::dim());
    Table::new(rows, widths).header(header.top_margin(1)).column_spacing(2)
}

fn status_lines(snapshot: &Snapshot, state: &UiState, theme: Theme) -> Vec<Line<'static>> {
    if let Some(action) = &state.pending_action {
        return vec![
            Line::styled(format!("{} [y/N]", action.prompt()), theme.warning()),
            Line::styled(action.command() + &snapshot.flags, Theme::dim()),
        ];
    }
    if state.is_editing_filter || !state.filter.is_empty() {
        let cursor = if state.is_editing_filter { "▏" } else { "" };
        return vec![Line::raw(format!("/{}{cursor}", state.filter))];
    }
    vec![match &state.note {
        Some(note) => Line::styled(note.replace('\n', "; "), theme.warning()),
        None if snapshot.is_truncated => {
            Line::styled("there are more: tenure top PREFIX", Theme::dim())
        }
        None => Line::default(),
    }]
}

/// Shows as many keys as fit, and always the quit key.
fn keys_line(width: u16) -> Line<'static> {
    let length = |(key, label): &(&str, &str)| key.chars().count() + label.len() + 4;
    let mut remaining = usize::from(width).saturating_sub(length(&KEYS[KEYS.len() - 1]));
    let last = KEYS.len() - 1;
    let fits = KEYS.iter().enumerate().filter(|(index, key)| {
        let fits = *index == last || remaining >= length(key);
        remaining = remaining.saturating_sub(if *index == last { 0 } else { length(key) });
        fits
    });
    let spans = fits.flat_map(|(_, (key, label))| {
        [Span::styled(*key, Theme::strong()), Span::styled(format!(" {label}   "), Theme::dim())]
    });
    Line::from(spans.collect::<Vec<_>>())
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use ratatui::{Terminal, backend::TestBackend, style::Color};
    use tenure_core::{
        CandidateId, ElectionName, Leader, Observation, Revision, Token, Value, WallTime,
        timing::Ttl,
    };

    use tenure_serve::health::Condition;

    use super::*;

    pub(in super::super) fn name(name: &str) -> ElectionName {
        ElectionName::new(name).unwrap()
    }

    fn row(election: &str, view: View, candidates: Option<u32>) -> Row {
        let revision = Revision::new(7);
        let condition = match (&view, candidates) {
            (View::Led(_), _) => Condition::Led,
            (_, Some(1..)) => Condition::Leaderless,
            _ => Condition::Idle,
        };
        Row {
            condition,
            is_partitioned: false,
            election: name(election),
            observation: Observation { view, revision, age: Duration::ZERO, reason: None },
            candidates,
            paused: false,
            lease_remaining: candidates.map(|_| Duration::from_millis(4200)),
            is_controllable: candidates.is_some(),
            work: None,
        }
    }

    pub(in super::super) fn three_elections() -> Snapshot {
        let led = |id: &str, token| {
            View::Led(Leader {
                id: CandidateId::new(id).unwrap(),
                value: Value::default(),
                token: Token::new(token),
                ttl: Ttl::new(Duration::from_secs(5)).unwrap(),
                since: WallTime::from_micros(0),
            })
        };
        Snapshot {
            rows: vec![
                row("billing", led("b", 42), Some(3)),
                row("mailer", View::Vacant, Some(1)),
                row("nightly", led("host-17", 5), None),
            ],
            targets: vec![String::from("in the local cluster")],
            fetched_at: WallTime::from_micros(192_000_000),
            ..Snapshot::default()
        }
    }

    fn render_default(state: &UiState, width: u16, height: u16) -> String {
        render(&three_elections(), state, width, height)
    }

    fn render(snapshot: &Snapshot, state: &UiState, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        let theme = Theme { colour: true };
        terminal.draw(|frame| draw(frame, snapshot, state, theme)).unwrap();
        let text = terminal.backend().to_string();
        let lines = text.lines().map(|line| line.trim_matches('"').trim_end());
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Returns the words of the line that starts with `first`.
    fn words<'a>(text: &'a str, first: &str) -> Vec<&'a str> {
        let mut lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let line = lines.find(|words| words.first().is_some_and(|word| *word == first));
        line.unwrap_or_else(|| panic!("no line begins with {first}:\n{text}"))
    }

    #[test]
    fn wide_terminal_shows_all_columns() {
        let text = render_default(&UiState::default(), 100, 10);
        let heads = ["election", "leader", "token", "for", "lease", "candidates"];
        assert_eq!(words(&text, "election"), heads);
        let led = ["billing", "b", "42", "3m", "12s", "renewed", "in", "time", "3"];
        assert_eq!(words(&text, "billing"), led);
        assert_eq!(words(&text, "mailer"), ["mailer", "(no", "leader)", "-", "-", "-", "1"]);
        // The store of `nightly` reports neither renewals nor candidates.
        assert_eq!(words(&text, "nightly"), ["nightly", "host-17", "5", "3m", "12s", "-", "-"]);
        assert!(text.contains("q quit"), "{text}");
    }

    /// Regression: the token of a file store was cut to 8 digits, and its idle elections were
    /// shown as "(no leader)".
    #[test]
    fn long_token_is_not_truncated_and_vacant_file_election_is_idle() {
        let mut snapshot = three_elections();
        let View::Led(leader) = &mut snapshot.rows[2].observation.view else { panic!() };
        leader.token = Token::new(1_798_264_217_125_865);
        snapshot.rows.push(row("done", View::Vacant, None));
        let work = String::from("timed out, 3 s ago");
        snapshot.rows.push(Row { work: Some(work), ..row("backup", View::Vacant, None) });
        for width in [40, 80, 140] {
            let text = render(&snapshot, &UiState::default(), width, 12);
            assert!(words(&text, "nightly").contains(&"1798264217125865"), "{text}");
            assert_eq!(words(&text, "done")[1], "(idle)");
            assert_eq!(text.contains("timed out, 3 s ago"), width > 40, "{text}");
        }
    }

    #[test]
    fn only_problems_are_coloured_and_stale_rows_are_not() {
        let mut snapshot = three_elections();
        let late = Some(Duration::from_secs(1));
        snapshot.rows.push(Row {
            election: name("slow"),
            lease_remaining: late,
            ..snapshot.rows[0].clone()
        });
        snapshot.rows.push(row("done", View::Vacant, Some(0)));
        let coloured = |snapshot: &Snapshot| {
            let mut terminal = Terminal::new(TestBackend::new(100, 12)).unwrap();
            let state = UiState::default();
            let theme = Theme { colour: true };
            terminal.draw(|frame| draw(frame, snapshot, &state, theme)).unwrap();
            let lines = terminal.backend().buffer().content().chunks(100);
            let lines = lines.filter(|line| line.iter().any(|cell| cell.fg != Color::Reset));
            let text = lines
                .map(|line| line.iter().map(ratatui::buffer::Cell::symbol).collect::<String>());
            text.map(|line| line.split_whitespace().next().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(coloured(&snapshot), ["mailer", "slow"]);
        snapshot.error = Some(String::from("the request timed out"));
        assert_eq!(coloured(&snapshot), ["stale:"]);
    }

    #[test]
    fn long_name_is_elided_in_the_middle() {
        assert_eq!(elide_middle("reports/nightly-eu-west-1", 25), "reports/nightly-eu-west-1");
        assert_eq!(elide_middle("reports/nightly-eu-west-1", 15), "reports…-west-1");
        assert_eq!(elide_middle("reports", 0), "…");
    }

    #[test]
    fn narrow_terminal_shows_the_leader() {
        let text = render_default(&UiState::default(), 40, 9);
        assert_eq!(words(&text, "billing"), ["billing", "b", "42"]);
        assert_eq!(words(&text, "nightly"), ["nightly", "host-17", "5"]);
        assert!(text.contains("q quit"), "{text}");
    }

    #[test]
    fn no_terminal_size_panics() {
        let open = Some(three_elections().rows[0].key());
        let state = UiState { shows_help: true, open_row: open, ..UiState::default() };
        for (width, height) in [(1, 1), (10, 3), (40, 8), (300, 100)] {
            render_default(&state, width, height);
        }
    }
}
