-- Release 0.2.0 ran this script with --checkpoints state, and was killed after three seconds.
-- It planned the comma join as a cross product, because of the correlated subquery.
CREATE TABLE e (k BIGINT, n BIGINT, t TIMESTAMP)
  WITH (connector = 'generator', rows = 200, rows_per_second = 40, watermark = 't',
        values = 'n % 3, n, epoch_ms(1000 * n)');
CREATE TABLE weights AS SELECT range AS k, range * 10 AS w FROM range(3);
CREATE TABLE out (line VARCHAR) WITH (connector = 'file', path = 'out.json');

INSERT INTO out SELECT concat_ws(' ', window_end, sum(n + w))
  FROM tumble(e, t, INTERVAL 25 SECOND) e, weights
  WHERE e.k = weights.k AND w = (SELECT max(w) FROM weights other WHERE other.k = e.k)
  GROUP BY window_end;
