// SPDX-License-Identifier: Apache-2.0
// Tests that a new leader waits until the cache leases granted by earlier leaders have expired.
#include <gtest/gtest.h>

#include <optional>

#include "coherence/state.h"
#include "node/one_node_test.h"
#include "service/lock/api.h"
#include "service/lock/state.h"

namespace quorate::node {
namespace {

using state::ServiceId;

class EarlierCacheLeaseTest : public OneNode {
 protected:
  EarlierCacheLeaseTest() {
    options_.groups = 1;
    registry_.add(ServiceId::kCache,
                  [] { return state::make_machine_adapter<coherence::State>(); });
    registry_.add(ServiceId::kLock,
                  [] { return state::make_machine_adapter<service::lock::State>(); });
    const coherence::CachingRule rule = {
        .add_touched = [](std::string_view,
                          coherence::TouchedLines& lines) { lines.all_lines = true; },
        .cacheable_response_of =
            [](const state::AnyMachine&, std::string_view, Stamp) {
              return std::optional<coherence::CacheableResponse>();
            }};
    options_.cache.rules.add(ServiceId::kKv, rule);
    options_.cache.rules.add(ServiceId::kLock, rule);
  }

  void start_leading() {
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
  }
  // Records in the log that nodes may cache values for this long.
  void grant(Duration lease) {
    const std::string body = coherence::State::encode_command({lease});
    state::Command command;
    command.group = kGroup;
    command.service = ServiceId::kCache;
    command.body = body;
    std::optional<Status> answer;
    node_->propose(command, [&](const Status& status, auto, const auto&) { answer = status; });
    ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return answer.has_value(); }));
    ASSERT_TRUE(answer->ok()) << answer->to_string();
  }
  template <class V>
  Result<service::lock::OwnerLease> call(const V& verb) {
    service::lock::Api api(*node_);
    std::optional<Result<service::lock::OwnerLease>> answer;
    (void)api.call(verb, {}, [&](const Result<service::lock::OwnerLease>& owned, const auto&) {
      answer = owned;
    });
    run_until(Duration::seconds(9), [&] { return answer.has_value(); });
    return answer.value_or(Status(Code::kTimeout, "no answer"));
  }
};

TEST_F(EarlierCacheLeaseTest, a_write_waits_for_earlier_cache_leases_even_if_caching_is_off) {
  start_leading();
  grant(Duration::millis(1'500));
  ASSERT_TRUE(put("key", "old").ok());
  stop();
  options_.raft.lease_reads = false;
  start_leading();
  const Instant started_at = world_.now();
  ASSERT_TRUE(put("key", "new").ok());
  EXPECT_GE(world_.now() - started_at, Duration::millis(1'400));
  const Instant later = world_.now();
  ASSERT_TRUE(put("key", "newer").ok());
  EXPECT_LE(world_.now() - later, Duration::millis(100));
}

TEST_F(EarlierCacheLeaseTest, a_lock_owner_is_not_renewed_while_its_expiry_waits_for_cache_leases) {
  constexpr service::lock::OwnerRef kWho = {.owner = "worker"};
  start_leading();
  grant(Duration::seconds(3));
  ASSERT_TRUE(call(service::lock::OpenOwner{.owner = kWho, .lease = Duration::seconds(1)}).ok());
  stop();
  start_leading();
  run_for(Duration::seconds(2));
  Code code = Code::kUnavailable;
  while (code == Code::kUnavailable) {  // a heartbeat times out quickly, so retry
    code = call(service::lock::Renew{.owner = kWho}).status().code();
  }
  EXPECT_EQ(code, Code::kLeaseLost);
}

}  // namespace
}  // namespace quorate::node
