// SPDX-License-Identifier: Apache-2.0
// Tests of kv::Api on a cluster of four groups.
#include "kv/client/api.h"

#include <gtest/gtest.h>
#include <malloc.h>

#include <set>
#include <string>
#include <vector>

#include "base/limits.h"
#include "kv/cluster_test.h"
#include "state/slots.h"

namespace quorate::kv {
namespace {

class ApiTest : public ::testing::Test {
 protected:
  std::string put(std::string_view key, std::string_view value, const WriteOptions& options = {}) {
    std::string printed = "nothing";
    api.write(Put{.key = key, .value = value}, options,
              [&](const Result<PutResult>& written, const AnswerOrigin&) {
                printed = written.ok() ? "version " + std::to_string(written->version)
                                       : written.status().to_string();
              });
    return printed;
  }
  std::string get(std::string_view key) {
    std::string printed = "nothing";
    api.get({.key = key}, {}, [&](const Result<GetResult>& found, const AnswerOrigin&) {
      printed = found.ok() ? std::string(found->item.value) : found.status().to_string();
    });
    return printed;
  }
  Status put_many(const std::vector<std::string>& keys, const WriteOptions& options = {},
                  bool if_all_absent = false) {
    PutMany command{.if_all_absent = if_all_absent, .items = {}};
    for (const std::string& key : keys) {
      command.items.push_back({.key = key, .value = key});
    }
    Status response;
    api.put_many(command, options, [&](const Result<PutManyResult>& stored, const AnswerOrigin&) {
      response = stored.status();
      count = stored.ok() ? stored->count : 0;
    });
    return response;
  }
  // Returns the keys from all pages of a scan.
  std::vector<std::string> scan(Scan query) {
    std::vector<std::string> keys;
    std::string resume;
    for (int page = 0; page < 10'000; ++page) {
      bool ended = false;
      api.scan(query, {}, [&](const Result<ScanPage>& answer, const AnswerOrigin&) {
        EXPECT_TRUE(answer.ok()) << answer.status().to_string();
        for (const Item& item : answer->items) {
          keys.emplace_back(item.key);
        }
        ended = answer->resume.empty();
        resume = answer->resume;
      });
      if (ended) {
        return keys;
      }
      if (query.backwards) {
        query.range.end = resume;
      } else {
        resume.push_back('\0');
        query.range.begin = resume;
      }
    }
    ADD_FAILURE() << "a scan without end";
    return keys;
  }
  static std::vector<std::string> many_keys(size_t count) {
    std::vector<std::string> keys;
    for (size_t number = 0; number < count; ++number) {
      keys.push_back("key" + std::to_string(1'000 + number));
    }
    return keys;
  }

  Cluster cluster;
  Api api{cluster};
  uint64_t count = 0;
};

TEST_F(ApiTest, a_direct_read_and_a_query_return_the_same_value) {
  EXPECT_EQ(put("a", "1"), "version 1");
  EXPECT_EQ(put("a", "2"), "version 2");
  EXPECT_EQ(get("a"), "2");
  EXPECT_EQ(get("b"), "not_found: no such key");
  cluster.reads_here = false;
  EXPECT_EQ(get("a"), "2");
  EXPECT_EQ(get("b"), "not_found: no such key");
  EXPECT_EQ(get(""), "invalid_argument: 'key' must not be empty");
  cluster.reads_here = true;
  EXPECT_EQ(get(""), "invalid_argument: 'key' must not be empty");
  EXPECT_EQ(put("", "x"), "invalid_argument: 'key' must not be empty");
}

TEST_F(ApiTest, command_errors_and_environment_errors_are_both_returned_as_a_status) {
  put("a", "1");
  std::string printed;
  api.write(Increment{.key = "a", .delta = INT64_MAX}, {},
            [&](const Result<IncrementResult>& result, const AnswerOrigin&) {
              printed = result.status().to_string();
            });
  EXPECT_EQ(printed, "precondition_failed: increment or decrement would overflow");
  cluster.injected_error[api.group_of("a")] = Status(Code::kUnavailable, "no leader");
  EXPECT_EQ(put("a", "2"), "unavailable: no leader");
  EXPECT_EQ(get("a"), "unavailable: no leader");
}

TEST_F(ApiTest, a_retry_with_the_same_key_is_applied_once) {
  const WriteOptions once{.key = IdempotencyKey::of("order-1")};
  EXPECT_EQ(put("a", "1", once), "version 1");
  EXPECT_EQ(put("a", "1", once), "version 1");
  EXPECT_EQ(put("a", "1"), "version 2");
}

TEST_F(ApiTest, a_batch_is_one_command_per_group) {
  const std::vector<std::string> keys = many_keys(500);
  ASSERT_TRUE(put_many(keys).ok());
  EXPECT_EQ(count, 500u);
  EXPECT_EQ(cluster.proposals, kGroups);
  GetMany query;
  for (const std::string& key : keys) {
    query.keys.push_back(key);
  }
  query.keys.push_back("none");
  size_t found = 0;
  api.get_many(query, {}, [&](const Result<GetManyResult>& items, const AnswerOrigin&) {
    ASSERT_TRUE(items.ok());
    ASSERT_EQ(items->items.size(), 501u);
    for (size_t at = 0; at < 500; ++at) {
      found += items->items[at].value == keys[at] ? 1 : 0;
    }
    EXPECT_FALSE(items->items[500].found());
  });
  EXPECT_EQ(found, 500u);
  api.delete_many({.keys = query.keys}, {},
                  [&](const Result<DeleteResult>& removed, const AnswerOrigin&) {
                    EXPECT_EQ(removed->count, 500u);
                  });
}

TEST_F(ApiTest, the_answer_to_a_batch_is_limited_wherever_its_keys_live) {
  const std::vector<std::string> keys = {"a", "b", "c"};
  const std::string value(limits::kRequestBytesMax * 2 / 5, 'v');
  std::set<GroupId> groups;
  for (const std::string& key : keys) {
    EXPECT_EQ(put(key, value), "version 1");
    groups.insert(api.group_of(key));
  }
  ASSERT_GT(groups.size(), 1u);
  const auto code_of = [this](const std::vector<std::string_view>& asked) {
    Code code = Code::kInternal;
    api.get_many({.keys = asked}, {},
                 [&code](const Result<GetManyResult>& result, const AnswerOrigin&) {
                   code = result.status().code();
                 });
    return code;
  };
  EXPECT_EQ(code_of({keys[0], keys[1]}), Code::kOk);
  EXPECT_EQ(code_of({keys.begin(), keys.end()}), Code::kTooLarge);
}

TEST_F(ApiTest, a_batch_done_in_part_is_an_unknown_outcome_that_a_retry_completes) {
  const std::vector<std::string> keys = many_keys(100);
  const WriteOptions once{.key = IdempotencyKey::of("batch-1")};
  cluster.injected_error[GroupId(3)] = Status(Code::kUnavailable, "no leader");
  const Status status = put_many(keys, once);
  EXPECT_EQ(status.code(), Code::kUnknownOutcome);
  EXPECT_EQ(count, 0u);
  cluster.injected_error.clear();
  ASSERT_TRUE(put_many(keys, once).ok());
  EXPECT_EQ(count, 100u);
  cluster.reads_here = false;
  api.get_many({.keys = {keys.begin(), keys.end()}}, {},
               [&](const Result<GetManyResult>& items, const AnswerOrigin&) {
                 for (const Item& item : items->items) {
                   EXPECT_EQ(item.version, 1u);
                 }
               });
}

TEST_F(ApiTest, a_batch_refused_by_all_groups_keeps_its_status) {
  for (uint32_t number = 1; number <= kGroups; ++number) {
    cluster.injected_error[GroupId(number)] = Status(Code::kUnavailable, "no leader");
  }
  EXPECT_EQ(put_many(many_keys(100)).code(), Code::kUnavailable);
  EXPECT_EQ(put_many({}).code(), Code::kInvalidArgument);
}

TEST_F(ApiTest, an_atomic_operation_must_stay_within_one_group) {
  EXPECT_EQ(put_many(many_keys(20), {}, true).code(), Code::kInvalidArgument);
  EXPECT_TRUE(put_many({"{t}a", "{t}b"}, {}, true).ok());
  EXPECT_EQ(put_many({"{t}b", "{t}c"}, {}, true).code(), Code::kAlreadyExists);
  Status response;
  const auto done = [&](const Result<TxnResult>& result, const AnswerOrigin&) {
    response = result.status();
  };
  api.txn({.keyspace = {},
           .compares = {{.key = "{t}a"}},
           .then = {Put{.key = "{t}b", .value = "1"}},
           .otherwise = {Get{.key = "{t}c"}}},
          {}, done);
  EXPECT_TRUE(response.ok());
  api.txn({.compares = {{.key = "{t}a"}, {.key = "{u}b"}}}, {}, done);
  EXPECT_EQ(response.code(), Code::kInvalidArgument);
}

TEST_F(ApiTest, pages_of_all_groups_merge_into_one_order) {
  const std::vector<std::string> keys = many_keys(500);
  ASSERT_TRUE(put_many(keys).ok());
  for (const uint64_t limit : {0, 1, 7, 100, 500}) {
    EXPECT_EQ(scan({.range = {}, .limit = limit}), keys) << limit;
    EXPECT_EQ(scan({.range = {}, .backwards = true, .limit = limit}),
              std::vector<std::string>(keys.rbegin(), keys.rend()))
        << limit;
  }
  EXPECT_EQ(scan({.range = {}, .bytes_max = 200}), keys);
  EXPECT_EQ(scan({.range = {"key1100", "key1110"}, .limit = 3}),
            std::vector<std::string>(keys.begin() + 100, keys.begin() + 110));
}

// A hundred groups, each of which has a single key with a value of 8 MiB.
struct ManyGroups final : Proposer {
  void propose(const state::Command&, Done) override {}
  void query(const state::Query& query, Done done) override {
    const std::string key = std::to_string(100 + query.group.value());
    const std::string value(limits::kValueBytesMax, 'v');
    const Item item{.key = key, .value = value, .version = 1};
    std::string answer;
    encode(query.body.starts_with(many) ? Answer(GetManyResult{{item}})
                                        : Answer(ScanPage{.items = {item}}),
           answer);
    done({}, answer, {});
    bytes_max = std::max(bytes_max, mallinfo2().uordblks);
  }
  LocalReadView read_local(GroupId, ServiceId, ReadMode) override { return {}; }
  [[nodiscard]] uint32_t groups() const override { return 100; }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return GroupId(slot % 100 + 1);
  }
  std::string many;  // the first bytes of an encoded GetMany
  size_t bytes_max = 0;
};

TEST(kv_api, memory_for_responses_does_not_grow_with_the_number_of_groups) {
  ManyGroups groups;
  encode(Query(GetMany()), groups.many);
  groups.many.resize(1);
  Api api(groups);
  const size_t before = mallinfo2().uordblks;
  std::vector<std::string> found;
  api.scan({.range = {}}, {}, [&](const Result<ScanPage>& page, const AnswerOrigin&) {
    EXPECT_TRUE(page.ok()) << page.status().to_string();
    for (const Item& item : page->items) {
      found.emplace_back(item.key);
    }
    EXPECT_EQ(page->resume, "101");
  });
  EXPECT_EQ(found, std::vector<std::string>{"101"});
  std::vector<std::string> keys;
  for (int i = 0; i < 1'000; ++i) {
    keys.push_back(std::to_string(i));
  }
  std::set<GroupId> asked;
  GetMany query;
  for (const std::string& key : keys) {
    if (asked.insert(api.group_of(key)).second) {
      query.keys.push_back(key);
    }
  }
  ASSERT_GT(asked.size(), 50u);
  api.get_many(query, {}, [&](const Result<GetManyResult>& result, const AnswerOrigin&) {
    EXPECT_EQ(result.status().code(), Code::kTooLarge);
  });
  EXPECT_LT(groups.bytes_max - before, 8 * limits::kRequestBytesMax);
}

TEST_F(ApiTest, a_prefix_with_a_hash_tag_queries_only_one_group) {
  put("{user1}a", "1");
  put("{user1}b", "2");
  for (uint32_t number = 1; number <= kGroups; ++number) {
    if (GroupId(number) != api.group_of("{user1}")) {
      cluster.injected_error[GroupId(number)] = Status(Code::kUnavailable, "not asked");
    }
  }
  const std::string prefix = "{user1}";
  const std::string end = prefix_end(prefix);
  EXPECT_EQ(scan({.range = {prefix, end}}), (std::vector<std::string>{"{user1}a", "{user1}b"}));
}

TEST_F(ApiTest, ranges_are_removed_in_all_groups_and_stats_are_sums) {
  ASSERT_TRUE(put_many(many_keys(200)).ok());
  api.stats({}, {}, [](const Result<KeyspaceUsage>& usage, const AnswerOrigin&) {
    EXPECT_EQ(usage->keys, 200u);
    EXPECT_EQ(usage->bytes, 200u * 14);
  });
  api.delete_range({.range = {}, .limit = 0}, {},
                   [](const Result<DeleteResult>& removed, const AnswerOrigin&) {
                     EXPECT_EQ(removed->count, 200u);
                     EXPECT_FALSE(removed->more);
                   });
  EXPECT_TRUE(scan({.range = {}}).empty());
}

TEST_F(ApiTest, a_scan_reports_the_staleness_of_its_stalest_group) {
  put("a", "1");
  cluster.staleness = Duration::millis(5);
  api.scan({}, {}, [](const Result<ScanPage>&, const AnswerOrigin& origin) {
    EXPECT_EQ(origin.staleness, Duration::millis(5));
  });
}

TEST_F(ApiTest, rate_limits_and_change_queries_go_to_a_single_group) {
  bool allowed = false;
  api.write(RateLimit{.name = "login"}, {},
            [&](const Result<RateLimitResult>& result, const AnswerOrigin&) {
              allowed = result->allowed;
            });
  EXPECT_TRUE(allowed);
  put("a", "1");
  size_t seen = 0;
  api.changes(api.group_of("a"), {}, {}, [&](const Result<ChangeList>& list, const AnswerOrigin&) {
    seen = list->changes.size();
  });
  EXPECT_EQ(seen, 1u);
}

}  // namespace
}  // namespace quorate::kv
