"""What Python's clients of etcd see, over gRPC and over JSON: the same lines whichever server it is."""

import asyncio
import sys
import threading
from collections.abc import AsyncIterator
from typing import Any

import etcd3
import etcd3gw
import etcd_client

host, port = sys.argv[1].split(":")


def say(*words: object) -> None:
    print(*words, flush=True)


# gRPC
client = etcd3.client(host=host, port=int(port), timeout=10)
client.put("g/a", "1")
client.put("g/b", "2")
say("get", client.get("g/a")[0], client.get("g/none")[0])
say("prefix", [(value, about.key) for value, about in client.get_prefix("g/", sort_order="descend")])
say("replace", client.replace("g/a", "1", "3"), client.replace("g/a", "1", "4"))
say("put_if_not_exists", client.put_if_not_exists("g/a", "5"), client.put_if_not_exists("g/c", "5"))
done, answers = client.transaction(
    compare=[client.transactions.version("g/c") == 1, client.transactions.value("g/a") == "3"],
    success=[client.transactions.put("g/d", "6"), client.transactions.get("g/c")],
    failure=[client.transactions.delete("g/a")],
)
say("transaction", done, answers[1][0][0])

seen: list[tuple[str, bytes, bytes]] = []
enough = threading.Event()


def watched(response: Any) -> None:
    for event in response.events:
        seen.append((type(event).__name__, event.key, event.value))
        if len(seen) == 3:
            enough.set()


watch = client.add_watch_prefix_callback("w/", watched)
client.put("w/a", "1")
client.put("elsewhere", "1")
client.put("w/a", "2")
client.delete("w/a")
say("watch", enough.wait(20), seen)
client.cancel_watch(watch)

lease = client.lease(30)
client.put("l/a", "1", lease=lease)
say("lease", lease.granted_ttl, lease.remaining_ttl > 20, lease.keys, lease.refresh()[0].TTL)
lease.revoke()
say("revoked", client.get("l/a")[0])

first, second = client.lock("mutex", ttl=20), client.lock("mutex", ttl=20)
say("lock", first.acquire(timeout=5), first.is_acquired(), second.is_acquired())
say("unlock", first.release(), second.acquire(timeout=10), second.release())
say("members", len(list(client.members)), client.status().leader is not None)

# JSON
gateway = etcd3gw.client(host=host, port=int(port))
gateway.put("j/a", "1")
lease = gateway.lease(30)
gateway.put("j/b", "2", lease=lease)
say("json get", gateway.get("j/a"), [value for value, _ in gateway.get_prefix("j/")])
say("json create", gateway.create("j/a", "x"), gateway.create("j/c", "x"))
say("json replace", gateway.replace("j/a", "1", "7"), gateway.replace("j/a", "1", "8"))
say("json lease", lease.ttl() > 20, lease.refresh(), lease.keys())
events, cancel = gateway.watch("j/w")
gateway.put("j/w", "9")
event = next(iter(events))
say("json watch", event["kv"]["key"], event["kv"]["value"])
cancel()
say("json revoke", lease.revoke(), gateway.get("j/b"))
with gateway.lock("json-mutex", ttl=20) as held:
    say("json lock", held.is_acquired())
say("json delete", gateway.delete("j/a"), gateway.delete("j/a"), gateway.delete_prefix("j/"))
say("json status", sorted(gateway.status().keys() & {"header", "version", "leader", "raftTerm"}))


async def rust() -> None:
    """Rust's client, which asks the server itself for locks."""
    client = etcd_client.Client([f"http://{host}:{port}"])
    async with client.connect() as one, client.connect() as two:
        await one.put(b"r/a", b"1")
        await one.put(b"r/b", b"2")
        say("rust get", bytes(await one.get(b"r/a")), await one.get(b"r/none"))
        say("rust prefix", [(bytes(key), bytes(value)) for key, value in await one.get_prefix(b"r/")])
        is_one = etcd_client.Compare.value(b"r/a", etcd_client.CompareOp.EQUAL, b"1")
        put = etcd_client.Txn().when([is_one]).and_then([etcd_client.TxnOp.put(b"r/a", b"3")])
        say("rust transaction", (await one.txn(put)).succeeded(), (await one.txn(put)).succeeded())
        ready = etcd_client.CondVar()

        async def watched() -> None:
            seen = two.watch(b"r/w", ready_event=ready)
            say("rust watch", [(str(event.event), bytes(event.value)) async for event in first_of(seen, 2)])

        watcher = asyncio.create_task(watched())
        await ready.wait()
        await one.put(b"r/w", b"4")
        await one.delete(b"r/w")
        await watcher
    order: list[str] = []

    async def work(name: str) -> None:
        option = etcd_client.EtcdLockOption(b"rust", timeout=20.0, ttl=20)
        async with client.with_lock(option):
            order.append(name)
            await asyncio.sleep(0.1)
            order.append(name)

    await asyncio.gather(*(work(name) for name in "abc"))
    say("rust lock", order[::2] == order[1::2], sorted(order[::2]))


async def first_of(events: AsyncIterator[Any], count: int) -> AsyncIterator[Any]:
    async for event in events:
        yield event
        count -= 1
        if count == 0:
            return


asyncio.run(rust())
