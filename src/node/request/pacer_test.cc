// SPDX-License-Identifier: Apache-2.0
// Tests of how a leader admits large commands that arrive from several nodes at once.
#include <gtest/gtest.h>

#include <string>

#include "kv/verbs/commands.h"
#include "node/one_node_test.h"
#include "node/request/forward.h"
#include "service/cache/kv_rule.h"

namespace quorate::node {
namespace {

class PacerTest : public OneNode {
 protected:
  PacerTest() {
    options_.groups = 1;
    options_.cache.rules.add(state::ServiceId::kKv, service::cache::kv_caching_rule());
  }

  void lead() {
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
    run_for(Duration::millis(100));
  }
  // Sets the key as a client of this node.
  void set(const std::string& key, const std::string& value) {
    kv::Put put;
    put.key = key;
    put.value = value;
    kv_->write(put, {}, [](const auto& result, const auto&) {
      EXPECT_TRUE(result.ok()) << result.status().to_string();
    });
  }
  // Sets the key as a client of another node, which forwards the command.
  void set_from(NodeId node, const std::string& key, const std::string& value,
                Duration left = Duration::seconds(10)) {
    kv::Put put;
    put.key = key;
    put.value = value;
    ForwardedRequest request;
    request.group = kGroup;
    request.service = state::ServiceId::kKv;
    kv::encode(put, request.body);
    std::string frame;
    rpc::begin_frame(frame);
    const size_t place = rpc::begin_item(frame, rpc::ItemKind::kRequest, GroupId());
    Writer writer(frame);
    writer.u64(++calls_);
    writer.raw(encode_request(request, left));
    rpc::end_item(frame, place);
    node_->on_frame(node, frame);
  }
  // Returns the first letter of each key's value, or "." if the key does not exist.
  std::string values(const std::string& keys) {
    const state::LocalReadView view =
        node_->read_local(kGroup, state::ServiceId::kKv, {state::Consistency::kEventual, {}});
    const auto* const state = state::machine_cast<kv::State>(view.machine);
    std::string all;
    for (const char key : keys) {
      const std::string_view value = state->get({}, std::string(1, key), view.now).value;
      all += value.empty() ? '.' : value.front();
    }
    return all;
  }

  const std::string large_ = std::string(limits::kValueBytesMax - 1, 'x');
  uint64_t calls_ = 0;
};

TEST_F(PacerTest, large_commands_of_several_nodes_are_admitted_one_at_a_time) {
  lead();
  set("a", "1" + large_);
  set_from(NodeId(2), "b", "2" + large_);
  set_from(NodeId(3), "c", "3" + large_);
  set("d", "4");
  set_from(NodeId(2), "e", "5");
  run_for(Duration::millis(20));
  EXPECT_EQ(values("abcde"), "1..45") << "small ones pass those that wait";
  run_for(Duration::millis(30));
  EXPECT_EQ(values("abcde"), "12.45");
  run_for(Duration::millis(60));
  EXPECT_EQ(values("abcde"), "12345");
}

TEST_F(PacerTest, commands_on_the_same_key_do_not_overtake_a_large_command) {
  lead();
  set("a", "1" + large_);
  set_from(NodeId(2), "b", "2" + large_);
  set_from(NodeId(2), "b", "3");
  run_for(Duration::millis(20));
  EXPECT_EQ(values("ab"), "1.");
  run_for(Duration::millis(100));
  EXPECT_EQ(values("ab"), "13");
}

TEST_F(PacerTest, a_command_with_an_idempotency_key_does_not_overtake_a_large_command) {
  lead();
  set("a", "1" + large_);
  set("b", "2" + large_);
  std::string commands;
  redis::append_command(std::vector<std::string_view>{"set", "b", "3"}, commands);
  kv_->propose_redis_batch(kGroup, {.commands = commands, .is_clock_skewed = true},
                           {.key = state::scoped_key({"", "set", "b"}, "id")},
                           [](const auto&, const auto&) {});
  run_for(Duration::seconds(1));
  EXPECT_EQ(values("ab"), "13");
}

TEST_F(PacerTest, a_command_that_could_not_end_in_time_is_not_proposed) {
  lead();
  set("a", "1" + large_);
  set_from(NodeId(2), "b", "2" + large_, Duration::millis(30));
  run_for(Duration::millis(200));
  EXPECT_EQ(values("ab"), "1.");
}

}  // namespace
}  // namespace quorate::node
