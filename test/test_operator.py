# SPDX-License-Identifier: Apache-2.0
"""An operator can rely on what a node reports."""
import re
import shutil
import signal
import ssl
import subprocess
import urllib.request

from cluster import BINARY, Cluster

VALUES = 48
VALUE_BYTES = 1_000_000


def test_a_node_that_lost_its_data_is_ready_only_when_the_next_one_may_stop(cluster):
    one, two, three = cluster.nodes.values()
    client = one.client(30)
    for number in range(VALUES):
        assert client.insist("PUT", f"/v1/kv/{number}", "x" * VALUE_BYTES).ok
    three.kill()
    shutil.rmtree(three.data)
    three.start()
    while not three.ready():  # without a pause, to catch the first moment
        assert three.running
    two.kill()
    assert client.insist("PUT", "/v1/kv/after", "x").ok, "nodes 1 and 3 are a majority"


def test_the_certificate_in_use_is_reported_and_sighup_stops_nothing(directory, tmp_path):
    subprocess.run([BINARY, "certs", "node", "1", "--dir", tmp_path], check=True)
    trust = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    with Cluster(directory, count=1, settings={"tls.directory": str(tmp_path)}) as cluster:
        node = cluster.nodes[1]
        node.start()
        cluster.wait(lambda: "" if " ready" in node.log_text() else "the node is not ready")
        (tmp_path / "node-1.pem").write_text("another file, which the node has not loaded")
        node.process.send_signal(signal.SIGHUP)
        cluster.wait(lambda: "" if "SIGHUP" in node.log_text() else "the log has no line for it")
        with urllib.request.urlopen(f"https://127.0.0.1:{node.http}/metrics", context=trust) as got:
            days = re.search(r"^quorate_tls_certificate_days (\d+)$", got.read().decode(), re.M)
        assert days and int(days[1]) > 800
