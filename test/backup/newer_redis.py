# SPDX-License-Identifier: Apache-2.0
"""Stands in for Redis 8.12, of which there is no package yet. It adds the commands that read member
TTLs and blessings to an older Redis, and changes the version in INFO."""

import contextlib
import re
import socket
import socketserver
import threading

from redis_data import FAR
from redis_random import Connection, end_of, parsed


@contextlib.contextmanager
def newer_redis(port, version=b"8.12.2", expiring_members=(), blessed_keys=()):
    """Yields the port of a proxy for the Redis at `port`."""

    def reply_to(request, redis):
        match parsed(request):
            case [b"SPEXPIRETIME" | b"BLESS" as name]:
                return b"-ERR wrong number of arguments for '%s' command\r\n" % name.lower()
            case [b"SPEXPIRETIME", _, b"MEMBERS", count, *members]:
                times = (FAR if member in expiring_members else -1 for member in members)
                return b"*%s\r\n" % count + b"".join(b":%d\r\n" % time for time in times)
            case [b"BLESS", b"GET", key]:
                return b"*1\r\n$8\r\nNO-EVICT\r\n" if key in blessed_keys else b"*0\r\n"
            case [b"INFO"]:
                redis.socket.sendall(request)
                info = re.sub(rb"(?<=redis_version:)\S+", version, parsed(redis.receive()))
                return b"$%d\r\n%s\r\n" % (len(info), info)
        redis.socket.sendall(request)
        return redis.receive()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            redis, data = Connection(port), b""
            with redis.socket:
                while more := self.request.recv(1 << 16):
                    data += more
                    while end := end_of(data, 0):
                        self.request.sendall(reply_to(data[:end], redis))
                        data = data[end:]

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
