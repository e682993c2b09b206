# SPDX-License-Identifier: Apache-2.0
import os
import time

from huey import RedisHuey
from huey.exceptions import TaskException

import jobs

keeps_results = not (jobs.SENTINELS or os.environ.get("NO_RESULTS"))
huey = RedisHuey(
    connection_pool=jobs.connect().connection_pool,
    results=keeps_results,
    store_intermediate_errors=False,
)
run = huey.task(retries=1)(jobs.run)


def result(handle):
    try:
        return handle.get(blocking=True)
    except TaskException as failure:
        return failure.metadata["error"]


def flow():
    began = time.time()
    assert result(run.schedule(("delayed",), delay=1)) == "DELAYED"
    assert time.time() - began >= 1
    handles = [run(name) for name in ("plain", "flaky", "broken")]
    assert [result(handle) for handle in handles] == ["PLAIN", "FLAKY", "ValueError('broken')"]
    assert (huey.pending_count(), huey.scheduled_count()) == (0, 0)


jobs.main(lambda: huey.create_consumer(workers=4).run(), flow, run)
