"""A long cable between two network devices: what one receives leaves by the other, a while later.

    delay.py ONE OTHER MILLISECONDS

It ends with its standard input.
"""

from __future__ import annotations

import selectors
import socket
import sys
import time
from collections import deque

# From <linux/if_packet.h> and <linux/if_ether.h>.
SOL_PACKET = 263
PACKET_VNET_HDR = 15
PACKET_IGNORE_OUTGOING = 23
ETH_P_ALL = 3
# Frames between local devices are not segmented to the MTU.
LONGEST = 1 << 17


def end(device: str) -> socket.socket:
    plug = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    # Each frame comes with its pending offloads: checksum and segmentation.
    plug.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    plug.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
    plug.bind((device, ETH_P_ALL))
    return plug


def main() -> None:
    one, other = end(sys.argv[1]), end(sys.argv[2])
    delay = float(sys.argv[3]) / 1000
    leaves_by = {one: other, other: one}
    under_way: deque[tuple[float, socket.socket, bytes]] = deque()
    with selectors.DefaultSelector() as selector:
        for source in (one, other, sys.stdin):
            selector.register(source, selectors.EVENT_READ)
        print("ready", flush=True)
        while True:
            wait = max(0.0, under_way[0][0] - time.monotonic()) if under_way else None
            for key, _ in selector.select(wait):
                if key.fileobj is sys.stdin:
                    return
                try:
                    frame = key.fileobj.recv(LONGEST)
                    under_way.append((time.monotonic() + delay, leaves_by[key.fileobj], frame))
                except OSError:
                    """The device is down."""
            while under_way and under_way[0][0] <= time.monotonic():
                _, device, frame = under_way.popleft()
                try:
                    device.send(frame)
                except OSError:
                    """So is this one, and the frame is lost."""


main()
