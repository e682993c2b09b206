// SPDX-License-Identifier: Apache-2.0
// Walks one key through its states on a home and three holders, and counts the messages. This is
// the textbook example for cache coherence protocols. examples/mesi_walk.py adds the states of a
// backed keyspace.
#include <gtest/gtest.h>

#include <array>
#include <string>

#include "coherence/holder.h"
#include "coherence/home.h"

namespace quorate::coherence {
namespace {

constexpr GroupId kWalked(1);
constexpr NodeId kHomeNode(9);
constexpr CacheHolder::LineQuery kKey{kWalked, LineId(5), 0, "get k"};

class Trio : private LeadershipCheck {
 public:
  Trio() {
    home_.begin_leadership(kWalked, Instant());
    for (uint32_t node = 1; node <= 3; ++node) {
      holder(node).on_renewal_sent(kHomeNode, now_);
      holder(node).on_lease_granted(kHomeNode, *home_.renew(NodeId(node), {now_}, now_, *this));
    }
  }

  std::string read(uint32_t node) {
    if (const CacheLine* const line = holder(node).find(kKey, now_)) {
      return line->answer;
    }
    const CacheHolder::Miss miss = holder(node).register_miss(kKey, node, now_);
    const std::optional<FillHeader> fill =
        home_.register_holder(kWalked, {kKey.line}, NodeId(node), now_);
    (void)holder(node).on_fill(miss.request, kHomeNode, *fill, value_, now_);
    messages_ += 2;
    return value_;
  }
  void write(const std::string& value) {
    const CacheHome::Ticket ticket = home_.begin_write(kWalked, {.lines = {kKey.line}}, now_);
    for (const CacheHome::OutgoingInvalidation& sending : home_.take_invalidations()) {
      EXPECT_FALSE(home_.may_propose(kWalked, ticket, now_));
      holder(sending.to.value()).invalidate(kHomeNode, sending.invalidation);
      home_.on_invalidation_ack(sending.to, {sending.invalidation.sequence, kWalked});
      messages_ += 2;
    }
    EXPECT_TRUE(home_.may_propose(kWalked, ticket, now_));
    value_ = value;
    home_.on_proposed(kWalked, ticket, Index(++index_));
    home_.on_applied(kWalked, Index(index_));
  }
  // Shows the states of nodes 1 to 3, and the number of messages since the last call.
  std::string states() {
    std::string text;
    for (uint32_t node = 1; node <= 3; ++node) {
      text += holder(node).is_cached(kKey.line, now_) ? "S " : "I ";
    }
    return text + std::to_string(std::exchange(messages_, 0));
  }

 private:
  bool has_leader_lease(GroupId) override { return true; }
  CacheHolder& holder(uint32_t node) { return holders_.at(node - 1); }

  CacheHome home_{{}};
  std::array<CacheHolder, 3> holders_;
  Instant now_ = Instant() + Duration::seconds(1);
  std::string value_ = "a";
  uint64_t index_ = 0;
  int messages_ = 0;
};

TEST(cache_line_states, a_replicated_key_is_shared_and_invalidated_across_three_nodes) {
  Trio nodes;
  EXPECT_EQ(nodes.read(1), "a");
  EXPECT_EQ(nodes.states(), "S I I 2");
  EXPECT_EQ(nodes.read(2), "a");
  EXPECT_EQ(nodes.states(), "S S I 2");
  EXPECT_EQ(nodes.read(1), "a");
  EXPECT_EQ(nodes.states(), "S S I 0") << "a hit takes no message";
  nodes.write("b");  // on behalf of node 3
  EXPECT_EQ(nodes.states(), "I I I 4");
  EXPECT_EQ(nodes.read(1), "b");
  EXPECT_EQ(nodes.states(), "S I I 2");
}

}  // namespace
}  // namespace quorate::coherence
