# SPDX-License-Identifier: Apache-2.0
"""Checks the contents of the release files. tools/package_test runs them on a minimal Debian."""
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tarfile

import pytest

from cluster import BINARY

ROOT = pathlib.Path(__file__).resolve().parents[2]
ENGINE = pathlib.Path(BINARY).with_name("quorate-stream")


def run(*command, **options):
    return subprocess.run(list(map(str, command)), check=True, text=True, timeout=300,
                          stdout=subprocess.PIPE, **options).stdout


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    made = tmp_path_factory.mktemp("packages")
    run(ROOT / "tools/package", BINARY, made, env={**os.environ, "PYTHON": sys.executable})
    return made


@pytest.mark.soak
def test_the_checksums_are_those_of_all_files(packages):
    lines = run("sha256sum", "--check", "SHA256SUMS", cwd=packages).splitlines()
    assert len(lines) == len(list(packages.iterdir())) - 1 == (4 if ENGINE.exists() else 3)


@pytest.mark.soak
def test_the_debian_package(packages, tmp_path):
    package = next(packages.glob("quorate_*.deb"))
    assert "libssl3" in run("dpkg-deb", "--field", package, "Depends")
    run("dpkg-deb", "--extract", package, tmp_path)
    version = run("dpkg-deb", "--field", package, "Version").strip()
    assert run(tmp_path / "usr/bin/quorate", "--version") == f"quorate {version}\n"
    for name in ("lib/systemd/system/quorate.service", "lib/systemd/system/quorate-worker.service",
                 "usr/bin/quorate-bench",
                 "usr/share/doc/quorate/examples/quorate.conf",
                 "usr/share/bash-completion/completions/quorate"):
        assert (tmp_path / name).stat().st_size > 0, name


@pytest.mark.soak
@pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")
def test_the_package_of_the_stream_engine_brings_its_libraries(packages, tmp_path):
    package = next(packages.glob("quorate-stream_*.deb"))
    run("dpkg-deb", "--extract", package, tmp_path)
    (tmp_path / "job.sql").write_text("SELECT 6 * 7 AS answer")
    done = run(tmp_path / "usr/bin/quorate-stream", "run", tmp_path / "job.sql",
               env={"PATH": os.environ["PATH"]})
    assert done == '{"answer":42}\n'
    libraries = run("ldd", tmp_path / "usr/bin/quorate-stream")
    assert f"{tmp_path}/usr/lib/quorate/libduckdb.so" in libraries.replace("/bin/../", "/")


@pytest.mark.soak
@pytest.mark.skipif(not ENGINE.exists(), reason="run ./dev build stream")
def test_the_container_file_has_the_programs_and_libraries_of_the_packages(packages):
    words = set(re.split(r"[\s/]+", (ROOT / "deploy/container/Containerfile").read_text()))
    for package in packages.glob("*.deb"):
        files = re.findall(r"usr/(?:bin|lib/quorate)/(\S+)", run("dpkg-deb", "--contents", package))
        libraries = re.findall(r"\b\S*lib[^\s,]+", run("dpkg-deb", "--field", package, "Depends"))
        assert files and libraries
        assert {*files, *libraries} - words <= {"libc6", "libgcc-s1"}  # every Debian has these


@pytest.mark.soak
def test_the_wheel_of_the_python_client(packages, tmp_path):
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
    run(sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation",
        "clients/python", cwd=tree)
    assert list(tree.glob("*.whl"))
    assert run("git", "-C", tree, "ls-files", "--others", "--exclude-standard") == ""


@pytest.mark.soak
def test_the_sources(packages):
    archive = next(packages.glob("quorate-*.tar.gz"))
    with tarfile.open(archive) as sources:
        assert archive.name.replace(".tar.gz", "/CMakeLists.txt") in sources.getnames()
