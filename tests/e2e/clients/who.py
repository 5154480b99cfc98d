"""Who answers at an address, asked again and again.

    who.py answer PORT NAME       answers every line with NAME
    who.py ask ADDRESS PORT new   asks over a new connection each time
    who.py ask ADDRESS PORT kept  asks over one connection for as long as it lasts

Each answer is one line of JSON: who gave it, and when it was asked for and received.
"""

from __future__ import annotations

import json
import socket
import socketserver
import sys
import time

EVERY = 0.01
# Longer than a response takes; without it, a connection to a dead host would hang for minutes.
PATIENCE = 0.25


class Answer(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for _ in self.rfile:
            self.wfile.write(NAME.encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    # On Linux this also accepts IPv4.
    address_family = socket.AF_INET6
    allow_reuse_address = True
    daemon_threads = True

    def handle_error(self, request: object, client_address: object) -> None:
        """Connections break here: that is what this is for."""


def ask(address: str, port: int, keep: bool) -> None:
    kind = "kept" if keep else "new"
    connection: socket.socket | None = None
    while True:
        asked = time.monotonic_ns()
        try:
            if connection is None:
                connection = socket.create_connection((address, port), PATIENCE)
            connection.sendall(b"who\n")
            host = connection.recv(100).decode().strip()
            if not host:
                raise ConnectionError("closed")
        except OSError:
            if connection is not None:
                connection.close()
            connection = None
        else:
            line = {"event": "answer", "kind": kind, "host": host, "asked_ns": asked}
            print(json.dumps(line | {"mono_ns": time.monotonic_ns()}), flush=True)
            if not keep:
                connection.close()
                connection = None
        time.sleep(EVERY)


if sys.argv[1] == "answer":
    NAME = sys.argv[3]
    with Server(("", int(sys.argv[2])), Answer) as server:
        print(json.dumps({"event": "answers"}), flush=True)
        server.serve_forever()
else:
    ask(sys.argv[2], int(sys.argv[3]), sys.argv[4] == "kept")
