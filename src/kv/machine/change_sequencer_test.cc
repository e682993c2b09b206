// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/change_sequencer.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::kv {
namespace {

std::string logged_keys(const ChangeSequencer& sequencer) {
  std::string keys;
  sequencer.history().visit(sequencer.history().begin(), [&](const ChangeHistory::Entry& entry) {
    keys += std::string(entry.change.key) + std::to_string(entry.change.revision.value()) + "@" +
            std::to_string(entry.timestamp.micros()) + " ";
    return true;
  });
  return keys;
}

TEST(kv_change_log, a_change_gets_the_next_revision_and_the_time_of_its_command) {
  ChangeSequencer sequencer;
  sequencer.reset(Revision(4));
  sequencer.begin_command(Stamp::from_micros(10));
  sequencer.record_change({}, {.key = "a"});
  sequencer.record_change({}, {.key = "b"});
  sequencer.begin_command(Stamp::from_micros(20));
  sequencer.record_change({}, {.key = "c"});
  EXPECT_EQ(logged_keys(sequencer), "a5@10 b6@10 c7@20 ");
  EXPECT_EQ(sequencer.revision(), Revision(7));
}

TEST(kv_change_log, speculative_writes_are_not_recorded_in_the_change_history) {
  ChangeSequencer sequencer;
  sequencer.record_change({}, {.key = "a"});
  const ChangeSequencer::Savepoint savepoint = sequencer.savepoint();
  sequencer.set_speculating(true);
  sequencer.record_change({}, {.key = "b"});
  EXPECT_EQ(sequencer.revision(), Revision(2));
  EXPECT_EQ(logged_keys(sequencer), "a1@0 ");
  sequencer.roll_back_to(savepoint);
  sequencer.set_speculating(false);
  sequencer.record_change({}, {.key = "c"});
  EXPECT_EQ(logged_keys(sequencer), "a1@0 c2@0 ");
}

}  // namespace
}  // namespace quorate::kv
