"""The project's goals for contended locks. A goal whose figure was not measured is omitted."""

import dataclasses
import math
from collections.abc import Iterator, Mapping

from observers import Delays
from scenarios import Recovery
from turns import Figures

CURRENT, BASELINE = "current", "baseline"
PEER = ("peer", "")

# The goals for turns apply to this number of contenders.
CONTENDERS = 8
MAX_SPREAD = 2
MAX_WAIT = 1.0
MAX_STALL = 5.0
# Where the store sends notifications.
MAX_OBSERVER_DELAY = 0.1
# Python's rate as a share of the peer's.
AIMS = {"postgres": 0.7, "pgbouncer": 0.4, "redis": 0.8}
# Without a tolerance, an unchanged figure would miss "no worse" in every other run.
TOLERANCE = 0.05


@dataclasses.dataclass(frozen=True)
class Goal:
    claim: str
    figure: float
    bound: float
    holds: bool

    def __str__(self) -> str:
        verdict = "holds " if self.holds else "MISSED"
        return f"{verdict}  {self.claim}: {self.figure:.2f}, goal {self.bound:.2f}"


def at_most(claim: str, figure: float, bound: float) -> Goal:
    return Goal(claim, figure, bound, figure <= bound)


def at_least(claim: str, figure: float, bound: float) -> Goal:
    return Goal(claim, figure, bound, figure >= bound)


def ratio(figure: float, reference: float) -> float:
    """Not a number if the reference is zero, which misses every goal."""
    return figure / reference if reference else math.nan


def for_turns(store: str, cells: Mapping[tuple[str, str], Figures]) -> Iterator[Goal]:
    """`cells` has the figures of each kind and version."""
    for (kind, version), figures in cells.items():
        if version != CURRENT:
            continue
        label = f"{store}, {CONTENDERS} x {kind}"
        # Contenders that all got no turn were not treated fairly.
        spread = figures.spread if figures.most_turns else math.inf
        yield at_most(f"{label}: most turns minus fewest", spread, MAX_SPREAD)
        if (store, kind) == ("pgbouncer", "command"):
            yield at_most(f"{label}: longest wait in s", figures.longest_wait, MAX_WAIT)
        if kind != "python":
            continue
        if baseline := cells.get((kind, BASELINE)):
            share = ratio(figures.rate, baseline.rate)
            yield at_least(f"{label}: rate / the baseline's", share, 1 - TOLERANCE)
        if peer := cells.get(PEER):
            share = ratio(figures.rate, peer.rate)
            yield at_least(f"{label}: rate / the peer's (an aim)", share, AIMS[store])


def for_killed(store: str, killed: int, recovery: Recovery) -> Iterator[Goal]:
    label = f"{store}, {killed} killed"
    yield at_most(f"{label}: longest stall in s", recovery.longest_stall, MAX_STALL)
    yield at_most(f"{label}: stalls", recovery.stalls, 1)
    share = ratio(recovery.after.rate, recovery.before.rate)
    yield at_least(f"{label}: rate after / before", share, 1 - TOLERANCE)
    # The rate alone would hide a survivor that starves while the others take its turns.
    yield at_most(f"{label}: longest wait after, in s", recovery.after.longest_wait, MAX_WAIT)


def for_lone(store: str, medians: Mapping[tuple[str, str], float]) -> Iterator[Goal]:
    for (kind, version), median in medians.items():
        if version == CURRENT and (baseline := medians.get((kind, BASELINE))):
            claim = f"{store}, lone {kind}: time / the baseline's"
            yield at_most(claim, median / baseline, 1 + TOLERANCE)


def for_observer(store: str, delays: Mapping[str, Delays]) -> Iterator[Goal]:
    claim, median = f"{store}, observer: median delay in s", delays[CURRENT].median
    if store != "pgbouncer":
        yield at_most(claim, median, MAX_OBSERVER_DELAY)
    elif baseline := delays.get(BASELINE):
        yield at_most(claim, median, baseline.median)
