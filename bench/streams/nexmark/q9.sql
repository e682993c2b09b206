-- The winning bid of each auction.
SELECT auction.id, category, seller, bidder, price, bid.date_time
FROM auction JOIN bid ON auction.id = bid.auction
 AND bid.date_time BETWEEN auction.date_time AND expires
QUALIFY row_number() OVER (PARTITION BY auction.id ORDER BY price DESC, bid.date_time) = 1;
