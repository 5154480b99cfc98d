"""A TCP proxy on loopback: `proxy.py FROM_PORT TO_PORT [METHOD FILE]`.

It prints a line for each connection, and delays the responses to METHOD until FILE exists.
It is a process of its own, so that it can be killed, and frozen to cut a worker off.
"""

import asyncio
import contextlib
import os
import sys
from collections.abc import Awaitable, Callable


async def copy(
    source: asyncio.StreamReader,
    sink: asyncio.StreamWriter,
    before_write: Callable[[bytes], Awaitable[None]],
) -> None:
    with contextlib.closing(sink), contextlib.suppress(OSError):
        while data := await source.read(65536):
            await before_write(data)
            sink.write(data)
            await sink.drain()


async def serve(port: str, target: str, method: str = "", gate: str = "") -> None:
    async def join(near_in: asyncio.StreamReader, near_out: asyncio.StreamWriter) -> None:
        is_delayed = False

        async def on_request(data: bytes) -> None:
            nonlocal is_delayed
            if method and data.startswith(f"{method} /".encode()):
                is_delayed = True
                print("forwarding", flush=True)

        async def on_response(_: bytes) -> None:
            if is_delayed and not os.path.exists(gate):
                print("delaying", flush=True)
                while not os.path.exists(gate):
                    await asyncio.sleep(0.02)

        print("connection", flush=True)
        with contextlib.closing(near_out), contextlib.suppress(OSError):
            far_in, far_out = await asyncio.open_connection("127.0.0.1", int(target))
            await asyncio.gather(
                copy(near_in, far_out, on_request), copy(far_in, near_out, on_response)
            )

    server = await asyncio.start_server(join, "127.0.0.1", int(port), backlog=1024)
    print("listening", flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
