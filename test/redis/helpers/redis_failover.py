# SPDX-License-Identifier: Apache-2.0
"""Runs a job framework while its servers are killed and paused, and accounts for every job."""

import collections
import re
import subprocess
import threading
import time

from redis_flows import Program, end_group
from redis_servers import connect, wait

WORKERS = 2
FAULT_SECONDS = 5
FEEDING_SECONDS = 8  # for each fault, which begins after a quarter of this time
# A missing job is lost if no key mentions it, and no job has run for LOST_AFTER seconds (longer
# than a redelivery takes). If a key mentions it, wait longer: asynq recovers a job in two minutes.
LOST_AFTER, STUCK_AFTER = 20, 130
READERS = {
    b"string": ["GET"],
    b"hash": ["HGETALL"],
    b"set": ["SMEMBERS"],
    b"list": ["LRANGE", 0, -1],
    b"zset": ["ZRANGE", 0, -1],
}

Outcome = collections.namedtuple("Outcome", "acknowledged lost stuck twice restarts")


class Producer:
    """Feeds job names to the enqueuing process at a steady rate, until `goal` are acknowledged. A
    job whose enqueue failed may or may not run, and is replaced by a new one."""

    def __init__(self, program, ports, per_second):
        self.process = program.start(
            "produce", ports, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self.goal, self.refused, self.acknowledged = 0, 0, set()
        threading.Thread(target=self._offer, args=[per_second], daemon=True).start()
        self.listener = threading.Thread(target=self._listen, daemon=True)
        self.listener.start()

    def _offer(self, per_second):
        offered, credit, pause = 0, 0, max(1 / 50, 1 / per_second)
        while self.process.poll() is None:
            credit = min(credit + per_second * pause, self.goal + self.refused - offered)
            while credit >= 1:
                offered, credit = offered + 1, credit - 1
                self.process.stdin.write(b"job-%07d\n" % offered)
            self.process.stdin.flush()
            time.sleep(pause)

    def _listen(self):
        for line in self.process.stdout:
            if line.startswith(b"+"):
                self.acknowledged.add(line[1:].strip().decode())
            elif line.startswith(b"-"):
                self.refused += 1

    def stop(self):
        self.goal = 0
        end_group(self.process)
        self.listener.join()

    def wait_for(self, count):
        wait(lambda: len(self.acknowledged) >= count, "the producer does not go on", 300)


def named_server(servers):
    port = wait(
        lambda: connect(servers.sentinels[0]).sentinel_master("mymaster")["port"],
        "Sentinel names nobody",
    )
    return next(server for server in servers.servers if server.resp == port)


def busiest_server(servers):
    return max(servers.servers, key=lambda server: connections_to(server.resp))


def connections_to(port):
    with open("/proc/net/tcp") as table:
        return len(re.findall(rf": 0100007F:{port:04X} \S+ 01 ", table.read()))


def harm(servers, number):
    """Clients stay connected to a former leader, so the named master may not be the busiest."""
    victim = (named_server if number % 4 < 2 else busiest_server)(servers)
    begin, end = (victim.pause, victim.resume) if number % 2 else (victim.kill, victim.start)
    begin()
    time.sleep(FAULT_SECONDS)
    end()


def stored_jobs(client):
    """Returns the keys that name each job. Streams hold only events, and are skipped."""
    found = {}
    for key in client.scan_iter(count=1_000):
        if reader := READERS.get(client.type(key)):
            content = client.execute_command(reader[0], key, *reader[1:])
            for job in re.findall(r"job-\d{7}", repr(content)):
                found.setdefault(job, set()).add(key.decode())
    return found


def drain(program, client, acknowledged):
    """Returns the jobs that are lost, and the keys of each job that is stored but does not run."""
    missing, since = None, None
    while now_missing := acknowledged - program.runs().keys():
        if now_missing != missing:
            missing, since = now_missing, time.monotonic()
        quiet = time.monotonic() - since
        if quiet > LOST_AFTER:
            stored = stored_jobs(client)
            if missing.isdisjoint(stored) or quiet > STUCK_AFTER:
                missing -= program.runs().keys()
                return missing - {*stored}, {job: stored[job] for job in missing & {*stored}}
        time.sleep(5 if quiet > LOST_AFTER else 1)
    return set(), {}


def run(command, servers, directory, jobs, faults):
    with Program(["nice", *command], directory, BY_SENTINEL="yes") as program:
        for _ in range(WORKERS):
            program.supervise_worker(servers.sentinels)
        producer = Producer(program, servers.sentinels, jobs / faults / FEEDING_SECONDS)
        producer.goal = 1
        wait(program.runs, "no job runs", 300)
        for number in range(faults):
            producer.goal = jobs * (number + 1) // faults
            producer.wait_for(jobs * (4 * number + 1) // (4 * faults))
            harm(servers, number)
            producer.wait_for(producer.goal)
            servers.wait_whole()
        lost, stuck = drain(program, connect(named_server(servers).resp), producer.acknowledged)
        twice = [name for name, count in program.runs().items() if count > 1]
        return Outcome(producer.acknowledged, lost, stuck, twice, program.restarts())
