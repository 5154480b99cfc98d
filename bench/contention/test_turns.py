"""Tests the figures on logs whose results are known."""

import unittest

from processes import BenchError
from turns import Attempt, Figures, Window, check_exclusion, combine, gaps, parse_log, summarize


class TurnsTest(unittest.TestCase):
    def test_incomplete_line_is_a_pending_request(self) -> None:
        self.assertEqual(parse_log("1 2 3\n4 5"), [Attempt(1, 2, 3), Attempt(4)])
        self.assertEqual(parse_log("1 2 3\n4"), [Attempt(1, 2, 3)])
        self.assertEqual(parse_log(""), [])

    def test_overlapping_holders_fail_the_run(self) -> None:
        check_exclusion([[Attempt(0, 1, 2), Attempt(2)], [Attempt(0, 2, 3), Attempt(3)]])
        with self.assertRaisesRegex(BenchError, "overlapped"):
            check_exclusion([[Attempt(0, 2, 3)], [Attempt(0, 1, 2.5)]])

    def test_only_turns_that_start_in_the_window_count(self) -> None:
        first = [Attempt(0, 9, 10), Attempt(10, 13, 14), Attempt(14, 20, 21)]
        second = [Attempt(0, 11, 12), Attempt(12, 15, 16), Attempt(16)]
        self.assertEqual(summarize([first, second], Window(10, 20)), Figures(0.3, 1, 6, 1, 2))

    def test_starved_contender_waits_for_the_whole_window(self) -> None:
        figures = summarize([[Attempt(10, 11, 12)], [Attempt(0)]], Window(10, 20))
        self.assertEqual((figures.longest_wait, figures.fewest_turns), (10, 0))

    def test_stall_that_never_ends_is_a_gap(self) -> None:
        self.assertEqual(gaps([[Attempt(0, 11, 12), Attempt(12)]], Window(10, 20)), [1, 8])
        self.assertEqual(gaps([[Attempt(0)]], Window(10, 20)), [10])

    def test_rounds_keep_the_worst_wait_and_spread(self) -> None:
        rounds = [Figures(10, 1, 9, 5, 5), Figures(20, 2, 1, 0, 7), Figures(90, 6, 1, 8, 9)]
        self.assertEqual(combine(rounds), Figures(20, 2, 9, 0, 7))
