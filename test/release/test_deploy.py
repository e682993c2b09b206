# SPDX-License-Identifier: Apache-2.0
"""The metrics, settings and flags that deploy/ uses exist, and its configurations are valid."""
import configparser
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess

import pytest
import redis
import yaml

from cluster import BINARY, Cluster

DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "deploy"
METRIC = re.compile(r"\bquorate_[a-z0-9_]+")


def metrics_of(cluster):
    """Returns the metric names, after one request of each kind has created every series."""
    client = cluster.nodes[1].client()
    client.put("/v1/kv/a", b"1")
    client.get("/v1/kv/a")
    client.call("POST", "/jobs/submit", b"SELECT 1")
    subprocess.run(["redis-cli", "-p", str(cluster.nodes[1].resp), "set", "b", "1"], check=True,
                   capture_output=True, timeout=30)
    client.post("/cluster/backups")
    text = client.get("/metrics").body.decode()
    client.close()
    return set(re.findall(r"^(quorate_[a-z0-9_]+)[ {]", text, re.M))


def test_dashboard_and_alerts_name_metrics_that_exist(directory):
    dashboards = [json.loads(path.read_text()) for path in (DEPLOY / "grafana").glob("*.json")]
    assert len({each["uid"] for each in dashboards}) == len(dashboards) >= 2
    asked = " ".join(target["expr"] for dashboard in dashboards
                     for panel in dashboard["panels"] for target in panel["targets"])
    alerts = (DEPLOY / "prometheus/alerts.yaml").read_text()
    named = set(METRIC.findall(asked)) | set(METRIC.findall(alerts))
    assert len(named) >= 15
    with Cluster(directory, count=1) as cluster:
        known = metrics_of(cluster.start())
    known.add("quorate_tls_certificate_days")  # only with TLS: test_security.py
    known.add("quorate_node_retries_total")  # after the first failure
    known.add("quorate_groups_exposed")  # only while a group is exposed: test_zones.py
    known.add("quorate_node_long_command_ms")  # while one runs: test_long_commands.py
    assert not named - known, named - known


def test_each_alert_says_what_to_do():
    rules = [rule for group in yaml.safe_load((DEPLOY / "prometheus/alerts.yaml").read_text())
             ["groups"] for rule in group["rules"]]
    for rule in rules:
        assert rule["labels"]["severity"] in {"warning", "critical"}, rule
        assert rule["annotations"]["summary"] and rule["annotations"]["action"], rule
    named = [rule["alert"] for rule in rules]
    assert len(set(named)) == len(named)
    scrape = yaml.safe_load((DEPLOY / "prometheus/scrape.yaml").read_text())
    assert scrape["rule_files"] == ["alerts.yaml"]
    assert scrape["scrape_configs"][0]["job_name"] == "quorate"


# ---- systemd ------------------------------------------------------------------------------------

def check(environment, *arguments):
    """Runs `quorate config check` with only these environment variables."""
    return subprocess.run([BINARY, "config", "check", *arguments], capture_output=True, text=True,
                          timeout=30, env={"PATH": os.environ["PATH"], **environment})


def test_the_example_of_a_configuration_is_right(tmp_path):
    token = tmp_path / "root.token"
    token.write_text("x" * 40)
    token.chmod(0o600)
    certs = tmp_path / "certs"
    subprocess.run([BINARY, "certs", "node", "1", "--dir", str(certs)], check=True, timeout=30,
                   capture_output=True)
    text = (DEPLOY / "systemd/quorate.conf").read_text()
    for there, here in [("/etc/quorate/root.token", token), ("/etc/quorate/certs", certs),
                        ("/var/lib/quorate", tmp_path / "data")]:
        assert there in text
        text = text.replace(there, str(here))
    config = tmp_path / "quorate.conf"
    config.write_text(text)
    done = check({}, "--config", str(config))
    assert done.returncode == 0, done.stderr
    shown = subprocess.run([BINARY, "config", "show", str(config)], capture_output=True, text=True,
                           timeout=30, check=True).stdout
    assert 'listen = "0.0.0.0:7001"' in shown  # reachable from other machines
    token.chmod(0o644)
    (certs / "node-1.key").unlink()
    done = check({}, "--config", str(config))
    assert done.returncode == 2
    assert "root.token is accessible to other users" in done.stderr
    assert "node-1.key" in done.stderr


def test_the_unit_starts_what_is_there(tmp_path):
    text = (DEPLOY / "systemd/quorate.service").read_text()
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.optionxform = str
    unit.read_string(text)
    program, *words = shlex.split(unit["Service"]["ExecStart"])
    assert program == "/usr/bin/quorate"
    assert words[-2:] == ["--config", "/etc/quorate/quorate.conf"]
    # RestartPreventExitStatus ignores ExecStartPre, so invalid settings would restart forever.
    assert "ExecStartPre" not in unit["Service"]
    if shutil.which("systemd-analyze"):
        path = tmp_path / "quorate.service"
        path.write_text(text.replace("/usr/bin/quorate", str(BINARY)))
        done = subprocess.run(["systemd-analyze", "verify", str(path)], capture_output=True,
                              text=True, timeout=60)
        assert (done.returncode, done.stderr) == (0, ""), done.stderr


# ---- containers ---------------------------------------------------------------------------------

def image():
    """Returns the environment variables and exposed ports of the image."""
    text = (DEPLOY / "container/Containerfile").read_text().replace("\\\n", " ")
    variables = dict(word.split("=", 1) for line in re.findall(r"^ENV (.*)$", text, re.M)
                     for word in shlex.split(line))
    ports = {int(port) for line in re.findall(r"^EXPOSE (.*)$", text, re.M)
             for port in line.split()}
    return variables, ports


def port_of(variables, listener):
    host, port = variables[f"QUORATE_{listener}_LISTEN"].rsplit(":", 1)
    assert host == "0.0.0.0", listener
    return int(port)


def test_the_image_is_built_from_the_sources_alone():
    """A copied CMake cache would break the build, and secrets would end up in an image layer."""
    ignored = (DEPLOY.parent / ".dockerignore").read_text().splitlines()
    assert {".git", "build", "data", "deploy/compose/certs"} <= set(ignored)


def test_the_image_serves_what_it_exposes(tmp_path):
    variables, ports = image()
    assert ports == {port_of(variables, name) for name in ["HTTP", "RESP", "RAFT"]}
    done = check({**variables, "QUORATE_DATA": str(tmp_path)})
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("number", [1, 2, 3])
def test_compose_starts_three_nodes_that_clients_reach(number, tmp_path):
    compose = yaml.safe_load((DEPLOY / "compose/compose.yaml").read_text())
    service = compose["services"][f"node{number}"]
    variables, ports = image()
    variables = {**variables, **service["environment"], "QUORATE_DATA": str(tmp_path)}
    assert variables["QUORATE_NODE"] == str(number)
    assert re.fullmatch(r"on-failure:\d+", service["restart"]), "a wrong one starts for ever"
    published = {int(entry.split(":")[2]): entry for entry in service["ports"]}
    assert set(published) == ports - {port_of(variables, "RAFT")}
    assert all(entry.startswith("127.0.0.1:") for entry in published.values())
    done = check(variables)
    assert done.returncode == 0, done.stderr


def manifests():
    return list(yaml.safe_load_all((DEPLOY / "kubernetes/quorate.yaml").read_text()))


@pytest.mark.soak
def test_kubernetes_takes_the_manifests():
    import kubernetes_validate  # only the soak installs it
    for manifest in manifests():
        kubernetes_validate.validate(manifest, "1.31", strict=True)


def secrets(path, numbers):
    """Creates the files that the deployment comments ask for: certificates without the CA key."""
    subprocess.run([BINARY, "certs", "node", *map(str, numbers), "--dir", str(path)], check=True,
                   timeout=30, capture_output=True)
    (path / "ca.key").unlink()
    token = path / "root.token"
    token.write_text("x" * 64 + "\n")
    token.chmod(0o600)


def test_compose_is_open_with_a_warning_and_closed_by_its_comments(tmp_path):
    text = (DEPLOY / "compose/compose.yaml").read_text()
    assert "Access control is off: anyone who can reach a port has all rights." in text
    closed = yaml.safe_load(re.sub(r"(?m)^( +)# (?=QUORATE_|- \./certs)", r"\1", text))
    secrets(tmp_path / "certs", [1, 2, 3])
    for number in [1, 2, 3]:
        service = closed["services"][f"node{number}"]
        assert "./certs:/certs:ro" in service["volumes"]
        variables = {key: value.replace("/certs", str(tmp_path / "certs"))
                     for key, value in {**image()[0], **service["environment"]}.items()}
        done = check({**variables, "QUORATE_DATA": str(tmp_path)})
        assert (done.returncode, done.stderr) == (0, ""), done.stderr
        assert variables["QUORATE_ACCESS_CONTROL"] == "true"


def test_the_comments_of_compose_put_the_certificates_where_it_looks(tmp_path):
    """Runs the commands in the comments verbatim, from the root of a repository."""
    text = (DEPLOY / "compose/compose.yaml").read_text()
    begin = text.index("#   cd deploy/compose")
    lines = text[begin:].split("\n# Redis")[0].splitlines()
    assert len(lines) == 4
    (tmp_path / "deploy/compose").mkdir(parents=True)
    programs = tmp_path / "programs"
    programs.mkdir()
    (programs / "quorate").symlink_to(BINARY)
    (programs / "sudo").write_text("#!/bin/sh\n")
    (programs / "sudo").chmod(0o755)
    subprocess.run(["bash", "-euc", "\n".join(line.removeprefix("#   ") for line in lines)],
                   check=True, timeout=60, cwd=tmp_path,
                   env={"PATH": f"{programs}:{os.environ['PATH']}", "HOME": str(tmp_path)})
    certs = {path.name for path in (tmp_path / "deploy/compose/certs").iterdir()}
    assert {"ca.pem", "root.token", *(f"node-{node}.pem" for node in (1, 2, 3))} <= certs
    assert "ca.key" not in certs and (tmp_path / "ca.key").exists()


@pytest.mark.parametrize("number", [1, 2, 3, 4])
def test_a_pod_starts_a_node_that_clients_reach(number, tmp_path):
    """Runs the pod's startup script with a stub in place of the server."""
    services = {each["metadata"]["name"]: each["spec"] for each in manifests()
                if each["kind"] == "Service"}
    pods = next(each for each in manifests() if each["kind"] == "StatefulSet")["spec"]
    assert pods["serviceName"] in services
    pod = pods["template"]["spec"]
    container = pod["containers"][0]
    assert pod["enableServiceLinks"] is False  # or Kubernetes would set QUORATE_PORT
    program = tmp_path / "quorate"
    program.write_text("#!/bin/sh\nenv\n")
    program.chmod(0o755)
    fields = {"metadata.labels['topology.kubernetes.io/zone']": "eu-1a" if number > 1 else "",
              "spec.nodeName": "ip-10-0-0-1.internal"}
    given = {each["name"]: each["value"] if "value" in each
             else fields[each["valueFrom"]["fieldRef"]["fieldPath"]] for each in container["env"]}
    mounts = {each["name"]: each["mountPath"] for each in container["volumeMounts"]}
    here = {mounts["access"]: tmp_path / "access", mounts["data"]: tmp_path / "data"}
    (tmp_path / "data").mkdir()
    secrets(tmp_path / "access", [number])

    def at_home(text):
        for there, path in here.items():
            text = text.replace(there + "/", f"{path}/")
        return str(here.get(text, text))

    given = {name: at_home(value) for name, value in given.items()}
    script = [at_home(word) for word in container["args"]]
    done = subprocess.run([*container["command"], *script], capture_output=True,
                          text=True, timeout=30, check=True,
                          env={"PATH": f"{tmp_path}:/usr/bin:/bin",
                               "HOSTNAME": f"quorate-{number - 1}", **given})
    variables = dict(line.split("=", 1) for line in done.stdout.splitlines()
                     if line.startswith("QUORATE_"))
    assert variables["QUORATE_NODE"] == str(number)
    assert variables["QUORATE_ZONE"] == ("eu-1a" if number > 1 else "")
    assert ("QUORATE_CLUSTER_NODES" in variables) == (number <= 3)
    ports = {each["name"]: each["containerPort"] for each in container["ports"]}
    assert ports == {name.lower(): port_of(variables, name) for name in ["HTTP", "RESP", "RAFT"]}
    for name in ["HTTP", "RESP", "RAFT"]:
        host, port = variables[f"QUORATE_{name}_ADVERTISE"].split(":")
        assert host == f"quorate-{number - 1}.{pods['serviceName']}"
        assert int(port) == ports[name.lower()]
    offered = {each["name"]: each["port"] for each in services["quorate"]["ports"]}
    assert offered == {name: port for name, port in ports.items() if name != "raft"}
    done = check(variables)
    assert (done.returncode, done.stderr) == (0, ""), "it is closed, and there is no doubt"
    assert variables["QUORATE_ACCESS_CONTROL"] == "true"


def test_containers_set_variables_that_are_known():
    done = subprocess.run([BINARY, "config", "keys"], capture_output=True, text=True, timeout=30)
    known = {"QUORATE_" + key.upper().replace(".", "_")
             for key in re.findall(r"^\| `([a-z0-9._]+)`", done.stdout, re.M)}
    files = ["container/Containerfile", "compose/compose.yaml", "kubernetes/quorate.yaml"]
    named = set(re.findall(r"QUORATE_[A-Z0-9_]+", " ".join((DEPLOY / f).read_text()
                                                           for f in files)))
    assert len(named) > 5
    assert not named - known, named - known


def test_the_alert_for_slow_commands_ignores_those_that_block(directory):
    alerts = (DEPLOY / "prometheus/alerts.yaml").read_text()
    ignored = re.compile(re.search(r'command_seconds_bucket{command!~"(.*?)"}', alerts)[1])
    with Cluster(directory, count=1) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=60)
        blocking = {name for name, row in client.command().items() if "blocking" in row["flags"]}
    assert "brpop" in blocking and not {name for name in blocking if not ignored.fullmatch(name)}
    assert not any(ignored.fullmatch(name) for name in ("get", "bitop", "xrange", "watch"))
