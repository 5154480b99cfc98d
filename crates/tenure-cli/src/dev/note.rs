//! The status line below the live view, which explains why a key press had no effect.

use super::model::ClusterModel;

/// A note, and whether it describes an outage.
#[derive(Debug)]
pub(super) struct Note {
    pub(super) text: String,
    during_outage: bool,
}

impl Note {
    pub(super) fn new(text: String, model: &ClusterModel) -> Self {
        Self { text, during_outage: model.settled_leader().is_none() }
    }

    /// Advice that stays until the next key press.
    pub(super) fn advice(text: String) -> Self {
        Self { text, during_outage: false }
    }

    /// A note from an outage is wrong once all live nodes agree on a leader again.
    pub(super) fn is_stale(&self, model: &ClusterModel) -> bool {
        self.during_outage && model.settled_leader().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::model::tests::{emit, emit_view, three_nodes},
        *,
    };

    /// Regression: "no new leader: no quorum" stayed below a healthy cluster.
    #[test]
    fn outage_note_is_stale_after_recovery() {
        let mut model = three_nodes();
        let refusal = Note::new(String::from("n1 is already the leader"), &model);
        let unknown = r#""event":"view","election":"demo","view":"unknown","leader":null,"revision":5,"reason":"no quorum""#;
        for node in ["n1", "n2", "n3"] {
            emit(&mut model, node, 1_000_000_000, unknown);
        }
        let outage = Note::new(String::from("no new leader: no quorum"), &model);
        assert!(!outage.is_stale(&model));

        for node in ["n1", "n2", "n3"] {
            emit_view(&mut model, node, 2_000_000_000, "n2", 9);
        }
        emit(&mut model, "n2", 2_000_000_000, r#""event":"elected","election":"demo","token":9"#);
        assert!(outage.is_stale(&model));
        assert!(!refusal.is_stale(&model));
    }
}
