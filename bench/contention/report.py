"""Formats the results as Markdown tables."""

import os
from collections.abc import Mapping, Sequence

from goals import PEER, Goal, ratio
from observers import Delays
from scenarios import Recovery
from turns import Figures

TURNS_HEAD = [
    *["store", "contenders", "caller", "version", "turns/s", "of peer", "median gap ms"],
    *["longest wait s", "fewest-most"],
]
KILLED_HEAD = [
    *["store", "killed", "version", "longest stall s", "stalls", "turns/s before", "turns/s after"],
    "longest wait after s",
]
LONE_HEAD = ["store", "caller", "version", "lone lock, median ms"]
OBSERVER_HEAD = ["store", "version", "observer's delay, median ms", "longest ms"]


class Report:
    def __init__(self) -> None:
        self.goals: list[Goal] = []
        self._turns = [TURNS_HEAD]
        self._killed = [KILLED_HEAD]
        self._lone = [LONE_HEAD]
        self._observer = [OBSERVER_HEAD]

    def add_turns(self, store: str, count: int, cells: Mapping[tuple[str, str], Figures]) -> None:
        peer = cells.get(PEER)
        for (kind, version), figures in cells.items():
            self._turns.append(
                [
                    *[store, str(count), kind, version],
                    f"{figures.rate:.1f}",
                    f"{ratio(figures.rate, peer.rate):.0%}" if peer else "-",
                    f"{figures.median_gap * 1000:.1f}",
                    f"{figures.longest_wait:.2f}",
                    f"{figures.fewest_turns}-{figures.most_turns}",
                ]
            )

    def add_killed(self, store: str, killed: int, version: str, recovery: Recovery) -> None:
        self._killed.append(
            [
                *[store, str(killed), version],
                f"{recovery.longest_stall:.2f}",
                str(recovery.stalls),
                f"{recovery.before.rate:.1f}",
                f"{recovery.after.rate:.1f}",
                f"{recovery.after.longest_wait:.2f}",
            ]
        )

    def add_lone(self, store: str, medians: Mapping[tuple[str, str], float]) -> None:
        for (kind, version), median in medians.items():
            self._lone.append([store, kind, version, f"{median * 1000:.2f}"])

    def add_observer(self, store: str, delays: Mapping[str, Delays]) -> None:
        for version, it in delays.items():
            times = [f"{seconds * 1000:.1f}" for seconds in (it.median, it.longest)]
            self._observer.append([store, version, *times])

    def tables(self) -> str:
        tables = [self._turns, self._killed, self._lone, self._observer]
        return "".join(f"{_table(rows)}\n\n" for rows in tables if len(rows) > 1)

    def verdicts(self) -> str:
        load = " ".join(f"{average:.2f}" for average in os.getloadavg())
        return "\n".join([f"load average {load}\n", *map(str, self.goals)])


def _table(rows: Sequence[Sequence[str]]) -> str:
    """The first column is left-aligned, and the others are right-aligned."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    head, *body = rows
    lines = []
    for first, *rest in [head, ["-" * width for width in widths], *body]:
        cells = [first.ljust(widths[0]), *map(str.rjust, rest, widths[1:], strict=True)]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)
