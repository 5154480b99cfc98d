"""Detects what kind of process the package runs in."""

from __future__ import annotations

import dis
import multiprocessing
import os
import sys
import threading
import traceback
from types import FrameType

# Pairs of module and function. These programs have no public way to tell.
WORKER_ENTRY_POINTS = {
    ("uvicorn._subprocess", "subprocess_started"),
    ("gunicorn.arbiter", "spawn_worker"),
}


def is_server_worker() -> bool:
    """Reads only this thread's stack: walking that of a running thread can crash Python 3.11."""
    if threading.current_thread() is not threading.main_thread():
        if "uvicorn._subprocess" in sys.modules and multiprocessing.parent_process():
            return True
        return "gunicorn.arbiter" in sys.modules
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    calls = ((frame.f_globals.get("__name__"), frame.f_code.co_name) for frame in frames)
    return not WORKER_ENTRY_POINTS.isdisjoint(calls)


def is_runserver_parent() -> bool:
    """Django's reloader loads the application in a parent process that never serves."""
    will_reload = sys.argv[1:2] == ["runserver"] and "--noreload" not in sys.argv
    is_child = os.environ.get("RUN_MAIN") == "true"
    return will_reload and "django.utils.autoreload" in sys.modules and not is_child


def is_uwsgi_master() -> bool:
    """Whether uWSGI will fork its workers from this process."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "worker_id") or uwsgi.worker_id() or uwsgi.mule_id():
        return False
    return bool(uwsgi.masterpid() or uwsgi.numproc > 1)


def awaits_result(caller: FrameType) -> bool:
    """Whether the call that `caller` is making is the operand of `await`.

    `await campaign.lead(lambda it: work(it))` needs a coroutine, while the same call without
    `await` must block. Only the caller's bytecode tells them apart before the body has run.
    Bytecode is no stable interface, so anything unexpected counts as a blocking call, which
    logs a warning that names the async method.
    """
    try:
        following = (op for op in dis.get_instructions(caller.f_code) if op.offset > caller.f_lasti)
        return next(following).opname == "GET_AWAITABLE"
    except Exception:
        return False
