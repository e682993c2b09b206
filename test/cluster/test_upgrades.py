# SPDX-License-Identifier: Apache-2.0
"""The status shows versions and levels, and a node never skips a command that it does not know."""

import http.server
import json
import pathlib
import subprocess
import threading

import pytest
import redis

from cluster import BINARY, GROUPS, free_port
from membership import quorate


def test_a_new_cluster_has_the_newest_format_level_and_finalize_needs_all_nodes(cluster):
    node = cluster.nodes[1]
    cluster.wait(lambda: "" if all(n["version"] for n in node.status()["nodes"]) else "no versions")
    status = node.status()
    level = status["format_level"]
    assert status["upgrade"] == "finalized"
    assert {(n["version"], n["format_level"]) for n in status["nodes"]} == {
        (status["version"], level)
    }
    metrics = node.client().get("/metrics").body.decode()
    assert f"quorate_cluster_format_level {level}\n" in metrics
    assert f"quorate_node_format_level {level}\n" in metrics
    shown = quorate(node, "cluster", "status").stdout
    assert f"format level {level} is active\n" in shown and "VERSION" in shown
    assert quorate(node, "cluster", "upgrade", "finalize").stdout == (
        f"finalized: format level {level} is active\n"
    )

    cluster.nodes[3].kill()
    refused = quorate(node, "cluster", "upgrade", "finalize")
    assert refused.returncode != 0 and "node 3 does not respond" in refused.stderr


@pytest.mark.parametrize(
    "level, advice",
    [(4, "run release 0.4.0 on all nodes"), (255, "start the release that the other nodes run")],
)
def test_a_node_does_not_join_a_cluster_of_an_unsupported_level(tmp_path, level, advice):
    class Seed(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            body = json.dumps(
                {
                    "cluster_id": "1",
                    "groups": [{}, {}],
                    "partitions": 1,
                    "ready": True,
                    "format_level": level,
                }
            ).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with http.server.HTTPServer(("127.0.0.1", free_port()), Seed) as seed:
        threading.Thread(target=seed.serve_forever, daemon=True).start()
        done = subprocess.run(
            [
                BINARY,
                "server",
                "--node",
                "2",
                "--data",
                tmp_path / "data",
                "--cluster-join",
                f"127.0.0.1:{seed.server_port}",
            ],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        seed.shutdown()
    assert done.returncode != 0 and advice in done.stderr, done.stderr
    assert not (tmp_path / "data").exists()


def test_the_first_status_after_a_restart_asks_the_nodes_that_have_not_reported(cluster):
    restarted = cluster.nodes[2]
    restarted.stop()
    restarted.start()
    cluster.wait(lambda: "" if restarted.ready() else "node 2 is not ready")
    reasons = [node.get("ready_why") for node in cluster.nodes[1].status()["nodes"]]
    assert "it has not reported yet" not in reasons


def restart_without_hincrbyfloat(cluster, node, directory):
    """Runs a copy of the server whose decoder does not know that command."""
    program = pathlib.Path(BINARY).read_bytes()
    assert b"hincrbyfloat\0" in program
    lacking = directory / "quorate"
    if not lacking.exists():
        lacking.write_bytes(program.replace(b"hincrbyfloat\0", b"hincrbyfloa_\0"))
        lacking.chmod(0o755)
    node.stop()
    node.binary = str(lacking)
    node.start()
    cluster.wait_healthy()


def lead_all_groups(cluster, node):
    for group in range(1, GROUPS + 1):
        assert quorate(node, "cluster", "pin", str(group), str(node.number)).returncode == 0
    cluster.wait(
        lambda: (
            ""
            if all(cluster.leader(group) is node for group in range(1, GROUPS + 1))
            else f"node {node.number} does not lead all groups"
        )
    )


def test_a_leader_refuses_a_forwarded_command_that_it_cannot_decode(steady, tmp_path):
    leader = steady.nodes[2]
    restart_without_hincrbyfloat(steady, leader, tmp_path)
    lead_all_groups(steady, leader)
    with redis.Redis(port=steady.nodes[1].resp, retry=None, socket_timeout=60) as client:
        with pytest.raises(redis.ResponseError, match="refused a command that it cannot decode"):
            client.hincrbyfloat("h", "f", 5)
        assert client.hincrby("h", "f", 1) == 1
    steady.wait(lambda: "" if "undecodable_command" in leader.log_text() else "nothing is logged")
    steady.wait_healthy()


def test_a_replica_halts_at_a_redis_command_that_it_does_not_know(steady, tmp_path):
    node = steady.nodes[2]
    restart_without_hincrbyfloat(steady, node, tmp_path)
    lead_all_groups(steady, steady.nodes[1])
    with redis.Redis(port=steady.nodes[1].resp, retry=None, socket_timeout=60) as client:
        client.hincrbyfloat("h", "f", 5)
    why = "there is no Redis command 'HINCRBYFLOAT' at format level"
    steady.wait(lambda: "" if why in node.status()["ready_why"] else "node 2 has not halted")
    steady.wait(lambda: "" if why in node.log_text() else "the log does not say why")
    assert not node.ready() and "release" not in node.status()["ready_why"]
    [saved] = node.data.glob("command-*.txt")
    assert '"HINCRBYFLOAT" "h" "f" "5' in saved.read_text()
    with redis.Redis(port=node.resp) as client:
        assert client.hget("h", "f") == b"5"

    node.stop()
    node.binary = BINARY
    node.start()
    steady.wait_healthy()
