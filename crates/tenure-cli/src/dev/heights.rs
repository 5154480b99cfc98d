//! Vertical layout of the live view. On a small terminal, the leader and the nodes take priority.

/// Columns of the node table: header, width, and the minimum terminal width at which it is shown.
pub(super) const COLUMNS: [(&str, u16, u16); 7] = [
    ("", 1, 0),
    ("node", 6, 0),
    ("pid", 7, 60),
    ("process", 13, 0),
    ("Raft role", 13, 52),
    ("sees", 15, 0),
    ("address", 15, 76),
];

/// Number of node rows that take priority over everything but the headline.
const PRIORITY_NODES: u16 = 5;

/// The height of each section, from top to bottom. `gap` is the height of each separator: 0 or 1.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Heights {
    pub(super) title: u16,
    pub(super) headline: u16,
    pub(super) lease: u16,
    pub(super) nodes: u16,
    pub(super) gap: u16,
    pub(super) note: u16,
    pub(super) keys: u16,
    pub(super) suggestions: u16,
}

impl Heights {
    /// Divides `height` lines among the sections. The key legend needs `keys` lines. The remainder
    /// goes to the handover history.
    pub(super) fn allocate(height: u16, node_count: usize, has_note: bool, keys: u16) -> Self {
        let mut remaining = height;
        let mut take = |requested: u16| {
            let taken = requested.min(remaining);
            remaining -= taken;
            taken
        };
        let rows = u16::try_from(node_count).unwrap_or(u16::MAX).saturating_add(1);
        let headline = take(1);
        let mut node_rows = take(rows.min(PRIORITY_NODES + 1));
        let note_height = take(u16::from(has_note));
        let keys = take(keys);
        let lease = take(1);
        let title = take(1);
        // Reserve the note's line, so that the layout does not shift when a note appears.
        let note = note_height + take(u16::from(!has_note));
        // Use all three separators or none: only some of them would suggest a false grouping.
        let gap = take(3) / 3;
        let suggestions = take(1);
        node_rows += take(rows - node_rows);
        Self { title, headline, lease, nodes: node_rows, gap, note, keys, suggestions }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_table_has_priority() {
        let heights = Heights::allocate(7, 5, false, 2);
        assert_eq!((heights.headline, heights.nodes, heights.keys), (1, 6, 0));
        let heights = Heights::allocate(12, 5, true, 4);
        assert_eq!((heights.nodes, heights.note, heights.keys, heights.lease), (6, 1, 4, 0));
        let heights = Heights::allocate(24, 1000, false, 2);
        assert_eq!((heights.gap, heights.keys, heights.suggestions, heights.nodes), (1, 2, 1, 14));
    }

    #[test]
    fn allocation_never_exceeds_height() {
        for height in 0..40 {
            for nodes in [0, 1, 5, 30, 100_000] {
                let heights = Heights::allocate(height, nodes, height % 2 == 0, 3);
                let Heights { title, headline, lease, nodes, gap, note, keys, suggestions } =
                    heights;
                let total = title + headline + lease + nodes + 3 * gap + note + keys + suggestions;
                assert!(total <= height, "{total} of {height}");
            }
        }
    }
}
