# SPDX-License-Identifier: Apache-2.0
import time

from celery import Celery, chord

import jobs

app = Celery("jobs")
app.conf.task_acks_late = True
app.conf.task_ignore_result = not jobs.KEEPS_RESULTS
# By default, a job whose worker has lost its connection is delivered again only after an hour.
app.conf.broker_transport_options = {"visibility_timeout": 15, "unacked_restore_throttle": 1}
if jobs.SENTINELS:
    app.conf.broker_url = ";".join(f"sentinel://{host}:{port}" for host, port in jobs.SENTINELS)
    app.conf.broker_transport_options |= {
        "master_name": "mymaster",
        "sentinel_kwargs": {"socket_timeout": 1},
        "socket_timeout": jobs.TIMEOUT,
    }
else:
    options = "?ssl_cert_reqs=required" if jobs.URL.startswith("rediss:") else ""
    app.conf.broker_url = app.conf.result_backend = jobs.URL + options

run = app.task(
    jobs.run, name="run", autoretry_for=(ValueError,), max_retries=1, default_retry_delay=0.2
)


@app.task(name="add")
def add(numbers):
    return sum(numbers)


def flow():
    began = time.time()
    assert run.apply_async(["delayed"], countdown=1).get() == "DELAYED"
    assert time.time() - began >= 1
    plain, flaky, broken = map(run.delay, ["plain", "flaky", "broken"])
    assert (plain.get(), flaky.get()) == ("PLAIN", "FLAKY")
    assert isinstance(broken.get(propagate=False), ValueError) and broken.state == "FAILURE"
    assert chord(add.s([n, n]) for n in range(5))(add.s()).get() == 20
    assert len(app.control.ping(timeout=60, limit=1)) == 1


jobs.main(lambda: app.worker_main(["worker", "--concurrency=2"]), flow, run.delay, run.delay)
