# SPDX-License-Identifier: Apache-2.0
"""The templates of the Helm chart and its script, without Kubernetes. Only the soak needs Helm."""

import concurrent.futures
import os
import pathlib
import re
import subprocess
import types

import pytest
import yaml

from cluster import BINARY, STEADY, Cluster, free_port
from containers import require, run
from membership import ask, wait_for_status

DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "deploy"
CHART = DEPLOY / "helm/quorate"


def test_the_load_balancer_of_the_chart_has_the_settings_of_haproxy_cfg():
    def settings(text):
        lines = (line.strip() for line in text.splitlines())
        return {line for line in lines if line and not re.match(r"[#.{]|server |backend ", line)}

    template = (CHART / "templates/balancer.yaml").read_text()
    chart = settings(re.search(r"^global\n.*^backend ", template, re.M | re.S)[0] + "node")
    # These lines concern names, the servers without DNS, and the certificate of the nodes.
    assert settings((DEPLOY / "haproxy/haproxy.cfg").read_text()) - chart == {
        "hold valid 2s",
        "option allbackups",
        "default-server resolve-prefer ipv4 init-addr libc,none",
        "default-server check-ssl verify required ca-file /etc/haproxy/quorate-ca.pem",
        "tcp-request content set-var-fmt(txn.node) node%[src,table_server_id,mod(100)]",
    }


# ---- membership.py ------------------------------------------------------------------------------


@pytest.fixture
def script(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", os.path.dirname(BINARY), prepend=os.pathsep)
    for name, value in {"RELEASE": "db", "NAMESPACE": "shop", "SEEDS": "unused"}.items():
        monkeypatch.setenv(name, value)
    # The usual import would leave bytecode in the chart, which Helm would then package.
    module = types.ModuleType("script")
    exec((CHART / "membership.py").read_text(), vars(module))
    module.DATA, module.TOKEN_FILE = tmp_path, tmp_path / "token"
    module.TOKEN_FILE.write_text("unused")
    module.EMPTY_VOLUME_PORT = free_port()
    return module


def test_an_empty_volume_gets_a_number_that_was_not_removed(script, directory, capsys):
    with Cluster(directory, count=1, settings=STEADY) as cluster:
        peers = ["127.0.0.1:1", f"127.0.0.1:{cluster.start().nodes[1].http}"]
        assert script.node_number(0, peers[:1]) == 1  # a founder needs no cluster
        assert script.node_number(3, peers) == 4
        ask(cluster, "POST", "/cluster/nodes", {"id": 4, "raft": "127.0.0.1:2", "weight": 0})
        assert script.node_number(3, peers) == 4  # a member that has lost its volume
        ask(cluster, "DELETE", "/cluster/nodes/4?force=true")
        wait_for_status(cluster, lambda status: status["nodes"][-1]["state"] == "removed")
        (script.DATA / "wal").mkdir()
        assert script.node_number(3, peers) == 4
        assert "delete --wait=false pvc/data-db-3 pod/db-3" in capsys.readouterr().err
        (script.DATA / "wal").rmdir()
        assert script.node_number(3, peers) == 104
    (script.DATA / "wal").mkdir()
    assert script.node_number(3, peers) == 104  # a restart needs no cluster


def test_empty_founders_wait_until_the_later_pods_are_known_to_be_empty_too(script):
    script.cluster_status = lambda *_: {}
    with concurrent.futures.ThreadPoolExecutor() as pool:
        founder = pool.submit(script.node_number, 0, [], ["127.0.0.1"])
        is_waiting = not concurrent.futures.wait([founder], timeout=1).done
        with script.listen_on_all_addresses(script.EMPTY_VOLUME_PORT):
            assert founder.result() == 1
    assert is_waiting


FIVE = {
    "replication": 5,
    "nodes": [
        {"id": number, "state": state, "raft": f"{host}:9001", "alive": "yes"}
        for number, state, host in [
            (1, "active", "db-0.db-nodes"),
            (2, "active", "db-1.db-nodes"),
            (3, "active", "db-2.db-nodes"),
            (4, "removed", "db-3.db-nodes"),
            (104, "active", "db-3.db-nodes"),
            (5, "draining", "db-4.db-nodes"),
            (6, "active", "other-7.example"),
        ]
    ],
}
FIVE_STOPPED = {**FIVE, "nodes": [{**node, "alive": "no"} for node in FIVE["nodes"]]}


@pytest.mark.parametrize(
    "current, replicas, status, commands",
    [
        (5, 3, FIVE, ["set-replication 3", "delete-node 104", "delete-node 5"]),
        (5, 4, {**FIVE, "replication": 3}, ["delete-node 5"]),
        (4, 4, {**FIVE, "replication": 3}, ["delete-node 5"]),  # after 'kubectl scale'
        (3, 4, {**FIVE, "replication": 3}, ["delete-node 5"]),
        (5, 3, {}, []),
        (6, 5, FIVE, None),
        (3, 4, FIVE_STOPPED, None),
        (3, 5, {}, None),
        (3, 3, {}, None),
    ],
)
def test_the_scale_check_refuses_only_to_stop_members(script, current, replicas, status, commands):
    script.cluster_status = lambda _: status
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CURRENT_REPLICAS", str(current))
        patch.setenv("REPLICAS", str(replicas))
        refusal = "\n".join(script.check_scale())
    assert (re.findall(r"cluster (.*) --token", refusal) if refusal else None) == commands


# ---- the templates ------------------------------------------------------------------------------


def render(*values):
    """Returns the objects of the chart by kind and name."""
    require("helm")
    text = run(
        "helm",
        "template",
        "quorate",
        CHART,
        "--set=image.repository=quorate",
        *(f"--set={value}" for value in values),
    )
    return {
        f"{each['kind']}/{each['metadata']['name']}": each
        for each in yaml.safe_load_all(text)
        if each
    }


def settings_of(*values):
    """Returns the output of `quorate config show` in the container of a node."""
    (container,) = render(*values)["StatefulSet/quorate"]["spec"]["template"]["spec"]["containers"]
    variables = {each["name"]: each["value"] for each in container["env"] if "value" in each}
    done = subprocess.run(
        [BINARY, "config", "show", *container["args"][1:]],
        env=variables,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    return done.stdout + done.stderr


@pytest.mark.soak
@pytest.mark.parametrize(
    "value, error",
    [
        ("image.repository=", "set image.repository"),
        ("replicas=1", "at least 3"),
        ("replicas=10", "covers 9 nodes"),
        ("taskWorkers.replicas=1", "taskWorkers.tokenSecret"),
        ("podMonitor.enabled=true", "podMonitor.tokenSecret"),
        ("image.tag=0.3.0", "have no HAProxy"),
        ("balancer=null", "use --reset-then-reuse-values"),
        ("settings.tls.clients=required", "no client certificates"),
        (r"settings.tls\.clients=required", "no client certificates"),
        ("settings.cluster.join=a:1", "must not contain cluster.join"),
        (r"settings.log.level=info,settings.log\.level=error", "two values for --log-level"),
    ],
)
def test_the_chart_refuses_invalid_values(value, error):
    with pytest.raises(AssertionError, match=error):
        render(value)


@pytest.mark.soak
@pytest.mark.parametrize(
    "value, line",
    [
        ("settings.memory.state_max=1GiB", 'state_max = "1GiB"'),
        (r"settings.memory\.state_max=1GiB", 'state_max = "1GiB"'),
        ("settings.http.hosts={a.b,c.d}", 'hosts = ["a.b", "c.d"]'),
        ("settings.http.connections_max=1000000", "connections_max = 1000000"),
        ("settings.consensus.lease_reads=false", "lease_reads = false"),
        ("settings.consensus.preset=global", 'preset = "global"'),
        ("settings.consensus.preset=null", 'preset = "production"'),
        ("settings.memory.size=1GiB", "--memory-size: no such flag"),
        ("replicas=3", 'load_balancer = "quorate.default.svc:7001"'),
        ("tls.hosts={lb}", 'load_balancer = ""'),
        ("settings.resp.load_balancer=lb:1", 'load_balancer = "lb:1"'),
    ],
)
def test_a_node_gets_the_settings_of_the_chart(value, line):
    assert line in settings_of(value)


@pytest.mark.soak
def test_scaling_restarts_neither_nodes_nor_load_balancers():
    three, five = render("replicas=3"), render("replicas=5")
    assert five["ConfigMap/quorate"]["data"] == {"replicas": "5"}
    for name in ("StatefulSet/quorate", "DaemonSet/quorate-balancer"):
        assert five[name]["spec"]["template"] == three[name]["spec"]["template"]


@pytest.mark.soak
def test_the_optional_values_reach_their_objects():
    objects = render(
        "podMonitor.enabled=true,podMonitor.tokenSecret=metrics",
        "balancer.enabled=false",
        "tls.existingSecret=own,rootToken.existingSecret=own",
        "priorityClassName=high",
        "service.type=LoadBalancer,service.annotations.a=b",
        "podAnnotations.c=d",
        "extraVolumes[0].name=e,extraVolumes[0].configMap.name=f",
        "extraVolumeMounts[0].name=e,extraVolumeMounts[0].mountPath=/e",
    )
    assert not [name for name in objects if name.startswith(("Secret/", "DaemonSet/"))]
    (endpoint,) = objects["PodMonitor/quorate"]["spec"]["podMetricsEndpoints"]
    assert endpoint["relabelings"][0]["replacement"] == "quorate"
    service, pod = objects["Service/quorate"], objects["StatefulSet/quorate"]["spec"]["template"]
    assert service["metadata"]["annotations"] == {"a": "b"}
    assert service["spec"]["type"] == "LoadBalancer"
    assert service["spec"]["sessionAffinity"] == "ClientIP"
    assert service["spec"]["selector"] == pod["metadata"]["labels"]
    assert pod["metadata"]["annotations"] == {"c": "d"}
    assert pod["spec"]["priorityClassName"] == "high"
    assert {"name": "e", "configMap": {"name": "f"}} in pod["spec"]["volumes"]
    assert {"name": "e", "mountPath": "/e"} in pod["spec"]["containers"][0]["volumeMounts"]
