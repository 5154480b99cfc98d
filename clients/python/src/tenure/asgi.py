"""A lifespan for FastAPI and Starlette."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable

from . import Campaign, Leadership

__all__ = ["lifespan"]


def lifespan(
    campaign: Campaign, body: Callable[[Leadership], object]
) -> Callable[[object], contextlib.AbstractAsyncContextManager[None]]:
    """Contends while the application serves. At shutdown it waits for the body, then releases.

    An `async` body runs on the server's event loop, any other in a thread.
    """

    @contextlib.asynccontextmanager
    async def contend(_app: object) -> AsyncIterator[None]:
        # Not `campaign` itself, which would stay closed: tests start an application many times.
        async with campaign.copy() as copy:
            copy.start(body)
            yield

    return contend
