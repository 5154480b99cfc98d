"""What can go wrong. Messages say what happened, why, and what to do; none holds a secret."""

from __future__ import annotations


class Error(Exception):
    """Base of this package's errors."""


class Unavailable(Error):
    """No port gave an answer. That says nothing about who leads."""


class Refused(Error):
    """A port said no. `tenure explain CODE` tells more."""

    def __init__(
        self, message: str, code: str = "other", retryable: bool = False, status: int = 409
    ) -> None:
        super().__init__(message)
        self.code = code
        self.retryable = retryable
        self.status = status


def passes(error: Error) -> bool:
    """Whether trying again may help."""
    if isinstance(error, Refused):
        return error.retryable or error.code in ("duplicate", "banned")
    return isinstance(error, Unavailable)
