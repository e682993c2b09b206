// SPDX-License-Identifier: Apache-2.0
// Tests of how CacheProtocol handles time and messages. Its two state machines have their own
// tests.
#include "node/cache/cache_protocol.h"

#include <gtest/gtest.h>

#include <string>
#include <utility>
#include <vector>

namespace quorate::node {
namespace {

constexpr GroupId kCachedGroup(2);
constexpr NodeId kSelf(1);
constexpr NodeId kOther(2);

class FrontPorts final : public CacheProtocolHost {
 public:
  bool has_leader_lease(GroupId) override { return true; }
  void send(NodeId, const coherence::Message& message) override { sent.push_back(message); }
  void fetch(const state::Query&, state::Done done) override { fetched.push_back(std::move(done)); }
  void report_change(GroupId, const state::ChangeTag&) override {}
  void retry_blocked_writes(GroupId) override {}
  bool is_leader_of(GroupId) const override { return is_leader; }
  std::optional<Index> applied_index(GroupId) const override { return replica; }
  std::optional<coherence::CacheHolder::ReplicaResponse> read_replica(
      const state::Query&) const override {
    return coherence::CacheHolder::ReplicaResponse{"replica", replica};
  }
  Instant now() const override { return clock; }

  bool is_leader = true;
  Index replica{1};
  Instant clock = Instant() + Duration::seconds(10);
  std::vector<coherence::Message> sent;
  std::vector<state::Done> fetched;
};

class NoProposer final : public state::Proposer {
 public:
  void propose(const state::Command&, state::Done) override {}
  void query(const state::Query&, state::Done) override {}
  state::LocalReadView read_local(GroupId, state::ServiceId, state::ReadMode) override {
    return {};
  }
  [[nodiscard]] uint32_t groups() const override { return 1; }
  [[nodiscard]] GroupId group_of_slot(uint16_t) const override { return kCachedGroup; }
};

class CacheProtocolTest : public ::testing::Test {
 protected:
  void read(Duration timeout) {
    coherence::CacheableRead read;
    read.query.group = kCachedGroup;
    read.query.body = "question";
    read.query.timeout = timeout;
    caching.read(read,
                 [this](const Status& status, std::string_view answer, const state::AnswerOrigin&) {
                   printed += std::string(status.ok() ? answer : info_of(status.code()).name) + " ";
                 });
  }
  // Responds to the newest fetch.
  void respond(const coherence::FillHeader& fill, std::string_view value) {
    std::string answer;
    coherence::encode(fill, answer);
    answer += value;
    state::Done done = std::move(ports.fetched.back());
    done(Status(), answer, state::AnswerOrigin{kCachedGroup, {}, {}, kOther});
  }
  void fetch_stale_line() {
    ports.is_leader = false;
    read(Duration::seconds(1));
    respond({.is_cacheable = true,
             .session = 4,
             .lease = Duration::seconds(1),
             .sequence = 7,
             .is_stale = true},
            "first");
  }
  std::string counts() {
    const coherence::RegionStats stats = caching.stats().regions.at(0);
    return "hits " + std::to_string(stats.hits) + ", misses " + std::to_string(stats.misses);
  }

  FrontPorts ports;
  NoProposer proposer;
  CacheProtocol caching{ports,
                        proposer,
                        {.self = kSelf,
                         .lease = Duration::seconds(1),
                         .heartbeat_interval = Duration::millis(50),
                         .incarnation = 1,
                         .is_enabled = true}};
  std::string printed;
};

// The second read may have started after a write that the first read's result does not include.
TEST_F(CacheProtocolTest, a_coalesced_read_that_times_out_does_not_get_a_stale_response) {
  ports.is_leader = false;
  read(Duration::seconds(1));
  ports.clock = ports.clock + Duration::millis(50);
  read(Duration::millis(100));
  ASSERT_EQ(ports.fetched.size(), 1u) << "they share a request";
  ports.clock = ports.clock + Duration::millis(200);
  std::string answer;
  coherence::encode(coherence::FillHeader(), answer);
  answer += "old";
  ports.fetched.front()(Status(), answer, state::AnswerOrigin{kCachedGroup, {}, {}, kOther});
  EXPECT_EQ(printed, "timeout old ");
}

TEST_F(CacheProtocolTest, coalesced_reads_need_at_most_two_rounds_and_count_as_one_miss_each) {
  ports.is_leader = false;
  for (int count = 0; count < 4; ++count) {
    read(Duration::seconds(1));
  }
  respond({}, "a");
  read(Duration::seconds(1));
  respond({}, "b");
  respond({}, "c");
  EXPECT_EQ(printed, "a b b b c ");
  EXPECT_EQ(counts(), "hits 0, misses 5");
}

TEST_F(CacheProtocolTest, a_read_of_a_stale_line_is_served_when_the_replica_has_caught_up) {
  fetch_stale_line();
  read(Duration::seconds(1));
  std::string bytes;
  coherence::encode(
      coherence::Message(coherence::AppliedNotification{7, kCachedGroup, Index(2), 4}), bytes);
  EXPECT_TRUE(caching.on_message(kOther, bytes));
  EXPECT_EQ(printed, "first ");
  ++ports.replica;
  caching.resume_refreshes(kCachedGroup);
  EXPECT_EQ(printed, "first replica ");
  EXPECT_EQ(counts(), "hits 1, misses 1");
  EXPECT_FALSE(caching.has_waiting());
}

TEST_F(CacheProtocolTest, a_read_asks_the_leader_in_time_if_the_notification_is_lost) {
  fetch_stale_line();
  read(Duration::millis(100));
  EXPECT_TRUE(caching.has_waiting());
  ports.clock = ports.clock + Duration::millis(50);
  caching.retry_waiting();
  ASSERT_EQ(ports.fetched.size(), 2u);
  respond({}, "second");
  EXPECT_EQ(printed, "first second ");
  EXPECT_EQ(counts(), "hits 0, misses 2");
}

}  // namespace
}  // namespace quorate::node
