# SPDX-License-Identifier: Apache-2.0
"""An empty project for any test tool, which runs locally or on workers."""

import os

import pytest

from cluster import Cluster
from runner import Project
from workers import Fleet, nodes_of


@pytest.fixture
def project(tmp_path):
    made = Project(tmp_path / "hidden" / "project")
    made.environment["XDG_CACHE_HOME"] = str(tmp_path / "cache")
    made.folder.mkdir(parents=True)
    return made


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster") / "cluster", 1) as made:
        yield made.start()


@pytest.fixture
def remote(project, node, tmp_path):
    """The project on two workers that do not see its folder."""
    if os.geteuid() != 0:
        pytest.skip("unsupported here: only root can hide a folder from the workers")
    project.environment["QUORATE_NODES"] = nodes_of(node)
    with Fleet(node, tmp_path, 2, "--cpu", "1").hide(tmp_path / "hidden") as project.fleet:
        yield project


@pytest.fixture(params=["project", "remote"])
def anywhere(request):
    return request.getfixturevalue(request.param)
