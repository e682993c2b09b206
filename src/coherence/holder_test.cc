// SPDX-License-Identifier: Apache-2.0
// Tests of every cell in the transition table of a holder's cache lines, and of the rules beyond
// it.
#include "coherence/holder.h"

#include <gtest/gtest.h>

#include <optional>
#include <string>

namespace quorate::coherence {
namespace {

constexpr NodeId kHome(9);
constexpr GroupId kGroup(1);
constexpr LineId kLine(5);
constexpr Duration kLease = Duration::millis(150);
constexpr uint64_t kSession = 4;

Instant at(int64_t millis) { return Instant() + Duration::millis(millis); }

// One cache line in state I, W, X or S, under a lease that has just been granted.
class OneLine {
 public:
  explicit OneLine(char state) {
    grant(kSession);
    if (state != 'I') {
      request_ = holder.register_miss(kAsked, ++readers_, now).request;
    }
    if (state == 'X') {
      invalidate();
    }
    if (state == 'S') {
      fill(kSession);
    }
  }

  void grant(uint64_t session) {
    holder.on_renewal_sent(kHome, now);
    holder.on_lease_granted(kHome, {now, session, kLease});
  }
  void invalidate() {
    holder.invalidate(kHome, {.sequence = 1, .group = kGroup, .lines = {kLine}});
  }
  std::string read() {
    if (holder.find(kAsked, now) != nullptr) {
      return "serve";
    }
    const CacheHolder::Miss miss = holder.register_miss(kAsked, ++readers_, now);
    request_ = miss.request;
    return miss.is_new ? "get" : "wait";
  }
  std::string fill(uint64_t session) {
    const CacheHolder::FillResult filled =
        holder.on_fill(*std::exchange(request_, std::nullopt), kHome,
                       {.is_cacheable = true, .session = session}, "a", now);
    return "serve " + std::to_string(filled.served.size()) +
           (filled.to_retry.empty() ? "" : ", again " + std::to_string(filled.to_retry.size()));
  }
  // Returns the state of the line. Probing it may change the state.
  char state() {
    const bool joins =
        request_.has_value() && !holder.register_miss(kAsked, ++readers_, now).is_new;
    if (request_.has_value()) {
      return joins ? 'W' : 'X';
    }
    return holder.is_cached(kLine, now) ? 'S' : 'I';
  }

  CacheHolder holder;
  Instant now = at(1'000);

  static constexpr CacheHolder::LineQuery kAsked{kGroup, kLine, 0, "get k"};

 private:
  std::optional<CacheHolder::RequestId> request_;
  CacheHolder::ReaderId readers_ = 0;
};

struct Cell {
  char state;
  const char* event;
  const char* action;
  char after;
};

std::string act(OneLine& line, const std::string& event) {
  if (event == "read") {
    return line.read();
  }
  if (event == "read without lease") {
    line.now = line.now + kLease;
    return line.read();
  }
  if (event == "fill") {
    return line.fill(kSession);
  }
  if (event == "fill of another session") {
    return line.fill(kSession - 1);
  }
  if (event == "invalidate") {
    line.invalidate();
  }
  if (event == "new session") {
    line.now = line.now + Duration::millis(1);
    line.grant(kSession + 1);
  }
  if (event == "evict") {
    line.holder.set_region(0, {.entries_max = 0});
  }
  return "";
}

TEST(cache_holder, a_line_from_a_later_request_does_not_make_an_earlier_response_current) {
  OneLine line('I');
  CacheHolder& holder = line.holder;
  const CacheHolder::LineQuery query{kGroup, kLine, 0, "query"};
  const FillHeader fill{.is_cacheable = true, .session = kSession};
  const CacheHolder::RequestId earlier = holder.register_miss(query, 1, line.now).request;
  EXPECT_FALSE(holder.register_miss(query, 3, line.now).is_new);
  const CacheHolder::Miss later = holder.register_miss(query, 2, line.now);  // it has waited
  ASSERT_TRUE(later.is_new);
  (void)holder.on_fill(later.request, kHome, fill, "new", line.now);
  ASSERT_TRUE(holder.is_cached(kLine, line.now));
  const CacheHolder::FillResult result = holder.on_fill(earlier, kHome, fill, "old", line.now);
  EXPECT_EQ(result.served, std::vector<CacheHolder::ReaderId>{1});
  EXPECT_EQ(result.to_retry, std::vector<CacheHolder::ReaderId>{3});
}

TEST(cache_holder, each_cache_event_causes_the_expected_action_and_state_transition) {
  constexpr Cell kTable[] = {
      {'I', "read", "get", 'W'},
      {'W', "read", "wait", 'W'},
      {'X', "read", "get", 'W'},
      {'S', "read", "serve", 'S'},
      {'I', "read without lease", "get", 'W'},
      {'W', "read without lease", "wait", 'W'},
      {'X', "read without lease", "get", 'W'},
      {'S', "read without lease", "get", 'W'},
      {'W', "fill", "serve 1", 'S'},
      {'X', "fill", "serve 1", 'I'},
      {'W', "fill of another session", "serve 1", 'I'},
      {'X', "fill of another session", "serve 1", 'I'},
      {'I', "invalidate", "", 'I'},
      {'W', "invalidate", "", 'X'},
      {'X', "invalidate", "", 'X'},
      {'S', "invalidate", "", 'I'},
      {'I', "new session", "", 'I'},
      {'S', "new session", "", 'I'},
      {'S', "evict", "", 'I'},
  };
  for (const Cell& cell : kTable) {
    SCOPED_TRACE(std::string(1, cell.state) + ", " + cell.event);
    OneLine line(cell.state);
    EXPECT_EQ(act(line, cell.event), cell.action);
    EXPECT_EQ(line.state(), cell.after);
  }
}

TEST(cache_holder, a_response_from_a_previous_session_is_not_cached) {
  OneLine line('W');
  act(line, "new session");
  EXPECT_EQ(line.fill(kSession), "serve 1");
  EXPECT_EQ(line.state(), 'I');
}

TEST(cache_holder, a_coalesced_read_is_retried_if_the_response_was_invalidated) {
  OneLine line('W');
  EXPECT_EQ(line.read(), "wait");
  EXPECT_EQ(line.fill(kSession), "serve 2");
  OneLine late('W');
  EXPECT_EQ(late.read(), "wait");
  late.invalidate();
  EXPECT_EQ(late.fill(kSession), "serve 1, again 1");
}

TEST(cache_holder, a_lease_counts_from_the_renewal_request_and_expires_early) {
  OneLine line('S');
  line.now = line.now + kLease * 9 / 10 - Duration::micros(1);
  EXPECT_TRUE(line.holder.is_cached(kLine, line.now));
  EXPECT_FALSE(line.holder.is_cached(kLine, line.now + Duration::micros(1)));
}

TEST(cache_holder, cached_values_are_served_again_when_the_same_session_is_renewed_after_a_pause) {
  OneLine line('S');
  line.now = line.now + Duration::seconds(10);
  EXPECT_FALSE(line.holder.is_cached(kLine, line.now));
  line.grant(kSession);
  EXPECT_TRUE(line.holder.is_cached(kLine, line.now));
}

TEST(cache_holder, ignores_a_lease_grant_that_arrives_out_of_order) {
  OneLine line('S');
  line.holder.on_renewal_sent(kHome, line.now - Duration::millis(20));
  line.holder.on_lease_granted(kHome, {line.now - Duration::millis(20), kSession - 1, kLease});
  EXPECT_TRUE(line.holder.is_cached(kLine, line.now));
}

TEST(cache_holder, ignores_a_lease_that_was_granted_to_the_process_before_it) {
  OneLine line('S');
  line.holder.on_lease_granted(kHome, {line.now + Duration::seconds(3'600), kSession, kLease});
  EXPECT_FALSE(line.holder.is_cached(kLine, line.now + Duration::seconds(3'600)));
}

TEST(cache_holder, counts_the_cache_lines_that_may_be_served) {
  OneLine line('S');
  EXPECT_EQ(line.holder.stats(line.now).at(0).shared, 1u);
  EXPECT_EQ(line.holder.stats(line.now + kLease).at(0).shared, 0u);
  line.holder.invalidate(kHome, {.sequence = 3, .group = kGroup, .all_lines = true});
  EXPECT_EQ(line.holder.stats(line.now).at(0).shared, 0u);
  EXPECT_EQ(line.holder.stats(line.now).at(0).entries, 1u);
}

TEST(cache_holder, the_totals_cover_all_regions) {
  OneLine line('S');
  line.holder.count_miss(1);
  line.holder.count_miss(2);
  const RegionStats first = line.holder.stats(line.now).at(0);
  EXPECT_EQ(line.holder.totals().entries, 1u);
  EXPECT_EQ(line.holder.totals().hits, first.hits);
  EXPECT_EQ(line.holder.totals().misses, first.misses + 2);
}

TEST(cache_holder, read_and_invalidation_messages_are_counted_per_cache_region) {
  OneLine line('S');
  const auto messages = [&line](uint32_t region) {
    const auto all = line.holder.stats(line.now);
    return all.contains(region) ? all.at(region).messages : 0;
  };
  EXPECT_EQ(messages(0), 2u) << "a request and its answer";
  line.invalidate();
  EXPECT_EQ(messages(0), 4u) << "an invalidation and its answer";
  line.invalidate();
  EXPECT_EQ(messages(0), 4u) << "it holds nothing there any more";
  constexpr CacheHolder::LineQuery kOther{kGroup, LineId(6), 1, "get i"};
  const CacheHolder::Miss miss = line.holder.register_miss(kOther, 70, line.now);
  line.holder.invalidate(kHome, {.sequence = 2, .group = kGroup, .lines = {kOther.line}});
  EXPECT_EQ(messages(1), 2u) << "the answer to a request on its way becomes void";
  (void)line.holder.on_fill(miss.request, kHome, {}, "a", line.now);
  EXPECT_EQ(messages(1), 4u);
  EXPECT_EQ(messages(0), 4u);
}

TEST(cache_holder, local_reads_and_invalidations_are_not_counted_as_network_messages) {
  CacheHolder holder(kHome);
  const CacheHolder::Miss miss = holder.register_miss(OneLine::kAsked, 1, at(1));
  (void)holder.on_fill(miss.request, kHome, {.is_cacheable = true}, "a", at(1));
  holder.invalidate(kHome, {.sequence = 1, .group = kGroup, .lines = {kLine}});
  EXPECT_EQ(holder.stats(at(1)).at(0).messages, 0u);
}

TEST(cache_holder, a_cache_line_expires_before_its_key_does) {
  OneLine line('I');
  const CacheHolder::Miss miss = line.holder.register_miss(OneLine::kAsked, 1, line.now);
  (void)line.holder.on_fill(
      miss.request, kHome,
      {.is_cacheable = true, .session = kSession, .remaining_ttl = Duration::millis(100)}, "a",
      line.now);
  EXPECT_TRUE(line.holder.is_cached(kLine, line.now + Duration::millis(74)));
  EXPECT_FALSE(line.holder.is_cached(kLine, line.now + Duration::millis(75)));
}

TEST(cache_holder, invalidating_a_group_drops_its_cache_lines_and_its_responses_in_flight) {
  OneLine line('S');
  line.holder.invalidate(kHome, {.sequence = 2, .group = GroupId(2), .all_lines = true});
  EXPECT_TRUE(line.holder.is_cached(kLine, line.now));
  line.holder.invalidate(kHome, {.sequence = 3, .group = kGroup, .all_lines = true});
  EXPECT_FALSE(line.holder.is_cached(kLine, line.now));
  OneLine asked('W');
  asked.holder.invalidate(kHome, {.sequence = 3, .group = kGroup, .all_lines = true});
  asked.fill(kSession);
  EXPECT_EQ(asked.state(), 'I');
}

TEST(cache_holder, distinguishes_two_queries_that_map_to_the_same_cache_line) {
  OneLine line('S');
  CacheHolder::LineQuery other = OneLine::kAsked;
  other.query = "get j";
  EXPECT_EQ(line.holder.find(other, line.now), nullptr);
  const CacheHolder::Miss first = line.holder.register_miss(OneLine::kAsked, 10, line.now);
  const CacheHolder::Miss second = line.holder.register_miss(other, 11, line.now);
  EXPECT_TRUE(second.is_new);
  // An invalidation reaches only the newest request, so the older one's value must not be cached.
  line.invalidate();
  (void)line.holder.on_fill(first.request, kHome, {.is_cacheable = true, .session = kSession}, "a",
                            line.now);
  EXPECT_FALSE(line.holder.is_cached(kLine, line.now));
}

TEST(cache_holder, renews_the_leases_of_cache_lines_that_are_read) {
  OneLine line('S');
  EXPECT_EQ(line.holder.start_due_renewals(line.now), std::vector<NodeId>{kHome});
  for (int beat = 0; beat < 1'000; ++beat) {
    (void)line.holder.start_due_renewals(line.now);
  }
  EXPECT_EQ(line.holder.start_due_renewals(line.now), std::vector<NodeId>{});
  EXPECT_EQ(line.read(), "serve");
  EXPECT_EQ(line.holder.start_due_renewals(line.now), std::vector<NodeId>{kHome});
}

}  // namespace
}  // namespace quorate::coherence
