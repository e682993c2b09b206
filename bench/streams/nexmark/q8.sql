-- New users who opened an auction in the same ten seconds.
SELECT person.id, person.name, person.window_start
FROM (SELECT DISTINCT id, name, window_start, window_end
      FROM tumble(person, date_time, INTERVAL 10 SECOND)) AS person
JOIN (SELECT DISTINCT seller, window_start, window_end
      FROM tumble(auction, date_time, INTERVAL 10 SECOND)) AS auction
  ON person.id = auction.seller AND person.window_end = auction.window_end;
