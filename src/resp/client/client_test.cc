// SPDX-License-Identifier: Apache-2.0
#include "resp/client/client.h"

#include <gtest/gtest.h>

#include "resp/script_test.h"

namespace quorate::resp {
namespace {

constexpr char kReplyTooLarge[] =
    "-TOOLARGE the response would have more than 15 MiB; ask for less\r\n";

std::string repeated(std::vector<std::string> words, const std::string& word, size_t count) {
  words.insert(words.end(), count, word);
  return command_of(words);
}

void put_keys(Harness& harness, size_t count, size_t bytes) {
  for (size_t key = 0; key < count; ++key) {
    harness.kv.write(kv::Put{.key = "{t}" + std::to_string(key) + std::string(bytes, 'a')}, {},
                     [](const auto& result, const auto&) { EXPECT_TRUE(result.ok()); });
  }
}

TEST(resp, behaviour_matches_the_transcripts) {
  testing::check_transcripts(QUORATE_TESTDATA,
                             [] { return std::make_unique<ScriptOf<KvOnlyServices>>(); });
}

TEST(resp, a_flush_retries_a_step_that_a_full_log_entry_refused) {
  Harness harness;
  for (const char* const key : {"a", "b", "c", "d"}) {
    harness.ask(std::string("SET ") + key + " 1");
  }
  harness.groups.full_entries = 2;  // one in each group
  EXPECT_FALSE(harness.ask("FLUSHDB").starts_with('-'));
  harness.run(Duration::millis(100));
  EXPECT_EQ(harness.ask("DBSIZE", "b"), ":0\r\n");
}

TEST(resp, a_watch_ends_as_soon_as_its_connection_closes) {
  Harness harness;
  harness.ask("KV.WATCH PREFIX a");
  EXPECT_FALSE(harness.context().key_watches.loop().empty());
  harness.peer("a").hang_up();
  EXPECT_TRUE(harness.context().key_watches.loop().empty());
}

TEST(resp, the_command_table_determines_how_a_command_is_routed) {
  Harness harness;
  const auto routing = [&](std::vector<std::string_view> words) {
    return harness.context().table.find_by_arguments(words)->spec->action.execution_kind;
  };
  EXPECT_EQ(routing({"get"}), ExecutionKind::kLocalRead);
  EXPECT_EQ(routing({"publish"}), ExecutionKind::kLocalRead);
  EXPECT_EQ(routing({"set"}), ExecutionKind::kPipeline);
  EXPECT_EQ(routing({"evalsha_ro"}), ExecutionKind::kPipeline);
  EXPECT_EQ(routing({"blpop"}), ExecutionKind::kBlocking);
  EXPECT_EQ(routing({"script"}), ExecutionKind::kContainer);
  EXPECT_EQ(routing({"script", "load"}), ExecutionKind::kEveryGroup);
  EXPECT_EQ(routing({"function", "kill"}), ExecutionKind::kStopScript);
  EXPECT_EQ(routing({"client", "id"}), ExecutionKind::kImmediate);
  EXPECT_EQ(routing({"client", "kill"}), ExecutionKind::kExclusive);
  EXPECT_EQ(routing({"keys"}), ExecutionKind::kExclusive);
  EXPECT_EQ(routing({"kv.put"}), ExecutionKind::kConcurrent);
  EXPECT_EQ(routing({"once"}), ExecutionKind::kPrefix);
}

TEST(resp, hits_and_misses_count_keys_whatever_the_reply_is) {
  for (const bool is_leader : {true, false}) {
    Harness harness;
    harness.ask("HSET {t}h f v");
    harness.ask("SET {t}s v");
    harness.groups.led = is_leader;
    EXPECT_EQ(harness.ask("HEXISTS {t}h other"), ":0\r\n");
    EXPECT_EQ(harness.ask("TTL {t}none"), ":-2\r\n");
    harness.ask("MGET {t}s {t}none {t}s");
    EXPECT_EQ(harness.context().lookups, (redis::LookupCounters{3, 2})) << is_leader;
  }
}

TEST(resp, a_read_that_is_answered_at_once_counts_in_the_latencies) {
  Harness harness;
  EXPECT_EQ(harness.ask("GET k"), "$-1\r\n");
  EXPECT_EQ(harness.groups.queries, 0u) << "nobody was asked";
  const Histogram& seconds = harness.metrics.histogram("quorate_resp_command_seconds", "",
                                                       MetricUnit::kNanos, {{"command", "get"}});
  EXPECT_EQ(seconds.count(), 1u);
}

TEST(resp, client_names_have_a_length_limit) {
  Harness harness;
  const std::string longest(limits::kRespNameBytesMax, 'n');
  EXPECT_EQ(harness.ask("CLIENT SETNAME " + longest), "+OK\r\n");
  EXPECT_EQ(harness.ask("CLIENT SETINFO LIB-NAME " + longest), "+OK\r\n");
  const std::string longer = " cannot be longer than 256 bytes.\r\n";
  EXPECT_EQ(harness.ask("CLIENT SETNAME n" + longest), "-ERR Client names" + longer);
  EXPECT_EQ(harness.ask("HELLO 3 SETNAME n" + longest), "-ERR Client names" + longer);
  EXPECT_EQ(harness.ask("CLIENT SETINFO LIB-NAME n" + longest), "-ERR lib-name" + longer);
  EXPECT_EQ(harness.ask("CLIENT SETINFO LIB-VER n" + longest), "-ERR lib-ver" + longer);
  EXPECT_EQ(harness.ask("CLIENT GETNAME"), "$256\r\n" + longest + "\r\n");
}

// ---- no request may exhaust the memory or block the event loop ----------------------------------

TEST(resp, keys_and_command_replies_larger_than_15_mib_are_refused) {
  Harness harness;
  EXPECT_EQ(harness.peer("a").round_trip(repeated({"COMMAND", "INFO"}, "client", 30'000)),
            kReplyTooLarge);
  EXPECT_EQ(harness.peer("a").round_trip(repeated({"COMMAND", "DOCS"}, "client", 30'000)),
            kReplyTooLarge);
  put_keys(harness, 4'100, 4'000);
  harness.ask("KEYS *");
  harness.run();
  EXPECT_EQ(
      harness.peer("a").receive(),
      "-TOOLARGE the response would have more than 15 MiB; read the keys in pages with SCAN\r\n");
  EXPECT_EQ(harness.ask("PING"), "+PONG\r\n");
}

TEST(resp, the_commands_of_one_exec_share_one_reply_size_limit) {
  Harness harness;
  for (int round = 0; round < 2; ++round) {
    harness.ask("MULTI");
    harness.ask("INCR n");
    harness.peer("a").round_trip(repeated({"COMMAND", "DOCS"}, "client", 4'000));
    harness.peer("a").round_trip(repeated({"COMMAND", "DOCS"}, "client", 4'000));
    harness.ask("COMMAND DOCS get");
    harness.ask("COMMAND");
    harness.ask("CLIENT SETNAME done");
    const std::string reply = harness.ask("EXEC");
    EXPECT_TRUE(reply.starts_with("*6\r\n:" + std::to_string(round + 1) + "\r\n*8000\r\n"));
    EXPECT_LT(reply.size(), limits::kRedisReplyBytesMax);
    EXPECT_TRUE(reply.ends_with(std::string(kReplyTooLarge) + "+OK\r\n"));
  }
}

TEST(resp, every_command_that_runs_on_the_event_loop_has_a_limit_of_arguments) {
  Harness harness;
  const std::vector<std::string> words(kHandlerArgumentsMax + 1, "1");
  std::vector<std::string_view> arguments(words.begin(), words.end());
  Client& client = harness.client("a");
  for (const CommandTable::Entry* const entry : harness.context().table.commands()) {
    const CommandSpec& spec = *entry->spec;
    const ExecutionKind routing = spec.action.execution_kind;
    if (spec.arity < 0 && entry->subcommands.empty() && entry->name != "kv.txn" &&
        entry->name != "watch" && routing != ExecutionKind::kPrefix &&
        (routing == ExecutionKind::kBlocking || !spec.action.runs_in_state_machine())) {
      arguments[0] = entry->name;
      ASSERT_EQ(client.accept_command(arguments), Session::AcceptResult::kAccepted);
      EXPECT_EQ(harness.ask("PING"),
                "-TOOLARGE '" + entry->name + "' accepts at most 32768 arguments\r\n+PONG\r\n");
    }
  }
  EXPECT_EQ(harness.peer("a").round_trip(repeated({"RPUSH", "l"}, "x", kHandlerArgumentsMax)),
            ":32768\r\n");
}

TEST(resp, a_pattern_has_at_most_4096_bytes) {
  Harness harness;
  for (const std::string command :
       {"KEYS ", "SCAN 0 MATCH ", "COMMAND LIST FILTERBY PATTERN ", "CONFIG GET ", "PSUBSCRIBE "}) {
    EXPECT_TRUE(harness.ask(command + std::string(4'097, '?')).starts_with("-TOOLARGE "))
        << command;
    EXPECT_FALSE(harness.ask(command + std::string(4'096, '?')).starts_with("-")) << command;
  }
}

TEST(resp, a_scan_with_a_costly_pattern_lets_other_clients_run) {
  Harness harness;
  put_keys(harness, 100, 4'000);
  std::string pattern;
  while (pattern.size() < 4'000) {
    pattern += "*a";
  }
  EXPECT_EQ(harness.ask("KEYS " + pattern + "b"), "");
  const size_t pages = harness.groups.queries;
  EXPECT_EQ(harness.ask("PING", "b"), "+PONG\r\n");
  harness.run();
  EXPECT_EQ(harness.peer("a").receive(), "*0\r\n");
  EXPECT_GE(harness.groups.queries, pages + 2);
}

TEST(resp, a_page_of_a_scan_fits_into_a_reply_whatever_its_count_is) {
  Harness harness;
  constexpr size_t kKeys = 3 * limits::kScanBytesMax / 4'000;
  put_keys(harness, kKeys, 4'000);
  std::string cursor = "0";
  size_t bytes = 0;
  do {
    std::string page = harness.ask("SCAN " + cursor + " COUNT 1000000000");
    harness.run();
    page += harness.peer("a").receive();
    ASSERT_TRUE(page.starts_with("*2\r\n$")) << page.substr(0, 100);
    bytes += page.size();
    const size_t begin = page.find('\n', 4) + 1;
    cursor = page.substr(begin, page.find('\r', begin) - begin);
  } while (cursor != "0");
  EXPECT_GT(bytes, kKeys * 4'000);
}

TEST(resp, a_page_of_the_largest_values_fits_into_a_reply) {
  Harness harness;
  for (const std::string key : {"{t}a", "{t}b"}) {
    harness.peer("a").round_trip(
        command_of({"SET", key, std::string(limits::kValueBytesMax - 100, 'v')}));
  }
  EXPECT_TRUE(harness.ask("KV.SCAN PREFIX {t}").starts_with("*3\r\n$4\r\n{t}a\r\n"));
}

TEST(resp, nothing_is_executed_after_the_start_of_a_tls_handshake) {
  Harness harness;
  EXPECT_EQ(harness.ask("\r\n\x16\x03\x01 hello\r\nSET k stolen"),
            "-ERR Protocol error: control character in the first inline request\r\n");
  EXPECT_TRUE(harness.peer("a").socket().is_write_shut_down);
  EXPECT_EQ(harness.ask("GET k", "b"), "$-1\r\n");
  EXPECT_EQ(harness.ask("SET k \x01", "b"), "+OK\r\n");
}

}  // namespace
}  // namespace quorate::resp
