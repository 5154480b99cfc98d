"""The programs of the release's client READMEs, with today's libraries and today's program.

All four READMEs have the same programs, so one test describes each program's result.
"""

import re
from concurrent.futures import ThreadPoolExecutor
from signal import SIGTERM
from urllib.parse import urlsplit

import psycopg
import pytest
from support import Harness, Process, free_address, until
from test_examples import is_serving, send

from projects import PROJECTS, Commands
from release import PROGRAM, RELEASE, run, start_node


@pytest.fixture(scope="module", params=PROJECTS)
def commands(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Commands:
    commands: Commands = request.param(tmp_path_factory.mktemp("project"))
    return commands


def wait_for_token(process: Process) -> int:
    return int(until("a token", lambda: re.search(r"token (\d+)", process.output))[1])


def start_site(harness: Harness, command: list[str], url: str, example: str) -> list[str]:
    """Starts two instances with an agent each, and returns their addresses."""
    with psycopg.connect(url, autocommit=True) as db:
        db.execute(run(PROGRAM, "fence", "sql"))
        db.execute((RELEASE / "examples" / example / "schema.sql").read_text())
    variables = {
        "DATABASE_URL": url,
        "TENURE_URL": f"{url}&schema=tenure",
        "JDBC_URL": f"jdbc:postgresql://127.0.0.1:{urlsplit(url).port}/postgres?user=app",
    }
    addresses = [free_address(), free_address()]
    for address in addresses:
        harness.start(PROGRAM, "agent", "--", *command, ADDRESS=address, **variables)
    until("the instances", lambda: all(map(is_serving, addresses)))
    return addresses


def test_leaders_hand_over(commands: Commands, harness: Harness) -> None:
    start_node(harness)
    for name in sorted(commands.keys() - {"report", "orders", "notes"}):
        first = harness.start(*commands[name])
        token = wait_for_token(first)
        second = harness.start(*commands[name])
        first.send(SIGTERM)
        assert wait_for_token(second) > token, name
        second.send(SIGTERM)
        second.exit_code()


def test_report_runs_once(commands: Commands, harness: Harness) -> None:
    start_node(harness)
    for expected in ("writing the report", "skipped"):
        report = harness.start(*commands["report"])
        assert report.exit_code() == 0
        assert expected in report.output


def test_orders_take_turns(commands: Commands, harness: Harness, database_url: str) -> None:
    addresses = start_site(harness, commands["orders"], database_url, "order-lock")
    with ThreadPoolExecutor(6) as pool:
        responses = pool.map(lambda to: send(to, "POST", "/orders/42/items"), addresses * 3)
    assert set(responses) == {(200, f"total {500 * count}") for count in range(1, 7)}


def test_notes_reach_the_leader(commands: Commands, harness: Harness, database_url: str) -> None:
    addresses = start_site(harness, commands["notes"], database_url, "forward-to-leader")

    def writer() -> str | None:
        """The instance that wrote the notes of both."""
        responses = {send(to, "PUT", f"/notes/{n}", "hello") for n, to in enumerate(addresses)}
        status, text = responses.pop()
        return text.removeprefix("written by ") if status == 200 and not responses else None

    followers = set(addresses) - {until("one writer", writer)}
    run(PROGRAM, "resign", "notes", "--url", f"{database_url}&schema=tenure")
    until("the other writer", lambda: writer() in followers)
