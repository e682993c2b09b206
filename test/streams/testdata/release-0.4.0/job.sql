-- Release 0.4.0 ran this script with --checkpoints state, and was killed after a few seconds.
CREATE FUNCTION burst(t TIMESTAMP, k JSON, tags VARCHAR[]) RETURNS VARCHAR[] LANGUAGE python
WITH (keyed = true) AS $$
import datetime

def burst(tags, context):
    context.state[tags[0]] = context.state.pop(tags[0], []) + tags[1:]
    context.set_timer(context.time + datetime.timedelta(seconds=70))

def on_timer(context):
    yield f"{context.key} {context.time} {len(context.state)} {list(context.state.items())[-2:]}"
$$;
CREATE TABLE e (k BIGINT, n BIGINT, t TIMESTAMP)
  WITH (connector = 'generator', rows = 400, rows_per_second = 40, watermark = 't - INTERVAL 20 SECOND',
        values = 'n * n % 3, n, epoch_ms(1000 * n + n * 7 % 5 * 1001)');
CREATE TABLE out (line VARCHAR) WITH (connector = 'file', path = 'out.json');

INSERT INTO out SELECT unnest(burst(t, to_json([k]), [(n % 31)::VARCHAR, n::VARCHAR])) FROM e;
INSERT INTO out SELECT concat_ws(' ', n, lag(n) OVER (PARTITION BY k ORDER BY t)) FROM e;
INSERT INTO out SELECT concat_ws(' ', k, window_end, sum(n))
  FROM tumble(e, t, INTERVAL 1 MINUTE) GROUP BY k, window_end;
INSERT INTO out SELECT concat_ws('+', a.n, b.n) FROM e a JOIN e b
  ON a.n + 9 = b.n AND b.t BETWEEN a.t AND a.t + INTERVAL 30 SECOND;
INSERT INTO out SELECT concat_ws(' ', 'hop', window_end, count(DISTINCT k), median(n))
  FROM hop(e, t, INTERVAL 50 SECOND, INTERVAL 100 SECOND) GROUP BY window_end;
INSERT INTO out SELECT concat_ws(' ', 'session', k, count(*))
  FROM session(e, t, INTERVAL 10 SECOND, k) GROUP BY k, window_end;
INSERT INTO out SELECT concat_ws(' ', 'distinct', k) FROM (SELECT DISTINCT k FROM e);
