# SPDX-License-Identifier: Apache-2.0
"""Checks the release files, and runs them with systemd, Compose and Helm.

QUORATE_PACKAGES names a directory that ./dev package has written. Without it, they are built.
"""

import base64
import contextlib
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import urllib.parse
import urllib.request

import pytest
import redis
import yaml

import kafka_server
from containers import Podman, eventually, require, run
from crashes import check_crash_report
from guide import check_kafka_examples
from kubernetes_lab import obstacle
from network import Network, inside
from release_files import ENGINE, PREPARE_QUEUE, ROOT, STREAM_JOB, use_workers
from release_files import packages

__all__ = ["packages"]  # imported fixture

MACHINE = "localhost/machine"
ASK_FOR_READINESS = "curl", "-sf", "--cacert", "/tls/ca.crt", "https://localhost:8001/readyz"


@pytest.mark.soak
def test_the_checksum_file_covers_all_packages(packages):
    lines = run("sha256sum", "--check", "SHA256SUMS", cwd=packages).splitlines()
    assert len(lines) == len(list(packages.iterdir())) - 1 == (10 if ENGINE.exists() else 9)


@pytest.mark.soak
def test_the_debian_package_contains_a_working_server_and_its_units(packages, tmp_path):
    package = next(packages.glob("quorate_*.deb"))
    assert "libssl3" in run("dpkg-deb", "--field", package, "Depends")
    run("dpkg-deb", "--extract", package, tmp_path)
    version = run("dpkg-deb", "--field", package, "Version").strip()
    assert run(tmp_path / "usr/bin/quorate", "--version") == f"quorate {version}\n"
    for name in (
        "lib/systemd/system/quorate.service",
        "lib/systemd/system/quorate-worker.service",
        "lib/systemd/system/quorate-archiver.service",
        "lib/systemd/system/quorate-backup.timer",
        "usr/bin/quorate-bench",
        "usr/share/doc/quorate/deploy/haproxy/haproxy.cfg",
        "usr/share/bash-completion/completions/quorate",
    ):
        assert (tmp_path / name).stat().st_size > 0, name
    documents = tmp_path / "usr/share/doc/quorate"
    linked = re.findall(r"\]\(([\w./-]+\.md)", (documents / "README.md").read_text())
    assert linked and [page for page in linked if not (documents / page).exists()] == []


@pytest.mark.soak
@pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")
def test_the_package_of_the_stream_engine_brings_its_libraries(packages, tmp_path):
    package = next(packages.glob("quorate-stream_*.deb"))
    run("dpkg-deb", "--extract", package, tmp_path)
    (tmp_path / "job.sql").write_text("SELECT 6 * 7 AS answer")
    done = run(
        tmp_path / "usr/bin/quorate-stream",
        "run",
        tmp_path / "job.sql",
        env={"PATH": os.environ["PATH"]},
    )
    assert done == '{"answer":42}\n'
    libraries = run("ldd", tmp_path / "usr/bin/quorate-stream")
    assert f"{tmp_path}/usr/lib/quorate/libduckdb.so" in libraries.replace("/bin/../", "/")


@pytest.mark.soak
@pytest.mark.parametrize("suite", ["bookworm", "trixie"], ids=["debian-12", "debian-13"])
def test_every_packaged_program_starts_on_a_clean_system(packages, suite, tmp_path):
    """The system has only the libraries that the packages declare, and no compiler."""
    (tmp_path / "check").write_text("""
        apt-get install -y --no-install-recommends /root/*.deb >&2
        tar -xf /root/*.tar.gz --strip-components=1 -C /root
        for program in /root/quorate /usr/bin/quorate*; do $program --help >/dev/null; done
        [ -e /usr/bin/quorate-stream ] || exit 0
        # DuckDB uses the C++ library of the system, and its exceptions must reach the program.
        echo "SELECT 'none'::INTEGER" >/root/job.sql
        quorate stream run /root/job.sql 2>&1 | grep "Could not convert string 'none'"
        """)
    files = [*packages.glob("*.deb"), *packages.glob("quorate-*-linux-*.tar.gz")]
    run(
        "mmdebstrap",
        "--variant=apt",
        *(f"--customize-hook=copy-in {file} /root" for file in [*files, tmp_path / "check"]),
        '--customize-hook=chroot "$1" sh -ex /root/check',
        suite,
        "/dev/null",
    )


@pytest.mark.soak
def test_the_embedded_example_builds_against_the_cpp_library_alone(packages, tmp_path):
    run(
        "tar",
        "-xf",
        next(packages.glob("quorate-cpp-*.tar.gz")),
        "--strip-components=1",
        "-C",
        tmp_path,
    )
    flags = run("pkg-config", "--cflags", "--libs", tmp_path / "lib/pkgconfig/quorate.pc").split()
    run("c++", "-std=c++23", "share/doc/quorate-cpp/embedded_shop.cc", *flags, cwd=tmp_path)
    assert "new checkout for ada" in run(tmp_path / "a.out", cwd=tmp_path)


def missing_hardening(program):
    """Returns the hardening features that a program lacks.

    Debian's static Lua brings __stack_chk_fail and some fortified functions even into an unhardened
    server. So this looks at the recorded compiler options, and at a function that only we call.
    """
    text = run(
        "readelf",
        "--wide",
        "--program-headers",
        "--dynamic",
        "--dyn-syms",
        "--string-dump=.GCC.command.line",
        program,
    )
    patterns = {
        "PIE": r"\(FLAGS_1\).* PIE",
        "RELRO": "GNU_RELRO",
        "BIND_NOW": "BIND_NOW",
        "non-executable stack": r"GNU_STACK.* RW ",
        "relative library path": r"(?s)\A(?!.*path: \[([^]]*:)?/)",
        "stack protector": r"GNU C.* -fstack-protector-strong(?!.*-fno-stack-protector)",
    }
    # The static server imports no symbols, but it is linked from the objects of the dynamic one.
    if "(NEEDED)" in text:
        patterns["fortify"] = "UND __snprintf_chk"
    return [name for name, pattern in patterns.items() if not re.search(pattern, text)]


@pytest.mark.soak
@pytest.mark.skipif(
    not os.environ.get("QUORATE_PACKAGES"),
    reason="only ./dev package hardens the programs; set QUORATE_PACKAGES",
)
def test_every_packaged_program_is_hardened(packages, tmp_path):
    for package in packages.glob("*.deb"):
        run("dpkg-deb", "--extract", package, tmp_path)
    run(
        "tar",
        "-xf",
        next(packages.glob("quorate-*-linux-*.tar.gz")),
        "--strip-components=1",
        "-C",
        tmp_path,
    )
    missing = {
        str(program.relative_to(tmp_path)): missing_hardening(program)
        for program in [tmp_path / "quorate", *tmp_path.glob("usr/bin/*")]
    }
    assert len(missing) == 4 and not any(missing.values()), str(missing)


@pytest.mark.parametrize(
    "option, missing",
    [
        ("-pie", []),
        ("-static-pie", []),
        ("-no-pie", ["PIE"]),
        ("-Wl,-z,norelro", ["RELRO"]),
        ("-Wl,-z,lazy", ["BIND_NOW"]),
        ("-Wl,-z,execstack", ["non-executable stack"]),
        ("-Wl,-rpath,$ORIGIN/../lib", []),
        ("-Wl,-rpath,$ORIGIN:/opt/gcc/lib", ["relative library path"]),
        ("-fno-stack-protector", ["stack protector"]),
        ("-U_FORTIFY_SOURCE", ["fortify"]),
    ],
)
def test_the_build_options_pass_the_hardening_check(option, missing, tmp_path):
    block = re.search(
        r"^if\(QUORATE_HARDEN\)(.*?)^endif",
        (ROOT / "cmake/compiler.cmake").read_text(),
        re.M | re.S,
    )[1]
    options = " ".join(re.findall(r"_options\((.*?)\)", block, re.S)).split()
    run(
        "gcc",
        "-Og",
        "-s",
        "-static-libgcc",
        *options,
        option,
        "-o",
        tmp_path / "program",
        "-xc",
        "-",
        input="""
        #include <stdio.h>
        int main(void) { char text[16]; snprintf(text, 16, "%d", getchar()); return puts(text); }
        """,
    )
    assert missing_hardening(tmp_path / "program") == missing


@pytest.mark.soak
def test_the_list_of_dependencies_has_versions_and_licences(packages):
    text = next(packages.glob("quorate-dependencies-*.md")).read_text()
    for name in (
        "GCC runtime libraries",
        "OpenSSL",
        "Boost",
        "Lua",
        "librdkafka",
        "DuckDB",
        "preact",
    ):
        assert re.search(rf"^\| {name} \| \d\S+ \| [A-Z]", text, re.M), name
    assert re.search(r"^\| python \| 3\.15\.", text, re.M)


@pytest.mark.soak
def test_the_cyclonedx_list_names_each_dependency_as_its_advisories_do(packages):
    document = json.loads(next(packages.glob("quorate-dependencies-*.cdx.json")).read_text())
    found = {each["name"]: each for each in document["components"]}
    assert document["bomFormat"] == "CycloneDX" and found["debian"]["type"] == "operating-system"
    for name, source in ("libssl-dev", "openssl"), ("libc6", "glibc"), ("haproxy", "haproxy"):
        assert f"&upstream={source}%40" in found[name]["purl"], name
    assert found["preact"]["purl"].startswith("pkg:npm/preact@")
    assert all(found[name]["cpe"] for name in ("duckdb", "python"))


@pytest.mark.soak
def test_the_packaged_programs_report_a_crash_with_the_names_of_their_functions(packages, tmp_path):
    for package in packages.glob("*.deb"):
        run("dpkg-deb", "--extract", package, tmp_path)
    tarball = next(packages.glob("quorate-*-linux-*.tar.gz"))
    run("tar", "-xf", tarball, "--strip-components=1", "-C", tmp_path)
    for program in ("quorate", "usr/bin/quorate"):
        check_crash_report([tmp_path / program, "config", "check"], tmp_path)
    if ENGINE.exists():
        check_crash_report([tmp_path / "usr/bin/quorate-stream", "run"], tmp_path)


@pytest.mark.soak
def test_the_tarball_server_runs_without_shared_libraries(packages, tmp_path):
    run(
        "tar",
        "-xf",
        next(packages.glob("quorate-*-linux-*.tar.gz")),
        "--strip-components=1",
        "-C",
        tmp_path,
    )
    run("unshare", f"--root={tmp_path}", "/quorate-bench", "--version")
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/hosts").write_text("".join(f"{Network.host(n)} db{n}\n" for n in (1, 2, 3)))
    # Without an override, a static glibc would obey this file and never read /etc/hosts.
    (tmp_path / "etc/nsswitch.conf").write_text("hosts: resolve\n")
    with Network(3) as network, contextlib.ExitStack() as stack:

        def program(number):
            return [
                "nsenter",
                f"--net=/run/netns/{network.namespace(number)}",
                "unshare",
                f"--root={tmp_path}",
                "/quorate",
            ]

        run(*program(1), "init", "db1", "db2", "db3", "--dir", "/made")
        for number in (1, 2, 3):
            own = f"/made/node-{number}"
            stack.callback(
                stack.enter_context(
                    subprocess.Popen(
                        [
                            *program(number),
                            "server",
                            "--config",
                            f"{own}/quorate.conf",
                            "--data",
                            f"{own}/data",
                            "--tls-directory",
                            own,
                            "--storage-segment-bytes",
                            "1MiB",
                            "--access-root-token-file",
                            f"{own}/root.token",
                        ]
                    )
                ).kill
            )
        client = ["--tls-authority", "/made/ca.pem", "--token", "@/made/root.token", "--node"]
        eventually(lambda: run(*program(1), "kv", "put", "greeting", "hello", *client, "db2:8001"))
        eventually(lambda: run(*program(1), "kv", "get", "greeting", *client, "db3:8001"), "hello")


@pytest.mark.soak
def test_the_wheel_of_the_python_client_installs_and_imports(packages, tmp_path):
    wheel = next(packages.glob("quorate_client-*.whl"))
    run(sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", tmp_path, wheel)
    program = "import quorate, quorate.aio; print(quorate.__version__)"
    assert run(sys.executable, "-c", program, cwd=tmp_path) == f"{wheel.name.split('-')[1]}\n"
    assert (tmp_path / "quorate/py.typed").exists()


def test_a_wheel_built_in_the_tree_leaves_nothing_untracked(tmp_path):
    tree = tmp_path / "tree"
    shutil.copytree(ROOT / "clients/python", tree / "clients/python")
    shutil.copy(ROOT / ".gitignore", tree)
    run("git", "init", "-q", tree)
    run("git", "-C", tree, "add", ".")
    run(
        sys.executable,
        "-m",
        "pip",
        "wheel",
        "-q",
        "--no-deps",
        "--no-build-isolation",
        "clients/python",
        cwd=tree,
    )
    assert list(tree.glob("*.whl"))
    assert run("git", "-C", tree, "ls-files", "--others", "--exclude-standard") == ""


@pytest.mark.soak
def test_the_source_archive_contains_the_build_files(packages):
    (archive,) = (path for path in packages.glob("quorate-*.tar.gz") if path.name.count("-") == 1)
    with tarfile.open(archive) as sources:
        assert archive.name.replace(".tar.gz", "/CMakeLists.txt") in sources.getnames()


# ---- containers ---------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def images(packages, tmp_path_factory):
    """Podman with the image of the release, and a minimal Debian that has systemd but no Python."""
    root = tmp_path_factory.mktemp("machine") / "root.tar"
    with Podman() as made:
        made("load", "-i", next(packages.glob("quorate-image-*.tar")))
        made.image = made("images", "--format", "{{.Repository}}:{{.Tag}}").strip()
        suite = re.search("^VERSION_CODENAME=(.*)", open("/etc/os-release").read(), re.M)[1]
        run(
            "mmdebstrap",
            "--variant=apt",
            "--include=systemd,haproxy,prometheus",
            *(f"--customize-hook=copy-in {package} /root" for package in packages.glob("*.deb")),
            '--customize-hook=chroot "$1" sh -c '
            '"apt-get install -y --no-install-recommends /root/*.deb"',
            '--customize-hook=chroot "$1" systemctl disable haproxy prometheus',
            suite,
            root,
        )
        made("import", root, MACHINE)
        root.unlink()
        yield made


@pytest.fixture
def podman(images, request):
    yield images
    if request.node.failed:
        images.print_logs()
    images.remove_containers()


@pytest.mark.soak
@pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")
@pytest.mark.parametrize("python", ["python3", "/usr/bin/python3"])
def test_the_image_runs_a_job_of_the_client_with_the_current_python(podman, python):
    program = """
import ssl, sys
from quorate import aio, streams
assert ssl.create_default_context().get_ca_certs()
def version(row):
    return {"version": "{}.{}".format(*sys.version_info)}
job = streams.Job("job")
numbers = job.source("numbers", {"n": int}, connector="generator", rows=1, values="n")
print(numbers.map(version, {"version": str}).collect()[0]["version"])
"""
    script = f"cat >/tmp/job.py; {python} /tmp/job.py"
    options = ["--rm", "-i", "--network=none", "--entrypoint", "sh"]
    printed = podman("run", *options, podman.image, "-ec", script, input=program)
    assert printed == (ROOT / ".python-version").read_text()


def on_network(network, number, hosts):
    """Returns the options that put a container into a namespace, where host N has address N."""
    return [
        f"--network=ns:/run/netns/{network.namespace(number)}",
        *(f"--add-host={host}:{network.host(at)}" for at, host in enumerate(hosts, 1)),
    ]


@pytest.mark.soak
def test_the_production_guide_works_with_systemd_and_haproxy(podman, tmp_path):
    hosts = ["db1", "db2", "db3", "balancer"]

    def on(host, script):
        return podman("exec", "-w", "/root", host, "sh", "-ec", script).strip()

    def copy(path, host, target):
        podman("cp", f"balancer:/root/{path}", tmp_path / "copied")
        podman("cp", tmp_path / "copied", f"{host}:{target}")
        run("rm", "-r", tmp_path / "copied")

    def operator(command):
        return on("balancer", f". quorate-cluster/client.env; {command}")

    def pid(host):
        return int(on(host, "systemctl show --value -p MainPID quorate"))

    with Network(4) as network, inside(network.namespace(4)):
        for number, host in enumerate(hosts, 1):
            # The units need SYS_ADMIN for their mount namespaces, and nsenter needs SYS_PTRACE.
            podman(
                "run",
                "-d",
                "--name",
                host,
                "--systemd=always",
                "--cap-add=SYS_ADMIN,SYS_PTRACE",
                *on_network(network, number, hosts),
                MACHINE,
                "/lib/systemd/systemd",
            )
        url = on("balancer", f"quorate init db1 db2 db3 --hosts {network.host(4)}")
        for number, host in enumerate(hosts[:3], 1):
            copy(f"quorate-cluster/node-{number}", host, f"/root/node-{number}")
            eventually(lambda host=host: on(host, "systemctl is-active multi-user.target"))
            on(host, f"node-{number}/install")
        eventually(lambda: operator("quorate cluster status"))
        podman("cp", "balancer:/root/quorate-cluster/ca.pem", tmp_path)
        check_haproxy(lambda script: on("balancer", script), network, url, tmp_path / "ca.pem")

        before = pid("db1")
        on("db1", "systemctl reload quorate")
        eventually(lambda: on("db1", "journalctl -u quorate | grep -c 'reload certificate='"), "1")
        operator("quorate certs node 1 --hosts db1,balancer --dir quorate-cluster")
        for name in ("node-1.pem", "node-1.key"):
            copy(f"quorate-cluster/{name}", "db1", f"/root/{name}")
        on("db1", "cp node-1.pem node-1.key /etc/quorate")
        eventually(lambda: on("db1", "journalctl -u quorate | grep -c 'reload certificate='"), "2")
        assert pid("db1") == before
        on("db1", "systemctl restart quorate")
        killed = pid("db2")
        on("db2", f"kill -KILL {killed}")
        eventually(lambda: pid("db2") not in (0, killed), True)
        for host in ("db1", "db2"):
            eventually(
                lambda host=host: operator(f"quorate kv get greeting --node {host}:8001"), "hello"
            )

        token = operator("quorate token create worker --grant writer")
        check_worker_unit(lambda script: on("db3", script), operator, token)
        check_stream_worker_unit(lambda script: on("db3", script), operator, token)
        for host in ("balancer", "db2"):
            check_archiver_unit(lambda script, host=host: on(host, script), operator)
        check_backup_timer(lambda script: on("balancer", script))
        check_warning_of_the_package(lambda script: on("balancer", script))
        check_journal(lambda script: on("db3", script))
        check_purge(lambda script: on("db3", script))


def check_haproxy(machine, network, url, authority):
    machine(
        "cp quorate-cluster/ca.pem /etc/haproxy/quorate-ca.pem\n"
        "cp /usr/share/doc/quorate/deploy/haproxy/haproxy.cfg /etc/haproxy\n"
        "systemctl start haproxy"
    )
    client = redis.Redis.from_url(
        url.replace("db1", network.host(4)), socket_timeout=10, ssl_ca_certs=str(authority)
    )
    eventually(lambda: client.set("greeting", "hello"))
    for number in (1, 2, 3):  # one of them has the client's connection
        network.isolate(number)
        eventually(lambda: client.get("greeting"), b"hello")
        network.heal()
    client.close()


def check_worker_unit(machine, operator, token):
    machine(
        "install -m 644 node-3/ca.pem /etc/quorate-ca.pem\n"
        f"printf '%s\\n' QUORATE_NODES=db1:8001,db2:8001 QUORATE_TOKEN={token} "
        "QUORATE_TLS_AUTHORITY=/etc/quorate-ca.pem >/etc/quorate/worker.env\n"
        "systemctl enable --now quorate-worker"
    )
    assert operator("cd /; timeout 120 quorate exec -- id -un") == "quorate-worker"
    machine("install -d -o quorate-worker /srv/results")
    write = "cd /; timeout 120 quorate exec -- sh -c 'touch /srv/results/a && echo yes || echo no'"
    assert operator(write) == "no"
    machine(
        "mkdir /etc/systemd/system/quorate-worker.service.d; cd /etc/systemd/system/*worker*.d\n"
        "printf '[Service]\\nReadWritePaths=/srv/results\\n' >override.conf\n"
        "systemctl daemon-reload; systemctl restart quorate-worker"
    )
    assert operator(write) == "yes"


def check_archiver_unit(machine, operator):
    """The files and the archive are as the guide and the unit of 0.4.0 have left them."""
    token = operator(f"quorate token create archiver-{machine('hostname')} --grant admin")
    machine(
        "[ -e /etc/quorate/ca.pem ] || install -m 644 quorate-cluster/ca.pem /etc/quorate\n"
        "printf '%s\\n' QUORATE_NODES=db1:8001 QUORATE_TLS_AUTHORITY=/etc/quorate/ca.pem "
        f"QUORATE_TOKEN={token} | install -m 600 /dev/stdin /etc/quorate/archiver.env\n"
        "install -d -m 700 -o quorate -g quorate /var/lib/quorate-archive\n"
        "systemctl enable --now quorate-archiver"
    )
    eventually(lambda: machine("quorate backup verify /var/lib/quorate-archive"))
    pid = machine("systemctl show --value -p MainPID quorate-archiver")
    assert machine(f"stat -c %U /proc/{pid}") == "quorate-archiver"
    assert machine(f"nsenter --target {pid} --mount ls /etc/quorate") == "ca.pem"


def check_backup_timer(machine):
    folder = "/var/lib/quorate-backup"
    machine(
        "cp -p /etc/quorate/archiver.env /etc/quorate/backup.env\n"
        "systemctl enable --now quorate-backup.timer; systemctl start quorate-backup"
    )
    assert "03:00:00" in machine("systemctl list-timers quorate-backup.timer")
    assert "intact" in machine(f"quorate backup verify {folder}/quorate-20*.qb")
    machine(
        f"rm {folder}/*; touch -d '8 days ago' {folder}/quorate-old.qb\n"
        "echo QUORATE_TOKEN=wrong >>/etc/quorate/backup.env; ! systemctl start quorate-backup"
    )
    assert machine(f"ls {folder}") == "quorate-old.qb"
    machine("sed -i '$d' /etc/quorate/backup.env; systemctl start quorate-backup")
    assert re.fullmatch(r"quorate-\d{8}-\d{6}\.qb", machine(f"ls {folder}"))


def check_journal(machine):
    warnings = machine("journalctl -u quorate -p warning")
    assert " warn  " in warnings and " info  " not in warnings
    machine("echo 'nonsense = 1' >>/etc/quorate/quorate.conf")
    machine("! quorate config check /etc/quorate/quorate.conf && systemctl restart quorate")
    eventually(lambda: machine("systemctl show --value -p ActiveState quorate"), "failed")
    assert "nonsense" in machine("journalctl -u quorate -p err")


def check_purge(machine):
    """The stream engine has been removed, and its settings are still there."""
    machine("touch /etc/quorate/notes; dpkg --remove quorate")
    assert "root.token" in machine("ls /etc/quorate")
    assert "The data in /var/lib/quorate was kept" in machine("dpkg --purge quorate")
    assert machine("ls /etc/quorate").split() == ["ca.pem", "notes", "stream-worker.env"]
    assert "Kept in /etc/quorate: notes\n" in machine("dpkg --purge quorate-stream; echo end")
    assert machine("ls /var/lib/quorate")


def check_warning_of_the_package(machine):
    reinstall = "dpkg --install /root/quorate_*.deb 2>&1"
    machine("""printf '[resp]\\nlisten = "0.0.0.0:7001"\\n' >/etc/quorate/quorate.conf""")
    assert "QUORATE_ACCESS_TRUST_NETWORK=true" in machine(reinstall)
    machine(
        "mkdir /etc/systemd/system/quorate.service.d; cd /etc/systemd/system/quorate.service.d\n"
        "printf '[Service]\\nEnvironment=QUORATE_ACCESS_TRUST_NETWORK=true\\n' >override.conf"
    )
    assert "TRUST_NETWORK" not in machine(reinstall)
    machine(
        "cd /etc/systemd/system/quorate.service.d\n"
        "printf '[Service]\\nEnvironmentFile=-/etc/default/quorate\\n' >override.conf"
    )
    assert "QUORATE_ACCESS_TRUST_NETWORK=true" in machine(reinstall)
    machine("""echo 'QUORATE_ACCESS_TRUST_NETWORK="true"' >/etc/default/quorate""")
    assert "TRUST_NETWORK" not in machine(reinstall)


def check_stream_worker_unit(machine, operator, token):
    unit, settings = "quorate-stream-worker", "/etc/quorate/stream-worker.env"
    machine(
        f"printf '%s\\n' 'OPTIONS=\"--cluster db1:7001,db2:7001\"' QUORATE_TOKEN={token} "
        f"QUORATE_TLS_AUTHORITY=/etc/quorate-ca.pem >{settings}"
    )
    operator(f"quorate {PREPARE_QUEUE}")
    without_python = STREAM_JOB.split("$$;")[1].replace("twice(amount)", "amount")
    operator(f"echo {shlex.quote(without_python)} >totals.sql; quorate stream submit totals.sql")
    for total, action in enumerate(["enable --now", "restart", "kill --signal=KILL"], 1):
        machine(f"systemctl {action} {unit}")
        operator("""quorate queue produce orders '{"customer":"ada","amount":1}'""")
        eventually(lambda: operator("quorate kv get totals:ada"), str(total))
    pid = machine(f"systemctl show --value -p MainPID {unit}")
    assert machine(f"stat -c %U /proc/{pid}") == "quorate-stream"
    machine(f"echo OPTIONS=--nonsense >{settings}; systemctl restart {unit}")
    eventually(lambda: machine(f"systemctl show --value -p ActiveState {unit}"), "failed")
    machine("dpkg --remove quorate-stream")
    assert unit not in machine("ls /etc/systemd/system/multi-user.target.wants")


def dashboard_queries():
    return [
        target["expr"]
        for path in (ROOT / "deploy/grafana").glob("*.json")
        for panel in json.loads(path.read_text())["panels"]
        for target in panel["targets"]
    ]


@contextlib.contextmanager
def composed(podman, folder, profile, stand_ins):
    """Yields the command of Compose. `stand_ins` overrides the services with public images."""
    require("docker-compose")
    (folder / "stand-ins.yaml").write_text(json.dumps({"services": stand_ins}))
    socket = f"unix://{podman.folder}/api"
    compose = [
        "env",
        f"DOCKER_HOST={socket}",
        "docker-compose",
        "--profile",
        profile,
        "-f",
        ROOT / "deploy/compose/compose.yaml",
        "-f",
        folder / "stand-ins.yaml",
    ]
    # Podman creates its bridge and firewall rules in this namespace, and not on the host.
    with Network(1) as network, inside(network.namespace(1)), contextlib.ExitStack() as stack:
        # The bridge's MAC address can change when a container joins. Unless the change is
        # announced, the earlier containers lose their DNS server until their ARP entries expire.
        pathlib.Path("/proc/sys/net/ipv4/conf/all/arp_notify").write_text("1")
        stack.callback(
            stack.enter_context(
                subprocess.Popen([*podman.command, "system", "service", "--time=0", socket])
            ).terminate
        )
        eventually(lambda: run(*compose, "ps"))
        stack.callback(run, *compose, "down", "--timeout", "0", "--volumes")
        stack.callback(podman.print_logs)
        yield compose


@pytest.mark.soak
def test_compose_serves_one_address_while_each_node_is_killed(podman, tmp_path):
    """Debian's HAProxy and Prometheus stand in for their images.

    Grafana is not started, but each query of its dashboards must return a series.
    """
    stand_ins = {
        "load-balancer": {
            "image": MACHINE,
            "command": ["haproxy", "-f", "/usr/local/etc/haproxy/haproxy.cfg"],
        },
        "prometheus": {"image": MACHINE, "command": ["prometheus"]},
    }

    def shell(script, **options):
        return run(*compose, "exec", "-T", "task-worker", "sh", "-ec", script, **options)

    def prometheus(query):
        query = urllib.parse.quote(query.replace("$job", "quorate"))
        with urllib.request.urlopen(f"http://127.0.0.1:9090/api/v1/query?query={query}") as got:
            return json.load(got)["data"]["result"][0]["value"][1]

    with composed(podman, tmp_path, "monitoring", stand_ins) as compose:
        run(
            *compose,
            "up",
            "--detach",
            "db1",
            "db2",
            "db3",
            "load-balancer",
            "task-worker",
            "stream-worker",
            "prometheus",
        )
        client = redis.Redis("127.0.0.1", 7001, socket_timeout=10)
        eventually(lambda: client.set("greeting", "hello"))
        use_workers(shell)
        assert (
            shell("""python3 -c 'import quorate
print(quorate.Client(["load-balancer:8001"]).get("greeting").text)'""")
            == "hello\n"
        )
        shell("quorate kv put a b; quorate kv get absent || quorate backup /tmp/backup")
        for query in dashboard_queries():
            if "quorate_node_retries_total" not in query:  # exists only after a failure
                eventually(lambda query=query: prometheus(query))
        for node in ("db1", "db2", "db3"):
            eventually(lambda: prometheus("sum(quorate_node_ready)"), "3")
            run(*compose, "stop", "--timeout", "0", node)
            eventually(lambda node=node: client.set(node, "was killed"))
            eventually(lambda: prometheus("sum(up)"), "2")
            run(*compose, "start", node)
        eventually(lambda: client.mget("db1", "db2", "db3"), [b"was killed"] * 3)


@pytest.mark.soak
def test_compose_runs_the_kafka_examples(podman, tmp_path):
    """Our broker stands in for the image, and gets its settings from the variables as that does."""
    require("java", "mvn")
    services = yaml.safe_load((ROOT / "deploy/compose/compose.yaml").read_text())["services"]
    (tmp_path / "server.properties").write_text(
        "".join(
            f"{name.removeprefix('KAFKA_').lower().replace('_', '.')}={value}\n"
            for name, value in services["kafka"]["environment"].items()
        )
    )
    java = pathlib.Path(shutil.which("java")).resolve()
    start = f"{java} -cp '{kafka_server.jars()}/*'"
    mounted = [java.parents[1], *pathlib.Path("/etc").glob("java*"), kafka_server.jars(), tmp_path]
    stand_in = {
        "image": MACHINE,
        "working_dir": str(tmp_path),
        "volumes": [f"{path}:{path}:ro" for path in mounted],
        "command": [
            "sh",
            "-ec",
            f"""
                    {start} kafka.tools.StorageTool format -t {kafka_server.CLUSTER_ID} \\
                      -c server.properties
                    exec {start} kafka.Kafka server.properties""",
        ],
    }
    with composed(podman, tmp_path, "kafka", {"kafka": stand_in}) as compose:
        run(*compose, "up", "--detach", "stream-worker", "kafka")
        eventually(
            lambda: run(*compose, "exec", "-T", "kafka", "bash", "-c", ": </dev/tcp/kafka/19092")
        )
        check_kafka_examples(
            lambda script: run(
                *compose,
                "run",
                "-T",
                "--rm",
                "-v",
                f"{ROOT}/examples:/data/examples:ro",
                "-e",
                "BROKERS=kafka:19092",
                "-e",
                "NODES=db1:8001",
                "--entrypoint",
                "sh",
                "stream-worker",
                "-ec",
                script,
            )
        )


# ---- Kubernetes ---------------------------------------------------------------------------------


@contextlib.contextmanager
def api_server(folder):
    """Runs etcd and kube-apiserver in the current network namespace, and yields a kubeconfig."""
    run("openssl", "genrsa", "-out", folder / "accounts.key", "2048")
    (folder / "tokens").write_text("secret,admin,1,system:masters\n")
    config = folder / "kubeconfig"
    config.write_text(
        json.dumps(
            {
                "apiVersion": "v1",
                "kind": "Config",
                "current-context": "test",
                "clusters": [
                    {
                        "name": "test",
                        "cluster": {
                            "server": "https://127.0.0.1:6443",
                            "insecure-skip-tls-verify": True,
                        },
                    }
                ],
                "users": [{"name": "test", "user": {"token": "secret"}}],
                "contexts": [
                    {
                        "name": "test",
                        "context": {"cluster": "test", "user": "test", "namespace": "shop"},
                    }
                ],
            }
        )
    )
    config.chmod(0o600)
    commands = [
        ["etcd", "--unsafe-no-fsync"],
        [
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--cert-dir=certs",
            "--token-auth-file=tokens",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-account-key-file=accounts.key",
            f"--advertise-address={Network.host(1)}",
            "--service-account-signing-key-file=accounts.key",
            "--service-cluster-ip-range=10.96.0.0/24",
        ],
    ]
    with open(folder / "log", "w") as log, contextlib.ExitStack() as stack:
        for command in commands:
            process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)
            stack.callback(stack.enter_context(process).kill)
        eventually(lambda: run("kubectl", "--kubeconfig", config, "get", "--raw", "/readyz"))
        yield config


class Kubelet:
    """Runs the pod templates of the API server with Podman, as far as the chart needs it. This is
    for hosts on which kubernetes_lab.py cannot run."""

    HOSTS = [*(f"quorate-{n}.quorate-nodes.shop.svc" for n in range(4)), "tasks", "streams", "job"]

    def __init__(self, podman, network, folder, config):
        self.podman, self.network, self.folder = podman, network, folder
        self.kubectl = [
            "kubectl",
            "--kubeconfig",
            config,
            "--cache-dir",
            folder / "cache",
            "--warnings-as-errors",
        ]

    def get(self, name):
        return json.loads(run(*self.kubectl, "get", name, "-o", "json"))

    def secret(self, name):
        return {
            key: base64.b64decode(value).decode()
            for key, value in self.get(f"secret/{name}")["data"].items()
        }

    def mount(self, name, volume):
        path = self.folder / name / volume["name"]
        path.mkdir(parents=True, exist_ok=True)
        if source := volume.get("secret"):
            chosen = [item["key"] for item in source.get("items", [])]
            for key, value in self.secret(source["secretName"]).items():
                if key in chosen or not chosen:
                    (path / key).write_text(value)
        os.chown(path, 0, 700)
        path.chmod(0o2775)
        return path

    def value(self, name, variable):
        source = variable.get("valueFrom", {})
        if reference := source.get("secretKeyRef"):
            return self.secret(reference["name"])[reference["key"]]
        if reference := source.get("configMapKeyRef"):
            return self.get(f"configmap/{reference['name']}")["data"][reference["key"]]
        if field := source.get("fieldRef"):
            return f"machine-of-{name}" if field["fieldPath"] == "spec.nodeName" else ""
        return variable["value"]

    def start(self, number, template, *options):
        name, pod = self.HOSTS[number - 1].split(".")[0], template["spec"]
        (container,) = pod["containers"]
        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        words = [f"--env={each['name']}={self.value(name, each)}" for each in container["env"]]
        for each in container["volumeMounts"]:
            path = self.mount(name, volumes.get(each["name"], each))
            words.append(f"--volume={path}:{each['mountPath']}" + ":ro" * ("readOnly" in each))
        return self.podman(
            "run",
            *options,
            "--replace",
            "--name",
            name,
            "--hostname",
            name,
            "--read-only",
            "--read-only-tmpfs=false",
            "--cap-drop=ALL",
            "--security-opt=no-new-privileges",
            "--user={runAsUser}:{runAsGroup}".format(**pod["securityContext"]),
            *words,
            *on_network(self.network, number, self.HOSTS),
            "--entrypoint",
            json.dumps(container["command"]),
            container["image"],
            *container["args"],
        )


@pytest.mark.soak
@pytest.mark.skipif(not obstacle(), reason="test_kubernetes.py can use real kubelets here")
def test_kubernetes_accepts_the_helm_chart_and_its_pods_serve_requests(podman, packages, tmp_path):
    require("helm", "kubectl", "kube-apiserver", "etcd", "openssl")
    with Network(7) as network, inside(network.namespace(1)), api_server(tmp_path) as config:
        kubelet = Kubelet(podman, network, tmp_path, config)

        def helm(*settings):
            run(
                "helm",
                "--kubeconfig",
                config,
                "upgrade",
                "--install",
                "--reuse-values",
                "quorate",
                next(packages.glob("quorate-chart-*.tgz")),
                *(f"--set={each}" for each in settings),
                env={**os.environ, "HOME": str(tmp_path)},
            )

        def on_node(command):
            return podman(
                "exec", "quorate-0", "sh", "-c", f"quorate {command} --token @/private/root.token"
            )

        run(*kubelet.kubectl, "create", "namespace", "shop")
        helm("image.repository=localhost/quorate", r"settings.storage\.segment_bytes=1MiB")
        secrets = [kubelet.secret(name) for name in ("quorate-tls", "quorate-root")]
        for number in (1, 2, 3):
            kubelet.start(number, kubelet.get("statefulset/quorate")["spec"]["template"], "-d")
        token = eventually(lambda: on_node("token create workers --grant writer")).strip()
        run(
            *kubelet.kubectl,
            "create",
            "secret",
            "generic",
            "workers",
            f"--from-literal=token={token}",
        )

        helm(
            "replicas=4",
            "backup.enabled=true",
            "streamWorkers.args={--python,python3}",
            *(
                f"{kind}Workers.{each}"
                for kind in ("task", "stream")
                for each in ("replicas=1", "tokenSecret=workers")
            ),
        )
        assert [kubelet.secret(name) for name in ("quorate-tls", "quorate-root")] == secrets
        node, tasks, streams, backup = pod_templates(kubelet)
        hook = node["spec"]["containers"][0]["lifecycle"]["preStop"]
        podman("exec", "quorate-0", *hook["exec"]["command"])
        check_pod_security(kubelet, [node, tasks, streams, backup])
        for number, template in ((4, node), (5, tasks), (6, streams)):
            kubelet.start(number, template, "-d")
        eventually(lambda: on_node(PREPARE_QUEUE))
        use_workers(
            lambda script, **options: podman("exec", "-i", "tasks", "sh", "-ec", script, **options)
        )
        assert podman("exec", "tasks", "ls", "/tls") == "ca.crt\n"
        eventually(lambda: podman("exec", "quorate-3", *ASK_FOR_READINESS))
        kubelet.start(7, backup)
        assert len(list((tmp_path / "job/backup").glob("quorate-*.qb"))) == 1

        check_renewed_certificate(kubelet, helm, secrets[0])
        podman("stop", "quorate-0")
        kubelet.start(1, node, "-d")
        eventually(lambda: on_node("kv get totals:ada"), "8")


def pod_templates(kubelet):
    node, tasks, streams = (
        kubelet.get(name)["spec"]["template"]
        for name in (
            "statefulset/quorate",
            "deployment/quorate-task-workers",
            "deployment/quorate-stream-workers",
        )
    )
    backup = kubelet.get("cronjob/quorate-backup")["spec"]["jobTemplate"]["spec"]["template"]
    return node, tasks, streams, backup


def check_renewed_certificate(kubelet, helm, previous):
    run(*kubelet.kubectl, "delete", "secret", "quorate-tls")
    helm()
    renewed = kubelet.secret("quorate-tls")
    assert renewed["ca.crt"] == previous["ca.crt"]
    assert renewed["tls.crt"] != previous["tls.crt"]


def check_pod_security(kubelet, templates):
    """The API server must admit each pod under the strictest Pod Security Standard."""
    run(
        *kubelet.kubectl,
        "label",
        "namespace",
        "shop",
        "pod-security.kubernetes.io/enforce=restricted",
    )
    run(*kubelet.kubectl, "create", "serviceaccount", "default")
    for template in templates:
        volumes = {
            "data": {"name": "data", "emptyDir": {}},  # a StatefulSet adds this one
            **{each["name"]: each for each in template["spec"]["volumes"]},
        }
        pod = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "pod"},
            "spec": {**template["spec"], "volumes": list(volumes.values())},
        }
        run(*kubelet.kubectl, "create", "--dry-run=server", "-f", "-", input=json.dumps(pod))
