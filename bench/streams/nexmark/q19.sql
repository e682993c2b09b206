-- The ten highest bids of each auction.
SELECT *, row_number() OVER (PARTITION BY auction ORDER BY price DESC, date_time) AS rank
FROM bid QUALIFY rank <= 10;
