-- Bids with their auction, of one category.
SELECT auction, bidder, price, channel, url, bid.date_time, item_name, initial_bid, seller, category
FROM bid JOIN auction ON bid.auction = auction.id WHERE category = 10;
