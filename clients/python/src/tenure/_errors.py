"""Errors. Messages say what happened, why, and what to do, and never contain a secret."""

from __future__ import annotations

from collections.abc import Sequence


class Error(Exception):
    """Base of this package's errors."""


class Unavailable(Error):
    """No port or store responded in time, so the state of the election is unknown."""


class TlsError(Error):
    """The TLS setup of one port does not fit that of this process."""


class NotElected(Error):
    """The wait for an election ended without a tenure."""


class LockLost(Error):
    """The work outlasted its lock without noticing, so it may have overlapped with another's."""


class Refused(Error):
    """A port rejected the request. `tenure explain CODE` has details."""

    def __init__(
        self, message: str, code: str = "other", retryable: bool = False, status: int = 409
    ) -> None:
        super().__init__(message)
        self.code = code
        self.retryable = retryable
        self.status = status
        #: With the code `slot_taken`: the recorded slot.
        self.slot: str | None = None


def is_access_error(error: Error) -> bool:
    """Whether one port's certificate, token, address or version is at fault: another may work."""
    if isinstance(error, Refused):
        codes = ("unauthorized", "other_user", "other_host", "other", "unsupported")
        return error.code in codes and not error.retryable
    return isinstance(error, TlsError)


def main_cause(errors: Sequence[Error]) -> Error:
    """The last error of a port that responded, since that names the cause; else the last one."""
    responses = [error for error in errors if isinstance(error, Refused) and error.code != "other"]
    return (responses or errors)[-1]


def is_retryable(error: Error) -> bool:
    """Whether the same request may succeed later."""
    if isinstance(error, Refused):
        return error.retryable or error.code in ("duplicate", "banned")
    return isinstance(error, Unavailable)
