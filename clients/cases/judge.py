"""What must hold for the output of all workers of one election, whatever the case."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

GRAIN = 0.001
"""The coarsest wall clock of the languages, in seconds."""

_LINE = re.compile(r"(started|elected|work|over|left|skipped|child) (\d+) (\d{19})")


class Line(NamedTuple):
    word: str
    token: int
    at: float


def parse(text: str) -> Line:
    """A line that is malformed gets its text, in quotes, as its word, and no time."""
    found = _LINE.fullmatch(text)
    return Line(found[1], int(found[2]), int(found[3]) / 1e9) if found else Line(repr(text), 0, 0)


@dataclass
class Record:
    """What a worker said, and what was done to it."""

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


def faults(records: Sequence[Record]) -> Iterator[str]:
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
    for word, token, at in record.lines:
        if not at:
            yield f"{record.name} printed {word}, which is not `WORD TOKEN NANOS`"
        elif word == "child":
            yield f"a fork of {record.name} believed in token {token}"
        elif word in ("work", "over"):
            if body is None or body.token != token:
                yield f"{record.name} said `{word} {token}` outside a body of that token"
            elif word == "work":
                body.end = body.last_work = at
            else:
                body.end, body = at, None
        elif body is not None:
            yield f"{record.name} said `{word}` while its body of token {body.token} ran"
        elif word == "elected":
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
    if old.last_work > new.begin + GRAIN:
        yield f"STALE WORK: {who} worked {old.last_work - new.begin:.3f} s {since}"
    elif old.end > new.begin + GRAIN and not excused:
        yield f"TWO BODIES: that of {who} ran until {old.end - new.begin:.3f} s {since}"
