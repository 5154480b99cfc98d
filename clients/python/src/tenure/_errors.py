"""Errors. Messages say what happened, why, and what to do, and never contain a secret."""

from __future__ import annotations


class Error(Exception):
    """Base of this package's errors."""


class Unavailable(Error):
    """No port responded, so the state of the election is unknown."""


class NotElected(Error):
    """The wait for an election ended without a tenure."""


class Refused(Error):
    """A port rejected the request. `tenure explain CODE` has details."""

    def __init__(
        self, message: str, code: str = "other", retryable: bool = False, status: int = 409
    ) -> None:
        super().__init__(message)
        self.code = code
        self.retryable = retryable
        self.status = status


def is_retryable(error: Error) -> bool:
    """Whether the same request may succeed later."""
    if isinstance(error, Refused):
        return error.retryable or error.code in ("duplicate", "banned")
    return isinstance(error, Unavailable)
