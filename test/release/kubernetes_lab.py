# SPDX-License-Identifier: Apache-2.0
"""A Kubernetes cluster of several machines on one host, which needs no image registry.

A machine is a set of namespaces with its own containerd, kubelet and kube-proxy. The control plane
and CoreDNS have a further network namespace. Nothing has a route to the host or beyond it.
"""

import contextlib
import hashlib
import io
import itertools
import json
import os
import pathlib
import shutil
import subprocess
import tarfile

from containers import eventually, run
from network import Network, inside

MACHINES = 5
VOLUMES_PER_MACHINE = 10
CONTROL = MACHINES + 1  # the number of the control plane's namespace
CONTROL_HOST = Network.host(CONTROL)
CGROUPS = pathlib.Path("/sys/fs/cgroup")
CNI_PLUGINS = pathlib.Path("/usr/lib/cni")
PROGRAMS = (
    "catatonit",
    "containerd",
    "coredns",
    "etcd",
    "helm",
    "iptables",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-proxy",
    "kube-scheduler",
    "kubectl",
    "kubelet",
    "openssl",
    "runc",
    CNI_PLUGINS / "ptp",
)
ENDS_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"]
CONTROL_PLANE = [
    "etcd --unsafe-no-fsync",
    "kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=certs --token-auth-file=tokens "
    "--service-account-issuer=https://kubernetes.default.svc --service-account-key-file=key.pem "
    f"--service-account-signing-key-file=key.pem --advertise-address={CONTROL_HOST} "
    "--service-cluster-ip-range=10.96.0.0/24 --kubelet-preferred-address-types=InternalIP",
]
API_CLIENTS = [
    "kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 "
    "--service-account-private-key-file=key.pem --root-ca-file=certs/apiserver.crt "
    "--flex-volume-plugin-dir=plugins",
    "kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0",
    "coredns",
]
# Like that of kubeadm, this configuration lets a name keep its former address for 30 s.
COREFILE = """
cluster.local {
    kubernetes {
        kubeconfig kubeconfig
        ttl 30
    }
    cache 30
}
. {
    template ANY ANY {
        rcode NXDOMAIN
    }
}
"""
CONTAINERD = f"""
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{bin_dir = "{CNI_PLUGINS}", conf_dir = "/var/lib/networks"}}
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [CONTROL_HOST],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "cgroupDriver": "cgroupfs",
    "failCgroupV1": False,
    "failSwapOn": False,
    "oomScoreAdj": 0,
    "protectKernelDefaults": True,
    "volumePluginDir": "/var/lib/volume-plugins",
    # The disk and the memory are those of the host, whose use must not evict pods or images.
    "enforceNodeAllocatable": [],
    "evictionHard": {"memory.available": "0%"},
    "imageGCHighThresholdPercent": 100,
}


def obstacle():
    """Returns why the lab cannot run here, or ""."""
    if os.geteuid() != 0:
        return "only root can run kubelets"
    if not (CGROUPS / "memory").is_dir():
        return "the lab needs cgroup v1"
    if missing := [str(name) for name in PROGRAMS if not shutil.which(name)]:
        return f"{', '.join(missing)} must be installed, as ./dev verify kubernetes does"
    return ""


class Machine:
    def __init__(self, number, folder, network):
        self.number, self.name, self.network = number, f"m{number}", network
        self.folder = folder / self.name
        self.process = None
        # They are below the cgroups of this process, so its limits apply to the machine.
        lines = pathlib.Path("/proc/self/cgroup").read_text().splitlines()
        self.cgroups = [
            CGROUPS / f"{name.removeprefix('name=')}{path}" / network.namespace(number)
            for _, name, path in (line.split(":", 2) for line in lines)
            if name
        ]
        (self.folder / "lib/networks").mkdir(parents=True)
        (self.folder / "lib/networks/pods.conflist").write_text(
            json.dumps(
                {
                    "cniVersion": "0.4.0",
                    "name": "pods",
                    "plugins": [
                        {
                            "type": "ptp",
                            "ipam": {
                                "type": "host-local",
                                "subnet": self.pod_subnet,
                                "routes": [{"dst": "0.0.0.0/0"}],
                            },
                        }
                    ],
                }
            )
        )
        (self.folder / "containerd.toml").write_text(CONTAINERD)
        (self.folder / "kubelet.json").write_text(json.dumps(KUBELET))

    @property
    def pod_subnet(self):
        return f"10.244.{self.number}.0/24"

    def power_on(self):
        for cgroup in self.cgroups:
            cgroup.mkdir()
            for name in ("cpuset.cpus", "cpuset.mems"):
                if (cgroup / name).exists():
                    (cgroup / name).write_text((cgroup.parent / name).read_text())
        self.network.heal()
        command = [
            *ENDS_WITH_PARENT,
            "unshare",
            "--mount",
            "--pid",
            "--uts",
            "--ipc",
            "--cgroup",
            "--kill-child",
            "--mount-proc",
            pathlib.Path(__file__).with_name("kubernetes_machine.sh"),
            self.name,
            self.network.host(self.number),
            f"zone-{self.number % 3}",
        ]
        with inside(self.network.namespace(self.number)), open(self.folder / "out", "a") as log:
            self.process = subprocess.Popen(
                command,
                cwd=self.folder,
                env={"PATH": os.environ["PATH"]},
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                preexec_fn=self._enter_cgroups,
            )

    def power_off(self):
        """The network goes first, so that no peer learns that its connections are closed."""
        self.network.isolate(self.number)
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        eventually(self._remove_cgroups)  # fails until all processes have ended

    def _enter_cgroups(self):
        for cgroup in self.cgroups:
            (cgroup / "cgroup.procs").write_text("0")

    def _remove_cgroups(self):
        for cgroup in self.cgroups:
            for path, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(path)


class Lab(contextlib.ExitStack):
    """A context manager. `images` are the archives that every machine has loaded."""

    def __init__(self, folder, images):
        super().__init__()
        self.folder, self.network, self.machines = folder, Network(CONTROL), {}
        (folder / "images").mkdir()
        write_pause_image(folder / "images/pause.tar")
        for image in images:
            shutil.copy(image, folder / "images")

    def start(self):
        self.enter_context(self.network)
        for number in range(1, MACHINES + 1):
            machine = Machine(number, self.folder, self.network)
            self.machines[machine.name] = machine
        self._add_routes()
        self._start_control_plane()
        for machine in self.machines.values():
            self.callback(machine.power_off)
            machine.power_on()
        self._add_volumes()
        self.wait_for_machines()
        return self

    def command(self, *words):
        """Returns the words that run kubectl or helm against this cluster."""
        return [
            "nsenter",
            f"--net=/run/netns/{self.network.namespace(CONTROL)}",
            "env",
            f"HOME={self.folder}",
            f"KUBECONFIG={self.folder}/kubeconfig",
            *map(str, words),
        ]

    def kubectl(self, *words, **options):
        return run(*self.command("kubectl", *words), **options)

    def get(self, *words):
        return json.loads(self.kubectl("get", *words, "-o", "json"))

    def create(self, *objects):
        self.kubectl(
            "create",
            "-f",
            "-",
            input=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}),
        )

    def wait_for_machines(self):
        eventually(
            lambda: self.kubectl(
                "wait",
                "--for=condition=Ready",
                "--timeout=60s",
                *(f"node/{name}" for name in self.machines),
            )
        )

    def _add_routes(self):
        for source, target in itertools.product(range(1, CONTROL + 1), self.machines.values()):
            if source != target.number:
                self._add_route(source, target.pod_subnet, target.number)
        for machine in self.machines.values():
            self._add_route(machine.number, "default", CONTROL)  # for the addresses of services
            with inside(self.network.namespace(machine.number)):
                pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")

    def _add_route(self, source, destination, gateway):
        run(
            "ip",
            "-n",
            self.network.namespace(source),
            "route",
            "add",
            destination,
            "via",
            self.network.host(gateway),
        )

    def _start_control_plane(self):
        run("openssl", "genrsa", "-out", self.folder / "key.pem", "2048")
        (self.folder / "tokens").write_text("secret,admin,1,system:masters\n")
        (self.folder / "Corefile").write_text(COREFILE)
        (self.folder / "kubeconfig").touch(0o600)
        (self.folder / "kubeconfig").write_text(
            json.dumps(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "current-context": "lab",
                    "clusters": [
                        {
                            "name": "lab",
                            "cluster": {
                                "server": f"https://{CONTROL_HOST}:6443",
                                "insecure-skip-tls-verify": True,
                            },
                        }
                    ],
                    "users": [{"name": "lab", "user": {"token": "secret"}}],
                    "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab"}}],
                }
            )
        )
        for command in CONTROL_PLANE:
            self._start_daemon(command.split())
        eventually(lambda: self.kubectl("get", "--raw", "/readyz"))
        for command in API_CLIENTS:
            self._start_daemon(command.split())

    def _start_daemon(self, words):
        with open(self.folder / f"{words[0]}.log", "w") as log:
            process = subprocess.Popen(
                [*ENDS_WITH_PARENT, *self.command(*words)],
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self.callback(self.enter_context(process).kill)

    def _add_volumes(self):
        """As in most clouds, a claim is bound only when its first pod is scheduled."""
        objects = [
            {
                "apiVersion": "storage.k8s.io/v1",
                "kind": "StorageClass",
                "provisioner": "kubernetes.io/no-provisioner",
                "volumeBindingMode": "WaitForFirstConsumer",
                "metadata": {
                    "name": "local",
                    "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
                },
            }
        ]
        numbers = range(VOLUMES_PER_MACHINE)
        for machine, number in itertools.product(self.machines.values(), numbers):
            (path := machine.folder / f"volume-{number}").mkdir()
            term = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine.name]}
            objects.append(
                {
                    "apiVersion": "v1",
                    "kind": "PersistentVolume",
                    "metadata": {"name": f"{machine.name}-{number}"},
                    "spec": {
                        "capacity": {"storage": "100Gi"},
                        "accessModes": ["ReadWriteOnce"],
                        "storageClassName": "local",
                        "local": {"path": str(path)},
                        "nodeAffinity": {
                            "required": {"nodeSelectorTerms": [{"matchExpressions": [term]}]}
                        },
                    },
                }
            )
        self.create(*objects)


def write_pause_image(path):
    """The first process of each pod comes from this image. catatonit needs no library."""
    layer = archive_of({"pause": pathlib.Path(shutil.which("catatonit")).read_bytes()})
    config = {
        "os": "linux",
        "architecture": run("dpkg", "--print-architecture").strip(),
        "config": {"Entrypoint": ["/pause", "-P"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [
        {"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": ["localhost/pause:1"]}
    ]
    path.write_bytes(
        archive_of(
            {
                "layer.tar": layer,
                "config.json": json.dumps(config).encode(),
                "manifest.json": json.dumps(manifest).encode(),
            }
        )
    )


def archive_of(files):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
