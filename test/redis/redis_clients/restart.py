# SPDX-License-Identifier: Apache-2.0
"""restart.py redis-py|redis-py-resp2 PORT: see restart_program() in test_redis_clients.py."""

import functools
import sys

import redis
from redis.backoff import ExponentialBackoff
from redis.cache import CacheConfig
from redis.retry import Retry

connect = functools.partial(redis.Redis, "127.0.0.1", int(sys.argv[2]), decode_responses=True)
if sys.argv[1] == "redis-py-resp2":
    connect = functools.partial(connect, protocol=2, retry=Retry(ExponentialBackoff(), 10))
    cache = connect()
else:
    cache = connect(protocol=3, cache_config=CacheConfig())
database, subscriber = connect(db=3), connect().pubsub()
messages = ["none"]
subscriber.subscribe(news=lambda message: messages.append(message["data"]))
subscriber.run_in_thread(sleep_time=0.1, daemon=True)
for _ in sys.stdin:
    try:
        print(messages[-1], database.get("database"), cache.get("price"), flush=True)
    except redis.ConnectionError as error:
        print(error, flush=True)
