# SPDX-License-Identifier: Apache-2.0
import datetime
import os

from rq import Queue, Retry, SimpleWorker, Worker

import jobs

queue = Queue(connection=jobs.connect())


def work():
    # Forking for each of thousands of jobs would dominate the run time.
    if jobs.SENTINELS or os.environ.get("WITHOUT_FORK"):
        SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")
    else:
        Worker([queue], connection=queue.connection).work(with_scheduler=True)


def flow():
    delayed = queue.enqueue_in(datetime.timedelta(seconds=2), jobs.run, "delayed")
    flaky, broken = (queue.enqueue(jobs.run, name, retry=Retry(1)) for name in ("flaky", "broken"))
    plain = queue.enqueue(jobs.run, "plain", depends_on=flaky)
    for job in (delayed, flaky, plain):
        jobs.until(lambda: job.is_finished)
        assert job.return_value(refresh=True) == job.args[0].upper()
    delayed.refresh()
    assert delayed.started_at - delayed.created_at >= datetime.timedelta(seconds=1)
    jobs.until(lambda: broken.is_failed)
    assert "ValueError: broken" in broken.latest_result().exc_string
    assert queue.failed_job_registry.get_job_ids() == [broken.id]
    assert Worker.count(queue=queue) == 1


def enqueue_large(name, payload):
    options = {} if jobs.KEEPS_RESULTS else {"result_ttl": 0}
    queue.enqueue(jobs.run, name, payload, **options)


if __name__ == "__main__":
    jobs.main(
        work,
        flow,
        lambda name: queue.enqueue(jobs.run, name, job_id=name, result_ttl=0),
        enqueue_large,
    )
