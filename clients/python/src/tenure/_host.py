"""Detects what kind of process the package runs in."""

from __future__ import annotations

import dis
import os
import sys
import threading
from types import FrameType

# Pairs of module and function. These programs have no public way to tell.
RELOADER_LOOPS = {
    ("werkzeug._reloader", "restart_with_reloader"),
    ("django.utils.autoreload", "restart_with_reloader"),
    ("uvicorn.supervisors.basereload", "run"),
}
WORKER_ENTRY_POINTS = {
    ("uvicorn._subprocess", "subprocess_started"),
    ("gunicorn.arbiter", "spawn_worker"),
}


def main_thread_is_in(functions: set[tuple[str, str]]) -> bool:
    if not any(module in sys.modules for module, _ in functions):
        return False
    frame = sys._current_frames().get(threading.main_thread().ident or 0)
    if threading.current_thread() is threading.main_thread():
        frame = sys._getframe()  # gevent changes thread ids.
    while frame and (frame.f_globals.get("__name__"), frame.f_code.co_name) not in functions:
        frame = frame.f_back
    return frame is not None


def is_reloader_parent() -> bool:
    # Django loads the application long before it starts its reloader.
    will_reload = sys.argv[1:2] == ["runserver"] and "--noreload" not in sys.argv
    if will_reload and "django.utils.autoreload" in sys.modules:
        return os.environ.get("RUN_MAIN") != "true"
    return main_thread_is_in(RELOADER_LOOPS)


def awaits_result(caller: FrameType) -> bool:
    """Whether the call that `caller` is making is the operand of `await`."""
    following = (op for op in dis.get_instructions(caller.f_code) if op.offset > caller.f_lasti)
    return next(following).opname == "GET_AWAITABLE"
