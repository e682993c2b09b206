# SPDX-License-Identifier: Apache-2.0
"""./dev verify endurance can fail: on a lost write, on an incomplete archive, and on growth."""

import pathlib
import sys

import pytest

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "clients/python"))

from cluster import Cluster
from endurance_clients import (
    Backlog,
    Cache,
    Connection,
    Keys,
    Locks,
    Queue,
    StreamJob,
    VolatileKeys,
)
from endurance_report import BEGIN, NODES, RESOURCES, Report
from endurance_run import FAULTS, FIRST_FAULTS, check_restore, run_cli, schedule
from redis_servers import SETTINGS
from verify_report import END, replace_section
from verify_servers import Defect

STEPS = 25
PROGRAMS = (*NODES, "archiver", "stream worker")


class ShortBacklog(Backlog):
    LENGTH, PAGE = 6, 3


@pytest.fixture
def node(tmp_path):
    with Cluster(tmp_path / "cluster", 1, SETTINGS) as cluster:
        yield cluster.start().nodes[1]


@pytest.fixture
def workloads(node):
    """The workloads after some steps. This fixture writes the sums in place of the stream job."""
    connection, address = Connection([node], 0), f"127.0.0.1:{node.http}"
    keys, queue, cache = Keys("keys", connection), Queue(address), Cache([connection], address)
    keys.KEPT = queue.BACKLOG = cache.KEYS = 5
    made = {
        each.name: each
        for each in (
            keys,
            queue,
            cache,
            ShortBacklog(connection),
            Locks(connection),
            StreamJob(connection),
        )
    }
    for workload in [*made.values()] * STEPS:
        workload.step()
    for total in (145, 45):
        connection.once("XADD", "sums", "*", "total", total)
    made["stream job"].wait_for_sums(STEPS)
    return made


@pytest.mark.parametrize(
    "errors",
    [
        {
            "keys": "DECR keys:count",
            "locks": "LOCK.BREAK lock",
            "cache": "SET cached:1 16",
            "queue": "QUEUE.PURGE mails",
            "stream job": "XADD sums * total 145",
        },
        {"keys": "SETRANGE keys:21 4000 damaged", "locks": "INCR fenced", "cache": "DEL cached:1"},
        {"keys": "RPOP keys:list", "backlog": "LSET jobs 0 damaged"},
    ],
)
def test_the_next_step_and_the_final_check_both_find_a_planted_error(node, workloads, errors):
    connection = Connection([node], 0)
    for name, command in errors.items():
        workloads[name].check_stored(connection)
        connection.call(*command.split())
        with pytest.raises(Defect):
            workloads[name].check_stored(connection)
        with pytest.raises(Defect):
            workloads[name].step()


def test_a_volatile_value_may_be_lost_but_must_not_come_back(node):
    run_cli(*VolatileKeys.CREATE, "--node", f"127.0.0.1:{node.http}", "--timeout", "60s")
    connection = Connection([node], 0, "pages")
    workload = VolatileKeys([connection])
    workload.KEYS = 1
    workload.step()
    old = connection.call("GETDEL", "page:0")
    workload.check_stored(connection)
    workload.step()
    connection.call("SET", "page:0", old)
    with pytest.raises(Defect):
        workload.check_stored(connection)
    with pytest.raises(Defect):
        workload.step()


def test_an_archive_fails_if_it_lacks_the_last_write(node, workloads, tmp_path):
    archive = tmp_path / "archive"
    run_cli(
        "backup",
        "follow",
        archive,
        "--once",
        "--node",
        f"127.0.0.1:{node.http}",
        "--timeout",
        "60s",
    )
    check_restore(archive, workloads.values(), tmp_path / "complete")
    workloads["stream job"].step()
    with pytest.raises(Defect, match="the stream of events"):
        check_restore(archive, workloads.values(), tmp_path / "incomplete")


def level_journal():
    """Three minutes with a sample in each second."""
    return [
        *(
            {
                "kind": "sample",
                "at": second,
                "counts": {"keys": second},
                "usage": {name: dict.fromkeys(RESOURCES, 100) for name in PROGRAMS},
            }
            for second in range(180)
        ),
        {"kind": "finished"},
    ]


def failures(journal):
    return Report({"minutes": 3}, journal).failures()


@pytest.mark.parametrize("resource", RESOURCES)
@pytest.mark.parametrize("program", NODES)
def test_a_peak_may_exceed_that_of_the_middle_third_by_a_fifth(program, resource):
    journal = level_journal()
    journal[59]["usage"][program][resource] = 1_000
    for name in NODES:
        journal[120]["usage"][name][resource] = 120
    assert not failures(journal)
    journal[120]["usage"][program][resource] = 121
    assert f"{resource} has grown" in failures(journal)[0]


@pytest.mark.parametrize("program", ["node 1", "archiver", "stream worker"])
def test_the_peak_of_a_restarted_node_hides_no_lasting_growth(program):
    journal = level_journal()
    journal[90]["usage"]["node 3"]["memory"] = 200
    for sample in journal[173:180]:
        assert not failures(journal)
        sample["usage"][program]["memory"] = 121
    assert program in failures(journal)[0]


def test_a_run_fails_if_it_is_unfinished_or_has_a_failure_or_its_load_fades():
    journal = level_journal()
    assert failures(journal[:-1]) == ["the run did not finish"]
    assert failures([*journal, {"kind": "failure", "at": 6, "text": "x"}]) == ["minute 0.1: x"]
    for sample in journal[140:180]:
        sample["counts"]["keys"] = 140
    assert "half as much" in failures(journal)[0]


def test_the_reported_slowest_write_does_not_overlap_an_outage():
    slow = {15: 5_000, 24: 4_000, 30: 3_000}
    journal = [
        {"kind": "fault", "at": 10, "text": "kill"},
        {"kind": "recovered", "at": 20},
        *(
            {**sample, "latencies": {"keys": [slow.get(sample["at"], 1)]}}
            for sample in level_journal()[:-1]
        ),
    ]
    assert Report({"minutes": 3}, journal).slowest_write_between_faults() == 3_000


@pytest.mark.parametrize("minutes", [20, 90, 1_440])
def test_the_last_third_repeats_the_schedule_of_the_middle_third(minutes):
    middle, last = (
        [fault for at, fault in schedule(minutes * 60) if at // (minutes * 20) == third]
        for third in (1, 2)
    )
    assert middle == last and all(fault in last for fault in FAULTS)
    assert not any(fault in last for fault in FIRST_FAULTS)


def test_publishing_one_report_preserves_the_other(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(f"a{BEGIN}old{END}other{END}")
    replace_section(page, BEGIN, "new")
    assert page.read_text() == f"a{BEGIN}new{END}other{END}"
