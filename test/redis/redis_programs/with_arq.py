# SPDX-License-Identifier: Apache-2.0
import asyncio
import functools
import time

from arq import Retry, Worker, create_pool
from arq.connections import RedisSettings

import jobs

SETTINGS = RedisSettings(jobs.SENTINELS or jobs.HOST, jobs.PORTS[0], sentinel=bool(jobs.SENTINELS))
wait = asyncio.Runner().run


async def run(context, name):
    try:
        return jobs.run(name)
    except ValueError:
        if context["job_try"] == 1:
            raise Retry(defer=0.2) from None
        raise


@functools.cache
def pool():
    return wait(create_pool(SETTINGS))


def enqueue(name, **options):
    return wait(pool().enqueue_job("run", name, **options))


def work():
    Worker(
        [run], redis_settings=SETTINGS, job_timeout=10, keep_result=0 if jobs.SENTINELS else 600
    ).run()


def flow():
    began = time.time()
    assert wait(enqueue("delayed", _defer_by=1).result()) == "DELAYED"
    assert time.time() - began >= 1
    plain, flaky, broken = (enqueue(name, _job_id=name) for name in ("plain", "flaky", "broken"))
    assert enqueue("plain", _job_id="plain") is None
    assert (wait(plain.result()), wait(flaky.result())) == ("PLAIN", "FLAKY")
    failure = jobs.until(lambda: wait(broken.result_info()))
    assert isinstance(failure.result, ValueError) and failure.job_try == 2


def enqueue_or_fail(name):
    # If the connection breaks during its EXEC, arq returns None, as it does for a duplicate.
    if enqueue(name) is None:
        raise ConnectionError("arq has not enqueued the job")


jobs.main(work, flow, enqueue_or_fail)
