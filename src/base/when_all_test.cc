// SPDX-License-Identifier: Apache-2.0
#include "base/when_all.h"

#include <gtest/gtest.h>

#include <vector>

namespace quorate {
namespace {

TEST(when_all, finishes_at_once_without_calls) {
  int result = 0;
  WhenAll<int>(7).then([&result](int& total) { result = total; });
  EXPECT_EQ(result, 7);
}

TEST(when_all, finishes_after_the_last_call_even_if_an_earlier_one_completed_at_once) {
  const auto add = [](int& sum, int count) { sum += count; };
  std::vector<int> results;
  UniqueFunction<void(int)> late;
  {
    WhenAll<int> all;
    all.add(add)(1);
    late = all.add(add);
    all.then([&results](int& sum) { results.push_back(sum); });
  }
  EXPECT_TRUE(results.empty());
  late(2);
  EXPECT_EQ(results, std::vector<int>{3});
}

TEST(when_all, keeps_the_first_error) {
  WhenAll<Status> all;
  all.add(keep_first_error)(Status());
  all.add(keep_first_error)(Result<int>(Status(Code::kTimeout, "first")));
  all.add(keep_first_error)(Status(Code::kUnavailable, "second"));
  EXPECT_EQ(all.total().code(), Code::kTimeout);
}

}  // namespace
}  // namespace quorate
