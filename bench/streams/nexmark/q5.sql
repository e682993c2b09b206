-- The auctions with the most bids in the last ten seconds, every two seconds.
CREATE VIEW counts AS
SELECT auction, count(*) AS bids, window_start, window_end
FROM hop(bid, date_time, INTERVAL 2 SECOND, INTERVAL 10 SECOND)
GROUP BY ALL;

SELECT counts.auction, counts.bids, counts.window_end
FROM counts
JOIN (SELECT max(bids) AS most, window_end FROM counts GROUP BY window_end) AS top
  ON counts.window_end = top.window_end AND counts.bids >= top.most;
