# SPDX-License-Identifier: Apache-2.0
"""The recipes of the Flink SQL cookbook (31) and of Arroyo's SQL tests (30), adapted to a shop's
schema. A recipe has a second text if the batch run needs different statements."""

MINUTE = "tumble(orders, t, INTERVAL 1 MINUTE)"
SLIDING = "hop(orders, t, INTERVAL 20 SECOND, INTERVAL 1 MINUTE)"


def sessions(key, condition="true"):
    numbered = (
        "SELECT *, sum(is_first) OVER (PARTITION BY who ORDER BY t) AS number FROM "
        f"(SELECT {key} AS who, t, coalesce(t - lag(t) OVER (PARTITION BY {key} ORDER BY t)"
        f" > INTERVAL 4 SECOND, true)::INT AS is_first FROM orders WHERE {condition})"
    )
    return (
        f"WITH chosen AS (SELECT {key} AS who, t FROM orders WHERE {condition}) "
        "SELECT who, window_start, window_end, count(*) "
        "FROM session(chosen, t, INTERVAL 4 SECOND, who) GROUP BY ALL",
        "SELECT who, min(t), max(t) + INTERVAL 4 SECOND, count(*) "
        f"FROM ({numbered}) GROUP BY who, number",
    )


def buyers(condition):
    return (
        f"(SELECT window_start, count(DISTINCT customer) AS n FROM {MINUTE} "
        f"WHERE {condition} GROUP BY ALL)"
    )


# None means that the engine does not support the recipe.
COOKBOOK = {
    "window by arrival": (
        "SELECT sum(n) FROM (SELECT count(DISTINCT id) AS n "
        "FROM tumble(arrivals, came, INTERVAL 100 MILLISECOND) GROUP BY window_end)",
        "SELECT count(*) FROM orders",
    ),
    "window by event time": f"SELECT item, window_end, count(*) FROM {MINUTE} GROUP BY ALL",
    "sessions": sessions("customer", "amount > 20"),
    "rolling aggregates": (
        "SELECT id, round(avg(amount) OVER w, 6), min(amount) OVER w, round(stddev(amount) OVER "
        "w, 6) FROM orders WINDOW w AS (PARTITION BY item ORDER BY t RANGE BETWEEN INTERVAL 1 "
        "MINUTE PRECEDING AND CURRENT ROW)"
    ),
    "top n of counts": (
        "SELECT customer, item, n FROM (SELECT *, row_number() OVER (PARTITION BY customer ORDER "
        "BY n DESC, item) AS place FROM (SELECT customer, item, count(*) AS n FROM orders GROUP "
        "BY ALL)) WHERE place <= 2"
    ),
    "deduplication": (
        "SELECT amount, t FROM (SELECT *, row_number() OVER (PARTITION BY amount ORDER BY t) AS "
        "place FROM orders) WHERE place = 1"
    ),
    "window over a window": (
        "WITH small AS (SELECT window_start AS began, sum(amount) AS total, count(*) AS n FROM "
        f"{MINUTE} GROUP BY ALL) SELECT window_end, sum(total) // sum(n) FROM tumble(small, "
        "began, INTERVAL 2 MINUTE) GROUP BY ALL"
    ),
    "pattern of rows": None,
    "view over a changing table": (
        "SELECT city, sum(age) FROM customers WHERE age > 25 GROUP BY city"
    ),
    "sliding average": (
        f"SELECT window_start, window_end, item, round(avg(amount), 2) FROM {SLIDING} GROUP BY ALL"
    ),
    "top n of each window": (
        f"FROM (SELECT window_end, item, sum(amount) AS total FROM {MINUTE} GROUP BY ALL) QUALIFY "
        "row_number() OVER (PARTITION BY window_end ORDER BY total DESC, item) <= 3"
    ),
    "trend": (
        "SELECT id, sign(amount - lag(amount) OVER (PARTITION BY item ORDER BY t)) FROM orders"
    ),
    "copy with a pattern": "SELECT id, note FROM orders WHERE note SIMILAR TO 'web.*[0-4]'",
    "filter by a list": "SELECT id FROM orders WHERE item IN ('tea', 'jam')",
    "running count": (
        "SELECT regexp_extract(note, '[a-z]+'), item, count(*) FROM orders GROUP BY ALL"
    ),
    "order by time": "SELECT id, t FROM orders ORDER BY t",
    "view": "CREATE VIEW dear AS FROM orders WHERE amount > 50; SELECT id FROM dear",
    "Avro and Parquet from one view": None,
    "time zones": (
        "SELECT id, timezone('UTC', timezone(['Asia/Tokyo', 'America/Lima'][id % 2 + 1], t)) "
        "FROM orders"
    ),
    "join of two streams": "SELECT o.id, p.amount FROM orders o JOIN payments p ON o.id = p.id",
    "interval join": (
        "SELECT o.id, date_diff('second', o.t, p.t) FROM orders o JOIN payments p ON o.id = p.id "
        "WHERE o.t BETWEEN p.t - INTERVAL 20 SECOND AND p.t"
    ),
    "price at the time": (
        "SELECT o.id, o.amount * p.amount FROM orders o ASOF JOIN prices p ON o.item = p.item "
        "AND o.t >= p.t"
    ),
    "lookup in a changing table": (
        "SELECT o.id, c.age < 30 FROM orders o JOIN customers c ON o.customer = c.id"
    ),
    "star schema": (
        "SELECT o.id, p.amount, q.amount AS paid FROM orders o ASOF LEFT JOIN prices p ON o.item "
        "= p.item AND o.t >= p.t ASOF LEFT JOIN payments q ON o.customer = q.customer AND o.t >= "
        "q.t"
    ),
    "lateral top n": (
        "WITH counts AS (SELECT item, amount % 3 AS size, count(*) AS n FROM (FROM orders "
        "QUALIFY row_number() OVER (PARTITION BY customer ORDER BY t DESC) = 1) GROUP BY ALL) "
        "SELECT item, size, n FROM (SELECT DISTINCT item FROM counts) items, LATERAL (SELECT "
        "size, n FROM counts WHERE item = items.item ORDER BY n DESC, size LIMIT 2)"
    ),
    "dates": (
        "SELECT id, strftime(t, '%Y%W'), day(t) FROM orders WHERE date_diff('day', t, now()) > 30"
    ),
    "union": "SELECT id, item FROM orders UNION ALL SELECT id, '' FROM payments",
    "late rows apart": ("SELECT id FROM events_late", "SELECT -1"),
    "elements of a list": (
        "SELECT id, tag, meaning FROM orders CROSS JOIN unnest(tags) u(tag) JOIN tags USING (tag)"
    ),
    "text to a map": "SELECT id, map(['from', 'number'], string_split(note, '/')) FROM orders",
    "function in Python": "SELECT id, with_tax(amount) FROM orders",
}

ARROYO = {
    "count of groups": (
        "SELECT count(*) FROM (SELECT customer FROM orders GROUP BY ALL HAVING count(*) > 25)"
    ),
    "totals": "SELECT min(amount), max(amount), sum(amount), count(*), avg(amount) FROM orders",
    "cast to the sink": "SELECT t::VARCHAR, customer::VARCHAR FROM orders",
    "groups of a changing table": (
        "SELECT 'in ' || city, count(*), count(DISTINCT age), sum(age + 1) FROM customers GROUP "
        "BY 1"
    ),
    "stream as a change log": "SELECT id FROM orders",
    "copy of a changing table": "FROM customers",
    "function of a column": "SELECT with_tax(with_tax(id)) FROM orders",
    "many aggregates": (
        "SELECT item, bit_xor(id), bool_and(amount > 0), median(amount), round(corr(amount, id), "
        "6), round(var_pop(amount), 6) FROM orders GROUP BY item"
    ),
    "filter of a total": "FROM (SELECT count(DISTINCT customer) AS n FROM orders) WHERE n >= 3",
    "session of all rows": sessions("0", "amount > 70"),
    "totals by a computed key": (
        "SELECT id % 5, min(amount), sum(amount), avg(amount) FROM orders GROUP BY 1"
    ),
    "counts by window and kind": f"SELECT item, window_start, count(*) FROM {MINUTE} GROUP BY ALL",
    "fields of JSON": "SELECT to_json({a: id}) -> 'a', to_json({a: id}) ->> 'none' FROM orders",
    "table between two queries": (
        "CREATE VIEW between_ AS SELECT item, id AS other FROM orders; SELECT other FROM between_"
    ),
    "long window": (
        "SELECT window_start, count(*) FROM tumble(orders, t, INTERVAL 30 DAY) GROUP BY 1"
    ),
    "best of each sliding window": (
        f"FROM (SELECT window_end, customer, count(*) AS n FROM {SLIDING} GROUP BY ALL) QUALIFY "
        "row_number() OVER (PARTITION BY window_end ORDER BY n DESC, customer) = 1"
    ),
    "join with the maximum": (
        f"WITH counts AS (SELECT window_end, item, count(*) AS n FROM {SLIDING} GROUP BY ALL) "
        "SELECT c.* FROM counts c JOIN (SELECT window_end, max(n) AS most FROM counts GROUP BY "
        "ALL) m ON c.window_end = m.window_end AND n >= most"
    ),
    "join of windows of two streams": (
        f"SELECT window_end, customer FROM (SELECT DISTINCT window_end, customer FROM {MINUTE}) "
        "JOIN (SELECT window_end, customer, count(*) FROM tumble(payments, t, INTERVAL 1 MINUTE) "
        "GROUP BY ALL) USING (window_end, customer)"
    ),
    "groups of a window's groups": (
        "SELECT window_end, count(DISTINCT customer) FROM (SELECT window_end, customer, count(*) "
        f"AS n FROM {MINUTE} GROUP BY ALL) WHERE n > 2 GROUP BY ALL"
    ),
    "all columns": "FROM orders",
    "sessions by a computed key": sessions("customer % 3"),
    "sliding totals": f"SELECT window_end, count(*), min(id), max(id) FROM {SLIDING} GROUP BY ALL",
    "two filters into one sink": (
        "SELECT id FROM orders WHERE customer = 1 UNION ALL SELECT id FROM orders WHERE id = 2"
    ),
    "view with a window": (
        f"CREATE VIEW counted AS SELECT window_end, count(*) FROM {MINUTE} GROUP BY ALL; FROM "
        "counted"
    ),
    "aggregate of one's own": (
        f"SELECT window_end, list_median(list(amount)), max(-amount) FROM {MINUTE} GROUP BY ALL"
    ),
    "union with labels": "SELECT id, 'order' FROM orders UNION ALL SELECT id, 'paid' FROM payments",
    "unnest of a window's list": (
        f"SELECT unnest(ids) FROM (SELECT list(id) AS ids FROM {MINUTE} GROUP BY window_end)"
    ),
    "join with itself": (
        "SELECT a.id, b.id FROM orders a JOIN (FROM orders WHERE id % 2 = 1) b ON a.id = b.id"
    ),
    "inner join of windows": (
        f"FROM {buyers('amount > 50')} a JOIN {buyers('amount < 50')} b USING (window_start)"
    ),
    "outer join of windows": (
        f"FROM {buyers('amount > 97')} a FULL JOIN {buyers('amount < 2')} b USING (window_start)"
    ),
}
