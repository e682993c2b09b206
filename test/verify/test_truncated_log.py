# SPDX-License-Identifier: Apache-2.0
"""A node whose newest segment was truncated must not form a majority with a node that lags."""

import os

import pytest

from redis_servers import Nodes, connect, wait

WRITES = 100


def between_batches(content):
    return content.rindex(b"qWh\x01", 0, content.index(b"value-010"))


def inside_a_batch(content):
    return content.index(b"value-010")


def to_nothing(_):
    return 0


@pytest.mark.parametrize("length_of", [between_batches, inside_a_batch, to_nothing])
def test_truncation_on_one_node_loses_no_write(directory, length_of):
    with Nodes(directory, settings={}) as nodes:
        intact, damaged, lagging = nodes.servers
        # After a restart, the log continues in a spare segment, whose size its headers record.
        wait(lambda: list(damaged.data.glob("wal/spare-*[0-9]")), "there is no spare segment")
        damaged.kill()
        damaged.start()
        nodes.wait_healthy()
        lagging.kill()
        client = connect(intact.resp)
        for number in range(WRITES):
            client.rpush("list", f"value-{number:03}")
        intact.kill()
        damaged.kill()
        segment = max(damaged.data.glob("wal/segment-*"))
        os.truncate(segment, length_of(segment.read_bytes()))
        damaged.start()
        lagging.start()
        # Unless the damage was found, these two elect a leader.
        if not wait(damaged.status, "the node does not start")["start_damages"]:
            wait(lambda: connect(damaged.resp).set("key", "value"), "the two nodes do not serve")
        intact.start()
        length = wait(lambda: [connect(intact.resp).llen("list")], "the cluster does not serve")[0]
    assert length == WRITES
