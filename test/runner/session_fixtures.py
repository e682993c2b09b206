# SPDX-License-Identifier: Apache-2.0
"""A pytest project, which runs locally or on workers."""

import os

import pytest

from cluster import Cluster
from runner import Project
from workers import Fleet, nodes_of


@pytest.fixture
def project(tmp_path):
    made = Project(tmp_path / "hidden" / "project")
    made.write("pytest.ini", "[pytest]\n")
    return made


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster") / "cluster", 1) as made:
        yield made.start()


@pytest.fixture
def remote(project, node, tmp_path):
    """The project on two workers. Its folder is hidden from them if this user can do that."""
    project.environment["QUORATE_NODES"] = nodes_of(node)
    fleet = Fleet(node, tmp_path, 2, "--cpu", "1")
    for worker in fleet.workers:
        worker.command = ["env", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", "QUICK=1", *worker.command]
    with fleet.hide(tmp_path / "hidden") if os.geteuid() == 0 else fleet as project.fleet:
        yield project
