//! The tiers of the test suite.

use std::fmt;

use clap::ValueEnum;

use crate::failure::{Failure, Outcome};

/// A group of checks that share their prerequisites.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// Formatting, tidy, cargo-deny, clippy, feature checks and rustdoc
    Lint,
    /// Plain `cargo test`: the pure crates, the node, the library and the program
    Basic,
    /// The other tests that need no server, the simulator and the exhaustive explorations
    Unit,
    /// The binary, with real processes, signals and third-party clients
    E2e,
    /// Redis, PostgreSQL, etcd, ZooKeeper and Kubernetes, against real servers
    Stores,
    /// Hosts in namespaces, the manual's recipes and third-party programs
    System,
    /// The data that earlier releases stored
    Compat,
    /// The packages for Python, TypeScript, Go and Java
    Clients,
}

impl Tier {
    /// Every tier.
    pub fn all() -> &'static [Self] {
        Self::value_variants()
    }

    /// The nextest filter for this tier, or `None` if nextest does not run it. The caller removes
    /// the tests of [`Self::Basic`].
    pub fn filter(self) -> Option<&'static str> {
        match self {
            Self::Lint | Self::Basic | Self::Clients => None,
            Self::Unit => Some("not package(tenure-testkit) and not binary(=e2e)"),
            Self::E2e => Some("binary(=e2e) and not test(/^(stores|system|compat)::/)"),
            Self::Stores => Some("package(tenure-testkit) or (binary(=e2e) and test(/^stores::/))"),
            Self::System => Some("binary(=e2e) and test(/^system::/)"),
            Self::Compat => Some("binary(=e2e) and test(/^compat::/)"),
        }
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The tiers that can run on this machine, and why the others cannot.
#[derive(Debug)]
pub struct Selection {
    /// The tiers whose prerequisites are all met so far.
    pub ready: Vec<Tier>,
    /// Each missing prerequisite, with the tiers that it excludes.
    pub skipped: Vec<(Vec<Tier>, Failure)>,
}

impl Selection {
    /// Starts with all of `tiers` ready.
    pub fn new(tiers: &[Tier]) -> Self {
        Self { ready: tiers.to_vec(), skipped: Vec::new() }
    }

    /// Whether any of `tiers` is still going to run.
    pub fn includes_any(&self, tiers: &[Tier]) -> bool {
        tiers.iter().any(|tier| self.ready.contains(tier))
    }

    /// Runs `install` if a ready tier needs it. If it fails, skips the tiers in `needed_by`.
    pub fn require(&mut self, needed_by: &[Tier], install: impl FnOnce() -> Outcome) {
        if self.includes_any(needed_by)
            && let Err(failure) = install()
        {
            let (skipped, ready) = self.ready.iter().partition(|tier| needed_by.contains(tier));
            self.ready = ready;
            self.skipped.push((skipped, failure));
        }
    }

    /// Turns a skipped tier into an error.
    ///
    /// # Errors
    /// The first prerequisite that could not be installed.
    pub fn deny_skips(&mut self) -> Outcome {
        self.skipped.drain(..).next().map_or(Ok(()), |(_, failure)| Err(failure))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_install_skips_only_the_tiers_that_need_it() {
        let mut selection = Selection::new(&[Tier::Unit, Tier::E2e]);
        selection.require(&[Tier::Unit], || Ok(()));
        assert!(selection.deny_skips().is_ok());

        selection.require(&[Tier::E2e, Tier::Stores], || Err(Failure::new("no redis", "", "")));
        selection.require(&[Tier::E2e, Tier::Stores], || panic!("no remaining tier needs this"));
        assert_eq!(selection.ready, [Tier::Unit]);
        assert_eq!(selection.skipped[0].0, [Tier::E2e]);
        assert!(selection.deny_skips().is_err());
    }
}
