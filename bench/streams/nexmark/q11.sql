-- How many bids each user made in each session of activity.
SELECT bidder, count(*) AS bids, window_start, window_end
FROM session(bid, date_time, INTERVAL 10 SECOND, bidder)
GROUP BY ALL;
