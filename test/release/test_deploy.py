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
import time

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
    subprocess.run(
        ["redis-cli", "-p", str(cluster.nodes[1].resp), "set", "b", "1"],
        check=True,
        capture_output=True,
        timeout=30,
    )
    client.post("/cluster/backups")
    client.put("/cluster/backup/archives/a", b'{"indexes":[]}')
    cluster.wait(lambda: "" if b"archive_lag" in client.get("/metrics").body else "no archive")
    text = client.get("/metrics").body.decode()
    client.close()
    return set(re.findall(r"^(quorate_[a-z0-9_]+)[ {]", text, re.M))


def test_dashboard_and_alerts_name_metrics_that_exist(directory):
    dashboards = [json.loads(path.read_text()) for path in (DEPLOY / "grafana").glob("*.json")]
    assert len({each["uid"] for each in dashboards}) == len(dashboards) >= 2
    asked = " ".join(
        target["expr"]
        for dashboard in dashboards
        for panel in dashboard["panels"]
        for target in panel["targets"]
    )
    alerts = (DEPLOY / "prometheus/alerts.yaml").read_text()
    named = set(METRIC.findall(asked)) | set(METRIC.findall(alerts))
    assert len(named) >= 15
    with Cluster(directory, count=1) as cluster:
        known = metrics_of(cluster.start())
    known.add("quorate_tls_certificate_expiry_timestamp_seconds")  # only with TLS: test_security.py
    known.add("quorate_node_retries_total")  # after the first failure
    known.add("quorate_groups_at_risk")  # only while a group is exposed: test_zones.py
    known.add("quorate_node_long_command_seconds")  # while one runs: test_long_commands.py
    assert not named - known, named - known


def test_each_alert_says_what_to_do():
    rules = [
        rule
        for group in yaml.safe_load((DEPLOY / "prometheus/alerts.yaml").read_text())["groups"]
        for rule in group["rules"]
    ]
    assert {rule["record"] for rule in rules if "record" in rule} == {
        "records_processed_total",
        "checkpoint_age_seconds",
    }
    rules = [rule for rule in rules if "record" not in rule]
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
    return subprocess.run(
        [BINARY, "config", "check", *arguments],
        capture_output=True,
        text=True,
        timeout=30,
        env={"PATH": os.environ["PATH"], **environment},
    )


def test_the_systemd_unit_is_valid_and_starts_the_installed_server(tmp_path):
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
        done = subprocess.run(
            ["systemd-analyze", "verify", str(path)], capture_output=True, text=True, timeout=60
        )
        assert (done.returncode, done.stderr) == (0, ""), done.stderr


def unit_settings(name):
    return dict(re.findall(r"^(\w+)=(.*)$", (DEPLOY / f"systemd/{name}.service").read_text(), re.M))


def test_each_unit_has_its_own_user_and_a_restricted_file_system():
    units = [unit_settings(path.stem) for path in (DEPLOY / "systemd").glob("*.service")]
    assert len({unit["User"] for unit in units}) == len(units) == 5
    assert all(unit.get("ProtectSystem") == "strict" and "ProtectHome" in unit for unit in units)


@pytest.mark.parametrize("name", ["quorate-archiver", "quorate-backup"])
def test_the_backup_units_have_the_restrictions_of_a_node(name):
    node = list(unit_settings("quorate").items())
    restrictions = node[node.index(("NoNewPrivileges", "yes")) :]
    assert set(restrictions) - {("WantedBy", "multi-user.target")} <= unit_settings(name).items()


@pytest.mark.parametrize(
    "failing", ["nothing", "backup quorate-*", "backup verify *", "KEEP_DAYS=", "KEEP_DAYS=0"]
)
def test_the_nightly_backup_deletes_old_files_only_after_a_verified_one(tmp_path, failing):
    text = (DEPLOY / "systemd/quorate-backup.service").read_text().replace("\\\n", " ")
    command = re.sub(r"([$%])\1", r"\1", re.search("^ExecStart=(.*)", text, re.M)[1])
    (tmp_path / "quorate").write_text(
        f'#!/bin/sh\ncase "$*" in {failing.replace(" ", "?")}) exit 1; esac\ntouch "${{3:-$2}}"'
    )
    (tmp_path / "quorate").chmod(0o755)
    for name, days in ("quorate-old.qb", 7.5), ("quorate-recent.qb", 6.5), ("manual.qb", 30):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (time.time() - days * 86_400,) * 2)
    variables = dict([unit_settings("quorate-backup")["Environment"].split("=")])
    if failing.startswith("KEEP_DAYS="):
        variables["KEEP_DAYS"] = failing.removeprefix("KEEP_DAYS=")
    variables["PATH"] = f"{tmp_path}:{os.environ['PATH']}"
    done = subprocess.run(shlex.split(command), cwd=tmp_path, env=variables, timeout=60)
    left = {re.sub(r"\d{8}-\d{6}", "new", path.stem) for path in tmp_path.glob("*.qb")}
    assert (done.returncode == 0) == (failing == "nothing") == ("quorate-old" not in left)
    assert {"quorate-recent", "manual"} <= left
    assert ("quorate-new" in left) == (failing != "backup quorate-*")


def test_a_node_gives_its_lines_a_priority_only_in_the_journal(tmp_path):
    with Cluster(tmp_path / "cluster", count=1) as cluster:
        node = cluster.nodes[1]
        node.log.touch()
        log = node.log.stat()
        for inode, info, warning in (log.st_ino + 1, "", ""), (log.st_ino, "<6>", "<4>"):
            node.environment["JOURNAL_STREAM"] = f"{log.st_dev}:{inode}"
            cluster.start()
            redis.Redis(port=node.resp, socket_timeout=60).flushall()
            assert re.search(rf"^{info}\d\S+ info  start ", node.log_text(), re.M)
            assert re.search(rf"^{warning}\d\S+ warn  deleted ", node.log_text(), re.M)
            node.kill()


# ---- containers ---------------------------------------------------------------------------------


def image():
    """Returns the environment variables and exposed ports of the image."""
    text = (DEPLOY / "container/Containerfile").read_text().replace("\\\n", " ")
    variables = dict(
        word.split("=", 1)
        for line in re.findall(r"^ENV (.*)$", text, re.M)
        for word in shlex.split(line)
    )
    ports = {
        int(port) for line in re.findall(r"^EXPOSE (.*)$", text, re.M) for port in line.split()
    }
    return variables, ports


def port_of(variables, listener):
    host, port = variables[f"QUORATE_{listener}_LISTEN"].rsplit(":", 1)
    assert host == "0.0.0.0", listener
    return int(port)


def test_the_container_image_listens_on_the_ports_that_it_exposes(tmp_path):
    variables, ports = image()
    assert ports == {port_of(variables, name) for name in ["HTTP", "RESP", "RAFT"]}
    page = (DEPLOY.parent / "docs/reference/install.md").read_text()
    documented = dict(re.findall(r"-e (QUORATE_\w+)=(\S+)", page))
    done = check({**variables, **documented, "QUORATE_DATA": str(tmp_path)})
    assert done.returncode == 0, done.stderr


def test_the_container_image_does_not_trust_its_network(tmp_path):
    done = check({**image()[0], "QUORATE_DATA": str(tmp_path)})
    assert done.returncode == 2 and "QUORATE_ACCESS_TRUST_NETWORK=true" in done.stderr


def compose():
    return yaml.safe_load((DEPLOY / "compose/compose.yaml").read_text())["services"]


@pytest.mark.parametrize("number", [1, 2, 3])
def test_compose_configures_three_nodes(number, tmp_path):
    service = compose()[f"db{number}"]
    variables = {**image()[0], **service["environment"], "QUORATE_DATA": str(tmp_path)}
    assert variables["QUORATE_NODE"] == str(number)
    assert re.fullmatch(r"on-failure:\d+", service["restart"]), "a wrong one starts for ever"
    done = check(variables)
    assert done.returncode == 0, done.stderr


def test_compose_publishes_ports_only_on_loopback_and_mounts_files_that_exist():
    services = compose().values()
    ports = [port for service in services for port in service.get("ports", [])]
    assert len(ports) == 5 and all(port.startswith("127.0.0.1:") for port in ports)
    for volume in (volume for service in services for volume in service.get("volumes", [])):
        assert volume[0] != "." or (DEPLOY / "compose" / volume.split(":")[0]).exists(), volume


def test_the_deployment_files_and_their_pages_have_the_version_of_the_program():
    version = subprocess.check_output([BINARY, "version"], text=True, timeout=30).split()[1]
    chart = yaml.safe_load((DEPLOY / "helm/quorate/Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (version, version)
    assert compose()["db1"]["image"] == f"localhost/quorate:{version}"
    # The page checker cannot run these commands, because they need a registry or the release files.
    for page in (DEPLOY.parent / "docs").rglob("*.md"):
        named = re.findall(r"\bquorate[-a-z]*[-_:](\d+\.\d+\.\d+)", page.read_text())
        assert set(named) <= {version}, page


def test_the_probes_of_the_chart_allow_time_for_a_busy_node():
    nodes = (DEPLOY / "helm/quorate/templates/nodes.yaml").read_text()
    probes = re.findall(r"^( +)\w+Probe:\n((?:\1 .*\n)+)", nodes, re.M)
    assert len(probes) == 3
    assert all(yaml.safe_load(text).get("timeoutSeconds", 1) >= 5 for _, text in probes)


def test_container_files_set_only_known_environment_variables():
    done = subprocess.run([BINARY, "config", "keys"], capture_output=True, text=True, timeout=30)
    known = {
        "QUORATE_" + key.upper().replace(".", "_")
        for key in re.findall(r"^\| `([a-z0-9._]+)`", done.stdout, re.M)
    }
    files = ["container/Containerfile", "compose/compose.yaml", "helm/quorate/templates/nodes.yaml"]
    named = set(
        re.findall(r"QUORATE_[A-Z0-9_]+", " ".join((DEPLOY / f).read_text() for f in files))
    )
    assert len(named) > 5
    known |= {"QUORATE_NODES", "QUORATE_COMPOSE"}  # for the workers and for HAProxy
    assert not named - known, named - known


@pytest.mark.parametrize("section", ["TLS", "MEMORY"])
def test_a_variable_that_holds_a_whole_section_causes_a_warning(section, tmp_path):
    done = check({f"QUORATE_{section}": '{"key":"value"}', "QUORATE_DATA": str(tmp_path)})
    assert f"QUORATE_{section} is ignored, because it names a whole section" in done.stderr
    assert f"such as QUORATE_{section}_" in done.stderr


def test_the_alert_for_slow_commands_ignores_those_that_block(directory):
    alerts = (DEPLOY / "prometheus/alerts.yaml").read_text()
    ignored = re.compile(re.search(r'command_seconds_bucket{command!~"(.*?)"}', alerts)[1])
    with Cluster(directory, count=1) as cluster:
        client = redis.Redis(port=cluster.start().nodes[1].resp, socket_timeout=60)
        blocking = {name for name, row in client.command().items() if "blocking" in row["flags"]}
    assert "brpop" in blocking and not {name for name in blocking if not ignored.fullmatch(name)}
    assert not any(ignored.fullmatch(name) for name in ("get", "bitop", "xrange", "watch"))
    dashboard = (DEPLOY / "grafana/store.json").read_text()
    assert set(re.findall(r'command!~\\"(.*?)\\"', dashboard)) == {ignored.pattern}
