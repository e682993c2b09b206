-- Bids with what a table of fixed values says.
CREATE TABLE side AS SELECT n AS key, 'value ' || n AS value FROM range(10000) AS numbers(n);

SELECT auction, bidder, price, date_time, value
FROM bid JOIN side ON auction % 10000 = key;
