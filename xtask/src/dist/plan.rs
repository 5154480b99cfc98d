//! Decides which steps of `cargo xtask dist` run, and in which order.

use std::fmt;

use clap::ValueEnum;
use xtask::failure::{Failure, Outcome};

use super::program::Arch;

/// A part of the release that can be built alone. Parts run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// Lint the CI workflow
    Workflow,
    /// The manifests and the Helm chart
    Kubernetes,
    /// The packages for Python, Node, Java and Go
    Clients,
    /// The program, Debian package and archive for x86-64
    #[value(name = "x86_64", alias = "amd64")]
    X86_64,
    /// The same for arm64, tested on an emulated kernel
    #[value(alias = "aarch64")]
    Arm64,
    /// The container image, for both architectures
    Image,
    /// The program for pip and npm, for both architectures
    TenureNode,
    /// Test the library for Windows and macOS
    Portable,
}

impl Part {
    /// The architecture whose program this part cannot do without.
    fn required_arch(self) -> Option<Arch> {
        match self {
            Self::X86_64 | Self::Portable => Some(Arch::X86_64),
            Self::Arm64 => Some(Arch::Arm64),
            _ => None,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Workflow,
    Kubernetes,
    Clients,
    Build(Arch),
    Package(Arch),
    Run(Arch),
    Image,
    TenureNode,
    Portable,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Workflow => write!(f, "lint the CI workflow"),
            Self::Kubernetes => write!(f, "the Kubernetes manifests and the Helm chart"),
            Self::Clients => write!(f, "the packages for Python, Node, Java and Go"),
            Self::Build(arch) => write!(f, "{arch}: build the static program (takes minutes)"),
            Self::Package(arch) => write!(f, "{arch}: the archive and the Debian package"),
            Self::Run(arch) => write!(f, "{arch}: run the packaged program"),
            Self::Image => write!(f, "the container image"),
            Self::TenureNode => write!(f, "tenure-node for pip and npm"),
            Self::Portable => write!(f, "the library for Windows and macOS"),
        }
    }
}

pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// The parts of a full run that the given programs do not allow.
    pub(super) skipped: Vec<Part>,
    /// The part that each step belongs to.
    parts: Vec<Part>,
}

impl Plan {
    /// Plans the parts in `only`, or all. If any program is `given`, none is built.
    pub(super) fn new(only: &[Part], given: &[Arch]) -> Outcome<Self> {
        let mut plan = Self { steps: Vec::new(), skipped: Vec::new(), parts: Vec::new() };
        let is_selected = |part: &Part| only.is_empty() || only.contains(part);
        for part in Part::value_variants().iter().copied().filter(is_selected) {
            let required = part.required_arch();
            if given.is_empty() {
                let needs_all = matches!(part, Part::Image | Part::TenureNode);
                for arch in
                    Arch::ALL.into_iter().filter(|arch| needs_all || required == Some(*arch))
                {
                    plan.add(part, Step::Build(arch));
                }
            } else if let Some(missing) = required.filter(|arch| !given.contains(arch)) {
                if only.is_empty() {
                    plan.skipped.push(part);
                    continue;
                }
                return Err(Failure::new(
                    format!("the part {part} needs a program for {missing}"),
                    "no --program is for that architecture",
                    "add one, or leave out --program to build it",
                ));
            }
            let steps: &[Step] = match part {
                Part::Workflow => &[Step::Workflow],
                Part::Kubernetes => &[Step::Kubernetes],
                Part::Clients => &[Step::Clients],
                Part::X86_64 => &[Step::Package(Arch::X86_64), Step::Run(Arch::X86_64)],
                Part::Arm64 => &[Step::Package(Arch::Arm64), Step::Run(Arch::Arm64)],
                Part::Image => &[Step::Image],
                Part::TenureNode => &[Step::TenureNode],
                Part::Portable => &[Step::Portable],
            };
            for step in steps {
                plan.add(part, *step);
            }
        }
        Ok(plan)
    }

    fn add(&mut self, part: Part, step: Step) {
        if !self.steps.contains(&step) {
            self.steps.push(step);
            self.parts.push(part);
        }
    }

    /// The value of `--only` that resumes at a step.
    pub(super) fn remaining_parts(&self, step_index: usize) -> String {
        let mut names: Vec<_> = self.parts[step_index..].iter().map(Part::to_string).collect();
        names.dedup();
        names.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn builds(only: &[Part], given: &[Arch]) -> Vec<Arch> {
        let steps = Plan::new(only, given).unwrap().steps;
        Arch::ALL.into_iter().filter(|arch| steps.contains(&Step::Build(*arch))).collect()
    }

    #[test]
    fn only_the_needed_programs_are_built() {
        assert_eq!(builds(&[], &[]), Arch::ALL);
        assert_eq!(builds(&[Part::Clients], &[]), []);
        assert_eq!(builds(&[Part::Portable], &[]), [Arch::X86_64]);
        assert_eq!(builds(&[Part::Image], &[]), Arch::ALL);
        assert_eq!(builds(&[], &[Arch::X86_64]), []);
    }

    #[test]
    fn a_given_program_limits_the_architectures() {
        assert_eq!(Plan::new(&[], &[Arch::X86_64]).unwrap().skipped, [Part::Arm64]);
        assert!(Plan::new(&[Part::Arm64], &[Arch::X86_64]).is_err());
    }

    #[test]
    fn a_resumed_run_still_bundles_both_architectures() {
        let plan = Plan::new(&[], &[]).unwrap();
        let failed = plan.steps.iter().position(|step| *step == Step::Run(Arch::Arm64)).unwrap();
        assert_eq!(plan.remaining_parts(failed), "arm64,image,tenure-node,portable");
        assert_eq!(builds(&[Part::Arm64, Part::Image], &[]), Arch::ALL);
    }
}
