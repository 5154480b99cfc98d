//! The holders of a semaphore or of partitions. They lead `NAME/0`, `NAME/1`, ..., and not `NAME`.

use serde_json::json;
use tenure_command::output::{
    human::{self, Styler},
    json,
};
use tenure_core::{View, WallTime};
use tenure_serve::health::{Assessment, Kind};

use crate::work;

/// The numbered elections under a name.
pub(super) struct Holders<'a> {
    own: &'a Assessment,
    /// All partitions, or the slots that are not vacant.
    shown: Vec<Assessment>,
    /// The name's own election does not exist, or is left over from a time without partitions.
    pub(super) replace_own_election: bool,
}

impl<'a> Holders<'a> {
    /// `None` if there is nothing to show.
    pub(super) fn find(own: &'a Assessment, mut numbered: Vec<Assessment>) -> Option<Self> {
        let is_partitioned = own.kind.coverage().is_some();
        let replace_own_election = *own.view() == View::Vacant
            && (is_partitioned || !own.is_listed && !numbered.is_empty());
        numbered
            .retain(|it| *it.view() != View::Vacant || is_partitioned && it.kind != Kind::Internal);
        // A semaphore whose slots are all free still has a status.
        (replace_own_election || !numbered.is_empty()).then_some(Self {
            own,
            shown: numbered,
            replace_own_election,
        })
    }

    /// The view of all holders together: led if any is led, vacant if all are vacant, and otherwise unknown.
    pub(super) fn view(&self) -> &View {
        let views = self.held().map(Assessment::view);
        views.max_by_key(|view| view.leader().is_some()).unwrap_or(&View::Vacant)
    }

    fn held(&self) -> impl Iterator<Item = &Assessment> {
        self.shown.iter().filter(|entry| *entry.view() != View::Vacant)
    }

    pub(super) fn to_json(&self) -> serde_json::Value {
        let holders = self.held().map(|it| {
            json::with(
                json::election(it.name(), &it.summary.observation),
                json!({ "health": it.to_json() }),
            )
        });
        let published = self.own.kind.coverage().and_then(|coverage| coverage.published);
        json!({ "partitions": published, "holders": holders.collect::<Vec<_>>() })
    }

    pub(super) fn to_text(&self, now: WallTime, styler: Styler) -> String {
        let name = self.own.name();
        let led = self.held().filter(|entry| entry.view().leader().is_some()).count();
        let mut summary = match (led, self.own.kind.coverage()) {
            _ if led < self.held().count() => String::from("cannot list all holders"),
            (_, Some(coverage)) => format!("{led} of {} partitions have a leader", coverage.total),
            (0, None) => String::from("no holders"),
            (_, None) => human::count(led, "holder"),
        };
        if self.own.kind.coverage().is_some() && self.own.is_problem() {
            summary += &format!("   {}", styler.bad(self.own.condition.label()));
        }
        let mut lines = vec![format!("{}   {summary}", styler.strong(name))];
        for entry in &self.shown {
            let problem = work::styled(entry, now, styler).filter(|_| entry.is_problem());
            let problem = problem.map(|text| format!("   {text}")).unwrap_or_default();
            let observation = human::observation(&entry.summary.observation, now, styler);
            lines.push(format!("  {}   {observation}{problem}", entry.name()));
        }
        lines.push(format!("for details: tenure ls {name}/"));
        lines.join("\n")
    }
}
