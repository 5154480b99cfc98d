//! The health of a quorum: which voters can take part in a commit.

use tenure_core::ledger::Role;
use tenure_replica::PeerStatus;

use super::{ClusterView, MemberView};

/// With more voters there are too many combinations of failures to try, and a broken link counts
/// as one failed voter.
const MAX_SEARCHED_VOTERS: usize = 11;

/// The voters and their faults, as one voter sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumHealth<'a> {
    /// All voters.
    pub voters: Vec<&'a str>,
    /// The voters that are not heard.
    pub unreachable: Vec<&'a str>,
    /// The voters that are heard, but whose disks are slow or hung.
    pub slow_disks: Vec<&'a str>,
    /// Pairs of voters that are heard, of which the first does not hear the second directly.
    pub broken_links: Vec<(&'a str, &'a str)>,
}

impl ClusterView {
    /// The health of the quorum. A learner cannot tell, because it hears only the quorum leader.
    #[must_use]
    pub fn health(&self) -> QuorumHealth<'_> {
        let voters = || self.members.iter().filter(|member| member.role == Role::Voter);
        // The reporting voter has no entry while it is healthy.
        let status = |voter: &MemberView| self.status.peers.iter().find(|peer| peer.id == voter.id);
        let (heard, unheard): (Vec<_>, Vec<_>) =
            voters().partition(|voter| status(voter).is_none_or(|peer| peer.reachable));
        let mut health = QuorumHealth {
            voters: voters().map(|voter| voter.name.as_str()).collect(),
            unreachable: unheard.iter().map(|voter| voter.name.as_str()).collect(),
            slow_disks: Vec::new(),
            broken_links: Vec::new(),
        };
        for voter in &heard {
            let Some(peer @ PeerStatus { hears: Some(hears), .. }) = status(voter) else {
                continue;
            };
            health.slow_disks.extend(peer.is_disk_slow().then_some(voter.name.as_str()));
            let missing =
                heard.iter().filter(|other| other.id != voter.id && !hears.contains(&other.id));
            health
                .broken_links
                .extend(missing.map(|other| (voter.name.as_str(), other.name.as_str())));
        }
        health
    }
}

impl QuorumHealth<'_> {
    /// The number of voters that are heard.
    #[must_use]
    pub fn heard(&self) -> usize {
        self.voters.len() - self.unreachable.len()
    }

    /// How many more voters may fail, whichever they are. Negative if no majority can commit.
    #[must_use]
    pub fn failure_tolerance(&self) -> i64 {
        let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let spare =
            signed(self.heard() - self.slow_disks.len()) - signed(self.voters.len() / 2 + 1);
        if self.broken_links.is_empty() || spare < 0 {
            return spare;
        }
        if self.voters.len() > MAX_SEARCHED_VOTERS {
            return (spare - signed(self.broken_links.len())).max(0);
        }
        // Try every set of failed voters, as a bit set. The result is one less than the size of the
        // smallest set that prevents a commit.
        let fatal =
            (0..1_u32 << self.voters.len()).filter(|failed| !self.can_commit_without(*failed));
        fatal.map(|failed| i64::from(failed.count_ones()) - 1).fold(spare, i64::min)
    }

    /// Whether some voter can lead a majority after those in the bit set `failed` are gone. Frames
    /// take at most one extra hop around a broken link.
    fn can_commit_without(&self, failed: u32) -> bool {
        let left = self.voters.iter().enumerate().filter(|(bit, _)| failed >> bit & 1 == 0);
        let left: Vec<_> =
            left.map(|(_, name)| *name).filter(|name| !self.unreachable.contains(name)).collect();
        let hears = |to, from| !self.broken_links.contains(&(to, from));
        let reaches = |from, to| left.iter().any(|via| hears(via, from) && hears(to, via));
        let writers = || left.iter().copied().filter(|name| !self.slow_disks.contains(name));
        writers().any(|leader| {
            let followers =
                writers().filter(|other| reaches(leader, other) && reaches(other, leader));
            followers.count() > self.voters.len() / 2
        })
    }

    /// Describes each slow disk and broken link.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        let disks =
            self.slow_disks.iter().map(|name| format!("the disk of {name} is slow or hung"));
        let links = self.broken_links.iter().filter_map(|&(to, from)| {
            if self.broken_links.contains(&(from, to)) {
                (to < from).then(|| format!("the link between {to} and {from} is broken"))
            } else {
                Some(format!("the link from {from} to {to} is broken"))
            }
        });
        disks.chain(links).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `cuts` are broken in both directions.
    fn tolerance(voters: usize, down: &[usize], slow: &[usize], cuts: &[(usize, usize)]) -> i64 {
        let names = ["a", "b", "c", "d", "e"];
        let links = cuts.iter().flat_map(|&(a, b)| [(names[a], names[b]), (names[b], names[a])]);
        let health = QuorumHealth {
            voters: names[..voters].to_vec(),
            unreachable: down.iter().map(|n| names[*n]).collect(),
            slow_disks: slow.iter().map(|n| names[*n]).collect(),
            broken_links: links.collect(),
        };
        assert_eq!(health.faults().len(), slow.len() + cuts.len());
        health.failure_tolerance()
    }

    #[test]
    fn slow_disk_counts_as_a_failed_voter() {
        assert_eq!(tolerance(3, &[], &[], &[]), 1);
        assert_eq!(tolerance(3, &[], &[0], &[]), 0);
        assert_eq!(tolerance(3, &[1], &[0], &[]), -1);
        assert_eq!(tolerance(1, &[], &[0], &[]), -1);
    }

    #[test]
    fn broken_link_counts_if_a_failure_would_leave_no_way_around_it() {
        assert_eq!(tolerance(3, &[], &[], &[(0, 1)]), 0);
        assert_eq!(tolerance(3, &[], &[2], &[(0, 1)]), 0, "a slow disk forwards frames");
        assert_eq!(tolerance(5, &[], &[], &[(0, 1)]), 2);
        assert_eq!(tolerance(5, &[], &[], &[(0, 1), (0, 2)]), 1);
        let star = [(1, 2), (1, 3), (1, 4), (2, 3), (2, 4), (3, 4)];
        assert_eq!(tolerance(5, &[], &[], &star), 0);
    }
}
