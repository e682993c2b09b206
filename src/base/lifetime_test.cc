// SPDX-License-Identifier: Apache-2.0
#include "base/lifetime.h"

#include <gtest/gtest.h>

#include <memory>

#include "base/function.h"

namespace quorate {
namespace {

TEST(lifetime, a_guarded_callback_runs_only_while_its_object_exists) {
  auto lifetime = std::make_unique<ObjectLifetime>();
  int sum = 0;
  UniqueFunction<void(std::unique_ptr<int>)> add =
      lifetime->guard([&sum](std::unique_ptr<int> number) { sum += *number; });
  add(std::make_unique<int>(2));
  lifetime.reset();
  add(std::make_unique<int>(3));
  EXPECT_EQ(sum, 2);
}

TEST(lifetime, all_observers_report_expiry_once_the_lifetime_is_ended_explicitly) {
  ObjectLifetime lifetime;
  const ObjectLifetime::AliveToken alive = lifetime.observe();
  EXPECT_TRUE(alive);
  EXPECT_FALSE(lifetime.has_ended());
  lifetime.end();
  EXPECT_FALSE(alive);
  EXPECT_FALSE(lifetime.observe());
  EXPECT_TRUE(lifetime.has_ended());
}

TEST(lifetime, a_default_constructed_observer_reports_expiry) {
  EXPECT_FALSE(ObjectLifetime::AliveToken());
}

}  // namespace
}  // namespace quorate
