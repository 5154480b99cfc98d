"""`examples/order-lock` and `examples/forward-to-leader`, under gunicorn and on PostgreSQL."""

import contextlib
import http.client
import itertools
import os
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from signal import SIGTERM
from typing import Any

import psycopg
import pytest
from support import TIMEOUT, Harness, Process, free_address, until

from check_readme import ROOT, blocks, readme
from test_agent import Database, example

ORDERS = ROOT / "examples/order-lock"
NOTES = ROOT / "examples/forward-to-leader"
FENCING = (ROOT / "docs/fencing.md").read_text()
PRICE = 500
# The example, with a pricing service that responds when the test lets it.
GATED_ORDERS = f"""
import os, pathlib, time, orders
def ask_price(total):
    gate = pathlib.Path(os.environ["ADDRESS"] + ".gate")
    if gate.exists():
        gate.write_text("reached")
    while gate.exists():
        time.sleep(0.01)
    time.sleep(0.02)
    return {PRICE}
orders.ask_price = ask_price
app = orders.app
"""


class Site:
    """The instances of one example, each with its own agent."""

    def __init__(self, harness: Harness, url: str) -> None:
        self._harness, self._url = harness, url
        self.instances: dict[str, Process] = {}

    def sql(self, statement: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(self._url, autocommit=True) as db:
            cursor = db.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def tenure(self, *arguments: str) -> str:
        command = [os.environ["TENURE_PROGRAM"], "--url", self._url, *arguments]
        return subprocess.check_output(command, text=True, timeout=TIMEOUT)

    def start(self, source: Path, app: str, count: int) -> list[str]:
        self.sql(self.tenure("fence", "sql"))
        self.sql((source / "schema.sql").read_text())
        (self._harness.folder / "gated_orders.py").write_text(GATED_ORDERS)
        for address in [free_address() for _ in range(count)]:
            self.instances[address] = self._harness.start(
                *(os.environ["TENURE_PROGRAM"], "agent", "--"),
                *("gunicorn", "--threads", "8", "--bind", address, app),
                ADDRESS=address,
                DATABASE_URL=self._url,
                TENURE_URL=self._url,
                HOME=str(self._harness.folder),
                PYTHONPATH=f"{source}:{ROOT / 'clients/python/src'}",
            )
        until("the instances", lambda: all(map(is_serving, self.instances)))
        return list(self.instances)

    def close_gate(self, address: str) -> Path:
        """The instance's handlers wait between their read and their write until this is deleted."""
        gate = self._harness.folder / f"{address}.gate"
        gate.touch()
        return gate


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        database = Database(Path(folder))
        stack.callback(database.stop)
        database.start()
        yield Site(stack.enter_context(Harness("", tmp_path, "").cleanup()), database.url)


def send(address: str, method: str, path: str, text: str = "", **headers: str) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT)) as connection:
        connection.request(method, path, text, headers)
        response = connection.getresponse()
        return response.status, response.read().decode().strip()


def is_serving(address: str) -> bool:
    with contextlib.suppress(OSError):
        return send(address, "GET", "/")[0] == 404
    return False


def add_item(address: str) -> tuple[int, str]:
    return send(address, "POST", "/orders/42/items")


def test_the_manual_prints_the_examples() -> None:
    for source in (ORDERS / "orders.py", NOTES / "notes.py"):
        assert source.read_text() in blocks(readme("python"), "python")
        assert (source.parent / "schema.sql").read_text() in readme("python")
    assert example(FENCING, "python", "def add_item") in (ORDERS / "orders.py").read_text()


def test_no_update_is_lost_when_a_holder_loses_its_lock(site: Site) -> None:
    a, b = site.start(ORDERS, "gated_orders:app", 2)
    with ThreadPoolExecutor(8) as pool:
        statuses = [status for status, _ in pool.map(add_item, [a, b] * 10)]
        assert set(statuses) <= {200, 503} and 200 in statuses
        total = statuses.count(200) * PRICE
        assert site.sql("SELECT total FROM orders") == [(total,)]

        # Both read the same total, and the former holder writes first. Only the token that its
        # successor presented before reading can refuse that write.
        gate_a, gate_b = site.close_gate(a), site.close_gate(b)
        former = pool.submit(add_item, a)
        until("the first read", gate_a.read_text)
        site.tenure("evict", "--yes", "orders/42")
        successor = pool.submit(until, "the lock", lambda: add_item(b)[0] == 200)
        until("the second read", gate_b.read_text)
        gate_a.unlink()
        refusal = former.result()
        gate_b.unlink()
        successor.result()
    assert refusal == (503, "the lock was lost; try again")
    assert site.sql("SELECT total FROM orders") == [(total + PRICE,)]


def test_a_holder_cannot_write_after_the_documented_cleanup(site: Site) -> None:
    (address,) = site.start(ORDERS, "gated_orders:app", 1)
    gate = site.close_gate(address)
    with ThreadPoolExecutor() as pool:
        holder = pool.submit(add_item, address)
        until("the read", gate.read_text)
        for statement in example(FENCING, "sql", "DELETE FROM orders").splitlines():
            site.sql(statement)
        assert site.sql("SELECT * FROM tenure_fence") == []
        gate.unlink()
        assert holder.result()[0] == 404
    assert site.sql("SELECT * FROM orders") == []


def test_writes_reach_the_leader_through_handovers(site: Site) -> None:
    addresses = site.start(NOTES, "notes:app", 3)
    ids = itertools.count()
    confirmed: set[int] = set()
    stopping = threading.Event()

    def write(address: str) -> str:
        """Retries as a client should, and returns the address of the instance that wrote."""
        note = next(ids)

        def attempt() -> str | None:
            status, text = send(address, "PUT", f"/notes/{note}", f"note {note}")
            assert status in (200, 503), text
            return text.removeprefix("written by ") if status == 200 else None

        writer = until("a leader", attempt)
        confirmed.add(note)
        return writer

    def keep_writing(address: str) -> None:
        while not stopping.wait(0.02):
            write(address)

    def common_writer(instances: list[str]) -> str:
        (writer,) = {write(address) for address in instances}
        return writer

    first = common_writer(addresses)
    followers = [address for address in addresses if address != first]
    forwarded = {"X-Forwarded-By": followers[1]}
    assert send(followers[0], "PUT", f"/notes/{next(ids)}", "twice", **forwarded)[0] == 503

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(keep_writing, address) for address in followers]
        try:
            # A deploy ends the first leader. Then an operator moves leadership from a live one.
            site.instances[first].send(SIGTERM)
            assert site.instances[first].exit_code() == 0
            second = common_writer(followers)
            site.tenure("resign", "notes")
            until("the next leader", lambda: write(second) != second)
            assert {second, common_writer(followers)} == set(followers)
        finally:
            stopping.set()
        for writer in writers:
            writer.result()
    stored = site.sql("SELECT id, text FROM notes ORDER BY id")
    assert stored == [(note, f"note {note}") for note in sorted(confirmed)]
