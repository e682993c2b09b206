-- Release 0.3.0 ran this script with its planner for the checkpoints of 0.2.0, and was killed.
-- So the state has a cross product of two streams, which this release plans as an equi-join.
CREATE TABLE e (k BIGINT, n BIGINT)
  WITH (connector = 'generator', rows = 200, rows_per_second = 40, values = 'n % 50, n');
CREATE TABLE f (k BIGINT, n BIGINT)
  WITH (connector = 'generator', rows = 200, rows_per_second = 40, values = 'n % 60, n');
CREATE TABLE weights AS SELECT range AS k, range * 10 AS w FROM range(3);
CREATE TABLE out (line VARCHAR) WITH (connector = 'file', path = 'out.json');

INSERT INTO out SELECT concat_ws(' ', e.n, f.n) FROM e, f
  WHERE e.k = f.k AND f.n <= (SELECT max(w) FROM weights WHERE weights.k = e.k);
