// SPDX-License-Identifier: Apache-2.0
// Tests of regions whose values live on their home nodes: memory-only, write-through, write-back.
#include <gtest/gtest.h>

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "service/cache/caches.h"
#include "service/cache/home_front_test.h"
#include "service/cache/redis_address.h"
#include "state/sessions.h"

namespace quorate::service::cache {
namespace {

class UnloggedRegionsTest : public ::testing::Test {
 protected:
  UnloggedRegionsTest() {
    cluster.level = state::kVolatileLevel - 1;  // so that the backing 'none' is that of 0.1.0
    far.set_front(front);
    far.set_backing(BackingKind::kRedis, redis);
    caches.set_front(front);
    caches.set_backing(BackingKind::kRedis, redis);
    EXPECT_EQ(configure({.region = "plain", .backing = BackingKind::kNone}), "created");
    EXPECT_EQ(configure({.region = "redis", .backing = BackingKind::kRedis, .redis_url = kServer}),
              "created");
    EXPECT_EQ(configure({.region = "later", .write_back_delay = Duration::seconds(1)}), "created");
  }

  template <class V, class Show>
  std::string ask(const V& verb, Show show, const CallOptions& options = {}) {
    std::string printed = "nothing";
    node->call(verb, options, [&](const Result<typename V::Answer>& answer, const AnswerOrigin&) {
      printed = answer.ok() ? show(*answer) : std::string(info_of(answer.status().code()).name);
    });
    return printed;
  }
  std::string configure(const Configure& requested) {
    return ask(requested, [](const ConfigureResult& configured) {
      return std::string(configured.created ? "created" : "changed");
    });
  }
  std::string get(std::string_view region, std::string_view key = "k") {
    return ask(Get{region, key}, [this](const Entry& entry) {
      version = entry.version;
      return std::string(entry.value);
    });
  }
  std::string put(std::string_view region, std::string_view value, std::string_view key = "k") {
    return ask(Put{region, key, value}, [](const PutResult&) { return std::string("stored"); });
  }
  std::string cas(std::string_view region, std::string_view value, uint64_t expected) {
    return ask(Cas{region, "k", value, expected},
               [](const CasResult& it) { return std::string(it.swapped ? "swapped" : "other"); });
  }
  std::string remove(std::string_view region) {
    return ask(Delete{region, {"k"}},
               [](const CountResult& counted) { return std::to_string(counted.count); });
  }
  std::string load(std::string_view region) {
    return ask(Load{region, "k"}, [this](const LoadResult& loaded) {
      number = loaded.load_token.none() ? number : loaded.load_token;
      return loaded.found ? std::string(loaded.value) : loaded.load_token.none() ? "wait" : "load";
    });
  }
  std::string store(std::string_view region, std::string_view value) {
    return ask(CompleteLoad{region, "k", value, number},
               [](const PutResult&) { return std::string("stored"); });
  }
  // The removal may have to wait until values are saved.
  std::string drop(std::string_view region, bool force = false) {
    const auto response = std::make_shared<std::string>("waits");
    node->call(Drop{region, force}, {},
               [response](const Result<RemoveResult>& answer, const AnswerOrigin&) {
                 *response = answer.ok() ? "removed" : info_of(answer.status().code()).name;
               });
    pass(Duration::millis(20));
    front.advance();
    return *response;
  }
  void pass(Duration time) {
    cluster.now = cluster.now + time;
    polled = polled + time;
    front.advance();
    caches.poll(polled);
  }

  static constexpr std::string_view kServer = "redis://localhost";
  kv::Cluster cluster{{}, with_places()};
  HomeFront front{cluster};
  FakeStore redis;
  Caches caches{cluster};
  LaggingCatalog follower{cluster};
  Caches far{follower};
  Caches* node = &caches;  // the node that the test sends requests to
  Instant polled = Instant() + Duration::seconds(1);
  uint64_t version = 0;
  LoadAttemptId number;
};

TEST_F(UnloggedRegionsTest, a_partly_written_batch_is_not_reported_as_refused) {
  const auto put_many = [this] {
    return ask(PutMany{"redis", {{"a", "1", {}}, {"b", "2", {}}}},
               [](const CountResult& counted) { return std::to_string(counted.count); });
  };
  redis.saves_max = redis.saves + 1;
  EXPECT_EQ(put_many(), "unknown_outcome");
  EXPECT_EQ(redis.values.size(), 1u);
  EXPECT_EQ(put_many(), "unavailable") << "nothing was written";
  redis.saves_max = INT_MAX;
  EXPECT_EQ(put_many(), "2");
}

// A short request can name a large value thousands of times.
TEST_F(UnloggedRegionsTest, a_multi_key_get_is_refused_if_its_response_would_be_too_large) {
  const auto get_many = [this](std::string_view region, size_t times) {
    return ask(GetMany{region, std::vector<std::string_view>(times, "k")},
               [](const EntryList& entries) { return std::to_string(entries.entries.size()); });
  };
  for (const std::string_view region : {"default", "plain"}) {
    EXPECT_EQ(put(region, std::string(1 << 20, 'x')), "stored");
    EXPECT_EQ(get_many(region, 15), "15");
    EXPECT_EQ(get_many(region, 100), "too_large");
    EXPECT_EQ(get(region).size(), size_t{1} << 20);
  }
}

TEST_F(UnloggedRegionsTest, all_operations_behave_the_same_in_each_kind_of_cache_region) {
  for (const char* const region : {"plain", "redis", "later"}) {
    SCOPED_TRACE(region);
    EXPECT_EQ(get(region), "not_found");
    EXPECT_EQ(put(region, "1"), "stored");
    EXPECT_EQ(get(region), "1");
    EXPECT_EQ(cas(region, "2", version), "swapped");
    EXPECT_EQ(cas(region, "3", version), "other") << "of the value before";
    EXPECT_EQ(cas(region, "3", 0), "other");
    EXPECT_EQ(get(region), "2");
    EXPECT_EQ(remove(region), "1");
    EXPECT_EQ(remove(region), "0");
    EXPECT_EQ(cas(region, "4", 0), "swapped");
    EXPECT_EQ(remove(region), "1");

    EXPECT_EQ(load(region), "load");
    EXPECT_EQ(load(region), "wait");
    EXPECT_EQ(get(region), "not_found") << "nobody waits for a client that loads";
    EXPECT_EQ(store(region, "5"), "stored");
    EXPECT_EQ(load(region), "5");
    EXPECT_EQ(remove(region), "1");
    EXPECT_EQ(load(region), "load");
    EXPECT_EQ(put(region, "6"), "stored");
    EXPECT_EQ(store(region, "old"), "precondition_failed");
    EXPECT_EQ(get(region), "6");
  }
}

TEST_F(UnloggedRegionsTest, batch_and_prefix_operations_work) {
  for (const char* const region : {"plain", "redis", "later"}) {
    const auto count = [](const CountResult& counted) { return std::to_string(counted.count); };
    EXPECT_EQ(ask(PutMany{region, {{"a1", "1", {}}, {"a2", "2", {}}, {"b", "3", {}}}}, count), "3");
    EXPECT_EQ(ask(GetMany{region, {"b", "none", "a1"}},
                  [](const EntryList& entries) {
                    std::string all;
                    for (const Entry& entry : entries.entries) {
                      all += entry.version == 0 ? "-" : std::string(entry.value);
                    }
                    return all;
                  }),
              "3-1");
  }
  const auto count = [](const CountResult& counted) { return std::to_string(counted.count); };
  EXPECT_EQ(ask(Invalidate{"plain", "a"}, count), "2");
  EXPECT_EQ(get("plain", "a1"), "not_found");
  EXPECT_EQ(get("plain", "b"), "3");
  EXPECT_EQ(ask(Invalidate{"redis", "a"}, count), "2");
  EXPECT_EQ(get("redis", "a1"), "1") << "the server still has it";
}

// A client loses the response, and retries its request after others have written.
TEST_F(UnloggedRegionsTest, a_write_with_an_idempotency_key_is_done_once) {
  CallOptions first;
  CallOptions again;
  int keys = 0;
  const auto new_key = [&] {
    first.key = IdempotencyKey::of(std::to_string(++keys));
    again.key = key_for_retry(first.key, Duration::seconds(1));
  };
  const auto version_of = [](const PutResult& written) { return std::to_string(written.version); };
  const auto count = [](const CountResult& counted) { return std::to_string(counted.count); };
  const auto swapped = [](const CasResult& it) { return std::to_string(it.swapped); };
  for (const char* const region : {"plain", "redis", "later"}) {
    SCOPED_TRACE(region);
    new_key();
    const Cas create{region, "k", "0", 0};
    EXPECT_EQ(ask(create, swapped, first), "1");
    EXPECT_EQ(ask(create, swapped, again), "1") << "though there is a value by now";
    new_key();
    const Put write{region, "k", "1"};
    const std::string version_then = ask(write, version_of, first);
    EXPECT_EQ(put(region, "2"), "stored");
    EXPECT_EQ(ask(write, version_of, again), version_then);
    EXPECT_EQ(ask(Put{region, "k", "6"}, version_of, first), "invalid_argument");
    EXPECT_EQ(ask(Put{region, "k", "1", Duration::seconds(5)}, version_of, again),
              "invalid_argument");
    EXPECT_EQ(get(region), "2");
    new_key();
    const CallOptions many_again = again;
    const PutMany many{region, {{"k", "3", {}}, {"k", "4", {}}, {"k", "3", {}}}};
    EXPECT_EQ(ask(many, count, first), "3");
    EXPECT_EQ(get(region), "3");
    new_key();
    const Delete removal{region, {"k"}};
    EXPECT_EQ(ask(removal, count, first), "1");
    EXPECT_EQ(ask(removal, count, again), "1");
    EXPECT_EQ(put(region, "5"), "stored");
    EXPECT_EQ(ask(removal, count, again), "1");
    EXPECT_EQ(ask(many, count, many_again), "3");
    EXPECT_EQ(get(region), "5");
  }
}

TEST_F(UnloggedRegionsTest, a_failed_write_can_be_retried_with_the_same_idempotency_key) {
  const CallOptions options{.key = IdempotencyKey::of("first")};
  const auto stored = [](const PutResult&) { return std::string("stored"); };
  redis.is_gone = true;
  EXPECT_EQ(ask(Put{"redis", "k", "1"}, stored, options), "unavailable");
  redis.is_gone = false;
  EXPECT_EQ(ask(Put{"redis", "k", "1"}, stored, options), "stored");
  EXPECT_EQ(get("redis"), "1");
}

TEST_F(UnloggedRegionsTest, idempotency_keys_are_remembered_for_ten_minutes) {
  const CallOptions options{.key = IdempotencyKey::of("first")};
  const auto stored = [](const PutResult&) { return std::string("stored"); };
  const Put write{"plain", "k", "1"};
  EXPECT_EQ(ask(write, stored, options), "stored");
  EXPECT_EQ(put("plain", "2"), "stored");
  pass(Duration::seconds(599));
  EXPECT_EQ(ask(write, stored, options), "stored");
  EXPECT_EQ(get("plain"), "2");
  pass(Duration::seconds(2));
  EXPECT_EQ(ask(write, stored, options), "stored");
  EXPECT_EQ(get("plain"), "1");
}

TEST_F(UnloggedRegionsTest, a_new_leader_refuses_a_retry_that_its_predecessor_may_have_applied) {
  const auto stored = [](const PutResult&) { return std::string("stored"); };
  for (const char* const region : {"plain", "redis", "later"}) {
    SCOPED_TRACE(region);
    const IdempotencyKey key = IdempotencyKey::of(region);
    const Put write{region, "k", "1"};
    EXPECT_EQ(ask(write, stored, {.key = key}), "stored");
    front.elect();
    EXPECT_EQ(put(region, "2"), "stored");
    pass(Duration::seconds(5));
    EXPECT_EQ(ask(write, stored, {.key = key_for_retry(key, Duration::seconds(5))}),
              "unknown_outcome");
    EXPECT_EQ(get(region), "2");
    EXPECT_EQ(ask(write, stored, {.key = key_for_retry(key, Duration::seconds(2))}), "stored")
        << "such a first attempt would have reached this leader";
  }
}

TEST_F(UnloggedRegionsTest, a_new_leader_starts_empty_if_there_is_no_backing_store) {
  EXPECT_EQ(put("plain", "1"), "stored");
  EXPECT_EQ(put("redis", "1"), "stored");
  front.elect();
  EXPECT_EQ(get("plain"), "not_found");
  EXPECT_EQ(get("redis"), "1");
}

TEST_F(UnloggedRegionsTest, an_outage_of_the_backing_store_fails_only_misses_and_writes) {
  EXPECT_EQ(put("redis", "1"), "stored");
  EXPECT_EQ(put("redis", "2", "other"), "stored");
  redis.is_down = true;
  EXPECT_EQ(put("redis", "3"), "unavailable");
  EXPECT_EQ(get("redis"), "1") << "it is still in memory";
  EXPECT_EQ(get("redis", "none"), "unavailable");
  redis.is_down = false;
  redis.is_gone = true;
  EXPECT_EQ(put("redis", "3"), "unavailable");
  EXPECT_EQ(get("redis"), "1") << "the server was not changed";
  redis.is_gone = false;
  EXPECT_EQ(get("redis", "none"), "not_found");
}

TEST_F(UnloggedRegionsTest, a_value_is_loaded_from_the_store_once) {
  redis.values["k"] = "from elsewhere";
  EXPECT_EQ(get("redis"), "from elsewhere");
  EXPECT_EQ(get("redis"), "from elsewhere");
  EXPECT_EQ(redis.loads, 1);
}

TEST_F(UnloggedRegionsTest, reads_wait_while_the_store_is_written) {
  EXPECT_EQ(put("redis", "1"), "stored");
  redis.holds = true;
  std::string written;
  caches.call(Put{"redis", "k", "2"}, {},
              [&](const Result<PutResult>& answer, const AnswerOrigin&) {
                written = answer.ok() ? "stored" : "failed";
              });
  std::string seen;
  caches.call(Get{"redis", "k"}, {}, [&](const Result<Entry>& answer, const AnswerOrigin&) {
    seen = answer.ok() ? std::string(answer->value) : "failed";
  });
  EXPECT_EQ(written + seen, "") << "the old value may be replaced already";
  redis.release();
  EXPECT_EQ(written, "stored");
  EXPECT_EQ(seen, "2");
}

// A node starts a write to the store, is suspended until its claim has expired, and then resumes.
TEST_F(UnloggedRegionsTest, a_delayed_write_to_the_backing_store_changes_nothing) {
  redis.holds = true;
  std::string first;
  caches.call(Put{"redis", "k", "old"}, {},
              [&](const Result<PutResult>& answer, const AnswerOrigin&) {
                first = answer.ok() ? "stored" : std::string(info_of(answer.status().code()).name);
              });
  std::deque<UniqueFunction<void()>> delayed;
  delayed.swap(redis.held);
  redis.holds = false;
  pass(Duration::seconds(6));
  EXPECT_EQ(put("redis", "new"), "stored");
  delayed.front()();
  EXPECT_EQ(first, "precondition_failed");
  EXPECT_EQ(redis.values["k"], "new");
  EXPECT_EQ(get("redis"), "new");
}

// Two nodes access different keys, and the later access reaches the store first.
TEST_F(UnloggedRegionsTest, a_backing_store_access_that_was_overtaken_is_retried) {
  redis.has_one_fence = true;
  redis.holds = true;
  std::string first;
  caches.call(Put{"redis", "k", "1"}, {},
              [&](const Result<PutResult>& answer, const AnswerOrigin&) {
                first = answer.ok() ? "stored" : std::string(info_of(answer.status().code()).name);
              });
  std::deque<UniqueFunction<void()>> delayed;
  delayed.swap(redis.held);
  redis.holds = false;
  for (int write = 0; write < 5; ++write) {
    EXPECT_EQ(put("redis", "2", "other"), "stored");
  }
  delayed.front()();
  EXPECT_EQ(first, "stored");
  EXPECT_EQ(redis.values["k"], "1");
  redis.values["more"] = "3";
  redis.late_loads = 2;
  EXPECT_EQ(get("redis", "more"), "3");
  redis.late_loads = INT_MAX;
  EXPECT_EQ(get("redis", "none"), "unavailable");
}

TEST_F(UnloggedRegionsTest, a_stopping_node_flushes_dirty_values_at_once_and_reports_completion) {
  size_t wakes = 0;
  caches.set_wake_callback([&wakes] { ++wakes; });
  EXPECT_EQ(put("later", "v"), "stored");
  pass({});
  EXPECT_FALSE(caches.is_flushed());
  EXPECT_GT(caches.next_poll(), polled);
  wakes = 0;
  caches.expedite_flush();
  EXPECT_EQ(wakes, 1u);
  EXPECT_LE(caches.next_poll(), polled);
  pass({});
  EXPECT_TRUE(caches.is_flushed());
  caches.set_wake_callback([] {});
}

TEST_F(UnloggedRegionsTest, concurrent_writes_to_a_slow_backing_store_are_limited) {
  ASSERT_EQ(configure({.region = "slow",
                       .backing = BackingKind::kRedis,
                       .redis_url = kServer,
                       .write_back_delay = Duration::millis(1)}),
            "created");
  redis.holds = true;
  for (int key = 0; key < 2'100; ++key) {
    ASSERT_EQ(put("slow", "v", std::to_string(key)), "stored");
  }
  for (int poll = 0; poll < 6; ++poll) {
    pass(Duration::millis(20));
  }
  EXPECT_EQ(redis.held.size(), 2'000u);
  redis.holds = false;
  redis.release();
  pass(Duration::millis(20));
  EXPECT_EQ(redis.values.size(), 2'100u);
  EXPECT_TRUE(caches.is_flushed());
}

TEST_F(UnloggedRegionsTest, info_has_the_settings_and_the_usage_of_each_node) {
  const auto shown = [](const RegionInfo& info) {
    return std::to_string(info.write_back_delay.millis()) + " ms, " +
           std::to_string(info.nodes.size());
  };
  EXPECT_EQ(ask(Info{"later"}, shown), "1000 ms, 1");
  caches.set_stats_collector([](kv::KeyspaceId, auto tell) { tell({{.node = 1}, {.node = 2}}); });
  EXPECT_EQ(ask(Info{"plain"}, shown), "0 ms, 2");
}

TEST_F(UnloggedRegionsTest, write_back_saves_after_its_delay) {
  EXPECT_EQ(put("later", "1"), "stored");
  const size_t before = cluster.proposals;
  EXPECT_EQ(put("later", "2"), "stored");
  pass(Duration::millis(500));
  EXPECT_EQ(cluster.proposals, before) << "no write went to the log";
  pass(Duration::millis(600));
  EXPECT_EQ(cluster.proposals, before + 1) << "only the newest value does";
  front.elect();
  EXPECT_EQ(get("later"), "2");
  EXPECT_EQ(remove("later"), "1");
  pass(Duration::seconds(2));
  front.elect();
  EXPECT_EQ(get("later"), "not_found");
}

TEST_F(UnloggedRegionsTest, a_leader_that_steps_down_flushes_its_dirty_values) {
  EXPECT_EQ(put("later", "1"), "stored");
  front.elect();
  caches.poll(polled);
  EXPECT_EQ(get("later"), "1");
}

// The old leader was partitioned, and returns after the new one has served reads without its
// writes.
TEST_F(UnloggedRegionsTest, a_value_that_was_reported_as_lost_does_not_reappear) {
  EXPECT_EQ(put("later", "1"), "stored");
  front.elect();
  EXPECT_EQ(get("later"), "not_found");
  caches.poll(polled);
  EXPECT_EQ(get("later"), "not_found");
  EXPECT_EQ(put("later", "2"), "stored");
  EXPECT_EQ(get("later"), "2");
  EXPECT_EQ(front.store().lost_writes(), 1u);
}

TEST_F(UnloggedRegionsTest, removing_a_region_flushes_its_dirty_values_first_and_none_afterwards) {
  EXPECT_EQ(put("later", "old"), "stored");
  EXPECT_EQ(drop("later"), "removed");
  EXPECT_EQ(get("later"), "old");
  EXPECT_EQ(put("later", "new"), "stored");
  pass(Duration::seconds(2));
  EXPECT_EQ(get("later"), "new");
}

TEST_F(UnloggedRegionsTest, values_are_dropped_with_the_settings_of_their_region) {
  EXPECT_EQ(put("plain", "old"), "stored");
  EXPECT_EQ(drop("plain"), "removed");
  EXPECT_EQ(put("plain", "new"), "stored");
  EXPECT_EQ(configure({.region = "plain", .backing = BackingKind::kNone}), "created");
  EXPECT_EQ(get("plain"), "not_found");
}

TEST_F(UnloggedRegionsTest, a_node_with_outdated_settings_is_refused_once_and_then_refreshes_them) {
  const std::vector<std::function<std::string()>> requests = {
      [this] { return get("moved"); }, [this] { return put("moved", "new"); },
      [this] { return load("moved"); },
      [this] {
        return ask(GetMany{"moved", {"k"}},
                   [](const EntryList& all) { return std::string(all.entries[0].value); });
      }};
  EXPECT_EQ(configure({.region = "moved"}), "created");
  EXPECT_EQ(drop("moved"), "removed");
  for (const bool reads_here : {true, false}) {
    for (size_t round = 0; round < 2 * requests.size(); ++round) {
      node = &far;
      follower.pause();
      EXPECT_EQ(put("moved", "old"), "stored");
      node = &caches;
      const Configure at_home{.region = "moved", .backing = BackingKind::kNone};
      EXPECT_EQ(round % 2 == 0 ? configure(at_home) : drop("moved"),
                round % 2 == 0 ? "created" : "removed");
      EXPECT_EQ(put("moved", "new"), "stored");
      node = &far;
      cluster.reads_here = reads_here;
      EXPECT_EQ(requests[round / 2](), "unavailable") << round;
      EXPECT_EQ(get("moved"), "new") << round;
      cluster.reads_here = true;
    }
  }
}

TEST_F(UnloggedRegionsTest, any_node_completes_an_interrupted_change_of_settings) {
  const Status down(Code::kUnavailable, "down");
  for (uint32_t group = 1; group <= kv::kGroups; ++group) {
    cluster.injected_error[GroupId(group)] = down;
  }
  EXPECT_EQ(configure({.region = "default", .backing = BackingKind::kNone}), "unavailable");
  EXPECT_EQ(drop("plain"), "unavailable");
  cluster.injected_error.clear();
  node = &far;
  EXPECT_EQ(put("default", "v"), "unavailable");
  EXPECT_EQ(put("default", "v"), "stored");
  EXPECT_EQ(put("plain", "in the log"), "stored");
  front.elect();
  EXPECT_EQ(get("default"), "not_found");
  EXPECT_EQ(get("plain"), "in the log");
}

TEST_F(UnloggedRegionsTest,
       a_failing_write_back_is_reported_and_new_writes_are_refused_until_it_succeeds) {
  kv::Keyspaces keyspaces(caches.kv_api(), cluster);
  const auto set_quota = [&keyspaces](uint64_t bytes) {
    keyspaces.update("later", {.bytes_max = bytes},
                     [](const Status& status, const kv::Keyspace&) { EXPECT_TRUE(status.ok()); });
  };
  set_quota(1);
  EXPECT_EQ(put("later", "too long"), "stored");
  pass(Duration::seconds(2));
  ASSERT_EQ(cluster.retries.size(), 1u);
  EXPECT_TRUE(cluster.retries[0].starts_with("cache_save: region later: "));
  EXPECT_EQ(put("later", "v", "other"), "precondition_failed");
  set_quota(0);
  pass(Duration::seconds(2));
  EXPECT_EQ(put("later", "v", "other"), "stored");
  EXPECT_EQ(front.store().lost_writes(), 0u);
}

TEST_F(UnloggedRegionsTest, a_region_whose_values_cannot_be_saved_is_removed_only_by_force) {
  EXPECT_EQ(configure({.region = "both",
                       .backing = BackingKind::kRedis,
                       .redis_url = kServer,
                       .write_back_delay = Duration::seconds(1)}),
            "created");
  EXPECT_EQ(put("both", "v"), "stored");
  redis.is_gone = true;
  EXPECT_EQ(drop("both"), "waits");
  EXPECT_EQ(drop("both", true), "removed");
  EXPECT_EQ(front.store().lost_writes(), 1u);
  EXPECT_FALSE(front.store().has_unsaved());
}

TEST_F(UnloggedRegionsTest,
       clients_cannot_use_the_fencing_tokens_or_drop_the_keyspace_of_a_write_back_cache) {
  Status status;
  caches.kv_api().write(kv::Put{.key = "k"}, {.fence = {kv::kCacheFenceDomain, "any", Token(9)}},
                        [&](const Result<kv::PutResult>& written, const AnswerOrigin&) {
                          status = written.status();
                        });
  EXPECT_EQ(status.code(), Code::kInvalidArgument);
  kv::Keyspaces(caches.kv_api(), cluster)
      .drop("later", [&](const Status& response, const kv::Keyspace&) { status = response; });
  EXPECT_EQ(status.code(), Code::kPreconditionFailed);
}

TEST_F(UnloggedRegionsTest, a_caller_that_may_only_write_cannot_read_by_loading) {
  const Caller writer("ada", {{.every_scope = true, .prefix = "", .rights = rights::kWrite}});
  EXPECT_EQ(put("plain", "secret"), "stored");
  const auto show = [](const LoadResult& loaded) { return std::string(loaded.value); };
  EXPECT_EQ(ask(Load{"plain", "k"}, show, {.caller = &writer}), "permission_denied");
}

TEST_F(UnloggedRegionsTest, the_password_of_a_backing_server_may_change_but_not_its_address) {
  EXPECT_EQ(configure({.region = "redis", .redis_url = "redis://:secret@localhost"}), "changed");
  EXPECT_EQ(configure({.region = "redis", .redis_url = "redis://localhost/1"}),
            "precondition_failed");
}

TEST_F(UnloggedRegionsTest, invalid_settings_are_refused) {
  EXPECT_EQ(configure({.region = "x", .backing = BackingKind::kRedis}), "invalid_argument");
  EXPECT_EQ(configure({.region = "x", .redis_url = kServer}), "invalid_argument");
  EXPECT_EQ(
      configure(
          {.region = "x", .backing = BackingKind::kNone, .write_back_delay = Duration::seconds(1)}),
      "invalid_argument");
  EXPECT_EQ(configure({.region = "plain", .backing = BackingKind::kKeyspace}),
            "precondition_failed");
  EXPECT_EQ(configure({.region = "plain", .entries_max = 5}), "changed");
  EXPECT_EQ(configure({.region = "later", .write_back_delay = Duration()}), "precondition_failed");
}

TEST_F(UnloggedRegionsTest, a_caller_needs_the_rights_over_the_keys) {
  EXPECT_EQ(configure({.region = "default", .backing = BackingKind::kNone}), "created");
  const Caller reader("ada", {{.prefix = "a", .rights = rights::kRead}});
  const auto code_of = [&](const auto& verb) {
    Code code = Code::kInternal;
    caches.call(verb, {.caller = &reader}, [&code](const auto& answer, const AnswerOrigin&) {
      code = answer.status().code();
    });
    return code;
  };
  EXPECT_EQ(code_of(Get{"default", "a"}), Code::kNotFound);
  EXPECT_EQ(code_of(Get{"default", "b"}), Code::kPermissionDenied);
  EXPECT_EQ(code_of(Put{"default", "a", "2"}), Code::kPermissionDenied);
  EXPECT_EQ(code_of(Load{"default", "a"}), Code::kPermissionDenied);
  EXPECT_EQ(code_of(Delete{"default", {"a"}}), Code::kPermissionDenied);
  EXPECT_EQ(code_of(Invalidate{"default", "a"}), Code::kPermissionDenied);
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
