// SPDX-License-Identifier: Apache-2.0
#include "listener/connection_set.h"

#include <gtest/gtest.h>

#include <set>

namespace quorate::listener {
namespace {

constexpr size_t kFew = limits::kConnectionsPerSweep;

using Numbers = TimeoutSweep<uint64_t, uint64_t>;

Numbers::Connections connections_of(uint64_t count) {
  Numbers::Connections all;
  for (uint64_t number = 1; number <= count; ++number) {
    all.emplace(number, std::make_shared<uint64_t>(number));
  }
  return all;
}

std::vector<uint64_t> numbers_in(const std::vector<std::shared_ptr<uint64_t>>& few) {
  std::vector<uint64_t> numbers;
  for (const std::shared_ptr<uint64_t>& each : few) {
    numbers.push_back(*each);
  }
  return numbers;
}

TEST(Sweep, each_connection_is_visited_once_per_round_in_small_batches) {
  Numbers sweep;
  const Numbers::Connections all = connections_of(3 * kFew + 5);
  for (int round = 0; round < 3; ++round) {
    uint64_t seen = 0;
    for (int pass = 0; pass < 4; ++pass) {
      const std::vector<uint64_t> few = numbers_in(sweep.next(all));
      EXPECT_EQ(few.size(), pass < 3 ? kFew : 5);
      for (const uint64_t number : few) {
        EXPECT_EQ(number, ++seen);
      }
    }
    EXPECT_EQ(seen, all.size());
  }
}

TEST(Sweep, a_lasting_connection_is_visited_while_others_open_and_close) {
  Numbers sweep;
  Numbers::Connections all = connections_of(3 * kFew);
  std::set<uint64_t> seen;
  for (const uint64_t number : numbers_in(sweep.next(all))) {
    seen.insert(number);
    all.erase(number);  // including the one at the sweep's cursor
  }
  all.emplace(3 * kFew + 1, std::make_shared<uint64_t>(3 * kFew + 1));
  for (int pass = 0; pass < 3; ++pass) {
    for (const uint64_t number : numbers_in(sweep.next(all))) {
      EXPECT_TRUE(seen.insert(number).second) << number;
    }
  }
  EXPECT_EQ(seen.size(), 3 * kFew + 1);
}

TEST(Sweep, works_with_no_connection_and_with_a_single_connection) {
  Numbers sweep;
  EXPECT_TRUE(sweep.next({}).empty());
  const Numbers::Connections one = connections_of(1);
  EXPECT_EQ(sweep.next(one).size(), 1U);
  EXPECT_EQ(sweep.next(one).size(), 1U);
}

TEST(Sweep, a_round_takes_one_interval_for_any_number_of_connections) {
  const Duration interval = Duration::seconds(1);
  EXPECT_EQ(Numbers::sweep_delay(interval, 0), interval);
  EXPECT_EQ(Numbers::sweep_delay(interval, kFew), interval);
  EXPECT_EQ(Numbers::sweep_delay(interval, kFew + 1), interval / 2);
  EXPECT_EQ(Numbers::sweep_delay(interval, 10 * kFew), interval / 10);
}

}  // namespace
}  // namespace quorate::listener
