# SPDX-License-Identifier: Apache-2.0
"""The formats text and raw in files and queues. test_stream_messages.py has them in Kafka."""

import json
import subprocess

import pytest
import redis

from cluster import Cluster
from stream_engine import ENGINE, NEEDS_ENGINE, rows, run

pytestmark = NEEDS_ENGINE


def table(name, column, form, more=""):
    return (
        f"CREATE TABLE {name} ({column}) "
        f"WITH (connector = 'file', path = '{name}', format = '{form}'{more});"
    )


def test_each_line_of_a_text_file_is_a_row(tmp_path):
    (tmp_path / "a").write_bytes('\ufeffa, "b"\r\n\nnull\n'.encode() + b"\xff\n" + "é\\".encode())
    done = run(
        tmp_path,
        table("a", "line VARCHAR, size AS (len(line))", "text", ", on_error = 'skip'")
        + table("b", "line VARCHAR", "text")
        + "INSERT INTO b SELECT size || line FROM a; SELECT place, line FROM a_skipped",
    )
    assert rows(done) == [("a:4", r"\xFF")]
    assert (tmp_path / "b").read_text() == '6a, "b"\n0\n4null\n2é\\\n'


def test_the_lines_of_a_raw_file_keep_all_their_bytes(tmp_path):
    content = b"\xef\xbb\xbf\r\n\n" + bytes(range(256)) + b"\\x41\n"
    (tmp_path / "a").write_bytes(content)
    done = run(
        tmp_path,
        table("a", "v BLOB", "raw")
        + table("b", "v BLOB", "raw")
        + "INSERT INTO b FROM a; SELECT list(octet_length(v)) FROM a",
    )
    assert rows(done) == [([4, 0, 10, 249],)]
    assert (tmp_path / "b").read_bytes() == content


@pytest.mark.parametrize(
    "script, error",
    [
        (table("a", "v BLOB", "text") + "FROM a", "one column, of the type VARCHAR"),
        (
            table("b", "v BLOB, w BLOB", "raw") + "INSERT INTO b VALUES ('', '')",
            "exactly one column",
        ),
        (
            table("b", "v VARCHAR", "text") + "INSERT INTO b VALUES (e'a\\nb')",
            "contains a line break",
        ),
        (table("b", "v VARCHAR", "text") + "INSERT INTO b VALUES (NULL)", "NULL cannot be written"),
        (table("b", "v VARCHAR", "text", ", rotate = '1 hour'"), "rotate cannot be combined"),
        (
            table("b", "v VARCHAR", "text")
            + "CREATE TABLE s (v VARCHAR) WITH (connector = 'stdin');"
            "INSERT INTO b SELECT max(v) FROM s",
            "this query emits updates",
        ),
        (table("a", "v VARCHAR", "text") + "FROM a", "a:1: the line is not UTF-8.*\n +\\\\xFF"),
        (table("a", "v VARCHAR", "json") + "FROM a", "a:1: (.|\n)*\n +\\\\xFF"),
    ],
)
def test_a_value_or_table_that_does_not_fit_the_format_is_refused(tmp_path, script, error):
    (tmp_path / "a").write_bytes(b"\xff\n")
    done = run(tmp_path, script)
    with pytest.raises(AssertionError, match=error):
        rows(done)


def test_the_messages_of_queues_keep_all_their_bytes(tmp_path, directory):
    bodies = [bytes(range(256)), b"", "two\nlines é".encode()]
    (tmp_path / "job.sql").write_text("""
        CREATE TABLE given (v BLOB, k AS (_key)) WITH (connector = 'queue', format = 'raw');
        CREATE TABLE lines (v VARCHAR) WITH (connector = 'queue', format = 'text');
        CREATE TABLE copies (v BLOB) WITH (connector = 'queue', format = 'raw');
        CREATE TABLE texts (v VARCHAR) WITH (connector = 'queue', format = 'text');
        INSERT INTO copies SELECT v FROM given LIMIT 3;
        INSERT INTO texts SELECT upper(v) FROM lines LIMIT 2;
        SELECT hex(k) AS k FROM given WHERE k IS NOT NULL LIMIT 1;""")
    with Cluster(directory, count=1) as cluster:
        port = cluster.start().nodes[1].resp
        with redis.Redis(port=port, protocol=3) as client:
            for body in bodies:
                client.execute_command(
                    "QUEUE.PRODUCE", "given", body, *([] if body else ["KEY", "é\\x41"])
                )
            for body in bodies[1:]:
                client.execute_command("QUEUE.PRODUCE", "lines", body)
            printed = subprocess.check_output(
                [
                    ENGINE,
                    "run",
                    "--cluster",
                    f"127.0.0.1:{port}",
                    "--checkpoints",
                    "state",
                    "job.sql",
                ],
                cwd=tmp_path,
                timeout=120,
            )
            found = [
                [
                    message[b"body"]
                    for message in client.execute_command("QUEUE.CONSUME", queue, "COUNT", 10)
                ]
                for queue in ("copies", "texts")
            ]
    assert found == [bodies, [b"", "TWO\nLINES É".encode()]]
    assert json.loads(printed) == {"k": "C3A95C783431"}
