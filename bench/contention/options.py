"""The command line."""

import argparse
import math
import os
from pathlib import Path

from contenders import KINDS
from servers import STORES

SCENARIOS = ["turns", "killed", "lone", "observer"]

DESCRIPTION = """\
Measures a contended lock beside an earlier release, and beside the lock that a user would pick
instead. It starts its own servers on loopback, with their data in TMPDIR.

scenarios:
  turns      each contender takes the lock, holds it for 10 ms, and asks again at once
  killed     waiting commands are killed beside four Python contenders; a gap of 1 s is a stall
  lone       the time to take and release a lock that nobody else wants
  observer   the delay with which an event stream at another agent names each new leader

kinds of caller:
  command    tenure lock
  python     leadership(wait=...), through one of up to three agents
  unlimited  leadership(), likewise
  peer       pg_advisory_xact_lock through psycopg, or redis-py's lock
"""


class Options(argparse.Namespace):
    tenure: Path
    baseline: Path | None
    baseline_client: str | None
    stores: list[str]
    scenarios: list[str]
    kinds: list[str]
    contenders: list[int]
    killed: list[int]
    seconds: float
    rounds: int


def parse() -> Options:
    parser = argparse.ArgumentParser(
        prog="cargo xtask bench contention",
        description=DESCRIPTION,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,  # xtask looks for the full names.
    )
    parser.add_argument(
        "--tenure",
        type=_executable,
        required=True,
        metavar="FILE",
        help="the binary to measure; without it, xtask builds one",
    )
    baseline = parser.add_mutually_exclusive_group()
    baseline.add_argument(
        "--baseline",
        type=_executable,
        metavar="FILE",
        help="the binary to compare with; without it, xtask builds the latest release",
    )
    baseline.add_argument("--no-baseline", action="store_true", help="compare only with the peers")
    parser.add_argument(
        "--baseline-client",
        metavar="COMMIT",
        help="give the baseline the Python package of this commit, instead of the checkout's",
    )
    for flag, choices in [("--stores", STORES), ("--scenarios", SCENARIOS), ("--kinds", KINDS)]:
        parser.add_argument(flag, nargs="+", choices=choices, default=choices, help="default: all")
    for flag, counts, meaning in [
        ("--contenders", [2, 8, 32], "numbers of contenders (default: 2 8 32)"),
        ("--killed", [1, 8], "numbers of waiters to kill (default: 1 8)"),
    ]:
        parser.add_argument(flag, nargs="+", type=_count, default=counts, metavar="N", help=meaning)
    parser.add_argument(
        "--seconds", type=_seconds, default=8.0, help="length of each measurement (default: 8)"
    )
    parser.add_argument(
        "--rounds",
        type=_count,
        default=1,
        metavar="N",
        help="repeat `turns` in alternating order, and report the median rate and gap, and the "
        "worst wait and spread (default: 1)",
    )
    options = parser.parse_args(namespace=Options())
    if options.baseline_client and not options.baseline:
        parser.error("--baseline-client needs --baseline")
    return options


def _executable(text: str) -> Path:
    path = Path(text).resolve()
    if not (path.is_file() and os.access(path, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return path


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is not a whole number above 0")
    return int(text)


def _seconds(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = math.nan
    if not 0.1 <= seconds <= 300:
        raise argparse.ArgumentTypeError(f"{text} is not a number from 0.1 to 300")
    return seconds
