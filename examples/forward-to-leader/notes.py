# notes.py
import contextlib
import http.client
import os
import threading

import flask
import psycopg
import tenure

ADDRESS = os.environ["ADDRESS"]  # where the other instances reach this one
DATABASE_URL = os.environ["DATABASE_URL"]
# One statement is one transaction, so the fence and the write cannot be separated.
INSERT = "INSERT INTO notes SELECT %s, %s FROM tenure_admit('notes', %s) ON CONFLICT DO NOTHING"

app = flask.Flask(__name__)
own_leadership: tenure.Leadership | None = None
leader_address: str | None = None


def lead(leadership: tenure.Leadership) -> None:
    global own_leadership
    with psycopg.connect(DATABASE_URL, autocommit=True) as db:  # shuts out the former leader
        db.execute("SELECT tenure_admit('notes', %s)", (leadership.token,))
    own_leadership = leadership
    while leadership.sleep(60):
        pass


def follow() -> None:
    global leader_address
    for event in tenure.observe("notes"):
        leader_address = event["leader"]["value"] if event["leader"] else None


def forward(address: str) -> tuple[str, int]:
    request = flask.request
    with contextlib.closing(http.client.HTTPConnection(address, timeout=5)) as leader:
        leader.request("PUT", request.path, request.get_data(), {"X-Forwarded-By": ADDRESS})
        response = leader.getresponse()
        return response.read().decode(), response.status


@app.put("/notes/<int:note_id>")
def put_note(note_id: int) -> tuple[str, int]:
    leadership, address = own_leadership, leader_address
    try:
        if leadership and leadership.check():
            text = flask.request.get_data(as_text=True)
            with psycopg.connect(DATABASE_URL, autocommit=True) as db:
                db.execute(INSERT, (note_id, text, leadership.token))
            return f"written by {ADDRESS}\n", 200
        if address and address != ADDRESS and "X-Forwarded-By" not in flask.request.headers:
            return forward(address)
    except (psycopg.Error, OSError, http.client.HTTPException) as error:
        app.logger.warning("cannot write note %s: %s", note_id, error)
    return "no leader confirmed the write; try again\n", 503


threading.Thread(target=follow, daemon=True).start()
tenure.campaign("notes", value=ADDRESS).start(lead)
