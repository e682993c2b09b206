-- Who sells in some states: auctions of category 10 with their sellers.
SELECT name, city, state, auction.id
FROM auction JOIN person ON auction.seller = person.id
WHERE category = 10 AND state IN ('OR', 'ID', 'CA');
