"""What a scheduled job runs under. It imports no scheduler, so `testing` can use it."""

from __future__ import annotations

from contextvars import ContextVar
from datetime import datetime

from ._leadership import Leadership

current_leadership: ContextVar[Leadership] = ContextVar("tenure.leadership")
current_tick: ContextVar[datetime] = ContextVar("tenure.tick")
