# SPDX-License-Identifier: Apache-2.0
"""Small jobs over generated rows, for the tests of query plans."""

import subprocess

from stream_engine import ENGINE, current_rows


def table(values="n, epoch_ms(n * 1000)", rows=20, options="rows_per_second = 200"):
    """At this rate each row is a batch of its own, so that time advances between them."""
    return (
        f"CREATE TABLE a (n BIGINT, t TIMESTAMP) WITH (connector = 'generator', rows = {rows}, "
        f"watermark = 't', values = '{values}', {options});\n"
    )


def engine(directory, script, *words):
    (directory / "job.sql").write_text(script)
    return subprocess.run(
        [ENGINE, *words, "job.sql"],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def run(directory, script, *options):
    done = engine(directory, script, "run", *options)
    assert done.returncode == 0, done.stderr
    return sorted(current_rows(done.stdout.splitlines()).elements())


FIVE = "tumble(a, t, INTERVAL 5 SECOND)"
HOP = "hop(a, t, INTERVAL 10 SECOND, INTERVAL {} SECOND)"
