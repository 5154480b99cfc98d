//! Mutants of the shell around a participant's state machine.

use crate::mutant::mutants;

mutants! {
    /// A bug injected in an instance with partitions.
    FamilyMutant:
    /// A new count is published without waiting for the partitions of the old one.
    SkipsDrain = "skips-drain" by "one_count",
    /// Failed work is reported as finished.
    HidesFailures = "hides-failures" by "partition_works",
    /// The result of the ready check is not reported.
    HidesReadiness = "hides-readiness" by "short_vacancy",
    /// An instance releases its seat before it has the next one.
    ReleasesSeatFirst = "releases-seat-first" by "keeps_seat",
    /// Each instance overestimates the weights of the others.
    MisreadsWeights = "misreads-weights" by "stays_quiet",
    /// A failing instance restarts after ten minutes, and so forgets its failures.
    ForgetsFailures = "forgets-failures" by "interrupts_rarely",
    /// An instance hands over only when it stops.
    KeepsSurplus = "keeps-surplus" by "balanced",
}
