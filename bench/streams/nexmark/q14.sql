-- High bids by the time of day, and how often a letter is in their text.
CREATE MACRO count_char(text, letter) AS length(text) - length(replace(text, letter, ''));

SELECT auction, bidder, (0.908 * price)::DECIMAL(23, 3) AS price,
       CASE WHEN hour(date_time) BETWEEN 8 AND 18 THEN 'day'
            WHEN hour(date_time) <= 6 OR hour(date_time) >= 20 THEN 'night'
            ELSE 'other' END AS time_of_day,
       date_time, count_char(extra, 'c') AS letters
FROM bid WHERE 0.908 * price > 1000000 AND 0.908 * price < 50000000;
