# SPDX-License-Identifier: Apache-2.0
import signal
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import ResultFailure, Results
from dramatiq.results.backends import RedisBackend

import jobs

client = jobs.connect()
broker = RedisBroker(client=client)
broker.add_middleware(Results(backend=RedisBackend(client=client)))
run = dramatiq.actor(
    jobs.run, broker=broker, max_retries=1, min_backoff=200, store_results=not jobs.SENTINELS
)


def work():
    broker.emit_after("process_boot")
    dramatiq.Worker(broker, worker_threads=4).start()
    signal.pause()


def result(message):
    try:
        return message.get_result(backend=broker.get_results_backend(), block=True, timeout=600_000)
    except ResultFailure as failure:
        return failure.orig_exc_type


def flow():
    began = time.time()
    assert result(run.send_with_options(args=["delayed"], delay=1_000)) == "DELAYED"
    assert time.time() - began >= 0.99
    messages = [run.send(name) for name in ("plain", "flaky", "broken")]
    assert [result(message) for message in messages] == ["PLAIN", "FLAKY", "ValueError"]
    jobs.until(lambda: client.zcard("dramatiq:default.XQ") == 1)


jobs.main(work, flow, run.send)
