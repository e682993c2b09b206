# SPDX-License-Identifier: Apache-2.0
from concurrent.futures import ThreadPoolExecutor

import limits
from limits.strategies import STRATEGIES

import jobs

storages = [limits.storage.RedisStorage(f"redis://{jobs.HOST}:{port}") for port in jobs.PORTS]
daily, brief = limits.parse("25/day"), limits.parse("1/second")
for name, strategy in STRATEGIES.items():
    limiters = [strategy(storage) for storage in storages]
    with ThreadPoolExecutor(6) as threads:
        assert sum(threads.map(lambda n: limiters[n % 3].hit(daily, name), range(60))) == 25, name
    assert limiters[0].get_window_stats(daily, name).remaining == 0
    limiters[1].clear(daily, name)
    assert limiters[2].hit(daily, name) and limiters[0].hit(brief, name)
    jobs.until(lambda: limiters[1].hit(brief, name))
assert storages[0].reset() > 0
