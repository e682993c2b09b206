# SPDX-License-Identifier: Apache-2.0
"""A grant can deny scripts, which keeps its user away from the Lua interpreter."""

import hashlib
import subprocess

import pytest
import redis

from access import ROOT, secured, token_of
from cluster import BINARY, Cluster
from waiting import wait_until

SCRIPT = "return 1"
LIBRARY = (
    "#!lua name=one\n"
    "redis.register_function{function_name='one', callback=function() return 1 end, "
    "flags={'no-writes'}}"
)
DIGEST = hashlib.sha1(SCRIPT.encode()).hexdigest()
COMMANDS = [
    *((name, SCRIPT, 0) for name in ("EVAL", "EVAL_RO")),
    *((name, DIGEST, 0) for name in ("EVALSHA", "EVALSHA_RO")),
    *((name, "one", 0) for name in ("FCALL", "FCALL_RO")),
    ("SCRIPT", "LOAD", SCRIPT),
    ("FUNCTION", "LOAD", "REPLACE", LIBRARY),
    ("FUNCTION", "DUMP"),
    ("ONCE", "id", "EVAL", SCRIPT, 0),
    ("KV.TXN", "THEN", 3, "EVAL", SCRIPT, 0),
]
DECLARATIONS = """
[user.declared]
password = "password"
grants = ["writer"]
deny = ["dangerous", "scripting"]
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    path = tmp_path_factory.mktemp("scripting")
    (path / "declarations").write_text(DECLARATIONS)
    (path / "declarations").chmod(0o600)
    settings = {**secured(path), "declarations": str(path / "declarations")}
    with Cluster(path / "cluster", count=1, settings=settings) as cluster:
        node = cluster.nodes[1]
        node.token = ROOT
        cluster.start()
        wait_until(lambda: " declared " in node.log_text())
        connect(node, ROOT).script_load(SCRIPT)
        connect(node, ROOT).function_load(LIBRARY)
        yield node


def connect(node, password, user=None):
    return redis.Redis(port=node.resp, username=user, password=password, socket_timeout=30)


def assert_scripts_are_denied(client):
    for words in [*COMMANDS, ("FUNCTION", "RESTORE", "x"), ("SCRIPT", "KILL")]:
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.execute_command(*words)
    with pytest.raises(redis.exceptions.NoPermissionError):
        client.pipeline().eval(SCRIPT, 0).execute()
    assert client.get("absent") is None


def test_only_the_denial_keeps_a_token_from_running_or_loading_scripts(node):
    allowed = connect(node, token_of(node, "allowed", "--grant", "writer:kv:"))
    for words in COMMANDS:
        allowed.execute_command(*words)
    token = token_of(node, "denied", "--grant", "writer:kv:", "--deny", "scripting")
    assert_scripts_are_denied(connect(node, token))
    assert connect(node, token).keys() == []
    listed = subprocess.check_output(
        [BINARY, "token", "list", "--token", ROOT, "--node", f"127.0.0.1:{node.http}"], text=True
    )
    assert "scripting" in listed


def test_a_declared_user_can_be_denied_scripts(node):
    assert_scripts_are_denied(connect(node, "password", "declared"))


@pytest.mark.parametrize(
    "rules, shown",
    [
        ("-@all +@read", "-@all +@read"),
        ("+@read +@write", "+@all -@admin -@scripting"),
        ("+@all -@scripting -@dangerous", "+@all -@admin -@scripting -@dangerous"),
        ("+@scripting -@all +@read", "-@all +@read"),
        ("-@all +@read +@scripting", "-@all +@read +@scripting"),
        ("-@scripting +@all", "+@all -@admin"),
    ],
)
def test_acl_rules_allow_scripts_as_in_valkey(node, rules, shown):
    root = connect(node, ROOT)
    for each in (rules, shown):  # the rules that ACL LIST shows must mean the same
        root.execute_command("ACL SETUSER", "ada", "reset", "on", ">password", "~*", *each.split())
        assert any(
            line.startswith("user ada ") and line.endswith(f"&* {shown}")
            for line in root.acl_list()
        )
        client = connect(node, "password", "ada")
        if "+@scripting" in shown or shown == "+@all -@admin":
            assert client.eval_ro(SCRIPT, 0) == 1
        else:
            assert_scripts_are_denied(client)


@pytest.mark.parametrize(
    "rules", ["new on >password ~* +@scripting", "declared resetpass >password +@scripting"]
)
def test_a_rule_for_scripts_that_would_have_no_effect_is_refused(node, rules):
    with pytest.raises(redis.ResponseError, match="must"):
        connect(node, ROOT).execute_command("ACL SETUSER", *rules.split())
