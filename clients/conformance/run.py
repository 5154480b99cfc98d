"""Runs the shared cases against the workers of all languages."""

import argparse
import importlib
import itertools
import os
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path
from typing import NamedTuple

from checker import violations
from fixture import CASES, HERE, Case, Fixture, Language
from processes import CaseFailed, SafetyViolation, Unsupported, interrupted


def _worker(directory: str, *args: str) -> tuple[str, ...]:
    return (str(HERE.parent / directory / "worker"), *args)


# These run last, one at a time: side by side they overload two cores, and leases expire.
CPU_BOUND_CASES = {14}
# So do these with `--full`, which enforces their limits on times.
TIMED_CASES = {29, 30, 31}

MAX_RETRIED_CASES = 5
"""More failures than this are not caused by a stalled machine."""

_PYTHON = {"forks": True, "can_block": True, "has_timer": True}
LANGUAGES = [
    Language("python", _worker("python"), thread_per_body=True, **_PYTHON),
    Language("asyncio", _worker("python", "--asyncio"), **_PYTHON),
    Language("typescript", _worker("typescript"), can_block=True),
    Language("go", _worker("go"), has_timer=True),
    Language("java", _worker("java"), thread_per_body=True),
]


class Result(NamedTuple):
    outcome: str
    """`passed`, `skipped`, `failed`, `unsafe`, or `flaky` if it passed only the second time."""
    report: str


Attempt = Callable[[], Result]


def timeline(fixture: Fixture, started_at: float) -> list[str]:
    """The output of all processes in time order, with repeated events collapsed."""
    events = []
    for worker in fixture.workers():
        for event, run in itertools.groupby(worker.lines(), key=lambda line: line.event):
            first, *rest = run
            more = f", {len(rest)} more until {rest[-1].at - started_at:.3f}" if rest else ""
            events.append((first.at, f"{worker.name} {event} {first.token}{more}"))
    events += [(at, f"{p.name} is frozen") for p in fixture.processes for at in p.freezes]
    events += [(p.killed, f"{p.name} is killed") for p in fixture.processes if p.killed]
    lines = [f"{at - started_at:7.3f} {text}" for at, text in sorted(events)[-40:]]
    for process in fixture.processes:
        lines += [f"{process.name}: {line[:300]}" for line in process.errors().splitlines()[-8:]]
    return lines


def run_case(case: Case, language: Language, program: str, full: bool) -> Result:
    # A node syncs its log, and a disk that others keep busy would stall it for whole leases.
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix="tenure-case-", dir=memory) as home:
        fixture, started_at = Fixture(language, program, full, Path(home)), time.time()
        outcome, errors, unsafe = "passed", [], []
        try:
            case.run(fixture)
        except Unsupported as unsupported:
            outcome, fixture.notes = "skipped", [str(unsupported)]
        except SafetyViolation as violation:
            unsafe.append(str(violation))
        except CaseFailed as failure:
            errors.append(str(failure))
        except Exception:
            errors += traceback.format_exc().splitlines()
        finally:
            fixture.close()
        unsafe += [violation for check in fixture.final_checks for violation in check()]
        if fixture.one_election:
            unsafe += list(dict.fromkeys(violations([w.record() for w in fixture.workers()])))[:5]
        errors += [f"SAFETY VIOLATION: {message}" for message in unsafe]
        if errors:
            outcome = "unsafe" if unsafe else "failed"
            errors += timeline(fixture, started_at)
    notes = f": {'; '.join(fixture.notes)}" if fixture.notes else ""
    head = f"{outcome:7} {language.name:10} {case.number:2} {case.name}{notes}"
    lines = [f"{head} ({time.time() - started_at:.0f} s)", *errors]
    return Result(outcome, "\n        ".join(lines))


def run_all(attempts: Sequence[Attempt], jobs: int) -> dict[Attempt, Result]:
    results = {}
    with ThreadPoolExecutor(jobs) as pool:
        futures = {pool.submit(attempt): attempt for attempt in attempts}
        for done in as_completed(futures):
            if interrupted.is_set():
                pool.shutdown(cancel_futures=True)
                sys.exit(130)
            results[futures[done]] = done.result()
            print(done.result().report, flush=True)
    return results


def retry_failures(results: dict[Attempt, Result]) -> None:
    """Runs each failed case once more, alone: a stall of the machine can expire a short lease."""
    failed = [attempt for attempt, result in results.items() if result.outcome == "failed"]
    if len(failed) <= MAX_RETRIED_CASES:
        for attempt, second in run_all(failed, 1).items():
            flaky = Result("flaky", results[attempt].report.replace("failed", "flaky ", 1))
            results[attempt] = flaky if second.outcome == "passed" else second


def summarize(results: Sequence[Result]) -> int:
    """Names the cases that need attention last, where a truncated log has them too."""
    counts = Counter(result.outcome for result in results)
    print(", ".join(f"{count} {outcome}" for outcome, count in counts.most_common()))
    for result in results:
        if result.outcome not in ("passed", "skipped"):
            print(*result.report.splitlines()[:2], sep="\n")
    return 1 if counts["failed"] or counts["unsafe"] else 0


def arguments() -> argparse.Namespace:
    names = [language.name for language in LANGUAGES]
    parser = argparse.ArgumentParser(prog="clients/conformance/check", description=__doc__)
    add = parser.add_argument
    add("languages", nargs="*", metavar="LANG", help=f"{', '.join(names)}; python includes asyncio")
    add("--case", type=int, action="append", metavar="N", help="only this case; can be repeated")
    add("--full", action="store_true", help="long runs, and limits on times")
    add("--jobs", type=int, default=12, metavar="N", help="cases side by side (12)")
    options = parser.parse_args()
    if unknown := set(options.languages) - set(names):
        parser.error(f"no language {', '.join(unknown)}: choose from {', '.join(names)}")
    if missing := set(options.case or ()) - {case.number for case in CASES}:
        parser.error(f"no case {min(missing)}: clients/conformance/README.md lists them")
    options.languages += ["asyncio"] if "python" in options.languages else []
    options.program = shutil.which(os.environ.get("TENURE_PROGRAM", "tenure"))
    if not options.program:
        parser.error("the program `tenure` was not found: set TENURE_PROGRAM to its path")
    return options


def main() -> int:
    for module in sorted(HERE.glob("cases_*.py")):
        importlib.import_module(module.stem)
    options = arguments()
    languages = [each for each in LANGUAGES if each.name in (options.languages or [each.name])]
    cases = [case for case in CASES if case.number in (options.case or [case.number])]
    programs = [language.worker[0] for language in languages]
    programs += [each.replica for each in languages if any(c.only == each.name for c in cases)]
    for program in dict.fromkeys(programs):
        if not os.access(program, os.X_OK) or subprocess.call([program, "--build"]):
            sys.exit(f"`{program} --build` failed, so no case was run")

    # A port uses only a part of its descriptors for connections, and case 14 needs hundreds.
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(limit, 16384), limit))
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: interrupted.set())

    results: dict[Attempt, Result] = {}
    alone = CPU_BOUND_CASES | TIMED_CASES if options.full else CPU_BOUND_CASES
    light = [case for case in cases if case.number not in alone]
    heavy = [case for case in cases if case.number in alone]
    for group, jobs in (light, options.jobs), (heavy, 1):
        attempts = [
            partial(run_case, case, language, options.program, options.full)
            for case in group
            for language in languages
            if case.only in (None, language.name)
        ]
        results |= run_all(attempts, jobs)
    retry_failures(results)
    return summarize(list(results.values()))


if __name__ == "__main__":
    sys.exit(main())
