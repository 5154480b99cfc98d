"""A kernel timer that sends SIGKILL, whatever the interpreter is doing."""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import time

from ._errors import Error

TIMER_ABSTIME = 1


class _SigEvent(ctypes.Structure):
    """`struct sigevent`. A `notify` of 0 is SIGEV_SIGNAL."""

    _fields_ = (
        ("value", ctypes.c_void_p),
        ("signal", ctypes.c_int),
        ("notify", ctypes.c_int),
        ("rest", ctypes.c_char * 64),
    )


class KillTimer:
    def __init__(self) -> None:
        if sys.platform != "linux":
            raise Error('on_overrun="kill" needs Linux timers; omit it on this system')
        if os.getpid() == 1:
            raise Error(
                'on_overrun="kill" cannot work in process 1, which the kernel shields from its '
                "own signals; give the container an init, such as `docker run --init`"
            )
        self._library = ctypes.CDLL(None, use_errno=True)
        if not hasattr(self._library, "timer_create"):  # glibc before 2.34
            self._library = ctypes.CDLL("librt.so.1", use_errno=True)
        self._id = ctypes.c_void_p()
        event = _SigEvent(signal=signal.SIGKILL)
        self._call("timer_create", time.CLOCK_BOOTTIME, ctypes.byref(event), ctypes.byref(self._id))

    def set(self, deadline: float) -> None:
        """Kills this process when `clock` reaches `deadline`; 0 disarms the timer."""
        times = (ctypes.c_long * 4)(0, 0, int(deadline), int(deadline % 1 * 1e9))
        self._call("timer_settime", self._id, TIMER_ABSTIME, times, None)

    def close(self) -> None:
        self._call("timer_delete", self._id)

    def _call(self, name: str, *arguments: object) -> None:
        if getattr(self._library, name)(*arguments) != 0:
            why = os.strerror(ctypes.get_errno())
            raise Error(f'on_overrun="kill" failed in {name}: {why}; allow that system call')
