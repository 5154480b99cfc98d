"""The checker detects each kind of violation."""

import unittest

from checker import Line, Record, parse, violations


def lines_of(text: str) -> list[Line]:
    return [Line(w, int(t), float(at)) for w, t, at in map(str.split, text.split(","))]


NEXT = Record("b", lines_of("elected 2 20, work 2 21"))


class CheckerTest(unittest.TestCase):
    def assert_finds(self, fault: str, record: Record) -> None:
        self.assertIn(fault, " ".join(violations([record, NEXT])))

    def test_one_after_the_other_is_right(self) -> None:
        record = Record(
            "a", lines_of("elected 1 10, over 1 11, elected 1 12, work 1 13, over 1 19")
        )
        self.assertEqual(list(violations([record, NEXT])), [])

    def test_nothing_excuses_stale_work(self) -> None:
        lines = lines_of("elected 1 10, work 1 21, over 1 22")
        self.assert_finds("STALE WORK", Record("a", lines, freezes=[11]))

    def test_only_a_freeze_of_that_body_excuses_its_late_end(self) -> None:
        lines = lines_of("elected 1 10, work 1 11, over 1 22")
        self.assertEqual(list(violations([Record("a", lines, freezes=[12]), NEXT])), [])
        self.assert_finds("TWO BODIES", Record("a", lines, freezes=[5, 23]))

    def test_a_body_without_an_end_runs_until_it_is_killed(self) -> None:
        self.assert_finds("TWO BODIES", Record("a", lines_of("elected 1 10"), killed=30))

    def test_tokens_go_up_and_have_one_holder(self) -> None:
        self.assert_finds("STALE WORK", Record("a", lines_of("elected 3 10, over 3 11")))
        self.assert_finds("both had", Record("a", lines_of("elected 2 10, over 2 11")))

    def test_lines_out_of_place(self) -> None:
        self.assert_finds("fork", Record("a", lines_of("child 1 10")))
        self.assert_finds("outside", Record("a", lines_of("work 1 10")))
        self.assert_finds("while its body", Record("a", lines_of("elected 1 10, left 0 11")))
        self.assert_finds("WORD TOKEN NANOS", Record("a", [parse("work 1 1.7e18")]))
