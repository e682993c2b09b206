-- The highest bids of each ten seconds.
SELECT auction, price, bidder, date_time, extra
FROM tumble(bid, date_time, INTERVAL 10 SECOND)
QUALIFY price = max(price) OVER (PARTITION BY window_end);
