# SPDX-License-Identifier: Apache-2.0
"""An Ethernet switch that delays every frame, for kernels without netem. network.py runs it.

    delay_switch.py SECONDS PORTS

The last byte of a frame's destination is the number N of the interface portN that it is sent to.
"""

import collections
import contextlib
import select
import socket
import sys
import time

SOL_PACKET, PACKET_VNET_HDR, PACKET_IGNORE_OUTGOING, SO_RCVBUFFORCE = 263, 15, 23, 33
# This header precedes each frame. It lets checksum and segmentation offloads pass through.
VNET_HEADER_BYTES = 10
FRAME_BYTES_MAX = 1 << 17


def open_port(number):
    port = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    port.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    port.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
    port.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 16 << 20)
    port.bind((f"port{number}", socket.ETHERTYPE_IP))
    return port


def main(delay, count):
    ports = {number: open_port(number) for number in range(1, count + 1)}
    print("ready", flush=True)
    delayed = collections.deque()
    while True:
        timeout = max(delayed[0][0] - time.monotonic(), 0) if delayed else None
        for port in select.select(ports.values(), [], [], timeout)[0]:
            delayed.append((time.monotonic() + delay, port.recv(FRAME_BYTES_MAX)))
        while delayed and delayed[0][0] <= time.monotonic():
            frame = delayed.popleft()[1]
            if target := ports.get(frame[VNET_HEADER_BYTES + 5]):
                with contextlib.suppress(OSError):  # a full buffer drops the frame
                    target.send(frame)


if __name__ == "__main__":
    main(float(sys.argv[1]), int(sys.argv[2]))
