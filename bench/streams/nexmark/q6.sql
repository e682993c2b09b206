-- The average price of the last ten auctions that each seller closed.
SELECT seller, avg(price) OVER (PARTITION BY seller ORDER BY date_time, auction
                                ROWS BETWEEN 9 PRECEDING AND CURRENT ROW) AS price
FROM (SELECT seller, auction, price, bid.date_time
      FROM auction JOIN bid ON auction.id = bid.auction
       AND bid.date_time BETWEEN auction.date_time AND expires
      QUALIFY row_number() OVER (PARTITION BY auction ORDER BY price DESC, bid.date_time) = 1);
