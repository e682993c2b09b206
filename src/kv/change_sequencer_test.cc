// SPDX-License-Identifier: Apache-2.0
#include "kv/change_sequencer.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::kv {
namespace {

std::string logged_keys(const ChangeSequencer& log) {
  std::string keys;
  log.history().visit(log.history().begin(), [&](const ChangeHistory::Entry& entry) {
    keys += std::string(entry.change.key) + std::to_string(entry.change.revision.value()) + "@" +
            std::to_string(entry.at.micros()) + " ";
    return true;
  });
  return keys;
}

TEST(kv_change_log, a_change_gets_the_next_revision_and_the_time_of_its_command) {
  ChangeSequencer log;
  log.reset(Revision(4));
  log.begin_command(Stamp::from_micros(10));
  log.note({}, {.key = "a"});
  log.note({}, {.key = "b"});
  log.begin_command(Stamp::from_micros(20));
  log.note({}, {.key = "c"});
  EXPECT_EQ(logged_keys(log), "a5@10 b6@10 c7@20 ");
  EXPECT_EQ(log.revision(), Revision(7));
}

TEST(kv_change_log, speculative_writes_are_not_recorded_in_the_change_history) {
  ChangeSequencer log;
  log.note({}, {.key = "a"});
  const ChangeSequencer::Savepoint mark = log.mark();
  log.set_speculating(true);
  log.note({}, {.key = "b"});
  EXPECT_EQ(log.revision(), Revision(2));
  EXPECT_EQ(logged_keys(log), "a1@0 ");
  log.return_to(mark);
  log.set_speculating(false);
  log.note({}, {.key = "c"});
  EXPECT_EQ(logged_keys(log), "a1@0 c2@0 ");
}

}  // namespace
}  // namespace quorate::kv
