# SPDX-License-Identifier: Apache-2.0
"""An item is a cached page of 110 KB. It may be evicted, but it must never be wrong."""

from django.core.cache.backends.redis import RedisCache

import jobs
import stores

cache = RedisCache(jobs.URL, {"TIMEOUT": None})


def is_cached(name, _):
    page = cache.get(name)
    assert page in (None, name * 10_000)
    return page is not None


stores.main(lambda name: cache.set(name, name * 10_000), is_cached)
