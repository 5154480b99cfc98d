"""Runs the selected scenarios on each store, and prints the report. Start it with `run`."""

import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import goals
import scenarios
from observers import measure_delays
from options import Options, parse
from processes import BenchError
from report import Report
from scenarios import Caller
from servers import Program, Store, running_store
from turns import Figures, combine

ROOT = Path(__file__).resolve().parents[2]
CLIENT = "clients/python/src"


def select_programs(options: Options, scratch: Path) -> list[Program]:
    current = Program(goals.CURRENT, options.tenure, ROOT / CLIENT)
    if not options.baseline:
        return [current]
    client = current.client
    if commit := options.baseline_client:
        archive = scratch / "client.tar"
        git = ["git", "archive", f"--output={archive}", "--end-of-options", commit, CLIENT]
        if subprocess.run(git, cwd=ROOT).returncode:
            raise BenchError(f"cannot read {CLIENT} at {commit}; give another --baseline-client")
        subprocess.run(["tar", "-xf", archive, "-C", scratch], check=True)
        client = scratch / CLIENT
    return [current, Program(goals.BASELINE, options.baseline, client)]


def select_callers(options: Options, programs: Sequence[Program]) -> list[Caller]:
    """The versions of one kind are adjacent, so that they see the same load."""
    return [
        Caller(kind, program)
        for kind in options.kinds
        for program in (programs[:1] if kind == "peer" else programs)
    ]


def log_progress(message: str) -> None:
    print(f"measuring {message}", file=sys.stderr, flush=True)


def measure_turns(
    store: Store, callers: Sequence[Caller], count: int, options: Options
) -> dict[tuple[str, str], Figures]:
    rounds: dict[Caller, list[Figures]] = {caller: [] for caller in callers}
    order = list(callers)
    for _ in range(options.rounds):
        for caller in order:
            log_progress(f"{store.name}: {count} x {caller.kind} {caller.version}")
            rounds[caller].append(scenarios.contend(store, caller, count, options.seconds))
        order.reverse()
    return {(caller.kind, caller.version): combine(rounds[caller]) for caller in callers}


def measure(store: Store, programs: Sequence[Program], options: Options, report: Report) -> None:
    callers = select_callers(options, programs)
    if "turns" in options.scenarios:
        for count in options.contenders:
            cells = measure_turns(store, callers, count, options)
            report.add_turns(store.name, count, cells)
            if count == goals.CONTENDERS:
                report.goals += goals.for_turns(store.name, cells)
    if "killed" in options.scenarios:
        for count in options.killed:
            for program in programs:
                log_progress(f"{store.name}: {count} killed {program.name}")
                recovery = scenarios.kill_waiters(store, program, count, options.seconds)
                report.add_killed(store.name, count, program.name, recovery)
                if program.name == goals.CURRENT:
                    report.goals += goals.for_killed(store.name, count, recovery)
    if "lone" in options.scenarios:
        log_progress(f"{store.name}: a lone lock")
        times = scenarios.lone_lock(store, callers, options.seconds)
        medians = {(caller.kind, caller.version): median for caller, median in times.items()}
        report.add_lone(store.name, medians)
        report.goals += goals.for_lone(store.name, medians)
    if "observer" in options.scenarios:
        log_progress(f"{store.name}: an observer")
        delays = {program.name: measure_delays(store, program) for program in programs}
        report.add_observer(store.name, delays)
        report.goals += goals.for_observer(store.name, delays)


def main() -> None:
    options, report = parse(), Report()
    # The children have their own sessions, so only an orderly exit stops them.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    try:
        with tempfile.TemporaryDirectory(prefix="tenure-bench-") as scratch:
            programs = select_programs(options, Path(scratch))
            for name in options.stores:
                with running_store(name, programs) as store:
                    measure(store, programs, options, report)
    except BenchError as error:
        sys.exit(f"error: {error}")
    finally:
        # A late failure does not discard the earlier results.
        print(report.tables(), end="", flush=True)
    print(report.verdicts())


if __name__ == "__main__":
    main()
