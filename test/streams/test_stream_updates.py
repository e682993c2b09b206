# SPDX-License-Identifier: Apache-2.0
"""Updating results: how they reach their sinks, when their state expires, and what is rejected."""

import collections
import contextlib
import json
import pathlib
import random
import re
import subprocess

import pytest
import redis

from cluster import Cluster
from stream_cluster import Workers, kill_one, produce, status, submit
from stream_engine import ENGINE, NEEDS_ENGINE, current_rows
from stream_plans import FIVE, HOP, engine, run, table
from waiting import wait_until

pytestmark = NEEDS_ENGINE

ORDERS = (
    "CREATE TABLE orders (who VARCHAR, n BIGINT, t TIMESTAMP) "
    "WITH (connector = 'stdin', timestamps = 's', watermark = 't'{});\n"
)


@contextlib.contextmanager
def conversation(directory, script):
    """Yields a function that sends orders, and returns a given number of output lines."""
    (directory / "job.sql").write_text(script)
    with subprocess.Popen(
        ["timeout", "120", ENGINE, "run", "job.sql"],
        cwd=directory,
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as job:

        def send(lines, *orders):
            job.stdin.write(
                "".join(json.dumps(dict(zip(["who", "n", "t"], one))) + "\n" for one in orders)
            )
            job.stdin.flush()
            return [job.stdout.readline().strip() for _ in range(lines)]

        yield send
        job.stdin.close()
        assert job.stdout.read() == ""
    assert job.returncode == 0


def test_a_change_log_retracts_a_row_before_it_writes_the_new_one(tmp_path):
    with conversation(
        tmp_path, ORDERS.format("") + "SELECT who, max(n) AS n FROM orders GROUP BY who"
    ) as send:
        assert send(1, ("a", 1)) == ['{"who":"a","n":1}']
        assert send(2, ("a", 5)) == ['{"who":"a","n":1,"_deleted":true}', '{"who":"a","n":5}']
        assert send(1, ("a", 2), ("b", 3)) == ['{"who":"b","n":3}']


def test_a_table_with_a_key_gets_upserts_and_deletions(tmp_path):
    with conversation(
        tmp_path,
        ORDERS.format("")
        + """
            CREATE TABLE small (who VARCHAR PRIMARY KEY, n BIGINT)
              WITH (connector = 'stdout', format = 'csv');
            INSERT INTO small SELECT who, sum(n) FROM orders GROUP BY who
              HAVING sum(n) < 9""",
    ) as send:
        assert send(2, ("a", 1)) == ["who,n,_deleted", "a,1,false"]
        assert send(1, ("a", 5)) == ["a,6,false"]
        assert send(1, ("a", 5)) == ["a,6,true"]


def test_a_retraction_repeats_the_original_value_of_the_now_function(tmp_path):
    with conversation(
        tmp_path, ORDERS.format("") + "SELECT sum(n), now() FROM orders GROUP BY who"
    ) as send:
        lines = send(1, ("a", 1)) + send(2, ("a", 2))
    assert [row[0] for row in current_rows(lines)] == [3]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT who, sum(DISTINCT n) AS n FROM orders GROUP BY who",
        "SELECT who, (median(n) * count(*))::BIGINT AS n FROM orders GROUP BY who",
        "SELECT who, n FROM orders QUALIFY row_number() OVER (PARTITION BY who ORDER BY t) "
        "= count(*) OVER (PARTITION BY who)",
        "SELECT who, n FROM orders QUALIFY row_number() OVER (PARTITION BY who ORDER BY -n) = 1",
        "SELECT who, o.n FROM orders o LEFT JOIN (FROM orders WHERE n < 0) USING (who)",
    ],
)
def test_an_idle_key_is_deleted_after_its_ttl_and_its_aggregate_resets(tmp_path, query):
    with conversation(tmp_path, ORDERS.format(", state_ttl = '10 seconds'") + query) as send:
        assert send(1, ("a", 1, 0)) == ['{"who":"a","n":1}']
        assert send(1, ("b", 2, 9)) == ['{"who":"b","n":2}']
        assert send(2, ("c", 3, 15)) == ['{"who":"a","n":1,"_deleted":true}', '{"who":"c","n":3}']
        assert send(1, ("a", 1, 16)) == ['{"who":"a","n":1}']


def test_a_duplicate_is_forgotten_after_its_ttl(tmp_path):
    with conversation(
        tmp_path,
        ORDERS.format(", state_ttl = '10 seconds'") + "SELECT DISTINCT ON (who) who, n FROM orders",
    ) as send:
        assert send(1, ("a", 1, 0)) == ['{"who":"a","n":1}']
        assert send(1, ("a", 2, 1), ("b", 3, 5)) == ['{"who":"b","n":3}']
        assert send(1, ("c", 4, 30)) == ['{"who":"c","n":4}']
        assert send(1, ("a", 5, 31), ("c", 6, 31)) == ['{"who":"a","n":5}']


def test_a_subquery_counts_a_row_once_when_its_key_comes_back_after_the_ttl(tmp_path):
    with conversation(
        tmp_path,
        ORDERS.format(", state_ttl = '10 seconds'")
        + """
            SELECT n, (SELECT count(*) FROM orders y WHERE y.who = x.who AND y.n = 0) AS zeros
            FROM orders x WHERE n > 0""",
    ) as send:
        assert send(1, ("a", 0, 0), ("a", 1, 0)) == ['{"n":1,"zeros":1}']
        assert send(2, ("a", 0, 8))[1] == '{"n":1,"zeros":2}'
        assert send(2, ("a", 0, 16))[1] == '{"n":1,"zeros":3}'
        assert send(1, ("a", 2, 17)) == ['{"n":2,"zeros":3}']


def test_an_unmatched_row_is_written_when_its_join_interval_ends(tmp_path):
    with conversation(
        tmp_path,
        ORDERS.format("")
        + """
            SELECT who, p.n FROM (FROM orders WHERE n = 0) o LEFT JOIN
              (SELECT who AS payer, n, t FROM orders WHERE n > 0) p
              ON who = payer AND p.t BETWEEN o.t AND o.t + INTERVAL 10 SECOND""",
    ) as send:
        assert send(1, ("a", 0, 0), ("b", 0, 1), ("a", 7, 10)) == ['{"who":"a","n":7}']
        assert send(1, ("c", 1, 12)) == ['{"who":"b","n":null}']
        assert send(0, ("b", 8, 5)) == []  # late


def test_values_of_all_types_round_trip_through_the_state(tmp_path):
    values = (
        "[n, NULL], {'a': n || ' is a long enough text', 'b': [{'c': n}], 'd': NULL::INT}, "
        "MAP {n: 'x'}, [n, 1]::BIGINT[2], n / 3, n::DECIMAL(30, 2), to_days(n::INT), "
        "n::HUGEINT << 70, union_value(u := n), CASE WHEN n > 1 THEN {'e': [n]} END, "
        "('\\x00\\xFF' || n)::BLOB, n > 1, NULL, 'b'::ENUM('a', 'b'), -0.0::DOUBLE"
    )
    query = f"FROM (SELECT n, {values} FROM a) ORDER BY n % 4, n DESC LIMIT 6"
    # On a slow machine, all rows of a fast source arrive in one batch, and none is retracted.
    runs = (
        engine(tmp_path, table(options=f"rows_per_second = {rate}") + query, "run")
        for rate in (0, 200, 20, 2)
    )
    complete = next(runs)
    live = next((run for run in runs if "_deleted" in run.stdout), complete)
    assert "_deleted" in live.stdout and "_deleted" not in complete.stdout, live.stderr
    rows = collections.Counter()
    for line in live.stdout.splitlines():
        rows[line.replace(',"_deleted":true', "")] += -1 if "_deleted" in line else 1
    assert sorted(+rows) == sorted(complete.stdout.splitlines())


ENDLESS = (
    "CREATE TABLE a (n BIGINT, t TIMESTAMP) "
    "WITH (connector = 'generator', values = 'n, epoch_ms(n)'{});\n"
)
KEYED = "CREATE TABLE b (k BIGINT PRIMARY KEY, n BIGINT) WITH (connector = 'stdout');\n"


@pytest.mark.parametrize("threads", ["1", "2"])
def test_a_limit_ends_a_job_whose_input_has_no_end(tmp_path, threads):
    done = engine(
        tmp_path,
        ENDLESS.format("") + "SELECT x.n FROM a x JOIN a y USING (n) LIMIT 3",
        "run",
        "--parallel",
        threads,
    )
    assert (done.returncode, len(set(done.stdout.splitlines()))) == (0, 3), done.stderr


@pytest.mark.parametrize("threads", ["1", "2"])
@pytest.mark.parametrize(
    "query, rows",
    [
        ("SELECT x.n FROM x JOIN x y USING (n)", [(0,), (1,)]),
        ("SELECT sum(n) FROM x", [(1,)]),
        ("SELECT count(*) FROM tumble(x, t, INTERVAL 1 DAY) GROUP BY window_end", [(2,)]),
    ],
)
def test_a_query_over_a_limited_subquery_of_an_endless_stream_terminates(
    tmp_path, query, rows, threads
):
    script = ENDLESS.format(", watermark = 't', rows_per_second = 100")
    found = run(tmp_path, f"{script} WITH x AS (FROM a LIMIT 2) {query}", "--parallel", threads)
    assert found == rows if threads == "1" else len(found) == len(rows)


@pytest.mark.parametrize("rate", [0, 200])
@pytest.mark.parametrize(
    "query, is_unique",
    [
        (f"SELECT n % 2, count(*) FROM {FIVE} GROUP BY window_end, n % 2", True),
        (f"SELECT n % 2, median(n) FROM {FIVE} GROUP BY window_end, n % 2", True),
        (f"SELECT n % 2, count(*) FROM {HOP.format(20)} GROUP BY window_end, n % 2", True),
        (f"SELECT n % 2, count(*) FROM {FIVE} GROUP BY window_end, n % 2, n % 3", False),
        (f"SELECT n % 2, median(n) FROM {FIVE} GROUP BY window_end, n % 2, n % 3", False),
        ("SELECT (n / 4)::BIGINT, count(*) FROM a GROUP BY n / 4", False),
    ],
)
def test_result_rows_with_the_same_key_fail_the_job(tmp_path, query, is_unique, rate):
    done = engine(
        tmp_path,
        table(options=f"rows_per_second = {rate}") + KEYED + f"INSERT INTO b {query}",
        "run",
    )
    assert done.returncode == (0 if is_unique else 1), done.stderr
    assert is_unique or "two rows of the result have the key" in done.stderr


@pytest.mark.parametrize("rate", [0, 200])
@pytest.mark.parametrize(
    "query, count",
    [
        ("SELECT count(*) FROM tumble(c, t, INTERVAL 1 DAY) GROUP BY window_end", 5),
        ("SELECT count(*) FROM tumble(c, t, INTERVAL 1 DAY)", 5),
        (f"SELECT count(*) FROM {FIVE} GROUP BY year(window_end)", 18),
        (f"SELECT count(*) FROM {HOP.format(20)} GROUP BY year(window_end) > 0", 36),
    ],
)
def test_a_row_without_a_time_is_in_no_window(tmp_path, query, count, rate):
    script = table("n, CASE WHEN n < 18 THEN epoch_ms(n) END", options=f"rows_per_second = {rate}")
    assert run(
        tmp_path,
        script + "WITH c AS (SELECT y.t FROM a x LEFT JOIN "
        "(FROM a WHERE n < 5) y USING (n)) " + query,
    ) == [(count,)]


@pytest.mark.parametrize("partition", ["", "PARTITION BY k"])
def test_a_busy_key_does_not_expire_between_two_windows(tmp_path, partition):
    assert run(
        tmp_path,
        table(options="rows_per_second = 50, state_ttl = '2 seconds'")
        + f"""
        SELECT lag(count(*), 1, 0) OVER ({partition} ORDER BY window_end)
        FROM (SELECT n // 99 AS k, window_end FROM {FIVE}) GROUP BY k, window_end
        """,
    ) == [(0,), (5,), (5,), (5,)]


@pytest.mark.parametrize(
    "query, error",
    [
        ("SELECT sum(n) FROM a GROUP BY ROLLUP (n % 2)", "would grow forever"),
        ("SELECT count(DISTINCT n) FROM a", "would grow forever"),
        ("SELECT sum(n) OVER (ORDER BY t) FROM a", "would grow forever"),
        ("FROM a WHERE n > (SELECT avg(n) FROM a)", "would grow forever"),
        ("SELECT sum(n), max(t) FROM a; FROM a ORDER BY -n LIMIT 3", ""),
        (
            "SELECT median(n) FROM a GROUP BY n % 2, random() < 0.5",
            "in a subquery, and use its column",
        ),
        (
            "CREATE TABLE c (k INT PRIMARY KEY) WITH (connector = 'stdin', changes = 'upsert');"
            "SELECT count(*) FROM c GROUP BY get_key(k::VARCHAR)",
            "updates of a changing table",
        ),
    ],
)
def test_state_ttl_needs_a_deterministic_key(tmp_path, query, error):
    done = engine(
        tmp_path, ENDLESS.format(", watermark = 't', state_ttl = '1 hour'") + query, "validate"
    )
    assert done.returncode == (1 if error else 0) and error in done.stderr, done.stderr


@pytest.mark.parametrize(
    "script, error",
    [
        ("SELECT rowid FROM a", "job.sql:2:1: a is a stream, whose rows have no rowid"),
        (
            KEYED + "INSERT INTO b SELECT n % 2, count(*) FROM a GROUP BY n % 2, n % 3",
            "job.sql:3:1: table b: its key must have all columns of GROUP BY",
        ),
        (
            KEYED + "INSERT INTO b SELECT n % 2, n FROM a ORDER BY n LIMIT 3",
            "job.sql:3:1: two rows of the result have the key '0'",
        ),
        (
            KEYED + "INSERT INTO b SELECT n, n FROM a; INSERT INTO b SELECT -1, count(*) FROM a",
            "one of the two emits updates. Combine them with UNION ALL",
        ),
        (
            KEYED + "INSERT INTO b SELECT 1, sum(n) FROM a HAVING sum(n) > 9;" * 2,
            "one of the two emits updates. Combine them with UNION ALL",
        ),
        (
            "SET memory_limit = '30MB'; SELECT n, count(*) FROM a GROUP BY n HAVING count(*) > 1",
            "limit of 30 MB. The step 'group by n, count_star()' has the largest state",
        ),
        (
            "SET memory_limit = '30MB'; SELECT x.n FROM a x JOIN a y ON x.n = -y.n - 1",
            "Join rows that are close in time with BETWEEN",
        ),
    ],
)
def test_an_invalid_job_reports_the_reason(tmp_path, script, error):
    done = engine(tmp_path, ENDLESS.format("") + script, "run")
    assert done.returncode == 1 and error in done.stderr, done.stderr


def test_state_that_expires_stays_within_a_small_limit(tmp_path):
    script = (
        ENDLESS.format(
            ", watermark = 't', rows = 2000000, rows_per_second = 2000000, state_ttl = '1 second'"
        )
        + """
        SET memory_limit = '200MB';
        SELECT n, count(*) FROM a GROUP BY n HAVING count(*) > 1"""
    )
    done = engine(tmp_path, script, "run")
    assert done.returncode == 0, done.stderr


def test_each_query_form_behaves_as_the_guide_says(tmp_path):
    page = (pathlib.Path(__file__).resolve().parents[2] / "docs/reference/streams.md").read_text()
    forms = re.findall(r"^\| .* \| `(.*)` \| (\w+) \|$", page[page.index("| form |") :], re.M)
    assert len(forms) > 30
    script = (
        "CREATE TABLE countries AS SELECT 'se' AS country;"
        + "".join(
            f"CREATE TABLE {name} (id BIGINT, amount BIGINT, country VARCHAR, tags VARCHAR[], "
            f"t TIMESTAMP) WITH (connector = 'kafka', brokers = 'none', watermark = 't');"
            for name in ("orders", "payments")
        )
        + "".join(f"{query};" for query, _ in forms)
    )
    plans = re.split(r"^query\n", engine(tmp_path, script, "explain").stdout, flags=re.M)[1:]
    refused = re.findall(
        r"^query (\d+): it emits rows only when the input ends: \w",
        engine(tmp_path, script, "validate").stderr,
        re.M,
    )
    found = [
        "refused"
        if str(number) in refused
        else "updating"
        if "(emits updates and deletions)" in plan
        else "live"
        for number, plan in enumerate(plans, 1)
    ]
    assert list(zip((query for query, _ in forms), found)) == forms


def test_running_totals_stay_correct_while_workers_are_killed(tmp_path, directory, keep, rounds):
    """The second table has only the customers with an odd total, so its keys come and go."""
    script = """
        CREATE TABLE orders (customer BIGINT, amount BIGINT) WITH (connector = 'queue');
        CREATE TABLE totals (customer BIGINT, total BIGINT)
          WITH (connector = 'keys', value = 'total');
        CREATE TABLE odd (customer BIGINT, total BIGINT) WITH (connector = 'keys', value = 'total');
        INSERT INTO totals SELECT customer, sum(amount) FROM orders GROUP BY customer;
        INSERT INTO odd SELECT customer, sum(amount) AS total FROM orders GROUP BY customer
          HAVING total % 2 = 1;"""
    totals = collections.Counter()
    with Cluster(directory, count=1) as cluster, Workers(cluster.start(), tmp_path) as workers:
        client = redis.Redis(port=cluster.running()[0].resp, decode_responses=True)

        def order():
            orders = [
                {"customer": random.randrange(50), "amount": random.randrange(1, 100)}
                for _ in range(300)
            ]
            produce(client, "orders", orders)
            for one in orders:
                totals[one["customer"]] += one["amount"]

        def is_right():
            expected = {
                f"{name}:{customer}": str(total)
                for customer, total in totals.items()
                for name in ["totals"] + ["odd"] * (total % 2)
            }
            return {
                key: client.get(key)
                for key in client.scan_iter(count=1000)
                if not key.startswith("stream/mark/")
            } == expected

        workers.start()
        submit(cluster, tmp_path, "totals", script)
        for attempt in range(1, 1 + rounds(15, quick=2)):
            wait_until(lambda least=attempt: status(cluster, "totals").get("attempt", 0) >= least)
            order()
            wait_until(is_right)
            order()
            kill_one(workers)
        wait_until(is_right)
        keep(cluster)
