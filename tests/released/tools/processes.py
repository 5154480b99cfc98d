"""Runs a `tenure` program in a scratch directory, and collects the shapes of what it prints."""

import json
import os
import queue
import re
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

TIMEOUT = 30
TYPES = {bool: "boolean", int: "number", float: "number", str: "string", list: "array", dict: "object"}
# Programs branch on the values of these keys, so the values are part of the interface.
DISCRIMINATORS = ("code", "event", "reason", "view")


def shape(value: Any, path: str = "") -> Iterator[str]:
    """Yields the path and type of every value."""
    yield f"{path or '.'} {TYPES.get(type(value), 'null')}"
    if isinstance(value, dict):
        for key, child in value.items():
            yield from shape(child, f"{path}.{key}")
            if key in DISCRIMINATORS and re.fullmatch(r"\w+", child if isinstance(child, str) else ""):
                yield f"{path}.{key} ={child}"
    elif isinstance(value, list):
        for child in value:
            yield from shape(child, f"{path}[]")


def parse_all(text: str) -> Iterator[Any]:
    """Parses consecutive JSON values."""
    while text := text.lstrip():
        value, end = json.JSONDecoder().raw_decode(text)
        yield value
        text = text[end:]


def free_address() -> str:
    """The socket stays bound until this process exits, so nobody else is assigned its port."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port = holder.getsockname()[1]
    holder.detach()
    return f"127.0.0.1:{port}"


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(description)
        time.sleep(0.02)


def send(request: urllib.request.Request) -> Any:
    """Returns the response, whatever its status."""
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10 * TIMEOUT)
    except urllib.error.HTTPError as error:
        return error


class Events:
    """A stream of JSON events: one per line, or server-sent."""

    def __init__(self, recorder: Recorder, name: str, lines: Iterable[bytes]) -> None:
        self.recorder = recorder
        self.name = name
        self.unmatched: list[Any] = []
        self.queue: queue.Queue[bytes] = queue.Queue()
        threading.Thread(target=self.read, args=[lines], daemon=True).start()

    def read(self, lines: Iterable[bytes]) -> None:
        for line in lines:
            if line.startswith((b"{", b"data: {")):
                self.queue.put(line.removeprefix(b"data: "))

    def expect(self, event: str | None, **fields: object) -> Any:
        """Waits for an event with these fields, and records its shape. No event matches twice."""
        fields["event"] = event
        deadline = time.monotonic() + TIMEOUT
        while True:
            for value in self.unmatched:
                if all(value.get(key) == expected for key, expected in fields.items()):
                    self.unmatched.remove(value)
                    self.recorder.add(f"{self.name} > {event or 'line'}", shape(value))
                    return value
            try:
                self.unmatched.append(json.loads(self.queue.get(timeout=max(0, deadline - time.monotonic()))))
            except queue.Empty:
                raise TimeoutError(f"{self.name}: no {fields} in {self.unmatched}") from None


class Recorder:
    """Collects lines of the form `STEP: FACT`. Step names never contain ports or paths."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program = program
        self.directory = directory
        self.facts: set[str] = set()
        self.processes: list[subprocess.Popen[bytes]] = []
        self.placeholders: dict[str, object] = {}
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "XDG_RUNTIME_DIR": str(directory),
            "TENURE_ELECTIONS": str(directory / "elections"),
            "TENURE_TIMEOUT": f"{TIMEOUT}s",
        }

    def add(self, step: str, facts: Iterable[str]) -> None:
        self.facts.update(f"{step}: {fact}" for fact in facts)

    def spawn(self, arguments: str, *command: str, stderr: int) -> subprocess.Popen[bytes]:
        """Starts the program. `arguments` may contain `{placeholders}`."""
        words = [word.format_map(self.placeholders) for word in arguments.split()]
        process = subprocess.Popen(
            [str(self.program), "--json", *words, *(["--", *command] if command else [])],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=stderr,
        )
        self.processes.append(process)
        return process

    def start(self, name: str, arguments: str, *command: str) -> tuple[subprocess.Popen[bytes], Events]:
        with (self.directory / "log").open("a") as log:
            process = self.spawn(arguments, *command, stderr=log.fileno())
        assert process.stdout
        return process, Events(self, name, process.stdout)

    def succeeds(self, arguments: str) -> bool:
        process = self.spawn(arguments, stderr=subprocess.DEVNULL)
        process.communicate(timeout=2 * TIMEOUT)
        return process.returncode == 0

    def run(self, arguments: str, *command: str, keys_only: bool = False) -> None:
        """Records a command's exit code, its output, and its error if that is JSON."""
        process = self.spawn(arguments, *command, stderr=subprocess.PIPE)
        output, errors = process.communicate(timeout=2 * TIMEOUT)
        step = " ".join(["tenure", arguments, *(["--", *command] if command else [])])
        if keys_only:
            self.add(step, (fact.split()[0] + " null" for fact in shape(json.loads(output))))
            return
        self.add(step, [f"exit {process.returncode}"])
        for value in parse_all(output.decode()):
            self.add(step, shape(value))
        for line in errors.splitlines():
            if line.startswith(b"{") and "event" not in (error := json.loads(line)):
                self.add(step, shape(error, "stderr"))

    def open(
        self, request: str, body: object = None, *, note: str = "", headers: dict[str, str] | None = None
    ) -> tuple[str, Any]:
        """Sends `METHOD {address}/PATH`. Records the status and the content type."""
        method, url = request.split()
        message = urllib.request.Request(
            "http://" + url.format_map(self.placeholders),
            data=None if body is None else json.dumps(body).encode(),
            headers={"Content-Type": "application/json", **(headers or {})},
            method=method,
        )
        response = send(message)
        step = f"{request} ({note})" if note else request
        self.add(step, [f"status {response.status}", f"type {response.headers.get_content_type()}"])
        return step, response

    def request(
        self, request: str, body: object = None, *, note: str = "", headers: dict[str, str] | None = None
    ) -> Any:
        """Like `open`, and records the shape of a JSON body."""
        step, response = self.open(request, body, note=note, headers=headers)
        with response:
            text = response.read().decode()
        if not response.headers.get_content_type().endswith("json"):
            return text
        value = json.loads(text)
        self.add(step, shape(value))
        return value

    def wait_for_body(self, url: str, pattern: str) -> None:
        """Polls until the body matches. Records nothing."""

        def matches() -> object:
            with send(urllib.request.Request("http://" + url.format_map(self.placeholders))) as response:
                return re.search(pattern, response.read().decode())

        wait_until(f"{url} matches {pattern}", matches)

    def stream(self, request: str) -> Events:
        return Events(self, *self.open(request))

    def stop_all(self) -> None:
        for process in reversed(self.processes):
            process.terminate()
        for process in self.processes:
            try:
                process.wait(2)
            except subprocess.TimeoutExpired:
                process.kill()
