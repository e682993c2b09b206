# SPDX-License-Identifier: Apache-2.0
"""Operates the Helm chart on real kubelets, as docs/guide/kubernetes.md describes it.

./dev verify kubernetes runs this file. Each test continues where the previous one has ended. A
client keeps a ledger, and every acknowledged write must survive all later tests.
"""

import contextlib
import dataclasses
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

import pytest

from containers import eventually, run
from kubernetes_lab import Lab, obstacle
from page_checker import ROOT, Shell, blocks_of
from release_files import ENGINE, PREPARE_QUEUE, packages, use_workers

__all__ = ["packages"]  # imported fixture

pytestmark = [pytest.mark.soak, pytest.mark.skipif(bool(obstacle()), reason=obstacle())]

NODES = "--selector=app.kubernetes.io/component=node"
ROOT_TOKEN = "--token=@/private/root.token"
PAUSE_SECONDS_MAX = 15
GUIDE = list(filter(None, blocks_of((ROOT / "docs/guide/kubernetes.md").read_text())))


class Site:
    """The release `quorate` in the namespace `default`, and a client in the namespace `shop`."""

    def __init__(self, lab, chart):
        self.lab, self.chart, self.kubectl = lab, chart, lab.kubectl
        self.ledgers = {}  # the acknowledged numbers of each list
        self.unused_blocks, self.differences = list(GUIDE), []
        self.home = lab.folder / "home"
        self.home.mkdir()
        shutil.copy(chart, self.home)

    def helm(self, *words):
        return run(*self.lab.command("helm", *words))

    def upgrade(self, *values):
        self.helm(
            "upgrade",
            "quorate",
            self.chart,
            "--reuse-values",
            *(f"--set={value}" for value in values),
        )

    def shell(self, script):
        return run(*self.lab.command("bash", "-eo", "pipefail", "-c", script), cwd=self.lab.folder)

    def follow_guide(self, text, backup="quorate-20270106-075124.qb"):
        """Runs the guide's block that contains this text, and returns its last output. An output
        that differs from the page fails only the last test, so that the others still run."""
        (block,) = (steps for steps in GUIDE if any(text in step.command for step in steps))
        self.unused_blocks = [steps for steps in self.unused_blocks if steps is not block]
        with Shell(self.home, os.environ, self.lab.command()) as shell:
            for step in block:
                command = step.command.replace("registry.example.com", "localhost")
                command = command.replace("quorate-20270106-075124.qb", backup)
                if failure := shell.check(dataclasses.replace(step, command=command)):
                    print(failure)
                    self.differences.append(failure)
            print(*shell.last_output, sep="\n")
            return "\n".join(shell.last_output)

    def quorate(self, *words):
        return self.kubectl("exec", "quorate-0", "--", "quorate", *words, ROOT_TOKEN)

    def members(self):
        status = json.loads(self.quorate("cluster", "status", "--json"))
        return [node for node in status["nodes"] if node["state"] != "removed"]

    def pods(self):
        return self.lab.get("pods", NODES)["items"]

    def wait_for_nodes(self, *numbers):
        """Waits until exactly these nodes are members, and any of them could be stopped."""
        self.kubectl("rollout", "status", "statefulset/quorate", "--timeout=10m")
        eventually(
            lambda: {
                node["id"]: (node["state"], node["ready"], node["may_stop"])
                for node in self.members()
            },
            dict.fromkeys(numbers, ("active", True, True)),
        )

    def start_client(self):
        """The client gets a machine without a node, which no test turns off."""
        folder, used = self.lab.folder / "python", {pod["spec"]["nodeName"] for pod in self.pods()}
        run(
            sys.executable,
            "-m",
            "pip",
            "install",
            "-q",
            "--target",
            folder,
            "celery",
            "redis",
            "async-timeout",
            "packaging",
            "tzdata",  # they need these in our image
            "--constraint",
            ROOT / "test/redis/redis_programs/requirements.txt",
        )
        shutil.copy(pathlib.Path(__file__).with_name("kubernetes_client.py"), folder)
        self.follow_guide("token create shop")
        shutil.copy(self.home / "ca.pem", folder)
        token = (self.home / "shop.token").read_text().strip()
        url = (
            f"rediss://default:{token}@quorate.default.svc:7001"
            "?ssl_cert_reqs=required&ssl_ca_certs=/python/ca.pem"
        )
        image = self.pods()[0]["spec"]["containers"][0]["image"]
        self.kubectl("create", "namespace", "shop")
        eventually(
            lambda: self.lab.create(
                {
                    "apiVersion": "v1",
                    "kind": "Pod",
                    "metadata": {"name": "client", "namespace": "shop"},
                    "spec": {
                        "nodeName": min(self.lab.machines.keys() - used),
                        "shareProcessNamespace": True,
                        "volumes": [{"name": "python", "hostPath": {"path": str(folder)}}],
                        "containers": [
                            {
                                "name": "client",
                                "image": image,
                                "command": ["sleep", "infinity"],
                                "workingDir": "/python",
                                "env": [{"name": "URL", "value": url}],
                                "volumeMounts": [{"name": "python", "mountPath": "/python"}],
                            }
                        ],
                    },
                }
            )
        )
        eventually(lambda: self.ask_client("nodes"))

    def client_command(self, *words):
        return self.lab.command(
            "kubectl",
            "exec",
            "-i",
            "-n",
            "shop",
            "client",
            "--",
            "python3",
            "kubernetes_client.py",
            *words,
        )

    def ask_client(self, *words):
        return json.loads(run(*self.client_command(*words), input=""))

    @contextlib.contextmanager
    def load(self, *words):
        """Runs a command of the client during the block. The ledger is filled afterwards."""
        ledger = {}
        with subprocess.Popen(
            self.client_command(*words), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as client:
            assert client.stdout.readline() == "writing\n"
            yield ledger
            ledger.update(json.loads(client.communicate()[0]))
        print(
            f"\n{' '.join(words)}: {len(ledger['acknowledged'])} acknowledged, "
            f"{len(ledger['errors'])} errors, longest pause {ledger['pause']:.1f} s"
        )

    @contextlib.contextmanager
    def writing(self, key):
        with self.load("write", key) as ledger:
            yield ledger
        self.ledgers[key] = ledger["acknowledged"]
        self.check_ledgers()

    def check_ledgers(self):
        stored = eventually(lambda: self.ask_client("read", *self.ledgers))
        lost = {key: set(numbers) - set(stored[key]) for key, numbers in self.ledgers.items()}
        assert not any(lost.values()), lost


@pytest.fixture(scope="module")
def installed(packages, tmp_path_factory):
    with Lab(tmp_path_factory.mktemp("lab"), packages.glob("quorate-image-*.tar")) as lab:
        lab.start().kubectl(
            "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted"
        )
        made = Site(lab, next(packages.glob("quorate-chart-*.tgz")))
        made.follow_guide("backup.enabled=true")
        made.start_client()
        yield made


@pytest.fixture
def site(installed, request):
    yield installed
    if request.node.failed:
        print(installed.kubectl("get", "pods,pvc,events", "-o", "wide"))
        subprocess.run(
            installed.lab.command("kubectl", "logs", NODES, "--prefix", "--tail=30"), check=False
        )


def test_the_installation_warns_if_the_nodes_get_no_zones(site):
    site.wait_for_nodes(1, 2, 3)
    has_zones = all(node["zone"] for node in site.members())
    assert has_zones != ("does not tell pods their zones" in site.helm("get", "notes", "quorate"))


def test_an_upgrade_restarts_all_pods_and_applies_nested_settings(site):
    authority = site.lab.get("secret/quorate-tls")["data"]["ca.crt"]
    with site.writing("upgrade"):
        site.kubectl("delete", "secret", "quorate-tls")  # renews the certificate
        site.upgrade("podAnnotations.restarted=once", "settings.memory.state_max=1GiB")
        site.wait_for_nodes(1, 2, 3)
        site.kubectl("rollout", "status", "daemonset/quorate-balancer", "--timeout=5m")
    assert site.lab.get("secret/quorate-tls")["data"]["ca.crt"] == authority
    metrics = site.kubectl(
        "exec",
        "quorate-0",
        "--",
        "sh",
        "-c",
        "curl -s --cacert /tls/ca.crt "
        '--oauth2-bearer "$(cat /private/root.token)" '
        "https://localhost:8001/metrics",
    )
    assert float(re.search(r"^quorate_state_max_bytes (\S+)", metrics, re.M)[1]) == 1 << 30


def test_clients_recover_from_a_lost_machine_in_time_and_celery_loses_no_job(site):
    pods = eventually(lambda: site.ask_client("pods", "quorate-0", "quorate-1", "quorate-2"))
    assert len(pods) == 3
    with site.load("jobs", "/data/jobs") as jobs, site.writing("machine") as writes:
        (node,) = site.ask_client("nodes")  # all connections go to one node
        pod = site.lab.get(f"pod/{pods[node]}")
        machine = site.lab.machines[pod["spec"]["nodeName"]]
        machine.power_off()
        site.kubectl(
            "wait", f"node/{machine.name}", "--for=condition=Ready=Unknown", "--timeout=3m"
        )
        (survivor,) = site.ask_client("nodes")
        machine.power_on()
        site.lab.wait_for_machines()
        site.wait_for_nodes(1, 2, 3)
        assert site.ask_client("nodes") == [survivor]  # the open connections are still there
    assert jobs["not_run"] == []
    assert max(writes["pause"], jobs["pause"]) <= PAUSE_SECONDS_MAX


def test_a_node_that_lost_its_volume_is_rebuilt(site):
    volume = site.lab.get("pvc/data-quorate-1")["spec"]["volumeName"]
    with site.writing("volume"):
        site.follow_guide("pvc/data-quorate-1 pod/quorate-1")
        eventually(lambda: site.lab.get("pvc/data-quorate-1")["spec"]["volumeName"] != volume, True)
        site.wait_for_nodes(1, 2, 3)


def commands_in(error):
    """Helm 4 prints the log of a hook in quotes, with escaped line ends."""
    return re.findall(r'kubectl -n [^\\"\n]*', str(error))


def test_helm_refuses_to_stop_members_and_its_advice_works(site):
    with site.writing("shrink"):
        site.upgrade("replicas=5")
        site.wait_for_nodes(1, 2, 3, 4, 5)
        with pytest.raises(AssertionError, match="Refusing replicas=3") as refusal:
            site.helm("rollback", "quorate")
        site.shell(commands_in(refusal.value)[-1])  # cancels the rollback
        with pytest.raises(AssertionError, match="Refusing replicas=3") as refusal:
            site.upgrade("replicas=3")
        assert site.lab.get("statefulset/quorate")["status"]["readyReplicas"] == 5
        site.shell("\n".join(commands_in(refusal.value)[:-1]))
        eventually(lambda: [node["id"] for node in site.members()], [1, 2, 3])
        site.upgrade("replicas=3")
        eventually(lambda: len(site.pods()), 3)
        site.wait_for_nodes(1, 2, 3)


def test_a_cluster_that_has_shrunk_grows_again_with_a_new_number(site):
    with site.writing("grow"):
        site.upgrade("replicas=4")
        advice = eventually(
            lambda: re.search(
                r"node 4, which was removed.*\n.*\n(.*)", site.kubectl("logs", "quorate-3")
            )[1]
        )
        site.shell(advice)
        site.wait_for_nodes(1, 2, 3, 104)
        site.kubectl("delete", "pod", "quorate-3")  # the volume keeps its number
        site.wait_for_nodes(1, 2, 3, 104)


def test_the_volume_size_of_new_pods_can_be_raised(site):
    """The volumes of the lab cannot be expanded, so this leaves out the patch of the claims."""
    pods = {pod["metadata"]["uid"] for pod in site.pods()}
    site.follow_guide("--cascade=orphan")
    site.wait_for_nodes(1, 2, 3, 104)
    assert {pod["metadata"]["uid"] for pod in site.pods()} == pods


def test_the_restore_job_brings_a_backup_into_a_new_cluster(site):
    site.follow_guide("cronjob/quorate-backup")
    site.follow_guide("helm uninstall")
    site.wait_for_nodes(1, 2, 3, 4)
    newest = re.search(r"quorate-[\d-]+\.qb", site.follow_guide("job list-backups"))[0]
    site.follow_guide("FILE=", newest)
    site.check_ledgers()


def test_the_survivor_of_a_lost_majority_has_the_data(site):
    site.quorate("cluster", "delete-node", "4")  # with three nodes, each has all the data
    eventually(lambda: [node["id"] for node in site.members()], [1, 2, 3])
    site.upgrade("replicas=3")
    site.wait_for_nodes(1, 2, 3)
    site.kubectl(
        "delete",
        "--wait=false",
        "pvc/data-quorate-0",
        "pvc/data-quorate-1",
        "pod/quorate-0",
        "pod/quorate-1",
    )
    site.kubectl("wait", "pod/quorate-2", "--for=condition=Ready=False", "--timeout=3m")
    site.follow_guide("--survivor")
    site.follow_guide("helm uninstall")
    site.follow_guide("restore - ")
    site.check_ledgers()


@pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")
def test_the_workers_run_a_task_and_a_stream_job(site):
    site.follow_guide("token create workers")
    site.upgrade(
        "taskWorkers.replicas=1",
        "streamWorkers.args={--python,python3}",
        "streamWorkers.replicas=1",
        "streamWorkers.tokenSecret=quorate-workers",
    )
    site.kubectl("rollout", "status", "deployment/quorate-task-workers", "--timeout=5m")
    eventually(
        lambda: len(
            site.lab.get("pods", "--selector=app.kubernetes.io/component=task-worker")["items"]
        ),
        1,
    )
    site.quorate(*PREPARE_QUEUE.split())

    def shell(script, **options):
        return site.kubectl(
            "exec",
            "-i",
            "deployment/quorate-task-workers",
            "--",
            "sh",
            "-ec",
            script,
            **{"input": "", **options},
        )

    use_workers(shell)
    assert shell("ls /tls") == "ca.crt\n"


def test_the_guide_shows_the_real_output_of_every_command(site):
    assert (site.differences, site.unused_blocks) == ([], [])
