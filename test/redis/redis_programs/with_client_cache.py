# SPDX-License-Identifier: Apache-2.0
"""The client-side cache of redis-py, which requires Redis 7.4."""

from redis import Redis
from redis.cache import CacheConfig

import jobs

reader = Redis.from_url(jobs.URL, protocol=3, cache_config=CacheConfig())
writer = Redis(jobs.HOST, jobs.PORTS[1])
for value in (b"first", b"second", b"third"):
    writer.set("page", value)
    jobs.until(lambda: reader.get("page") == value)
before = reader.info("commandstats")["cmdstat_get"]["calls"]
assert {reader.get("page") for _ in range(100)} == {b"third"}
assert reader.info("commandstats")["cmdstat_get"]["calls"] < before + 10
