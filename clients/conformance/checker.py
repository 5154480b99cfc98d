"""Safety checks on the output of all workers of one election, applied after every case."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

CLOCK_RESOLUTION = 0.001
"""The coarsest wall clock of the languages, in seconds."""

_LINE = re.compile(r"(started|elected|work|over|left|skipped|cancelled|child) (\d+) (\d{19})")


class Line(NamedTuple):
    event: str
    token: int
    at: float


def parse(text: str) -> Line:
    """A line that is malformed gets its quoted text as its event, and no time."""
    found = _LINE.fullmatch(text)
    return Line(found[1], int(found[2]), int(found[3]) / 1e9) if found else Line(repr(text), 0, 0)


@dataclass
class Record:
    """A worker's output, and the faults that were injected."""

    name: str
    lines: Sequence[Line]
    freezes: Sequence[float] = ()
    killed: float | None = None


@dataclass
class Body:
    worker: Record
    token: int
    begin: float
    end: float
    last_work: float = 0


def violations(records: Sequence[Record]) -> Iterator[str]:
    bodies: list[Body] = []
    for record in records:
        yield from _read(record, bodies)
    for one in bodies:
        for other in bodies:
            if one.token == other.token and one.worker is not other.worker:
                yield f"{one.worker.name} and {other.worker.name} both had token {one.token}"
            elif one.token < other.token:
                yield from _compare(one, other)


def _read(record: Record, bodies: list[Body]) -> Iterator[str]:
    body = None
    for event, token, at in record.lines:
        if not at:
            yield f"{record.name} printed {event}, which is not `WORD TOKEN NANOS`"
        elif event == "child":
            yield f"a fork of {record.name} led with token {token}"
        elif event in ("work", "over"):
            if body is None or body.token != token:
                yield f"{record.name} printed `{event} {token}` outside a body of that token"
            elif event == "work":
                body.end = body.last_work = at
            else:
                body.end, body = at, None
        elif body is not None and event != "skipped":  # That may be another caller.
            yield f"{record.name} printed `{event}` while its body of token {body.token} ran"
        elif event == "elected":
            body = Body(record, token, at, at)
            bodies.append(body)
    if body is not None and record.killed is not None:
        body.end = max(body.end, record.killed)


def _compare(old: Body, new: Body) -> Iterator[str]:
    who = f"{old.worker.name} with token {old.token}"
    since = f"after {new.worker.name} was elected with {new.token}"
    # A freeze may also fall between the start of a body and its first line.
    frozen = any(old.begin - 1 <= freeze <= old.end for freeze in old.worker.freezes)
    excused = frozen and old.worker is not new.worker
    if old.last_work > new.begin + CLOCK_RESOLUTION:
        yield f"STALE WORK: {who} worked {old.last_work - new.begin:.3f} s {since}"
    elif old.end > new.begin + CLOCK_RESOLUTION and not excused:
        yield f"TWO BODIES: that of {who} ran until {old.end - new.begin:.3f} s {since}"
