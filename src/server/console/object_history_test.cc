// SPDX-License-Identifier: Apache-2.0
#include "server/console/object_history.h"

#include <gtest/gtest.h>

namespace quorate::server {
namespace {

class ObjectHistoryTest : public ::testing::Test {
 protected:
  static ObjectId queue_named(size_t number) {
    return {state::ServiceId::kQueue, "", std::to_string(number)};
  }
  static ObjectSample half_of_queue(uint64_t ready, uint64_t produced) {
    return {queue_named(0), 2, {ready, 0, produced, 0}};
  }
  void step(const ObjectReport& report) {
    second += ObjectHistory::kStepSeconds;
    history.add(second, report);
  }
  std::string line_of(const std::string& name) const {
    std::string text;
    http::JsonWriter json(text);
    history.write(queue_named(0), json);
    const size_t begin = text.find('[', text.find(name)) + 1;
    return text.substr(begin, text.find(']', begin) - begin);
  }

  ObjectHistory history;
  int64_t second = 1'000;
};

TEST_F(ObjectHistoryTest, partitions_are_summed_and_an_incomplete_or_skipped_step_is_a_gap) {
  step({.active = {{queue_named(0), 1}}});
  step({.samples = {half_of_queue(1, 10), half_of_queue(2, 10)}});
  step({.samples = {half_of_queue(2, 12), half_of_queue(2, 13)}});
  step({.samples = {half_of_queue(2, 12)}});
  step({.samples = {half_of_queue(0, 20), half_of_queue(0, 20)}});
  second += ObjectHistory::kStepSeconds;
  step({.samples = {half_of_queue(3, 30), half_of_queue(3, 30)}});
  history.add(second, {});
  step({.samples = {half_of_queue(1, 1), half_of_queue(0, 0)}});
  EXPECT_EQ(line_of("ready"), "3,4,null,0,null,6,1");
  EXPECT_EQ(line_of("produced"), "null,5,null,null,null,null,null");
}

TEST_F(ObjectHistoryTest, only_a_clearly_more_active_object_displaces_a_tracked_one) {
  ObjectReport report;
  for (size_t number = 0; number < 150; ++number) {
    report.active.push_back({queue_named(number), 10});
  }
  step(report);
  const std::vector<ObjectId> first = history.tracked();
  ASSERT_EQ(first.size(), ObjectHistory::kTrackedMax);
  for (size_t round = 0; round < 150; ++round) {
    ObjectReport uneven = report;
    uneven.active[round].events = 15;
    step(uneven);
  }
  EXPECT_EQ(history.tracked(), first);
  report.active.push_back({queue_named(150), 100});
  for (int round = 0; round < 30; ++round) {
    step(report);
  }
  EXPECT_TRUE(history.is_tracked(queue_named(150)));
  EXPECT_EQ(history.tracked().size(), ObjectHistory::kTrackedMax);
}

TEST_F(ObjectHistoryTest, an_idle_queue_keeps_its_last_hour_and_a_deleted_one_is_forgotten) {
  step({.active = {{queue_named(0), 1}, {queue_named(1), 1}}});
  for (size_t round = 0; round < ObjectHistory::kPointsMax + 10; ++round) {
    step({.samples = {half_of_queue(3, 3), half_of_queue(4, 4)}});
  }
  EXPECT_EQ(history.tracked(), std::vector{queue_named(0)});
  const std::string ready = line_of("ready");
  EXPECT_EQ(std::ranges::count(ready, '7'), ptrdiff_t{ObjectHistory::kPointsMax});
}

}  // namespace
}  // namespace quorate::server
