-- The auction house of the Nexmark benchmark. Each query runs behind it:
-- quorate stream run bench/streams/nexmark/tables.sql bench/streams/nexmark/q5.sql
CREATE TABLE person (id BIGINT, name VARCHAR, email_address VARCHAR, credit_card VARCHAR,
                     city VARCHAR, state VARCHAR, date_time TIMESTAMP, extra VARCHAR)
  WITH (connector = 'nexmark', kind = 'person', events = 100000, events_per_second = 1000,
        watermark = 'date_time - INTERVAL 4 SECOND');
CREATE TABLE auction (id BIGINT, item_name VARCHAR, description VARCHAR, initial_bid BIGINT,
                      reserve BIGINT, date_time TIMESTAMP, expires TIMESTAMP, seller BIGINT,
                      category BIGINT, extra VARCHAR)
  WITH (connector = 'nexmark', kind = 'auction', events = 100000, events_per_second = 1000,
        watermark = 'date_time - INTERVAL 4 SECOND');
CREATE TABLE bid (auction BIGINT, bidder BIGINT, price BIGINT, channel VARCHAR, url VARCHAR,
                  date_time TIMESTAMP, extra VARCHAR)
  WITH (connector = 'nexmark', kind = 'bid', events = 100000, events_per_second = 1000,
        watermark = 'date_time - INTERVAL 4 SECOND');
