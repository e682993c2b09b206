// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/nexmark.h"

#include <algorithm>

namespace quorate::stream {
namespace {

// The draws: u1 to u8 are numbers from 0 up to 2^31, each of its own.
constexpr std::string_view kDraws =
    "(hash(n, 1) >> 33)::BIGINT AS u1, (hash(n, 2) >> 33)::BIGINT AS u2, (hash(n, 3) >> "
    "33)::BIGINT AS u3, "
    "(hash(n, 4) >> 33)::BIGINT AS u4, (hash(n, 5) >> 33)::BIGINT AS u5, (hash(n, 6) >> "
    "33)::BIGINT AS u6, "
    "(hash(n, 7) >> 33)::BIGINT AS u7, (hash(n, 8) >> 33)::BIGINT AS u8";

constexpr std::string_view kPerson = R"(
SELECT 1000 + n AS id,
  ['Peter', 'Paul', 'Luke', 'John', 'Saul', 'Vicky', 'Kate', 'Julie', 'Sarah', 'Deiter', 'Walter']
    [1 + u1 % 11] || ' ' ||
  ['Shultz', 'Abrams', 'Spencer', 'White', 'Bartels', 'Walton', 'Smith', 'Jones', 'Noris']
    [1 + u2 % 9] AS name,
  'p' || n || '@example.com' AS email_address,
  lpad((u3 % 10000)::VARCHAR, 4, '0') || ' ' || lpad((u4 % 10000)::VARCHAR, 4, '0') AS credit_card,
  ['Phoenix', 'Los Angeles', 'San Francisco', 'Boise', 'Portland', 'Bend', 'Redmond', 'Seattle',
   'Kent', 'Cheyenne'][1 + u5 % 10] AS city,
  ['AZ', 'CA', 'ID', 'OR', 'WA', 'WY'][1 + u6 % 6] AS state,
  date_time, md5(n::VARCHAR) AS extra)";

constexpr std::string_view kAuction = R"(
SELECT 1000 + n AS id, 'item ' || u1 % 1000 AS item_name, md5((n + 1)::VARCHAR) AS description,
  round(100 * 10 ** (6 * u2 / 2147483648))::BIGINT AS initial_bid,
  initial_bid + round(100 * 10 ** (6 * u3 / 2147483648))::BIGINT AS reserve,
  date_time,
  date_time + to_microseconds(1000 + (u4 / 2147483648 * 2 * 1666 * step)::BIGINT) AS expires,
  1000 + CASE WHEN u5 % 4 > 0 THEN cycle // 100 * 100
              ELSE greatest(cycle - u6 % 1000, 0) END AS seller,
  10 + u7 % 5 AS category, md5(n::VARCHAR) AS extra)";

constexpr std::string_view kBid = R"(
SELECT 1000 + CASE WHEN u1 % 2 > 0 THEN (3 * cycle + 2) // 100 * 100
                   ELSE greatest(3 * cycle + 2 - u2 % 100, 0) END AS auction,
  1000 + CASE WHEN u3 % 4 > 0 THEN cycle // 100 * 100 + 1
              ELSE greatest(cycle - u4 % 1000, 0) END AS bidder,
  round(100 * 10 ** (6 * u5 / 2147483648))::BIGINT AS price,
  CASE WHEN u6 % 2 > 0 THEN ['Google', 'Facebook', 'Baidu', 'Apple'][1 + u7 % 4]
       ELSE 'channel-' || u7 % 10000 END AS channel,
  'https://www.nexmark.com/' || ['abo', 'bidu', 'ecco', 'fisk'][1 + u7 % 4] ||
    '/item.htm?query=1' || CASE WHEN u6 % 2 = 0 AND u8 % 10 > 0
                                THEN '&channel_id=' || u7 % 10000 ELSE '' END AS url,
  date_time, md5(n::VARCHAR) AS extra)";

}  // namespace

int64_t Nexmark::rows_in(int64_t events) const {
  return events / 50 * share + std::clamp<int64_t>(events % 50 - first, 0, share);
}

Nexmark nexmark_events(std::string_view kind, int64_t events_per_second) {
  Nexmark events;
  std::string_view columns = kBid;
  events.first = 4;
  events.share = 46;
  if (kind == "person") {
    columns = kPerson;
    events.first = 0;
    events.share = 1;
  } else if (kind == "auction") {
    columns = kAuction;
    events.first = 1;
    events.share = 3;
  }
  const std::string share = std::to_string(events.share);
  const std::string rate = std::to_string(events_per_second);
  events.query = std::string(columns) + " FROM (SELECT n, n // " + share +
                 " AS cycle, 1000000.0 / " + rate + " AS step, make_timestamp(" +
                 "1767225600000000 + (n // " + share + " * 50 + " + std::to_string(events.first) +
                 " + n % " + share + ") * 1000000 // " + rate + ") AS date_time, " +
                 std::string(kDraws) + " FROM edge)";
  return events;
}

}  // namespace quorate::stream
