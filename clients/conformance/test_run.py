"""Which failures a second attempt forgives."""

import contextlib
import io
import unittest
from functools import partial

from fixture import Case, Fixture, Language
from processes import CaseFailed, SafetyViolation
from run import MAX_RETRIED_CASES, retry_failures, run_all, run_case, summarize


def play(*scripts: list[Exception]) -> tuple[int, str]:
    """Runs one case for each script, which lists what its attempts raise."""

    def attempt(script: list[Exception], _: object) -> None:
        if script:
            raise script.pop(0)

    cases = [Case(1, "scripted", partial(attempt, script), None) for script in scripts]
    attempts = [partial(run_case, case, Language("none", ()), "", False) for case in cases]
    with contextlib.redirect_stdout(io.StringIO()):
        results = run_all(attempts, 1)
        retry_failures(results)
    with contextlib.redirect_stdout(io.StringIO()) as summary:
        return summarize(list(results.values())), summary.getvalue()


class RetryTest(unittest.TestCase):
    def test_one_failure_is_listed_as_flaky(self) -> None:
        code, summary = play([CaseFailed("too slow")])
        self.assertEqual(code, 0)
        self.assertRegex(summary, r"flaky +none +1 scripted.*\n +too slow")

    def test_second_failure_fails_the_run(self) -> None:
        self.assertEqual(play([CaseFailed(), CaseFailed()])[0], 1)

    def test_safety_violation_in_either_attempt_fails_the_run(self) -> None:
        self.assertEqual(play([SafetyViolation()])[0], 1)
        self.assertEqual(play([CaseFailed(), SafetyViolation()])[0], 1)

    def test_timeout_does_not_hide_a_recorded_violation(self) -> None:
        def attempt(fixture: Fixture) -> None:
            fixture.final_checks.append(lambda: ["a tick ran twice"])
            raise CaseFailed("too slow")

        result = run_case(Case(1, "scripted", attempt, None), Language("none", ()), "", False)
        self.assertEqual(result.outcome, "unsafe")

    def test_many_failures_are_not_retried(self) -> None:
        scripts: list[list[Exception]] = [[CaseFailed()] for _ in range(MAX_RETRIED_CASES + 1)]
        self.assertEqual(play(*scripts)[0], 1)
