// SPDX-License-Identifier: Apache-2.0
// Tests of regions with a backing store: the machine's rules, the worker and the client together.
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <vector>

#include "kv/verbs/markers.h"
#include "service/cache/caches.h"
#include "service/cache/cluster_test.h"
#include "service/cache/redis_address.h"
#include "state/sessions.h"

namespace quorate::service::cache {
namespace {

constexpr std::string_view kServer = "redis://localhost";
constexpr Duration kDelay = Duration::seconds(1);
// The regions of the fixture: one of each combination of store and mode.
constexpr const char* kBackedRegions[] = {"through", "back", "redis", "redis_back"};

std::string text_of(const Entry& entry) { return std::string(entry.value); }
std::string text_of(const PutResult&) { return "stored"; }
std::string text_of(const CasResult& result) { return result.swapped ? "swapped" : "other"; }
std::string text_of(const CountResult& result) { return std::to_string(result.count); }
std::string text_of(const ConfigureResult& result) {
  return result.created ? "created" : "changed";
}
std::string text_of(const RemoveResult&) { return "removed"; }
std::string text_of(const LoadResult& result) {
  return result.found ? std::string(result.value) : result.load_token.none() ? "wait" : "load";
}
std::string text_of(const EntryList& list) {
  std::string text;
  for (const Entry& entry : list.entries) {
    text += entry.version == 0 ? "-" : std::string(entry.value);
  }
  return text;
}

class BackingTest : public ::testing::Test {
 protected:
  using Response = std::shared_ptr<std::string>;

  BackingTest() {
    caches.set_front(node);
    caches.set_redis_store(redis);
    const Configure regions[] = {
        {.region = "through", .backing_keyspace = "through.saved"},
        {.region = "back", .write_back_delay = kDelay},
        {.region = "redis", .backing = BackingKind::kRedis, .redis_url = kServer},
        {.region = "redis_back",
         .backing = BackingKind::kRedis,
         .redis_url = kServer,
         .write_back_delay = kDelay}};
    for (const Configure& region : regions) {
      EXPECT_EQ(ask(region), "created");
    }
  }

  // The response becomes the answer's text, or the name of the error code.
  template <class V>
  Response start(const V& verb, const CallOptions& options = {}) {
    const auto response = std::make_shared<std::string>("pending");
    caches.call(verb, options, [=, this](const auto& answer, const AnswerOrigin&) {
      *response = answer.ok() ? text_of(*answer) : info_of(answer.status().code()).name;
      message = answer.status().message();
      if constexpr (std::same_as<V, Get>) {
        version = answer.ok() ? answer->version : 0;
      } else if constexpr (std::same_as<V, Load>) {
        token = answer.ok() && !answer->load_token.none() ? answer->load_token : token;
      }
    });
    pass({});
    return response;
  }
  template <class V>
  std::string ask(const V& verb, const CallOptions& options = {}) {
    return *start(verb, options);
  }
  std::string get(std::string_view region, std::string_view key = "k") {
    return ask(Get{region, key});
  }
  std::string put(std::string_view region, std::string_view value, std::string_view key = "k") {
    return ask(Put{region, key, value});
  }
  std::string remove(std::string_view region) { return ask(Delete{region, {"k"}}); }
  void pass(Duration time) {
    node.durable.now = node.durable.now + time;
    now = now + time;
    for (int turn = 0; turn < 8; ++turn) {
      caches.poll(now);
      node.notify();
    }
  }

  VolatileLeader node;
  FakeStore redis;
  Caches caches{node};
  Instant now = Instant() + Duration::seconds(1);
  std::string message;
  uint64_t version = 0;
  LoadAttemptId token;
};

TEST_F(BackingTest, every_verb_behaves_the_same_in_every_kind_of_region) {
  EXPECT_EQ(ask(Configure{.region = "volatile", .backing = BackingKind::kNone}), "created");
  for (const char* const region :
       {"default", "volatile", "through", "back", "redis", "redis_back"}) {
    SCOPED_TRACE(region);
    redis.values.clear();
    EXPECT_EQ(get(region), "not_found");
    EXPECT_EQ(put(region, "1"), "stored");
    EXPECT_EQ(get(region), "1");
    const uint64_t first_version = version;
    EXPECT_EQ(ask(Cas{region, "k", "2", first_version}), "swapped");
    EXPECT_EQ(ask(Cas{region, "k", "3", first_version}), "other");
    EXPECT_EQ(ask(Cas{region, "k", "3", 0}), "other");
    EXPECT_EQ(get(region), "2");
    EXPECT_EQ(remove(region), "1");
    EXPECT_EQ(remove(region), "0");
    EXPECT_EQ(ask(Cas{region, "k", "4", 0}), "swapped");
    EXPECT_EQ(remove(region), "1");

    EXPECT_EQ(ask(Load{region, "k"}), "load");
    EXPECT_EQ(ask(Load{region, "k"}), "wait");
    EXPECT_EQ(get(region), "not_found") << "a read does not wait for a client that loads";
    EXPECT_EQ(ask(CompleteLoad{region, "k", "5", token}), "stored");
    EXPECT_EQ(ask(Load{region, "k"}), "5");
    EXPECT_EQ(remove(region), "1");
    EXPECT_EQ(ask(Load{region, "k"}), "load");
    EXPECT_EQ(put(region, "6"), "stored");
    EXPECT_EQ(ask(CompleteLoad{region, "k", "old", token}), "precondition_failed");

    EXPECT_EQ(ask(PutMany{region, {{"a", "1", {}}, {"b", "2", {}}}}), "2");
    EXPECT_EQ(ask(GetMany{region, {"b", "none", "k", "a"}}), "2-61");
    EXPECT_EQ(put(region, kv::value_of(kv::Marker::kAbsent)), "invalid_argument");
  }
}

TEST_F(BackingTest, a_new_leader_reads_saved_values_and_deletions_from_the_store) {
  for (const char* const region : kBackedRegions) {
    SCOPED_TRACE(region);
    EXPECT_EQ(put(region, "1"), "stored");
    pass(kDelay);
    node.elect();
    EXPECT_EQ(ask(Cas{region, "k", "2", 0}), "other") << "the key exists, though not in memory";
    node.elect();
    EXPECT_EQ(remove(region), "1");
    pass(kDelay);
    node.elect();
    EXPECT_EQ(get(region), "not_found");
  }
}

TEST_F(BackingTest, concurrent_misses_read_the_store_once) {
  redis.values["k"] = "1";
  redis.is_slow = true;
  const Response first = start(Get{"redis", "k"});
  const Response second = start(Get{"redis", "k"});
  redis.release();
  pass({});
  EXPECT_EQ(*first + *second + get("redis"), "111");
  EXPECT_EQ(redis.load_count, 1);
}

TEST_F(BackingTest, a_slow_read_of_the_store_does_not_overwrite_a_write) {
  redis.values["k"] = "old";
  redis.is_slow = true;
  const Response read = start(Get{"redis_back", "k"});
  EXPECT_EQ(put("redis_back", "new"), "stored");
  redis.release();
  EXPECT_EQ(get("redis_back"), "new");
  EXPECT_EQ(*read, "new");
}

TEST_F(BackingTest, an_unsaved_value_is_read_after_it_has_left_the_keyspace) {
  redis.values["k"] = "old";
  EXPECT_EQ(put("redis_back", "new"), "stored");
  EXPECT_EQ(ask(Invalidate{"redis_back", "k"}), "1");
  EXPECT_EQ(get("redis_back"), "new");
  EXPECT_EQ(redis.load_count, 0);
}

TEST_F(BackingTest, write_through_shows_no_value_before_it_is_saved) {
  redis.is_slow = true;
  const Response write = start(Put{"redis", "k", "1"});
  const Response read = start(Get{"redis", "k"});
  const Response failed_swap = start(Cas{"redis", "k", "2", 1});
  EXPECT_EQ(*write + *read + *failed_swap, "pendingpendingpending");
  redis.release();
  pass({});
  EXPECT_EQ(*write + *read + *failed_swap, "stored1other");
}

TEST_F(BackingTest, a_new_leader_does_not_confirm_a_write_and_the_late_save_is_fenced) {
  redis.is_slow = true;
  const Response write = start(Put{"redis", "k", "old"});
  auto late_saves = std::exchange(redis.delayed, {});
  redis.is_slow = false;
  node.elect();
  EXPECT_EQ(put("redis", "new"), "stored");
  EXPECT_EQ(*write, "unknown_outcome");
  late_saves.front()();
  EXPECT_EQ(redis.values["k"], "new");
}

TEST_F(BackingTest, an_outage_fails_only_misses_and_write_through) {
  EXPECT_EQ(put("redis", "1"), "stored");
  redis.is_down = true;
  EXPECT_EQ(put("redis", "2"), "unavailable");
  EXPECT_EQ(get("redis"), "1");
  EXPECT_EQ(get("redis", "none"), "unavailable");
  EXPECT_EQ(put("redis_back", "3", "later"), "stored");
  pass(kDelay);
  EXPECT_EQ(put("redis_back", "4", "later"), "stored");
  redis.is_down = false;
  pass(kDelay);
  pass(kDelay);
  EXPECT_EQ(get("redis", "none"), "not_found");
  EXPECT_EQ(redis.values["later"], "4");
}

TEST_F(BackingTest, a_write_through_that_could_not_be_saved_has_an_unknown_outcome) {
  redis.is_failing = true;
  EXPECT_EQ(put("redis", "1"), "unknown_outcome");
  EXPECT_EQ(put("redis", "2"), "unavailable") << "refused while the first one is unsaved";
  redis.is_failing = false;
  pass(kDelay);
  EXPECT_EQ(get("redis"), "1");
}

TEST_F(BackingTest, a_write_with_an_idempotency_key_is_done_once) {
  for (const char* const region : kBackedRegions) {
    SCOPED_TRACE(region);
    const CallOptions options{.key = IdempotencyKey::of(region)};
    redis.values.clear();
    EXPECT_EQ(ask(Cas{region, "k", "1", 0}, options), "swapped");
    EXPECT_EQ(put(region, "2"), "stored");
    EXPECT_EQ(ask(Cas{region, "k", "1", 0}, options), "swapped");
    EXPECT_EQ(get(region), "2");
  }
}

TEST_F(BackingTest, write_back_saves_the_newest_value_after_its_delay) {
  const size_t proposals = node.durable.proposals;
  EXPECT_EQ(put("back", "1"), "stored");
  pass(kDelay / 2);
  EXPECT_EQ(put("back", "2"), "stored");
  EXPECT_EQ(node.durable.proposals, proposals);
  pass(kDelay / 2);
  EXPECT_EQ(node.durable.proposals, proposals + 1);
  EXPECT_EQ(get("back.saved"), "2");
}

TEST_F(BackingTest, a_node_does_not_delay_more_values_than_a_stop_could_save) {
  const std::string value(state::Backlog::kBytesMax / 32, 'v');
  for (int number = 0; number < 32; ++number) {
    EXPECT_TRUE(redis.values.empty()) << "no partition is half full by itself";
    EXPECT_EQ(put("redis_back", value, std::to_string(number)), "stored");
  }
  for (int poll = 0; poll < 3; ++poll) {
    pass(kDelay / 10);
  }
  EXPECT_EQ(redis.values.size(), 32u);
}

TEST_F(BackingTest, a_stopping_node_and_a_former_leader_save_at_once) {
  EXPECT_EQ(put("back", "1"), "stored");
  node.elect();
  pass({});
  EXPECT_EQ(get("back.saved"), "1");
  EXPECT_EQ(put("back", "2"), "stored");
  EXPECT_EQ(caches.unsaved_count(), 1u);
  caches.expedite_flush();
  pass({});
  EXPECT_EQ(caches.unsaved_count(), 0u);
  EXPECT_EQ(get("back.saved"), "2");
}

TEST_F(BackingTest, a_lost_write_does_not_reappear_after_the_new_leader_has_read_the_key) {
  EXPECT_EQ(put("redis_back", "1"), "stored");
  redis.is_slow = true;
  node.elect();
  pass({});
  auto late_saves = std::exchange(redis.delayed, {});
  redis.is_slow = false;
  EXPECT_EQ(get("redis_back"), "not_found");
  late_saves.front()();
  for (int round = 0; round < 5; ++round) {
    pass(kDelay);
  }
  EXPECT_EQ(get("redis_back"), "not_found");
  EXPECT_EQ(node.lost_writes, 1u);
}

TEST_F(BackingTest, a_store_that_refuses_a_save_stops_new_writes_until_it_succeeds) {
  kv::Keyspaces keyspaces(caches.kv_api(), node);
  const auto set_quota = [&keyspaces](uint64_t bytes) {
    keyspaces.update("back.saved", {.bytes_max = bytes},
                     [](const Status& status, const kv::Keyspace&) { EXPECT_TRUE(status.ok()); });
  };
  set_quota(1);
  EXPECT_EQ(put("back", "too long"), "stored");
  pass(kDelay);
  ASSERT_EQ(node.durable.retries.size(), 1u);
  EXPECT_TRUE(node.durable.retries[0].starts_with("cache_save: region back: "));
  EXPECT_EQ(put("back", "v"), "unavailable");
  set_quota(0);
  pass(kDelay);
  EXPECT_EQ(put("back", "v"), "stored");
  EXPECT_EQ(node.lost_writes, 0u);
}

TEST_F(BackingTest, removing_a_region_saves_its_writes_first) {
  EXPECT_EQ(put("back", "1"), "stored");
  EXPECT_EQ(ask(Drop{"back"}), "removed");
  EXPECT_EQ(get("back.saved"), "1");
  EXPECT_EQ(get("back"), "not_found");
  EXPECT_EQ(put("back", "2"), "not_found") << "its keyspace is gone";
}

TEST_F(BackingTest, a_region_whose_writes_cannot_be_saved_is_removed_only_by_force) {
  EXPECT_EQ(put("redis_back", "1"), "stored");
  redis.is_failing = true;
  EXPECT_EQ(ask(Drop{"redis_back"}), "unavailable");
  EXPECT_EQ(put("redis_back", "2"), "stored") << "the failed removal has changed nothing";
  EXPECT_EQ(ask(Drop{"redis_back", true}), "removed");
  pass(kDelay);
  EXPECT_EQ(node.lost_writes, 1u);
  EXPECT_EQ(caches.unsaved_count(), 0u);
}

TEST_F(BackingTest, a_backing_keyspace_cannot_be_dropped_before_its_region) {
  const auto drop = [this] {
    Status status;
    kv::Keyspaces(caches.kv_api(), node)
        .drop("back.saved", [&](const Status& dropped, const auto&) { status = dropped; });
    return status.code();
  };
  for (int number = 0; number < 150; ++number) {  // more than a page
    ASSERT_EQ(ask(Configure{.region = "a" + std::to_string(number)}), "created");
  }
  EXPECT_EQ(drop(), Code::kPreconditionFailed);
  EXPECT_EQ(ask(Drop{"back"}), "removed");
  EXPECT_EQ(drop(), Code::kOk);
}

TEST_F(BackingTest, other_clients_can_neither_use_a_backed_keyspace_nor_its_fence) {
  kv::Api keys(node);
  Status status;
  kv::Keyspaces(keys, node).resolve("back", [&](const Status& found, kv::KeyspaceId) {
    status = found;
  });
  EXPECT_EQ(status.code(), Code::kPreconditionFailed);
  keys.write(kv::Put{.key = "k"}, {.fence = {kv::kCacheFenceDomain, "any", Token(9)}},
             [&](const Result<kv::PutResult>& written, const AnswerOrigin&) {
               status = written.status();
             });
  EXPECT_EQ(status.code(), Code::kInvalidArgument);
}

TEST_F(BackingTest, a_caller_needs_all_rights_over_an_existing_backing_keyspace) {
  const Caller admin("ada", {{.every_scope = true, .prefix = "", .rights = rights::kAll}});
  const Caller writer("bill", {{.every_scope = true, .prefix = "", .rights = rights::kWrite}});
  EXPECT_EQ(put("through", "secret"), "stored");
  EXPECT_EQ(ask(Load{"through", "k"}, {.caller = &writer}), "permission_denied");
  const Configure spy{.region = "spy", .backing_keyspace = "through.saved"};
  EXPECT_EQ(ask(spy, {.caller = &writer}), "permission_denied");
  EXPECT_EQ(ask(spy, {.caller = &admin}), "created");
}

TEST_F(BackingTest, the_store_and_the_mode_of_a_region_cannot_change) {
  EXPECT_EQ(ask(Configure{.region = "redis", .redis_url = "redis://:pw@localhost"}), "changed");
  EXPECT_EQ(ask(Configure{.region = "back", .write_back_delay = kDelay * 2}), "changed");
  for (const Configure& change :
       std::vector<Configure>{{.region = "redis", .redis_url = "redis://localhost/1"},
                              {.region = "back", .write_back_delay = Duration()},
                              {.region = "through", .backing_keyspace = "other"},
                              {.region = "default", .write_back_delay = kDelay},
                              {.region = "new", .backing_keyspace = "mistyped"},
                              {.region = "new", .backing_keyspace = "back"}}) {
    EXPECT_EQ(ask(change), "precondition_failed") << change.region;
  }
  for (const Configure& invalid : std::vector<Configure>{
           {.region = "x", .backing = BackingKind::kRedis},
           {.region = "x", .redis_url = kServer},
           {.region = "x", .backing = BackingKind::kNone, .write_back_delay = kDelay},
           {.region = "x", .backing_keyspace = "x"}}) {
    EXPECT_EQ(ask(invalid), "invalid_argument");
  }
}

TEST_F(BackingTest, a_region_of_an_older_release_is_refused_until_it_is_removed) {
  kv::Keyspaces(caches.kv_api(), node).create({.name = "old"}, [](const Status&, const auto&) {});
  const std::string settings = encode(Settings{.write_back_delay = kDelay});
  meta::Api(node).apply(meta::CreateObject{ServiceId::kCache, "old", 1, settings},
                        [](const meta::Answer&, const AnswerOrigin&) {});
  EXPECT_EQ(put("old", "1"), "precondition_failed");
  EXPECT_NE(message.find("run 'quorate cache delete-region old'"), std::string::npos) << message;
  EXPECT_EQ(ask(Drop{"old"}), "removed");
  EXPECT_EQ(put("old", "1"), "stored");
}

TEST(RedisAddressTest, is_read_from_a_url) {
  const Result<RedisAddress> whole = parse_redis_url("redis://ada:s%40fe@[::1]:7000/3");
  ASSERT_TRUE(whole.ok()) << whole.status().to_string();
  EXPECT_EQ(*whole, (RedisAddress{"::1", 7'000, 3, "ada", "s@fe"}));
  EXPECT_EQ(whole->to_redacted_string(), "[::1]:7000/3");
  EXPECT_EQ(*parse_redis_url("redis://db"), (RedisAddress{.host = "db"}));
  EXPECT_EQ(parse_redis_url("redis://:secret@db/")->password, "secret");
  for (const char* const wrong : {"", "db:6379", "redis://", "redis://db:x", "redis://db:0",
                                  "redis://db/x", "redis://ada@db", "redis://%zz:a@db"}) {
    EXPECT_FALSE(parse_redis_url(wrong).ok()) << wrong;
  }
}

}  // namespace
}  // namespace quorate::service::cache
