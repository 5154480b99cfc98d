"""A TCP proxy on loopback: `proxy.py FROM_PORT TO_PORT`. Prints a line for each connection.

It is a process of its own, so that it can be killed, and frozen to cut a worker off.
"""

import asyncio
import contextlib
import sys


async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
    with contextlib.closing(sink), contextlib.suppress(OSError):
        while data := await source.read(65536):
            sink.write(data)
            await sink.drain()


async def serve(port: int, target: int) -> None:
    async def join(near_in: asyncio.StreamReader, near_out: asyncio.StreamWriter) -> None:
        print("connection", flush=True)
        with contextlib.closing(near_out), contextlib.suppress(OSError):
            far_in, far_out = await asyncio.open_connection("127.0.0.1", target)
            await asyncio.gather(copy(near_in, far_out), copy(far_in, near_out))

    server = await asyncio.start_server(join, "127.0.0.1", port, backlog=1024)
    print("listening", flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(int(sys.argv[1]), int(sys.argv[2])))
