-- SPDX-License-Identifier: Apache-2.0
-- A job with each kind of state. Release 0.1.0 ran it with `--checkpoints state --interval 100`,
-- and was killed halfway. This folder has the files that it left, which must never be rewritten.
CREATE FUNCTION digits(n BIGINT) RETURNS BIGINT[] LANGUAGE python AS $$
def digits(n):
    return [int(digit) for digit in str(n)]
$$;
CREATE TABLE events (id BIGINT, k BIGINT, t TIMESTAMP)
  WITH (connector = 'generator', rows = 120, rows_per_second = 40, watermark = 't',
        values = 'n, n * n % 7, TIMESTAMP ''2026-01-01'' + to_seconds(n)');
CREATE TABLE results (query VARCHAR, a BIGINT, b BIGINT)
  WITH (connector = 'file', path = 'results.csv', format = 'csv');
CREATE TABLE totals (k BIGINT PRIMARY KEY, total BIGINT, middle DOUBLE)
  WITH (connector = 'file', path = 'totals.json');

INSERT INTO results SELECT 'tumble', k, sum(digit)
  FROM tumble(events, t, INTERVAL 100 SECOND), unnest(digits(id)) AS u(digit) GROUP BY k, window_end;
INSERT INTO results SELECT 'hop', count(DISTINCT k), sum(id)
  FROM hop(events, t, INTERVAL 50 SECOND, INTERVAL 100 SECOND) GROUP BY window_end;
INSERT INTO results SELECT 'median', k, median(id * 2)
  FROM tumble(events, t, INTERVAL 100 SECOND) GROUP BY k, window_end;
INSERT INTO results SELECT 'session', k, count(*)
  FROM session(events, t, INTERVAL 10 SECOND, k) GROUP BY k, window_end;
INSERT INTO results SELECT 'join', a.id, b.id FROM events a JOIN events b
  ON b.id = a.id + 90 AND b.t BETWEEN a.t AND a.t + INTERVAL 100 SECOND;
INSERT INTO results SELECT 'over', id, sum(id) OVER (PARTITION BY k ORDER BY t) FROM events
  QUALIFY id % 20 = 0;
INSERT INTO results SELECT DISTINCT ON (k) 'distinct', k, 0 FROM events;
INSERT INTO totals SELECT k, total, middle
  FROM (SELECT k, sum(id) AS total FROM events GROUP BY k)
  JOIN (SELECT k, median(id) AS middle FROM events GROUP BY k) USING (k);
