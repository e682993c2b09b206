// SPDX-License-Identifier: Apache-2.0
// Tests of the settings that a leader copies from its replicated machine to its volatile one.
#include "kv/machine/volatile_rules.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "redis/command.h"
#include "redis/messages.h"
#include "state/group_machine.h"
#include "state/registry.h"

namespace quorate::kv {
namespace {

constexpr KeyspaceId kPages(7);
constexpr KeyspaceId kOrders(8);
constexpr uint64_t kFirstRevision = uint64_t{5} << 40;

class VolatileRulesTest : public ::testing::Test, private state::AnswerSink {
 protected:
  VolatileRulesTest() {
    apply(*durable_, SetKeyspace{.keyspace = kPages, .revision = 1, .is_volatile = true});
    apply(*durable_, SetKeyspace{.keyspace = kOrders, .revision = 1});
  }

  template <class Factory>
  static std::unique_ptr<state::GroupMachine> make_group(Factory factory) {
    state::Registry registry;
    registry.add(ServiceId::kKv, factory);
    return std::make_unique<state::GroupMachine>(registry, GroupId(1));
  }
  std::unique_ptr<state::GroupMachine> make_volatile_group() {
    return make_group([this] { return rules_.make_machine(kFirstRevision, nullptr); });
  }
  static const AnyMachine& keys_of(const state::GroupMachine& group) {
    return *group.service(ServiceId::kKv);
  }
  const State& volatile_keys() const { return *machine_cast<State>(&keys_of(*volatile_)); }

  void apply_batch(state::GroupMachine& group, state::BatchWriter& batch) {
    ASSERT_TRUE(group.apply(batch.build(), {Stamp::from_millis(1), ++index_}, this).ok());
  }
  Answer apply(state::GroupMachine& group, const Command& command) {
    std::string body;
    encode(command, body);
    state::BatchWriter batch;
    batch.add({.service = ServiceId::kKv, .body = body, .level = state::kVolatileLevel});
    apply_batch(group, batch);
    return decode_answer(answer_);
  }
  void run(state::GroupMachine& group, std::initializer_list<std::string_view> words) {
    std::string commands;
    redis::append_command({words.begin(), words.size()}, commands);
    apply(group, RedisBatch{.keyspace = kPages, .commands = commands});
  }
  bool accepts_writes(KeyspaceId keyspace) {
    return !std::holds_alternative<Status>(apply(*volatile_, Put{keyspace, "key", "value"}));
  }
  // Returns false if the settings were equal already.
  bool copy_settings() {
    state::BatchWriter batch;
    rules_.copy_settings(keys_of(*durable_), keys_of(*volatile_), batch);
    if (batch.empty()) {
      return false;
    }
    apply_batch(*volatile_, batch);
    return true;
  }
  uint64_t version() const { return rules_.settings_version(keys_of(*durable_)); }

  const state::VolatileRules rules_ = volatile_rules({});
  std::unique_ptr<state::GroupMachine> durable_ =
      make_group([] { return make_machine_adapter<State>(); });
  std::unique_ptr<state::GroupMachine> volatile_ = make_volatile_group();

 private:
  void on_answer(size_t, const Status&, std::string_view answer) override { answer_ = answer; }

  Index index_;
  std::string answer_;
};

TEST_F(VolatileRulesTest, only_volatile_keyspaces_with_copied_settings_accept_writes) {
  EXPECT_FALSE(accepts_writes(kPages));
  EXPECT_TRUE(copy_settings());
  EXPECT_FALSE(copy_settings());
  EXPECT_TRUE(accepts_writes(kPages));
  EXPECT_FALSE(accepts_writes(kOrders));
  EXPECT_FALSE(accepts_writes(KeyspaceId()));
  EXPECT_EQ(rules_.count_partitions(keys_of(*durable_)), 1u);
  EXPECT_GT(volatile_keys().revision().value(), kFirstRevision);
  volatile_keys().check_invariants();
}

TEST_F(VolatileRulesTest, a_changed_setting_changes_the_version_and_is_copied) {
  copy_settings();
  EXPECT_EQ(volatile_keys().redis_setting(kPages, redis::kEvictionPolicySetting), "allkeys-lru");
  uint64_t before = version();
  run(*durable_, {"_set", redis::kEvictionPolicySetting, "noeviction"});
  EXPECT_NE(std::exchange(before, version()), version());
  apply(*durable_, SetKeyspace{kPages, 2, 10, 1'000, true});
  EXPECT_NE(std::exchange(before, version()), version());
  apply(*durable_, Put{kOrders, "key", "value"});
  EXPECT_EQ(before, version());
  EXPECT_TRUE(copy_settings());
  EXPECT_EQ(volatile_keys().redis_setting(kPages, redis::kEvictionPolicySetting), "noeviction");
  EXPECT_EQ(volatile_keys().keyspaces().record(kPages).keys_max, 10u);
}

TEST_F(VolatileRulesTest, a_dropped_keyspace_refuses_writes_at_this_leader_and_the_next) {
  copy_settings();
  const uint64_t before = version();
  apply(*durable_, DropKeyspace{kPages});
  EXPECT_NE(version(), before);
  EXPECT_EQ(rules_.count_partitions(keys_of(*durable_)), 0u);
  EXPECT_TRUE(copy_settings());
  EXPECT_FALSE(accepts_writes(kPages));
  volatile_ = make_volatile_group();
  EXPECT_FALSE(copy_settings());
  EXPECT_FALSE(accepts_writes(kPages));
}

}  // namespace
}  // namespace quorate::kv
