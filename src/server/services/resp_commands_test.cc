// SPDX-License-Identifier: Apache-2.0
// Tests of the services' Redis commands. Commands that need only keys are tested in src/resp.
#include <gtest/gtest.h>

#include "resp/script_test.h"
#include "server/services/resp_harness_test.h"

namespace quorate::resp {
namespace {

TEST(resp, behaviour_matches_the_transcripts) {
  testing::check_transcripts(QUORATE_TESTDATA,
                             [] { return std::make_unique<ScriptOf<AllServices>>(); });
}

TEST(resp, no_command_of_tasks_or_streams_is_accepted_inline) {
  ServerHarness harness;
  size_t refused = 0;
  for (const CommandTable::Entry* const entry : harness.context().table.commands()) {
    if (entry->name.starts_with("task.") || entry->name.starts_with("stream.")) {
      std::string line = entry->name;
      for (int word = 1; word < std::abs(entry->spec->arity); ++word) {
        line += " 1";
      }
      EXPECT_TRUE(harness.ask(line).ends_with("not as an inline command\r\n")) << line;
      ++refused;
    }
  }
  EXPECT_GT(refused, 20u);
  EXPECT_TRUE(harness.ask("ONCE id TASK.SUBMIT run name payload").ends_with("inline command\r\n"));
  EXPECT_EQ(harness.groups.proposals + harness.groups.queries, 0u);
}

// The commands come from the table, so new ones are covered too. A failed ASSERT aborts the test.
TEST(resp, no_command_crashes_the_node_with_an_argument_longer_than_any_name) {
  ServerHarness harness;
  const std::string too_long(limits::kKeyBytesMax + 2, 'n');
  size_t attempted = 0;
  for (const CommandTable::Entry* const entry : harness.frontend.context().table.commands()) {
    const auto least = static_cast<size_t>(std::abs(entry->spec->arity));
    for (size_t words = std::max<size_t>(least, 2); words < least + 3; ++words) {
      for (size_t at = 1; at < words; ++at) {
        std::vector<std::string> command = {entry->name};
        for (size_t word = 1; word < words; ++word) {
          command.push_back(word == at ? too_long : word == 1 ? "default" : "1");
        }
        harness.peer(std::to_string(++attempted)).send(command_of(command));
        harness.peers.clear();
      }
    }
  }
  EXPECT_GT(attempted, 1'000u);
  EXPECT_EQ(harness.ask("PING"), "+PONG\r\n");
}

// The client reads nothing, so the connection stays open.
TEST(resp, a_wait_that_is_cancelled_during_the_cache_region_lookup_gets_one_reply) {
  ServerHarness harness;
  harness.ask("SET k " + std::string(10'000, 'v'));
  TestPeer& peer = harness.peer("a");
  peer.set_reading(false);
  peer.send("GET k\r\n");
  harness.groups.holds = true;
  peer.send("CACHE.LOAD default new WAIT 9000\r\n");
  EXPECT_EQ(harness.groups.held(), 1u);
  peer.hang_up();
  while (harness.groups.held() != 0) {
    harness.groups.release(1);
  }
  peer.set_reading(true);
  EXPECT_TRUE(peer.receive().ends_with("v\r\n-CLUSTERDOWN the wait was cancelled\r\n"));
  EXPECT_EQ(harness.services.caches.waiting_count(), 0u);
}

}  // namespace
}  // namespace quorate::resp
