// SPDX-License-Identifier: Apache-2.0
// Tests of requests for values that live in a leader's memory, while other nodes cache them.
#include "node/cache/home_call_queue.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

namespace quorate::node {
namespace {

using coherence::HomeAnswer;
using coherence::HomeRequest;
using Verb = HomeRequest::Verb;

constexpr GroupId kLed(2);
constexpr NodeId kHomeNode(1);
constexpr NodeId kReaderNode(2);

class Ports final : public CacheProtocolHost {
 public:
  bool has_leader_lease(GroupId) override { return certain; }
  void send(NodeId, const coherence::Message&) override {}
  void fetch(const state::Query&, state::Done) override {}
  void forward_write(const state::Query&, state::Done) override {}
  void retry_blocked_writes(GroupId) override {}
  bool is_leader_of(GroupId) const override { return true; }
  std::optional<Index> applied_index(GroupId) const override { return {}; }
  std::optional<coherence::CacheHolder::ReplicaResponse> read_replica(
      const state::Query&) const override {
    return {};
  }
  bool knows_prior_leases(GroupId) override { return true; }
  coherence::RegionEpoch region_epoch(GroupId, uint32_t) const override { return {}; }
  bool is_cacheable(GroupId) override { return true; }
  Instant now() const override { return clock; }
  Stamp wall() const override {
    ++clock_reads;
    return Stamp::from_millis(clock.nanos() / 1'000'000);
  }

  bool certain = true;
  Instant clock = Instant() + Duration::seconds(10);
  mutable size_t clock_reads = 0;  // counts how often requests are examined
};

class HomeCallQueueTest : public ::testing::Test {
 protected:
  HomeCallQueueTest() {
    EXPECT_TRUE(calls.on_leadership_changed(kLed, Term(1)).empty());
    home.begin_leadership(kLed, Instant());
  }

  // Submits the request. Its result is appended to `printed` when it arrives.
  void say(const HomeRequest& request, Duration timeout = Duration::seconds(1)) {
    HomeCall call{.group = kLed,
                  .body = {},
                  .is_write = request.is_write(),
                  .deadline = ports.clock + timeout,
                  .caching_node = kReaderNode,
                  .done = {}};
    coherence::encode(request, call.body);
    call.done = [this, reads = !request.is_write()](const Status& status, std::string_view answer,
                                                    const state::AnswerOrigin&) {
      if (!status.ok()) {
        printed += std::string(info_of(status.code()).name) + " ";
        return;
      }
      const bool is_kept = reads && coherence::consume_fill_header(answer)->is_cacheable;
      const HomeAnswer found = *coherence::decode_home_answer(answer);
      number = found.version;
      printed += reads ? std::string(found.value) + (is_kept ? "+ " : "- ")
                       : (found.succeeded ? "done " : "refused ");
    };
    calls.submit(std::move(call));
  }
  void get() { say({.verb = Verb::kGet, .region = 1, .key = "k"}); }
  void put(std::string_view value) {
    say({.verb = Verb::kPut, .region = 1, .key = "k", .value = value});
  }
  void acknowledge() {
    for (const coherence::CacheHome::OutgoingInvalidation& sending : home.take_invalidations()) {
      home.on_invalidation_ack(sending.to,
                               {sending.invalidation.sequence, sending.invalidation.group});
    }
    calls.retry_group(kLed);
  }
  std::string heard() { return std::exchange(printed, {}); }

  Ports ports;
  coherence::CacheHome home{{}};
  HomeCallQueue calls{
      ports, home, kHomeNode,
      [this](GroupId group, const coherence::CacheableResponse& answer, NodeId reader) {
        (void)home.renew(reader, {}, ports.clock, ports);
        const auto session = home.register_holder(group, answer.line, reader, ports.clock);
        return coherence::FillHeader{.is_cacheable = session.has_value()};
      }};
  std::string printed;
  uint64_t number = 0;
};

TEST_F(HomeCallQueueTest, a_write_waits_for_the_nodes_that_cache_the_value) {
  put("1");
  EXPECT_EQ(heard(), "done ") << "nobody holds it";
  get();
  EXPECT_EQ(heard(), "1+ ");
  put("2");
  get();
  EXPECT_EQ(heard(), "1- ") << "the old value, and not to be kept";
  acknowledge();
  EXPECT_EQ(heard(), "done ");
  get();
  EXPECT_EQ(heard(), "2+ ");
}

TEST_F(HomeCallQueueTest, a_write_waits_for_an_unresponsive_holder_until_its_lease_expires) {
  put("1");
  get();
  put("2");
  EXPECT_EQ(heard(), "done 1+ ");
  ports.clock = ports.clock + Duration::millis(149);
  calls.retry_all_groups();
  EXPECT_EQ(heard(), "");
  ports.clock = ports.clock + Duration::millis(2);
  calls.retry_all_groups();
  EXPECT_EQ(heard(), "done ");
}

TEST_F(HomeCallQueueTest, a_new_request_costs_the_same_however_many_wait) {
  constexpr size_t kWaiting = 1'000;
  const coherence::RegionOptions room{.entries_max = 1, .bytes_max = 1'000};
  for (size_t at = 0; at <= kWaiting; ++at) {
    const std::string key = "k" + std::to_string(at);
    say({.verb = Verb::kPut,
         .region = 1,
         .key = key,
         .write_back_region = "later",
         .region_options = room});
  }
  EXPECT_EQ(heard(), "done ") << "the others wait for room";
  EXPECT_LE(ports.clock_reads, 3 * kWaiting);
  for (size_t at = 0; at < kWaiting; ++at) {
    say({.verb = Verb::kPut,
         .region = 1,
         .key = "k1",
         .write_back_region = "later",
         .region_options = room});
  }
  EXPECT_LE(ports.clock_reads, 4 * kWaiting);
  for (size_t at = 0; at < kWaiting; ++at) {
    say({.verb = Verb::kPut,
         .region = 1,
         .key = "k0",
         .write_back_region = "later",
         .region_options = room});
  }
  EXPECT_EQ(heard().size(), kWaiting * std::string("done ").size()) << "this key has room";
  EXPECT_LE(ports.clock_reads, 7 * kWaiting);
  ports.clock = ports.clock + Duration::seconds(1);
  calls.retry_all_groups();
  EXPECT_EQ(heard().size(), 2 * kWaiting * std::string("timeout ").size());
  EXPECT_TRUE(calls.empty());
}

TEST_F(HomeCallQueueTest, changes_of_a_key_keep_their_order) {
  put("1");
  get();
  put("2");
  put("3");
  get();
  EXPECT_EQ(heard(), "done 1+ 1- ");
  acknowledge();
  get();
  EXPECT_EQ(heard(), "done done 3+ ");
}

TEST_F(HomeCallQueueTest, cache_requests_wait_until_leadership_is_confirmed) {
  ports.certain = false;
  put("1");
  get();
  EXPECT_EQ(heard(), "");
  ports.certain = true;
  calls.retry_all_groups();
  EXPECT_EQ(heard(), "done 1+ ");
  ports.certain = false;
  get();
  ports.clock = ports.clock + Duration::seconds(1);
  calls.retry_all_groups();
  EXPECT_EQ(heard(), "timeout ");
}

TEST_F(HomeCallQueueTest, a_new_leader_waits_for_the_cache_leases_of_its_predecessor) {
  home.end_leadership(kLed, ports.clock);
  EXPECT_TRUE(calls.on_leadership_changed(kLed, Term(2)).empty());
  home.begin_leadership(kLed, ports.clock + Duration::millis(150));
  get();
  put("1");
  EXPECT_EQ(heard(), "") << "reads wait, too: another node may still have a value";
  ports.clock = ports.clock + Duration::millis(150);
  calls.retry_all_groups();
  EXPECT_EQ(heard(), "- done ");
}

TEST_F(HomeCallQueueTest, waiting_requests_are_redirected_to_the_next_leader) {
  put("1");
  get();
  put("2");
  EXPECT_EQ(heard(), "done 1+ ");
  home.end_leadership(kLed, ports.clock);
  const std::vector<HomeCall> left = calls.on_leadership_changed(kLed, Term());
  EXPECT_EQ(heard(), "");
  ASSERT_EQ(left.size(), 1u);
  EXPECT_TRUE(left[0].is_write);
  EXPECT_TRUE(calls.empty());
}

TEST_F(HomeCallQueueTest, a_claim_on_a_key_waits_for_the_previous_claim) {
  const HomeRequest claim{.verb = Verb::kClaim,
                          .region = 1,
                          .key = "k",
                          .ttl = Duration::seconds(5),
                          .wait_if_claimed = true};
  say(claim);
  const uint64_t first = number;
  say(claim);
  EXPECT_EQ(heard(), "done ");
  say({.verb = Verb::kRemove,
       .region = 1,
       .key = "k",
       .condition = HomeRequest::Condition::kVersion,
       .expected_version = first});
  EXPECT_EQ(heard(), "done done ");
  EXPECT_GT(number, first);
}

}  // namespace
}  // namespace quorate::node
