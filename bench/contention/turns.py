"""Computes figures from the contenders' logs."""

import dataclasses
import itertools
import math
import statistics
from collections.abc import Sequence
from typing import NamedTuple

from processes import BenchError


class Attempt(NamedTuple):
    """A request for the lock. One that is still pending starts and ends at infinity."""

    requested: float
    start: float = math.inf
    end: float = math.inf


class Window(NamedTuple):
    start: float
    end: float


Logs = Sequence[Sequence[Attempt]]
"""The attempts of each contender."""


@dataclasses.dataclass(frozen=True)
class Figures:
    """Times are in seconds."""

    rate: float
    median_gap: float
    longest_wait: float
    fewest_turns: int
    most_turns: int

    @property
    def spread(self) -> int:
        return self.most_turns - self.fewest_turns


def parse_log(text: str) -> list[Attempt]:
    """The last line may be incomplete, because its worker is still running."""
    *lines, last = text.split("\n")
    attempts = [Attempt(*map(float, line.split())) for line in lines]
    requested, separator, _ = last.partition(" ")
    return [*attempts, Attempt(float(requested))] if separator else attempts


def check_exclusion(logs: Logs) -> None:
    for earlier, later in itertools.pairwise(_turns(logs)):
        if later.start < earlier.end:
            raise BenchError(
                f"SAFETY VIOLATION: two holders overlapped, from {earlier.start:.6f} to "
                f"{earlier.end:.6f} and from {later.start:.6f} to {later.end:.6f}; "
                "unless the clock was set back, the lock is broken"
            )


def summarize(logs: Logs, window: Window) -> Figures:
    """Counts the turns that start within the window, and the part of each wait that is in it."""
    counts = [sum(window.start <= turn.start < window.end for turn in log) for log in logs]
    waits = [
        min(attempt.start, window.end) - max(attempt.requested, window.start)
        for attempt in itertools.chain(*logs)
    ]
    return Figures(
        rate=sum(counts) / (window.end - window.start),
        median_gap=statistics.median(gaps(logs, window) or [0.0]),
        longest_wait=max([0.0, *waits]),
        fewest_turns=min(counts),
        most_turns=max(counts),
    )


def gaps(logs: Logs, window: Window) -> list[float]:
    """The lengths of the periods in which nobody held the lock, including those at the edges."""
    turns = _turns(logs)
    ends = [-math.inf, *(turn.end for turn in turns)]
    starts = [*(turn.start for turn in turns), math.inf]
    periods = zip(ends, starts, strict=True)
    lengths = (min(start, window.end) - max(end, window.start) for end, start in periods)
    return [length for length in lengths if length > 0]


def combine(rounds: Sequence[Figures]) -> Figures:
    """The median rate and gap of several rounds, with their worst wait and worst spread."""
    least_fair = max(rounds, key=lambda figures: figures.spread)
    return dataclasses.replace(
        least_fair,
        rate=statistics.median(figures.rate for figures in rounds),
        median_gap=statistics.median(figures.median_gap for figures in rounds),
        longest_wait=max(figures.longest_wait for figures in rounds),
    )


def _turns(logs: Logs) -> list[Attempt]:
    finished = (attempt for attempt in itertools.chain(*logs) if attempt.end < math.inf)
    return sorted(finished, key=lambda turn: turn.start)
