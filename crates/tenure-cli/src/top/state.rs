//! The UI state and key handling of `tenure top`. Pure.

use ratatui::crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use tenure_core::ElectionName;
use tenure_quorum::wire::ElectionDetail;

use super::{
    action::Action,
    source::{Row, RowKey, Snapshot},
};

/// What the event loop must do after a key press.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeyEffect {
    Quit,
    /// The user confirmed an action.
    Execute(Action),
    /// Fetch the details of another election.
    Refresh,
}

#[derive(Debug, Default)]
pub(super) struct UiState {
    pub(super) selected: Option<RowKey>,
    /// Show only elections whose name contains this.
    pub(super) filter: String,
    /// The filter is being typed.
    pub(super) is_editing_filter: bool,
    /// The election whose details are shown.
    pub(super) open_row: Option<RowKey>,
    pub(super) detail: Option<Box<ElectionDetail>>,
    /// The action that awaits confirmation.
    pub(super) pending_action: Option<Action>,
    pub(super) shows_help: bool,
    /// The result of the last action.
    pub(super) note: Option<String>,
}

impl UiState {
    /// The rows that match the filter.
    pub(super) fn visible_rows<'a>(&self, snapshot: &'a Snapshot) -> Vec<&'a Row> {
        let matches_filter = |row: &&Row| row.election.as_str().contains(&self.filter);
        snapshot.rows.iter().filter(matches_filter).collect()
    }

    pub(super) fn selected_index(&self, rows: &[&Row]) -> Option<usize> {
        let selected = self.selected.as_ref()?;
        rows.iter().position(|row| row.key() == *selected)
    }

    /// The open election, if its details can be fetched from the cluster.
    pub(super) fn detail_election(&self) -> Option<&ElectionName> {
        self.open_row
            .as_ref()
            .filter(|open_row| open_row.is_controllable)
            .map(|open_row| &open_row.election)
    }

    /// Selects the first visible row if the selected one is not visible.
    pub(super) fn fix_selection(&mut self, snapshot: &Snapshot) {
        let rows = self.visible_rows(snapshot);
        if self.selected_index(&rows).is_none() {
            self.selected = rows.first().map(|row| row.key());
        }
    }

    pub(super) fn on_event(&mut self, event: &Event, snapshot: &Snapshot) -> Option<KeyEffect> {
        let Event::Key(key) = event else { return None };
        if key.kind != KeyEventKind::Press {
            return None;
        }
        self.note = None;
        if key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
            return Some(KeyEffect::Quit);
        }
        if let Some(action) = self.pending_action.take() {
            return matches!(key.code, KeyCode::Char('y' | 'Y'))
                .then_some(KeyEffect::Execute(action));
        }
        if self.is_editing_filter {
            self.on_filter_key(*key);
            self.fix_selection(snapshot);
            return None;
        }
        self.on_command(key.code, snapshot)
    }

    fn on_filter_key(&mut self, key: KeyEvent) {
        match key.code {
            KeyCode::Enter => self.is_editing_filter = false,
            KeyCode::Esc => (self.is_editing_filter, self.filter) = (false, String::new()),
            KeyCode::Backspace => _ = self.filter.pop(),
            KeyCode::Char(c) => self.filter.push(c),
            _ => {}
        }
    }

    fn on_command(&mut self, code: KeyCode, snapshot: &Snapshot) -> Option<KeyEffect> {
        match code {
            KeyCode::Char('q') => return Some(KeyEffect::Quit),
            KeyCode::Char('?') => self.shows_help = !self.shows_help,
            KeyCode::Char('/') => self.is_editing_filter = true,
            KeyCode::Down | KeyCode::Char('j') => self.move_selection(snapshot, 1),
            KeyCode::Up | KeyCode::Char('k') => self.move_selection(snapshot, -1),
            KeyCode::PageDown => self.move_selection(snapshot, 10),
            KeyCode::PageUp => self.move_selection(snapshot, -10),
            KeyCode::Enter => {
                self.open_row =
                    if self.open_row == self.selected { None } else { self.selected.clone() };
                self.detail = None;
                return Some(KeyEffect::Refresh);
            }
            KeyCode::Esc => (self.open_row, self.detail, self.shows_help) = (None, None, false),
            KeyCode::Char('t') => self.prompt(snapshot, |row| {
                let token = row.observation.view.leader()?.token;
                Some(Action::HandOver(row.election.clone(), token))
            }),
            KeyCode::Char('p') => self.prompt(snapshot, |row| {
                if row.paused {
                    Some(Action::Resume(row.election.clone()))
                } else {
                    Some(Action::Pause(row.election.clone()))
                }
            }),
            _ => {}
        }
        None
    }

    fn move_selection(&mut self, snapshot: &Snapshot, delta: isize) {
        let rows = self.visible_rows(snapshot);
        let Some(last) = rows.len().checked_sub(1) else { return };
        let current = self.selected_index(&rows).unwrap_or(0);
        let next = current.saturating_add_signed(delta).min(last);
        self.selected = Some(rows[next].key());
    }

    /// Prompts for an action on the selected row. `action` returns `None` if it needs a leader and
    /// there is none.
    fn prompt(&mut self, snapshot: &Snapshot, action: impl FnOnce(&Row) -> Option<Action>) {
        let rows = self.visible_rows(snapshot);
        let Some(row) = self.selected_index(&rows).map(|index| rows[index]) else { return };
        let election = &row.election;
        if row.is_controllable {
            self.pending_action = action(row);
            self.note =
                self.pending_action.is_none().then(|| format!("{election} has no known leader"));
        } else {
            self.note = Some(format!("the store of {election} does not support that"));
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::Token;

    use super::super::view::tests::{name, three_elections};
    use super::*;

    fn press(state: &mut UiState, snapshot: &Snapshot, code: KeyCode) -> Option<KeyEffect> {
        state.on_event(&Event::Key(KeyEvent::new(code, KeyModifiers::NONE)), snapshot)
    }

    fn selected(state: &UiState) -> Option<&str> {
        state.selected.as_ref().map(|key| key.election.as_str())
    }

    #[test]
    fn actions_require_confirmation() {
        let mut state = UiState::default();
        let snapshot = three_elections();
        state.fix_selection(&snapshot);
        assert_eq!(selected(&state), Some("billing"));
        assert_eq!(press(&mut state, &snapshot, KeyCode::Char('t')), None);
        let action = Action::HandOver(name("billing"), Token::new(42));
        assert_eq!(state.pending_action, Some(action.clone()));
        assert_eq!(press(&mut state, &snapshot, KeyCode::Char('n')), None);
        press(&mut state, &snapshot, KeyCode::Char('t'));
        assert_eq!(
            press(&mut state, &snapshot, KeyCode::Char('y')),
            Some(KeyEffect::Execute(action))
        );
        assert_eq!(state.pending_action, None);
        // Elections in an external store do not support actions.
        press(&mut state, &snapshot, KeyCode::PageDown);
        assert_eq!(press(&mut state, &snapshot, KeyCode::Char('p')), None);
        assert!(state.pending_action.is_none() && state.note.is_some(), "{state:?}");
    }

    /// Regression: the handover applied to whichever leader was current at confirmation.
    #[test]
    fn handover_targets_the_token_shown_at_the_prompt() {
        let mut state = UiState::default();
        let mut snapshot = three_elections();
        state.fix_selection(&snapshot);
        press(&mut state, &snapshot, KeyCode::Char('t'));
        // The leader changes while the prompt is open.
        snapshot.rows[0].observation = snapshot.rows[2].observation.clone();
        let action = Action::HandOver(name("billing"), Token::new(42));
        assert_eq!(action.command(), "tenure resign billing --if-token 42");
        assert_eq!(
            press(&mut state, &snapshot, KeyCode::Char('y')),
            Some(KeyEffect::Execute(action))
        );
        press(&mut state, &snapshot, KeyCode::Down);
        assert_eq!(press(&mut state, &snapshot, KeyCode::Char('t')), None);
        assert!(state.pending_action.is_none() && state.note.is_some(), "nobody leads: {state:?}");
    }

    /// Regression: the second row and all rows after it could not be selected, and the details were
    /// shown for the wrong one.
    #[test]
    fn elections_with_the_same_name_are_separate_rows() {
        let mut state = UiState::default();
        let mut snapshot = three_elections();
        snapshot.rows[1] = Row { is_controllable: false, ..snapshot.rows[0].clone() };
        state.fix_selection(&snapshot);
        press(&mut state, &snapshot, KeyCode::Enter);
        assert_eq!(state.detail_election(), Some(&name("billing")));
        press(&mut state, &snapshot, KeyCode::Down);
        assert_eq!(press(&mut state, &snapshot, KeyCode::Enter), Some(KeyEffect::Refresh));
        assert_eq!((selected(&state), state.detail_election()), (Some("billing"), None));
        press(&mut state, &snapshot, KeyCode::Down);
        assert_eq!(selected(&state), Some("nightly"));
    }

    #[test]
    fn selection_stays_visible_when_filtering() {
        let mut state = UiState::default();
        let snapshot = three_elections();
        state.fix_selection(&snapshot);
        press(&mut state, &snapshot, KeyCode::Char('/'));
        for c in ['m', 'a', 'q'] {
            press(&mut state, &snapshot, KeyCode::Char(c));
        }
        assert!(state.visible_rows(&snapshot).is_empty() && state.selected.is_none());
        press(&mut state, &snapshot, KeyCode::Backspace);
        assert_eq!(selected(&state), Some("mailer"));
        press(&mut state, &snapshot, KeyCode::Enter);
        assert_eq!(press(&mut state, &snapshot, KeyCode::Char('q')), Some(KeyEffect::Quit));
    }
}
