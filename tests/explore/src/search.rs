//! Breadth-first search. Only the frontier is kept whole; a visited state leaves its fingerprint
//! and the step that reached it.

use std::collections::{HashSet, VecDeque};
use std::fmt::{self, Debug, Display};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A progress line is printed after this many new states.
const PROGRESS_INTERVAL: usize = 1_000_000;

/// One state of a system of shipped state machines.
pub trait Model: Clone {
    /// One thing that can happen, such as a delivery, a clock tick or a fault.
    type Step: Copy + Debug;

    /// Every step that is possible in this state.
    fn steps(&self) -> Vec<Self::Step>;

    /// Takes `step`, and checks the invariants.
    ///
    /// # Errors
    /// The invariant that the new state violates.
    fn apply(&mut self, step: Self::Step) -> Result<(), String>;

    /// Identifies the state. It must cover everything that can affect later steps.
    fn fingerprint(&self) -> u64;

    /// Checks liveness: continues from this state without faults, until work must have resumed.
    /// It is called once for every state, so return `Ok` at once unless the state is final.
    ///
    /// # Errors
    /// What failed to happen.
    fn check_recovery(&self) -> Result<(), String>;
}

/// The size of a completed search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Statistics {
    /// The number of distinct states.
    pub states: usize,
    /// The number of steps taken.
    pub transitions: usize,
}

impl Display for Statistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} states, {} transitions", self.states, self.transitions)
    }
}

/// A violated invariant, and a shortest sequence of steps that leads to it.
#[derive(Debug)]
pub struct Counterexample<Step> {
    /// The model's error, or the message of a failed assertion in the shipped code.
    pub violation: String,
    /// The steps from the initial state.
    pub steps: Vec<Step>,
}

impl<Step: Debug> Display for Counterexample<Step> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}, after {} steps:", self.violation, self.steps.len())?;
        (1..).zip(&self.steps).try_for_each(|(number, step)| writeln!(f, "{number:4}. {step:?}"))
    }
}

/// Visits every state that is reachable from `initial`.
///
/// # Errors
/// The first violation.
pub fn explore<M: Model>(initial: M) -> Result<Statistics, Counterexample<M::Step>> {
    let mut visited = HashSet::new();
    visit(&mut visited, initial.fingerprint());
    // For each state, its parent's index and the step from there.
    let mut parents = vec![None];
    let mut frontier = VecDeque::from([(0, initial)]);
    let mut transitions = 0;
    while let Some((index, state)) = frontier.pop_front() {
        if let Err(violation) = catch_panic(|| state.check_recovery()) {
            return Err(Counterexample { violation, steps: trace(&parents, index, None) });
        }
        for step in state.steps() {
            transitions += 1;
            let mut next = state.clone();
            if let Err(violation) = catch_panic(|| next.apply(step)) {
                let steps = trace(&parents, index, Some(step));
                return Err(Counterexample { violation, steps });
            }
            if visit(&mut visited, next.fingerprint()) {
                let next_index = u32::try_from(parents.len()).expect("fewer than 2^32 states");
                frontier.push_back((next_index, next));
                parents.push(Some((index, step)));
                if parents.len().is_multiple_of(PROGRESS_INTERVAL) {
                    eprintln!("    {} states, {} queued", parents.len(), frontier.len());
                }
            }
        }
    }
    Ok(Statistics { states: visited.len(), transitions })
}

/// Returns whether the state is new. Not inlined, because the caller's crate may be unoptimised.
#[inline(never)]
fn visit(visited: &mut HashSet<u64>, fingerprint: u64) -> bool {
    visited.insert(fingerprint)
}

/// The steps that lead to the state at `index`, followed by `last`.
fn trace<Step: Copy>(
    parents: &[Option<(u32, Step)>],
    mut index: u32,
    last: Option<Step>,
) -> Vec<Step> {
    let mut steps = Vec::from_iter(last);
    while let Some((parent, step)) = parents[index as usize] {
        steps.push(step);
        index = parent;
    }
    steps.reverse();
    steps
}

/// Turns a panic into a violation, so that a failed assertion gets a trace too.
///
/// # Errors
/// The error of `check`, or the message of its panic.
pub fn catch_panic(check: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(check)).unwrap_or_else(|payload| {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", message.unwrap_or("no message")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts up to 20 in steps of 1 and 5, and fails as configured at one value.
    #[derive(Clone, Default)]
    struct Counter {
        value: u64,
        unsafe_at: Option<u64>,
        panics_at: Option<u64>,
        stuck_at: Option<u64>,
    }

    impl Model for Counter {
        type Step = u64;

        fn steps(&self) -> Vec<u64> {
            [1, 5].into_iter().filter(|step| self.value + step <= 20).collect()
        }

        fn apply(&mut self, step: u64) -> Result<(), String> {
            self.value += step;
            assert!(self.panics_at != Some(self.value), "reached {}", self.value);
            if self.unsafe_at == Some(self.value) { Err("unsafe".into()) } else { Ok(()) }
        }

        fn fingerprint(&self) -> u64 {
            self.value
        }

        fn check_recovery(&self) -> Result<(), String> {
            if self.stuck_at == Some(self.value) { Err("stuck".into()) } else { Ok(()) }
        }
    }

    #[test]
    fn visits_each_state_once() {
        let statistics = explore(Counter::default()).unwrap();
        assert_eq!(statistics, Statistics { states: 21, transitions: 36 });
    }

    #[test]
    fn every_kind_of_violation_gets_a_shortest_trace() {
        let cases = [
            (Counter { unsafe_at: Some(11), ..Counter::default() }, "unsafe"),
            (Counter { panics_at: Some(11), ..Counter::default() }, "panic: reached 11"),
            (Counter { stuck_at: Some(11), ..Counter::default() }, "stuck"),
        ];
        for (model, violation) in cases {
            let counterexample = explore(model).unwrap_err();
            assert_eq!(counterexample.violation, violation);
            assert_eq!(counterexample.steps, [1, 5, 5]);
        }
    }
}
