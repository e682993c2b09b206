// SPDX-License-Identifier: Apache-2.0
// Tests of the cache verbs on an in-process cluster of four groups.
#include "service/cache/caches.h"

#include <gtest/gtest.h>

#include <optional>
#include <string>
#include <vector>

#include "kv/cluster_test.h"

namespace quorate::service::cache {
namespace {

TEST(region_settings, a_later_version_is_refused) {
  std::string bytes = encode(Settings());
  EXPECT_TRUE(decode_settings(bytes).ok());
  bytes.front() = 4;
  EXPECT_FALSE(decode_settings(bytes).ok());
}

class CachesTest : public ::testing::Test {
 protected:
  // Returns the answer, or the name of the error code.
  template <class V, class Show>
  std::string ask(const V& verb, Show show) {
    std::string printed = "nothing";
    caches.call(verb, {}, [&](const Result<typename V::Answer>& answer, const AnswerOrigin&) {
      printed = answer.ok() ? show(*answer) : std::string(info_of(answer.status().code()).name);
    });
    return printed;
  }
  std::string get(std::string_view key, std::string_view region = "default") {
    return ask(Get{region, key}, [](const Entry& entry) { return std::string(entry.value); });
  }
  std::string put(std::string_view key, std::string_view value, Duration ttl = {}) {
    return ask(Put{"default", key, value, ttl},
               [](const PutResult& written) { return std::to_string(written.version); });
  }
  std::string count(const auto& verb) {
    return ask(verb, [](const CountResult& counted) { return std::to_string(counted.count); });
  }
  // Returns the cached value, "load" or "wait", and stores the load's number in `number`.
  std::string load(std::string_view key, Duration lease = Duration::seconds(10)) {
    return ask(Load{"default", key, lease}, [this](const LoadResult& loaded) {
      number = loaded.load_token.none() ? number : loaded.load_token;
      return loaded.found ? std::string(loaded.value) : loaded.load_token.none() ? "wait" : "load";
    });
  }
  std::string store(std::string_view key, std::string_view value, LoadAttemptId load) {
    return ask(CompleteLoad{"default", key, value, load},
               [](const PutResult&) { return std::string("stored"); });
  }

  kv::Cluster cluster;
  Caches caches{cluster};
  LoadAttemptId number;
};

TEST_F(CachesTest, a_value_is_stored_read_and_deleted) {
  EXPECT_EQ(get("a"), "not_found");
  EXPECT_EQ(put("a", "1"), "1");
  EXPECT_EQ(put("a", "2"), "2");
  EXPECT_EQ(get("a"), "2");
  EXPECT_EQ(count(Delete{"default", {"a"}}), "1");
  EXPECT_EQ(get("a"), "not_found");
  EXPECT_EQ(get("a", "nowhere"), "not_found");
}

TEST_F(CachesTest, compare_and_swap_compares_the_version) {
  const auto cas = [this](std::string_view value, uint64_t version) {
    return ask(Cas{"default", "a", value, version},
               [](const CasResult& swapped) { return std::to_string(swapped.version); });
  };
  EXPECT_EQ(cas("1", 3), "0");
  EXPECT_EQ(cas("1", 0), "1");
  EXPECT_EQ(cas("2", 0), "0");
  EXPECT_EQ(cas("2", 1), "2");
  EXPECT_EQ(get("a"), "2");
}

TEST_F(CachesTest, a_version_is_not_reused_after_a_deletion_or_an_expiry) {
  const auto swaps = [this](const std::string& version) {
    return ask(Cas{"default", "a", "stale", std::stoull(version)},
               [](const CasResult& it) { return std::string(it.swapped ? "swapped" : "refused"); });
  };
  const std::string deleted = put("a", "1");
  ASSERT_EQ(count(Delete{"default", {"a"}}), "1");
  const std::string expired = put("a", "2", Duration::seconds(1));
  EXPECT_EQ(swaps(deleted), "refused");
  cluster.now = cluster.now + Duration::seconds(2);
  const std::string current = put("a", "3");
  EXPECT_EQ(swaps(expired), "refused");
  EXPECT_EQ(swaps(current), "swapped");
}

TEST_F(CachesTest, each_key_of_a_batch_compare_and_swap_succeeds_or_fails_independently) {
  ASSERT_EQ(put("a", "1"), "1");
  const auto swap = [this](const IdempotencyKey& key) {
    std::string printed;
    const CasMany many{"default", {{"a", "2", 1, {}}, {"b", "2", 1, {}}, {"c", "2", 0, {}}}};
    caches.call(
        many, {.key = key}, [&printed](const Result<CasManyResult>& answer, const AnswerOrigin&) {
          for (const CasResult& each : answer.ok() ? answer->results : std::vector<CasResult>()) {
            printed += std::to_string(each.swapped) + std::to_string(each.version) + " ";
          }
        });
    return printed;
  };
  EXPECT_EQ(swap(IdempotencyKey::of("once")), "12 00 11 ");
  EXPECT_EQ(swap(IdempotencyKey::of("once")), "12 00 11 ") << "the same request";
  EXPECT_EQ(swap({}), "00 00 00 ");
  EXPECT_EQ(get("a"), "2");
  EXPECT_EQ(get("b"), "not_found");
  EXPECT_EQ(get("c"), "2");
}

TEST_F(CachesTest, a_batch_of_keys_may_span_many_groups) {
  PutMany many{"default", {}};
  std::vector<std::string> keys;
  for (int key = 0; key < 50; ++key) {
    keys.push_back("k" + std::to_string(key));
  }
  for (const std::string& key : keys) {
    many.items.push_back({key, key, {}});
  }
  EXPECT_EQ(count(many), "50");
  EXPECT_EQ(ask(GetMany{"default", {"k7", "none", "k1"}},
                [](const EntryList& entries) {
                  std::string all;
                  for (const Entry& entry : entries.entries) {
                    all += entry.version == 0 ? "-" : std::string(entry.value);
                  }
                  return all;
                }),
            "k7-k1");
  EXPECT_EQ(count(Invalidate{"default", "k1"}), "11");
  EXPECT_EQ(get("k1"), "not_found");
  EXPECT_EQ(get("k2"), "k2");
}

TEST_F(CachesTest, one_client_loads_a_value_and_the_others_wait) {
  EXPECT_EQ(load("a"), "load");
  EXPECT_EQ(load("a"), "wait");
  EXPECT_EQ(get("a"), "not_found") << "a mark is no value";
  EXPECT_EQ(store("a", "1", LoadAttemptId(number.value() + 1)), "precondition_failed");
  EXPECT_EQ(store("a", "1", number), "stored");
  EXPECT_EQ(load("a"), "1");
}

TEST_F(CachesTest, a_load_can_wait_and_be_cancelled_on_a_node_that_has_not_seen_the_cache_region) {
  EXPECT_EQ(load("a"), "load");
  Caches other(cluster);  // has not looked up any region
  bool is_answered = false;
  const uint64_t wait =
      other.call(Load{"default", "a"}, {.wait_until = Instant() + Duration::seconds(20)},
                 [&](const Result<LoadResult>&, const AnswerOrigin&) { is_answered = true; });
  EXPECT_FALSE(is_answered);
  EXPECT_EQ(other.waiting_count(), 1u);
  other.cancel_call(wait);
  EXPECT_EQ(other.waiting_count(), 0u);
}

TEST_F(CachesTest, a_loaded_value_is_refused_if_the_key_was_written_during_the_load) {
  EXPECT_EQ(load("a"), "load");
  EXPECT_EQ(count(Delete{"default", {"a"}}), "1");
  EXPECT_EQ(store("a", "old", number), "precondition_failed");
  EXPECT_EQ(load("b"), "load");
  EXPECT_EQ(put("b", "new"), "2");
  EXPECT_EQ(store("b", "old", number), "precondition_failed");
  EXPECT_EQ(get("b"), "new");
}

TEST_F(CachesTest, another_client_loads_the_value_after_the_load_lease_expires) {
  EXPECT_EQ(load("a", Duration::seconds(5)), "load");
  const LoadAttemptId first = number;
  cluster.now = cluster.now + Duration::seconds(6);
  EXPECT_EQ(load("a"), "load");
  EXPECT_EQ(store("a", "old", first), "precondition_failed");
  EXPECT_EQ(store("a", "new", number), "stored");
}

TEST_F(CachesTest, the_settings_of_a_cache_region_can_be_changed_and_read) {
  const auto created = [](const ConfigureResult& configured) {
    return std::string(configured.created ? "created" : "changed");
  };
  Configure requested{.region = "small", .entries_max = 10, .ttl = Duration::seconds(5)};
  EXPECT_EQ(ask(requested, created), "created");
  EXPECT_EQ(ask(Configure{.region = "small", .eviction = coherence::EvictionPolicy::kLru}, created),
            "changed");
  EXPECT_EQ(ask(Info{"small"},
                [](const RegionInfo& info) {
                  return std::to_string(info.entries_max) + " " +
                         std::to_string(info.ttl.millis()) +
                         (info.eviction == coherence::EvictionPolicy::kLru ? " lru" : " s3-fifo");
                }),
            "10 5000 lru");
  const Configure cached{
      .region = "z", .backing = BackingKind::kRedis, .redis_url = "redis://:p@h"};
  EXPECT_EQ(ask(cached, created), "created");
  const auto names = [](const SettingsPage& page) {
    std::string text;
    for (const RegionSettings& each : page.regions) {
      text += std::string(each.region) + std::to_string(each.entries_max) +
              std::string(each.redis_address);
    }
    return text;
  };
  EXPECT_EQ(ask(ListSettings{}, names), "small10z100000redis://:p@h") << "as a backup needs them";
  EXPECT_EQ(ask(ListSettings{.after = "small"}, names), "z100000redis://:p@h");
  EXPECT_EQ(ask(Put{"small", "a", "1", {}}, [](const PutResult&) { return std::string("ok"); }),
            "ok");
  EXPECT_EQ(get("a", "small"), "1");
  cluster.now = cluster.now + Duration::seconds(6);
  EXPECT_EQ(get("a", "small"), "not_found") << "the TTL of the region";
  EXPECT_EQ(ask(Drop{"small"}, [](const RemoveResult&) { return std::string("dropped"); }),
            "dropped");
  EXPECT_EQ(ask(Drop{"small"}, [](const RemoveResult&) { return std::string("dropped"); }),
            "not_found");
}

// The settings have the default TTL.
TEST_F(CachesTest, nothing_is_written_before_the_settings_of_the_region_are_known) {
  cluster.injected_error[meta::kMetaGroup] = Status(Code::kUnavailable, "it has no leader");
  EXPECT_EQ(put("a", "1"), "unavailable");
  cluster.injected_error.clear();
  EXPECT_EQ(put("a", "2"), "1") << "the first version";
}

TEST_F(CachesTest, a_caller_needs_the_rights_over_the_keys) {
  const Caller reader("ada", {{.prefix = "a", .rights = rights::kRead}});
  const auto code_of = [&](const auto& verb) {
    Code code = Code::kInternal;
    caches.call(verb, {.caller = &reader}, [&code](const auto& answer, const AnswerOrigin&) {
      code = answer.status().code();
    });
    return code;
  };
  EXPECT_EQ(put("a", "1"), "1");
  EXPECT_EQ(code_of(Get{"default", "a"}), Code::kOk);
  EXPECT_EQ(code_of(Get{"default", "b"}), Code::kPermissionDenied);
  EXPECT_EQ(code_of(Put{"default", "a", "2"}), Code::kPermissionDenied);
  EXPECT_EQ(code_of(Load{"default", "aa"}), Code::kPermissionDenied) << "to load is to write";
  EXPECT_EQ(code_of(Configure{.region = "default"}), Code::kPermissionDenied);
}

TEST_F(CachesTest, the_admin_of_a_key_prefix_may_not_change_a_region_with_a_matching_name) {
  const Caller some("bill", {{.prefix = "bill", .rights = rights::kAll}});
  const Caller all("ops", {{.prefix = "", .rights = rights::kAll}});
  EXPECT_FALSE(permit(&some, ServiceId::kCache, Configure{.region = "billing"}).ok());
  EXPECT_FALSE(permit(&some, ServiceId::kCache, Drop{.region = "billing"}).ok());
  EXPECT_TRUE(permit(&all, ServiceId::kCache, Configure{.region = "billing"}).ok());
}

}  // namespace
}  // namespace quorate::service::cache
