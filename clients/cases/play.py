"""Plays the shared cases against the workers of all languages."""

from __future__ import annotations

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
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from judge import faults
from processes import Failed, Lacks, interrupted
from stage import CASES, HERE, Case, Language, Stage


def _worker(directory: str, *words: str) -> tuple[str, ...]:
    return (str(HERE.parent / directory / "worker"), *words)


_PYTHON = {"forks": True, "can_block": True, "has_timer": True}
LANGUAGES = [
    Language("python", _worker("python"), thread_per_body=True, **_PYTHON),
    Language("asyncio", _worker("python", "--asyncio"), **_PYTHON),
    Language("typescript", _worker("typescript"), can_block=True),
    Language("go", _worker("go"), has_timer=True),
    Language("java", _worker("java"), thread_per_body=True),
]


def story(stage: Stage, began: float) -> list[str]:
    """What all processes said, in the order of time, with runs of one word folded."""
    events = []
    for worker in stage.workers():
        for word, run in itertools.groupby(worker.lines(), key=lambda line: line.word):
            first, *rest = run
            more = f", {len(rest)} more until {rest[-1].at - began:.3f}" if rest else ""
            events.append((first.at, f"{worker.name} {word} {first.token}{more}"))
    events += [(at, f"{p.name} is frozen") for p in stage.processes for at in p.freezes]
    events += [(p.killed, f"{p.name} is killed") for p in stage.processes if p.killed]
    lines = [f"{at - began:7.3f} {text}" for at, text in sorted(events)[-40:]]
    for process in stage.processes:
        lines += [f"{process.name}: {line[:300]}" for line in process.errors().splitlines()[-8:]]
    return lines


def play(case: Case, language: Language, program: str, full: bool) -> tuple[str, str]:
    """Gives the outcome and the text that reports it."""
    # A node syncs its log, and a disk that others keep busy would stall it for whole leases.
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix="tenure-case-", dir=memory) as home:
        stage, began = Stage(language, program, full, Path(home)), time.time()
        outcome, wrong = "passed", []
        try:
            case.play(stage)
        except Lacks as lack:
            outcome, stage.seen = "skipped", [str(lack)]
        except Failed as failure:
            wrong.append(str(failure))
        except Exception:
            wrong += traceback.format_exc().splitlines()
        finally:
            stage.close()
        if stage.one_election:
            wrong += list(dict.fromkeys(faults([w.record() for w in stage.workers()])))[:5]
        if wrong:
            outcome, wrong = "failed", wrong + story(stage, began)
    seen = f": {'; '.join(stage.seen)}" if stage.seen else ""
    head = f"{outcome:7} {language.name:10} {case.number:2} {case.name}{seen}"
    return outcome, "\n        ".join([f"{head} ({time.time() - began:.0f} s)", *wrong])


def arguments() -> argparse.Namespace:
    names = [language.name for language in LANGUAGES]
    parser = argparse.ArgumentParser(prog="clients/cases/check", description=__doc__)
    add = parser.add_argument
    add("languages", nargs="*", metavar="LANG", help=f"{', '.join(names)}; python includes asyncio")
    add("--case", type=int, action="append", metavar="N", help="only this case; can be repeated")
    add("--full", action="store_true", help="freezes of 10 s, 20 times")
    add("--jobs", type=int, default=12, metavar="N", help="cases side by side (12)")
    given = parser.parse_args()
    if unknown := set(given.languages) - set(names):
        parser.error(f"no language {', '.join(unknown)}: choose from {', '.join(names)}")
    if missing := set(given.case or ()) - {case.number for case in CASES}:
        parser.error(f"no case {min(missing)}: clients/cases/README.md lists them")
    given.languages += ["asyncio"] if "python" in given.languages else []
    given.program = shutil.which(os.environ.get("TENURE_PROGRAM", "tenure"))
    if not given.program:
        parser.error("the program `tenure` was not found: set TENURE_PROGRAM to its path")
    return given


def main() -> int:
    for module in sorted(HERE.glob("cases_*.py")):
        importlib.import_module(module.stem)
    given = arguments()
    languages = [each for each in LANGUAGES if each.name in (given.languages or [each.name])]
    cases = [case for case in CASES if case.number in (given.case or [case.number])]
    programs = [language.worker[0] for language in languages]
    programs += [each.replica for each in languages if any(c.only == each.name for c in cases)]
    for program in dict.fromkeys(programs):
        if not os.access(program, os.X_OK) or subprocess.call([program, "--build"]):
            sys.exit(f"`{program} --build` failed, so no case was run")

    # A port gives a part of its descriptors to connections, and case 14 needs hundreds.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 16384), most))
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: interrupted.set())

    counts: Counter[str] = Counter()
    with ThreadPoolExecutor(given.jobs) as pool:
        plays = [
            pool.submit(play, case, language, given.program, given.full)
            for case in cases
            for language in languages
            if case.only in (None, language.name)
        ]
        for done in as_completed(plays):
            if interrupted.is_set():
                pool.shutdown(cancel_futures=True)
                return 130
            outcome, text = done.result()
            counts[outcome] += 1
            print(text, flush=True)
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
    return 1 if counts["failed"] else 0


if __name__ == "__main__":
    sys.exit(main())
