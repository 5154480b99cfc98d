//! What `tenure top` shows.

use ratatui::{
    Frame,
    layout::{Constraint, Layout, Margin, Rect},
    style::Style,
    text::{Line, Span},
    widgets::{Cell, Paragraph, Row as Lines, Table, TableState},
};
use tenure_command::{
    ask::RaftRole,
    output::{
        human::{self, Paint},
        time,
    },
};
use tenure_core::{View, ledger::Role};
use tenure_quorum::wire::ClusterView;

use super::{
    source::{Condition, Mark, Row, Snapshot},
    state::State,
};
use crate::{
    command::{check, status},
    look::Look,
};

/// Lines beside the rows of both tables.
pub(super) const AROUND: usize = 9;
/// Lines for the details of an election.
const DETAIL: u16 = 7;
/// Keys, as the last line shows them.
const KEYS: [(&str, &str); 7] = [
    ("↑↓", "choose"),
    ("Enter", "details"),
    ("/", "filter"),
    ("t", "hand over"),
    ("p", "pause, resume"),
    ("?", "help"),
    ("q", "quit"),
];
/// What help says.
const HELP: &str = "An election has at most one leader. Each new leader gets a higher token.
(no leader) candidates wait in vain   (idle) none contends   (unknown) no quorum answers
t asks the leader to hand over to the next in line. p stops electing new leaders.
Both keys ask first, and show the command that does the same.";

/// Draws everything.
pub(super) fn draw(frame: &mut Frame<'_>, seen: &Snapshot, state: &State, look: Look) {
    let area = frame.area().inner(Margin::new(u16::from(frame.area().width > 60), 0));
    let members = u16::try_from(seen.members()).unwrap_or(u16::MAX);
    let below = match (&state.open, state.help) {
        (_, true) => u16::try_from(HELP.lines().count()).unwrap_or(0) + 1,
        (Some(_), _) => DETAIL,
        (None, _) => 0,
    };
    // Elections come first: nodes have what is left, and at most a third.
    let nodes = if members == 0 { 0 } else { (members + 2).min(area.height / 3) };
    let nodes = if area.height < 14 { 0 } else { nodes };
    let [title, quorum, table, detail, nodes_at, line, keys] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Length(2),
        Constraint::Fill(1),
        Constraint::Length(below),
        Constraint::Length(nodes),
        Constraint::Length(1 + u16::from(state.asks.is_some())),
        Constraint::Length(1),
    ])
    .areas(area);
    frame.render_widget(title_line(seen), title);
    frame.render_widget(Paragraph::new(quorum_lines(seen, look)), quorum);
    draw_elections(frame, seen, state, look, table);
    if state.help {
        frame.render_widget(Paragraph::new(HELP), detail);
    } else if state.open.is_some() {
        frame.render_widget(Paragraph::new(details(state)), detail);
    }
    if let Some(cluster) = &seen.cluster {
        frame.render_widget(nodes_table(cluster, look), nodes_at);
    }
    if seen.trouble.is_some() {
        // What is old is grey, also what was ill then.
        frame.buffer_mut().set_style(table.union(nodes_at), Style::reset().patch(Look::dim()));
    }
    frame.render_widget(Paragraph::new(status_lines(seen, state, look)), line);
    frame.render_widget(keys_line(keys.width), keys);
}

fn title_line(seen: &Snapshot) -> Line<'static> {
    let clock = time::rfc3339(seen.at);
    let clock = clock.get(11..19).unwrap_or_default().to_owned();
    let cluster = seen.cluster.as_ref().map(|it| format!("   cluster {}", it.cluster));
    Line::from(vec![
        Span::styled("tenure top", Look::strong()),
        Span::raw(cluster.unwrap_or_default()),
        Span::styled(format!("   {clock}Z   {}", seen.places.join("; and ")), Look::dim()),
    ])
}

/// How the quorum is; when it is ill, which nodes are missing and the next step.
fn quorum_lines(seen: &Snapshot, look: Look) -> Vec<Line<'static>> {
    if let Some(trouble) = &seen.trouble {
        return vec![Line::styled(format!("old: {}", trouble.replace('\n', "; ")), look.bad())];
    }
    let Some(cluster) = &seen.cluster else { return Vec::new() };
    let (voters, spare, silent) = check::votes(cluster);
    let leader = cluster.members.iter().find(|it| Some(it.id) == cluster.status.leader);
    let (heard, missing) = (voters - silent.len(), silent.join(", "));
    let counted = format!("{heard} of {voters} voters heard");
    let mend = format!("start {missing}, or check the network");
    let (text, style, next) = match leader {
        // A learner hears the quorum leader and nobody else.
        Some(leader) if cluster.status.role == RaftRole::Learner => {
            (format!("quorum led by {}", leader.name), Look::dim(), String::new())
        }
        _ if heard <= voters / 2 => (
            format!("no quorum: {counted} (not {missing})"),
            look.bad(),
            format!("{mend}; if they are gone for good: tenure cluster recover --help"),
        ),
        None => (format!("no quorum leader yet: {counted}"), look.bad(), String::new()),
        Some(leader) => {
            let led = format!("quorum led by {}, {counted}", leader.name);
            let spare = match spare {
                0 => String::from("one failure from losing the quorum"),
                _ => format!("can still lose {spare}"),
            };
            match silent.is_empty() {
                true => (format!("{led}, {spare}"), Look::dim(), String::new()),
                false => (format!("{led} (not {missing}), {spare}"), look.unsure(), mend),
            }
        }
    };
    vec![Line::styled(text, style), Line::raw(next)]
}

fn draw_elections(frame: &mut Frame<'_>, seen: &Snapshot, state: &State, look: Look, area: Rect) {
    let shown = state.shown(seen);
    if shown.is_empty() {
        let text = match state.filter.is_empty() {
            true => String::from("no elections yet"),
            false => format!("no election has {:?} in its name", state.filter),
        };
        return frame.render_widget(Line::styled(text, Look::dim()), area);
    }
    let widest = |length: fn(&Row) -> Option<usize>| {
        let widest = shown.iter().filter_map(|row| length(row)).max();
        widest.map(|widest| u16::try_from(widest).unwrap_or(u16::MAX))
    };
    // A token that is cut would read as another number.
    let token = widest(|row| Some(row.sighting.view.leader()?.token.to_string().len()));
    let token = token.unwrap_or(0).max(5);
    let work = widest(|row| Some(row.work.as_ref()?.text.chars().count()));
    let work = work.map(|work| work.clamp(4, (area.width * 2 / 5).max(4)));
    let paused = shown.iter().any(|row| row.paused);
    // The last number is the width from which the column is shown. The work comes before details.
    let taken = work.unwrap_or(0) + token - 5;
    let columns = [
        ("election", Constraint::Fill(3), 0),
        ("leader", Constraint::Fill(2), 0),
        ("work", Constraint::Length(work.unwrap_or(0)), work.map_or(u16::MAX, |_| 45 + token)),
        ("token", Constraint::Length(token), 0),
        ("for", Constraint::Length(9), 50 + taken),
        ("lease", Constraint::Length(15), 88 + taken),
        ("candidates", Constraint::Length(10), 70 + taken),
        ("", Constraint::Length(6), if paused { 50 + taken } else { u16::MAX }),
    ];
    let fits = |at: &usize| area.width >= columns[*at].2;
    let present = || (0..columns.len()).filter(fits).map(move |at| columns[at]);
    let mut place = TableState::default().with_selected(state.place_of_mark(&shown));
    let beside_mark = area.width.saturating_sub(if place.selected().is_some() { 2 } else { 0 });
    let widths = Layout::horizontal(present().map(|(_, width, _)| width)).spacing(2);
    let widths = widths.split(Rect { width: beside_mark, ..area });
    let rows = shown.iter().map(|row| {
        let cells = cells(row, seen, [widths[0].width, widths[1].width, work.unwrap_or(0)]);
        let cells = cells.into_iter().enumerate().filter(|(at, _)| fits(at));
        Lines::new(cells.map(|(_, cell)| cell)).style(match row.condition() {
            Condition::Leaderless | Condition::Failing | Condition::Late => look.bad(),
            Condition::Paused => look.unsure(),
            Condition::Led => Style::new(),
            // The line about the quorum says why, once for all rows.
            Condition::Unknown | Condition::Idle => Look::dim(),
        })
    });
    let head = Lines::new(present().map(|(head, ..)| head)).style(Look::dim());
    let table = Table::new(rows, present().map(|(_, width, _)| width)).header(head);
    let table = table.column_spacing(2).highlight_symbol("▸ ").row_highlight_style(Look::strong());
    frame.render_stateful_widget(table, area, &mut place);
}

/// `widths` are those of the columns for the election, its leader and its work.
fn cells(row: &Row, seen: &Snapshot, widths: [u16; 3]) -> [Cell<'static>; 8] {
    let leader = row.sighting.view.leader();
    let dash = || String::from("-");
    let who = match &row.sighting.view {
        View::Led(leader) => human::name(leader),
        View::Vacant if row.candidates.is_some_and(|count| count > 0) => {
            String::from("(no leader)")
        }
        View::Vacant if row.work.is_some() => dash(),
        View::Vacant => String::from("(idle)"),
        View::Unknown => String::from("(unknown)"),
    };
    let lease = match row.left.filter(|_| leader.is_some()) {
        Some(left) if row.condition() == Condition::Late => {
            Cell::from(format!("late: {}", time::span(left)))
        }
        Some(_) => Cell::from("renewed in time").style(Look::dim()),
        None => Cell::from(dash()),
    };
    [
        Cell::from(fitted(row.election.as_str(), widths[0])),
        Cell::from(fitted(&who, widths[1])),
        Cell::from(row.work.as_ref().map(|work| cut(&work.text, widths[2])).unwrap_or_default()),
        Cell::from(leader.map_or_else(dash, |leader| leader.token.to_string())),
        Cell::from(leader.map_or_else(dash, |leader| time::span(seen.at.since(leader.since)))),
        lease,
        Cell::from(row.candidates.map_or_else(dash, |count| count.to_string())),
        Cell::from(if row.paused { "paused" } else { "" }),
    ]
}

/// A name that is too long loses its middle: names of one family differ at their ends.
fn fitted(name: &str, width: u16) -> String {
    let (letters, width) = (name.chars().collect::<Vec<_>>(), usize::from(width));
    if letters.len() <= width {
        return name.to_owned();
    }
    let (head, tail) = (width / 2, width.saturating_sub(1) / 2);
    letters[..head].iter().chain(&['…']).chain(&letters[letters.len() - tail..]).collect()
}

/// A phrase that is too long loses its end.
fn cut(text: &str, width: u16) -> String {
    let width = usize::from(width);
    if text.chars().count() <= width {
        return text.to_owned();
    }
    text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}

fn details(state: &State) -> String {
    match (&state.detail, &state.open) {
        (Some(detail), _) => status::person(detail, tenure_quorum::clock::wall(), Paint::default()),
        (None, Some(Mark { election, steered: true })) => format!("{election}\n  not known yet"),
        (None, Some(Mark { election, .. })) => {
            format!(
                "{election}\n  its store keeps no history; a job's runs: tenure jobs {election}"
            )
        }
        (None, None) => String::new(),
    }
}

fn nodes_table(cluster: &ClusterView, look: Look) -> Table<'static> {
    let rows = cluster.members.iter().map(|member| {
        let asked = member.id == cluster.status.id;
        let peer = cluster.status.peers.iter().find(|peer| peer.id == member.id);
        let heard = match peer {
            _ if asked => Cell::from("this node").style(Look::dim()),
            Some(peer) if peer.reachable => Cell::from("heard").style(Look::dim()),
            _ if member.role != Role::Voter || cluster.status.role == RaftRole::Learner => {
                Cell::from("-")
            }
            // A relay shows what this one says.
            None => Cell::from("heard").style(Look::dim()),
            Some(_) => Cell::from("not heard").style(look.bad()),
        };
        let role = match member.role {
            Role::Voter if Some(member.id) == cluster.status.leader => "voter, leads the quorum",
            Role::Voter => "voter",
            Role::Learner => "learner",
            Role::Relay => "member",
        };
        Lines::new([
            Cell::from(member.name.to_string()),
            Cell::from(role),
            heard,
            Cell::from(member.address.clone()).style(Look::dim()),
        ])
    });
    let widths =
        [Constraint::Max(16), Constraint::Length(23), Constraint::Length(9), Constraint::Fill(1)];
    let head = Lines::new(["node", "role", "", "address"]).style(Look::dim());
    Table::new(rows, widths).header(head.top_margin(1)).column_spacing(2)
}

fn status_lines(seen: &Snapshot, state: &State, look: Look) -> Vec<Line<'static>> {
    if let Some(act) = &state.asks {
        return vec![
            Line::styled(format!("{} [y/N]", act.question()), look.unsure()),
            Line::styled(act.command() + &seen.flags, Look::dim()),
        ];
    }
    if state.types || !state.filter.is_empty() {
        let cursor = if state.types { "▏" } else { "" };
        return vec![Line::raw(format!("/{}{cursor}", state.filter))];
    }
    vec![match &state.note {
        Some(note) => Line::styled(note.replace('\n', "; "), look.unsure()),
        None if seen.more => Line::styled("there are more: tenure top PREFIX", Look::dim()),
        None => Line::default(),
    }]
}

/// As many keys as fit, the way out always.
fn keys_line(width: u16) -> Line<'static> {
    let length = |(key, what): &(&str, &str)| key.chars().count() + what.len() + 4;
    let mut left = usize::from(width).saturating_sub(length(&KEYS[KEYS.len() - 1]));
    let last = KEYS.len() - 1;
    let fits = KEYS.iter().enumerate().filter(|(at, key)| {
        let fits = *at == last || left >= length(key);
        left = left.saturating_sub(if *at == last { 0 } else { length(key) });
        fits
    });
    let spans = fits.flat_map(|(_, (key, what))| {
        [Span::styled(*key, Look::strong()), Span::styled(format!(" {what}   "), Look::dim())]
    });
    Line::from(spans.collect::<Vec<_>>())
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use ratatui::{Terminal, backend::TestBackend, style::Color};
    use tenure_core::{
        CandidateId, ElectionName, Leader, Revision, Sighting, Token, Value, WallTime, timing::Ttl,
    };

    use super::*;
    use crate::work::Summary;

    pub(in super::super) fn name(name: &str) -> ElectionName {
        ElectionName::new(name).unwrap()
    }

    fn row(election: &str, view: View, candidates: Option<u32>) -> Row {
        let revision = Revision::new(7);
        Row {
            election: name(election),
            sighting: Sighting { view, revision, age: Duration::ZERO, reason: None },
            candidates,
            paused: false,
            left: candidates.map(|_| Duration::from_millis(4200)),
            steered: candidates.is_some(),
            work: None,
        }
    }

    pub(in super::super) fn three() -> Snapshot {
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
            places: vec![String::from("in the local cluster")],
            at: WallTime::from_micros(192_000_000),
            ..Snapshot::default()
        }
    }

    fn shown(state: &State, width: u16, height: u16) -> String {
        render(&three(), state, width, height)
    }

    fn render(seen: &Snapshot, state: &State, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        let look = Look { colour: true };
        terminal.draw(|frame| draw(frame, seen, state, look)).unwrap();
        let text = terminal.backend().to_string();
        let lines = text.lines().map(|line| line.trim_matches('"').trim_end());
        lines.collect::<Vec<_>>().join("\n")
    }

    /// The words of the line that begins with this one.
    fn words<'a>(text: &'a str, first: &str) -> Vec<&'a str> {
        let mut lines = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let line = lines.find(|words| words.first().is_some_and(|word| *word == first));
        line.unwrap_or_else(|| panic!("no line begins with {first}:\n{text}"))
    }

    #[test]
    fn elections_fill_the_terminal() {
        let text = shown(&State::default(), 100, 10);
        let heads = ["election", "leader", "token", "for", "lease", "candidates"];
        assert_eq!(words(&text, "election"), heads);
        let led = ["billing", "b", "42", "3m", "12s", "renewed", "in", "time", "3"];
        assert_eq!(words(&text, "billing"), led);
        assert_eq!(words(&text, "mailer"), ["mailer", "(no", "leader)", "-", "-", "-", "1"]);
        // The store of `nightly` knows neither of renewals nor of candidates.
        assert_eq!(words(&text, "nightly"), ["nightly", "host-17", "5", "3m", "12s", "-", "-"]);
        assert!(text.contains("q quit"), "{text}");
    }

    /// Regression: the token of a file store was cut to 8 digits, and its idle elections were
    /// shown as "(no leader)".
    #[test]
    fn long_token_is_shown_whole_and_a_vacancy_in_files_is_idle() {
        let mut seen = three();
        let View::Led(leader) = &mut seen.rows[2].sighting.view else { panic!() };
        leader.token = Token::new(1_798_264_217_125_865);
        seen.rows.push(row("done", View::Vacant, None));
        let work = Summary { text: String::from("timed out, 3 s ago"), is_problem: true };
        seen.rows.push(Row { work: Some(work), ..row("backup", View::Vacant, None) });
        assert_eq!(seen.rows[4].condition(), Condition::Failing);
        for width in [40, 80, 140] {
            let text = render(&seen, &State::default(), width, 12);
            assert!(words(&text, "nightly").contains(&"1798264217125865"), "{text}");
            assert_eq!(words(&text, "done")[1], "(idle)");
            assert_eq!(text.contains("timed out, 3 s ago"), width > 40, "{text}");
        }
    }

    #[test]
    fn only_what_is_ill_has_a_colour_and_what_is_old_has_none() {
        let mut seen = three();
        let late = Some(Duration::from_secs(1));
        seen.rows.push(Row { election: name("slow"), left: late, ..seen.rows[0].clone() });
        seen.rows.push(row("done", View::Vacant, Some(0)));
        let coloured = |seen: &Snapshot| {
            let mut terminal = Terminal::new(TestBackend::new(100, 12)).unwrap();
            let (state, look) = (State::default(), Look { colour: true });
            terminal.draw(|frame| draw(frame, seen, &state, look)).unwrap();
            let lines = terminal.backend().buffer().content().chunks(100);
            let lines = lines.filter(|line| line.iter().any(|cell| cell.fg != Color::Reset));
            let text = lines
                .map(|line| line.iter().map(ratatui::buffer::Cell::symbol).collect::<String>());
            text.map(|line| line.split_whitespace().next().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(coloured(&seen), ["mailer", "slow"]);
        seen.trouble = Some(String::from("no answer"));
        assert_eq!(coloured(&seen), ["old:"]);
    }

    #[test]
    fn a_name_that_is_cut_says_so_and_keeps_its_end() {
        assert_eq!(fitted("reports/nightly-eu-west-1", 25), "reports/nightly-eu-west-1");
        assert_eq!(fitted("reports/nightly-eu-west-1", 15), "reports…-west-1");
        assert_eq!(fitted("reports", 0), "…");
    }

    #[test]
    fn a_narrow_one_shows_who_leads() {
        let text = shown(&State::default(), 40, 9);
        assert_eq!(words(&text, "billing"), ["billing", "b", "42"]);
        assert_eq!(words(&text, "nightly"), ["nightly", "host-17", "5"]);
        assert!(text.contains("q quit"), "{text}");
    }

    #[test]
    fn no_size_is_a_reason_to_panic() {
        let open = Some(three().rows[0].mark());
        let state = State { help: true, open, ..State::default() };
        for (width, height) in [(1, 1), (10, 3), (40, 8), (300, 100)] {
            shown(&state, width, height);
        }
    }
}
