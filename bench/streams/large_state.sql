-- A state of 12 million running totals, which takes 1.6 GB in a checkpoint. It is filled first,
-- and then changed by 600,000 rows a second, or as fast as the machine can.
-- To see how long checkpoints stop the job, and when they are complete:
-- quorate stream bench --checkpoints /tmp/state --interval 1000 bench/streams/large_state.sql
CREATE TABLE keys (id BIGINT, amount BIGINT, seen TIMESTAMP)
  WITH (connector = 'generator', rows = 12000000, watermark = 'seen',
        values = 'n, n, TIMESTAMP ''2026-01-01''');
CREATE TABLE changes (id BIGINT, amount BIGINT, seen TIMESTAMP)
  WITH (connector = 'generator', rows = 36000000, rows_per_second = 600000, watermark = 'seen',
        values = 'hash(n) % 12000000, n, TIMESTAMP ''2026-01-02''');

SELECT id, count(*), sum(amount), min(amount), max(amount)
FROM (FROM keys UNION ALL FROM changes) GROUP BY id;
