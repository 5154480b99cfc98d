//! The holders of a semaphore or of partitions. They lead `NAME/0`, `NAME/1`, ..., and not `NAME`.

use std::{collections::BTreeMap, time::Duration};

use serde_json::json;
use tenure_command::{
    error::{CliResult, Exit},
    global::GlobalArgs,
    output::{
        human::{self, Styler},
        json,
    },
    targets::Target,
};
use tenure_core::{ElectionName, Revision, Sighting, View, partitions::MAX_PARTITIONS};
use tenure_quorum::clock;

use crate::command::external_store;

/// The numbered elections under a name.
pub(crate) struct Holders {
    /// The name is also an election of its own.
    pub(crate) has_own_election: bool,
    /// The published partition count.
    partitions: Option<u32>,
    /// The elections that are not vacant, by number.
    held: BTreeMap<u32, (ElectionName, Sighting)>,
}

impl Holders {
    /// Picks them from a list of elections. `None` if there is nothing to show.
    pub(crate) fn find(
        name: &ElectionName,
        listed: impl IntoIterator<Item = (ElectionName, Sighting)>,
    ) -> Option<Self> {
        let mut has_own_election = false;
        let mut partitions = None;
        let mut held = BTreeMap::new();
        let prefix = format!("{name}/");
        for (election, sighting) in listed {
            has_own_election |= election == *name;
            let Some(suffix) = election.as_str().strip_prefix(&prefix) else { continue };
            if suffix == "count" {
                partitions =
                    sighting.view.leader().and_then(|leader| leader.value.as_str().parse().ok());
            } else if let Ok(number @ ..MAX_PARTITIONS) = suffix.parse::<u32>()
                && number.to_string() == suffix
            {
                held.insert(number, (election, sighting));
            }
        }
        let was_used = !has_own_election && held.contains_key(&0);
        held.retain(|_, (_, sighting)| sighting.view != View::Vacant);
        (was_used || partitions.is_some() || !held.is_empty()).then_some(Self {
            has_own_election,
            partitions,
            held,
        })
    }

    /// Prints the status of a name that is no election of its own.
    pub(crate) fn print(
        &self,
        name: &ElectionName,
        target: &Target,
        global: &GlobalArgs,
    ) -> CliResult {
        let output = global.output();
        if output.json {
            let vacant = Sighting {
                view: View::Vacant,
                revision: Revision::default(),
                age: Duration::ZERO,
                reason: None,
            };
            let mut line = self.add_to_json(external_store::status_json(name, &vacant, None));
            json::insert_target(&mut line, target.json_label(global).as_deref());
            output.data(&json::text(&line))?;
        } else {
            output.data(&self.to_text(name, output.styler()))?;
        }
        Ok(match self.led_count() {
            0 if self.held.is_empty() => Exit::Negative,
            0 => Exit::Unavailable,
            _ => Exit::Success,
        })
    }

    pub(crate) fn add_to_json(&self, status: serde_json::Value) -> serde_json::Value {
        let holders: Vec<_> =
            self.held.values().map(|(name, sighting)| json::election(name, sighting)).collect();
        json::with(status, json!({ "partitions": self.partitions, "holders": holders }))
    }

    pub(crate) fn to_text(&self, name: &ElectionName, styler: Styler) -> String {
        let summary = match (self.led_count(), self.partitions) {
            (led, _) if led < self.held.len() => String::from("cannot list all holders"),
            (led, Some(count)) => format!("{led} of {count} partitions have a leader"),
            (0, None) => String::from("no holders"),
            (1, None) => String::from("1 holder"),
            (led, None) => format!("{led} holders"),
        };
        let now = clock::wall_time();
        let mut lines = vec![format!("{}   {summary}", styler.strong(name))];
        for (election, sighting) in self.held.values() {
            lines.push(format!("  {election}   {}", human::sighting(sighting, now, styler)));
        }
        let vacant =
            (0..self.partitions.unwrap_or(0)).filter(|number| !self.held.contains_key(number));
        lines.extend(vacant.map(|number| format!("  {name}/{number}   {}", styler.bad("vacant"))));
        lines.push(format!("for details: tenure ls {name}/"));
        lines.join("\n")
    }

    fn led_count(&self) -> usize {
        self.held.values().filter(|(_, sighting)| sighting.view.leader().is_some()).count()
    }
}
