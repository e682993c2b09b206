// SPDX-License-Identifier: Apache-2.0
// Tests of a leadership transfer while the leader has cached values that are not saved yet.
#include "node/cache/node_cache.h"

#include <gtest/gtest.h>

#include <vector>

namespace quorate::node {
namespace {

constexpr GroupId kMoved(3);
constexpr NodeId kHeir(2);
using FlushState = PreTransferFlush::FlushState;

class PreTransferFlushTest : public ::testing::Test {
 protected:
  PreTransferFlushTest() {
    store.begin_leadership(kMoved, 1, Stamp());
    write();
  }
  void write() {
    const coherence::HomeRequest put{.verb = coherence::HomeRequest::Verb::kPut,
                                     .region = 7,
                                     .key = "k",
                                     .write_back_region = "later"};
    ASSERT_TRUE(store.apply(kMoved, put, Stamp::from_millis(1'000)).succeeded);
  }
  void save() {
    for (const coherence::HomeStore::DirtyValue& unsaved :
         store.take_unsaved(7, Stamp::never(), 10)) {
      store.on_save_result(unsaved, coherence::HomeStore::WriteBackOutcome::kSaved);
    }
  }
  FlushState begin() { return handover.begin(store, kMoved, kHeir, now); }
  NodeId tick() { return handover.tick(store, kMoved, now); }

  coherence::HomeStore store;
  PreTransferFlush handover;
  Instant now = Instant() + Duration::seconds(100);
};

TEST_F(PreTransferFlushTest, the_transfer_target_leads_once_all_dirty_values_are_saved) {
  EXPECT_EQ(begin(), FlushState::kSaving);
  EXPECT_EQ(tick(), NodeId());
  EXPECT_EQ(begin(), FlushState::kSaving) << "asked again";
  save();
  EXPECT_EQ(tick(), kHeir);
  EXPECT_EQ(tick(), NodeId()) << "it is said once";
  EXPECT_EQ(begin(), FlushState::kReady);
}

TEST_F(PreTransferFlushTest, leadership_is_not_transferred_while_dirty_values_cannot_be_saved) {
  EXPECT_EQ(begin(), FlushState::kSaving);
  now = now + PreTransferFlush::kTimeout;
  EXPECT_EQ(tick(), NodeId());
  EXPECT_FALSE(handover.is_saving());
  EXPECT_EQ(begin(), FlushState::kRefused);
  now = now + PreTransferFlush::kRetryDelay;
  EXPECT_EQ(begin(), FlushState::kSaving);
}

}  // namespace
}  // namespace quorate::node
