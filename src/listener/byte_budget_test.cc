// SPDX-License-Identifier: Apache-2.0
#include "listener/byte_budget.h"

#include <gtest/gtest.h>

namespace quorate::listener {
namespace {

constexpr size_t kFree = ByteBudget::kUncountedBytes;

TEST(byte_budget, connections_share_the_budget_beyond_a_small_free_allowance) {
  const auto budget = std::make_shared<ByteBudget>(1000);
  ByteReservation first(budget);
  ByteReservation second(budget);
  EXPECT_TRUE(first.try_reserve(kFree));
  EXPECT_EQ(budget->reserved(), 0u);
  EXPECT_TRUE(first.try_reserve(kFree + 600));
  EXPECT_FALSE(second.try_reserve(kFree + 401));
  EXPECT_EQ(budget->reserved(), 600u) << "a refusal changes nothing";
  EXPECT_TRUE(second.try_reserve(kFree + 400));
  EXPECT_TRUE(second.try_reserve(kFree)) << "what is free has room in a full budget";
  first.release();
  EXPECT_EQ(budget->available(), 1000u);
}

TEST(byte_budget, a_share_releases_its_bytes_exactly_once) {
  const auto budget = std::make_shared<ByteBudget>(1000);
  {
    ByteReservation first(budget);
    EXPECT_TRUE(first.try_reserve(kFree + 600));
    ByteReservation second(std::move(first));
    EXPECT_TRUE(first.try_reserve(kFree + 300));
    EXPECT_EQ(budget->reserved(), 900u);
  }
  EXPECT_EQ(budget->reserved(), 0u);
}

}  // namespace
}  // namespace quorate::listener
