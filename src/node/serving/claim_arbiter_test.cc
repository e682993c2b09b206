// SPDX-License-Identifier: Apache-2.0
#include "node/serving/claim_arbiter.h"

#include <gtest/gtest.h>

#include "kv/verbs/markers.h"
#include "node/part_test.h"
#include "state/claim.h"

namespace quorate::node {
namespace {

// The subject has one ready item until a command writes the marker to the key "k".
class ClaimTest : public OneLeader {
 protected:
  void propose_with_claim(const std::string& value) {
    std::string body;
    kv::encode(kv::Put{.key = "k", .value = value}, body);
    const std::string claim =
        state::encode_claim({kv::marker_subject(kv::Marker::kLoading, {}, "k"), 1, "empty"});
    node_->propose(
        {.group = kGroup,
         .service = state::ServiceId::kKv,
         .session = {},
         .body = body,
         .claim = claim},
        [this](const Status& status, std::string_view answer, const state::AnswerOrigin& origin) {
          if (status.ok() && answer == "empty") {
            outcomes_ += "0";
          } else {
            noted()(status, answer, origin);
          }
        });
  }

  const std::string marker_ = kv::value_of(kv::Marker::kLoading);
};

TEST_F(ClaimTest, only_the_first_command_for_an_item_is_proposed) {
  const uint64_t proposals = node_->counters().proposals;
  for (int count = 0; count < 3; ++count) {
    propose_with_claim(marker_);
  }
  EXPECT_EQ(outcomes_, "");
  run_for(Duration::millis(50));
  EXPECT_EQ(outcomes_, "+00");
  propose_with_claim(marker_);
  EXPECT_EQ(outcomes_, "+000");
  EXPECT_EQ(node_->counters().proposals, proposals + 1);
}

TEST_F(ClaimTest, a_held_command_gets_the_item_that_the_first_has_left) {
  propose_with_claim("no marker");
  propose_with_claim(marker_);
  propose_with_claim(marker_);
  run_for(Duration::millis(50));
  EXPECT_EQ(outcomes_, "++0");
}

TEST_F(ClaimTest, held_commands_fail_when_the_node_stops) {
  propose_with_claim(marker_);
  propose_with_claim(marker_);
  stop();
  EXPECT_EQ(outcomes_, "--");
}

}  // namespace
}  // namespace quorate::node
