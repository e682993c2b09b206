// SPDX-License-Identifier: Apache-2.0
// Tests of watches over a cluster of four groups, with and without replicas on this node.
#include "kv/client/watches.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

#include "kv/cluster_test.h"

namespace quorate::kv {
namespace {

using Positions = std::vector<Watches::GroupRevision>;

class Notes final : public Watches::Sink {
 public:
  [[nodiscard]] bool is_writable() const override { return room; }
  [[nodiscard]] bool is_disconnected() const override { return left; }
  [[nodiscard]] bool notify_when_writable(UniqueFunction<void()> callback) override {
    wake = std::move(callback);
    return announces_room;
  }
  [[nodiscard]] Result<const Caller*> caller() override { return identity; }
  void on_start() override { positions = Sink::positions(); }
  void on_change(GroupId, const Change& change) override {
    std::string text(change.key);
    text += change.kind == Change::Kind::kPut      ? "=" + std::string(change.value)
            : change.kind == Change::Kind::kDelete ? " deleted"
                                                   : " expired";
    text += change.had_previous ? " was " + std::string(change.previous) : "";
    event_lines.push_back(text);
  }
  void on_page(size_t changes) override {
    ++pages;
    batch_max = std::max(batch_max, changes);
    positions = Sink::positions();
  }
  void on_heartbeat() override { ++heartbeats; }
  void on_end(const Status& status) override { end = status; }

  void make_room() {
    room = true;
    if (wake) {
      std::exchange(wake, nullptr)();
    }
  }

  UniqueFunction<void()> wake;
  bool announces_room = true;
  const Caller* identity = nullptr;
  size_t heartbeats = 0;
  size_t pages = 0;
  bool room = true;
  bool left = false;
  Positions positions;
  size_t batch_max = 0;
  std::vector<std::string> event_lines;
  Status end;
};

using Lines = std::vector<std::string>;

// Advances time, polling only when a timer would. Returns the number of polls.
size_t run(Watches& watches, Instant& now, Duration time) {
  const Instant end = now + time;
  size_t polls = 0;
  for (; watches.loop().next_poll() <= end; ++polls) {
    now = std::max(now, watches.loop().next_poll());
    watches.loop().poll(now);
  }
  now = end;
  return polls;
}

class WatchesTest : public ::testing::TestWithParam<bool> {
 protected:
  WatchesTest() { cluster.reads_here = GetParam(); }

  void put(std::string_view key, std::string_view value, Expiration lifetime = {}) {
    api.write(Put{.key = key, .value = value, .expiration = lifetime}, {},
              [](const Result<PutResult>& written, const AnswerOrigin&) {
                ASSERT_TRUE(written.ok()) << written.status().to_string();
              });
  }
  void remove(std::string_view key) {
    api.write(Delete{.key = key}, {}, [](const Result<DeleteResult>& removed, const AnswerOrigin&) {
      ASSERT_TRUE(removed.ok());
    });
  }
  std::shared_ptr<Notes> watch(std::string prefix, Positions after = {}) {
    auto notes = std::make_shared<Notes>();
    last =
        watches.start({.prefix = std::move(prefix), .resume_positions = std::move(after)}, notes);
    return notes;
  }
  // With a local replica, time does not advance, so changes can arrive only through a wake-up.
  void poll() {
    cluster.notify();
    run(watches, now, GetParam() ? Duration() : Duration::millis(500));
  }

  Cluster cluster{{.history_bytes_max = 4'096}};
  Api api{cluster};
  Watches watches{api};
  uint64_t last = 0;
  Instant now;
};

TEST_P(WatchesTest, changes_arrive_in_order_with_their_previous_values) {
  put("{a}1", "old");
  const auto notes = watch("{a}");
  EXPECT_EQ(notes->positions.size(), 1u) << "a whole tag is one group";
  put("{a}1", "new");
  put("{b}1", "another prefix");
  put("{a}2", "x", Expiration::with_ttl(Duration::seconds(1)));
  remove("{a}1");
  cluster.now = cluster.now + Duration::seconds(2);
  put("{a}2", "y");
  poll();
  EXPECT_EQ(notes->event_lines, (Lines{"{a}1=new was old", "{a}2=x", "{a}1 deleted was new",
                                       "{a}2 expired was x", "{a}2=y"}));
}

TEST_P(WatchesTest, a_prefix_without_a_hash_tag_covers_all_groups) {
  const auto notes = watch("k");
  EXPECT_EQ(notes->positions.size(), kGroups);
  for (int number = 0; number < 20; ++number) {
    put("k" + std::to_string(number), "v");
  }
  poll();
  EXPECT_EQ(notes->event_lines.size(), 20u);
}

TEST_P(WatchesTest, a_watch_can_resume_from_the_cursor_of_another_watch) {
  const auto first = watch("k");
  put("k1", "1");
  poll();
  watches.loop().stop(last);
  put("k2", "2");
  put("k3", "3");
  poll();
  EXPECT_EQ(first->event_lines, Lines{"k1=1"}) << "a stopped watch hears nothing";
  EXPECT_TRUE(watches.loop().empty());
  const auto second = watch("k", first->positions);
  poll();
  std::sort(second->event_lines.begin(), second->event_lines.end());
  EXPECT_EQ(second->event_lines, (Lines{"k2=2", "k3=3"}));
}

TEST_P(WatchesTest, a_reader_with_a_full_buffer_loses_no_change) {
  const auto notes = watch("{a}");
  notes->room = false;
  put("{a}1", "1");
  put("{a}1", "2");
  poll();
  EXPECT_EQ(notes->event_lines, Lines{});
  notes->make_room();
  run(watches, now, {});
  EXPECT_EQ(notes->event_lines, (Lines{"{a}1=1", "{a}1=2 was 1"}));
}

TEST_P(WatchesTest, a_reader_that_has_left_is_forgotten) {
  const auto notes = watch("{a}");
  notes->left = true;
  run(watches, now, Duration::seconds(1));
  EXPECT_EQ(watches.loop().next_poll(), Instant::never());
  EXPECT_TRUE(watches.loop().empty());
  put("{a}1", "1");
  EXPECT_EQ(notes->event_lines, Lines{});
}

TEST_P(WatchesTest, watching_from_a_compacted_revision_is_an_error) {
  const auto notes = watch("{a}");
  const Positions begun = notes->positions;
  notes->room = false;
  for (int number = 0; number < 40; ++number) {
    put("{a}1", std::string(1'000, 'x'));
  }
  notes->room = true;
  poll();
  EXPECT_EQ(notes->end.code(), Code::kPreconditionFailed);
  EXPECT_TRUE(notes->end.message().starts_with("compacted")) << notes->end.message();
  const auto late = watch("{a}", begun);
  EXPECT_EQ(late->end.code(), Code::kPreconditionFailed);
  EXPECT_TRUE(late->positions.empty()) << "it never began";
}

// Each of these writes is larger than the history's limit in bytes.
TEST_P(WatchesTest, no_write_ends_a_watch_that_is_up_to_date) {
  Cluster roomy;
  roomy.reads_here = GetParam();
  Api roomy_api{roomy};
  Watches polled{roomy_api};
  const std::string value(limits::kValueBytesMax, 'x');
  const auto notes = std::make_shared<Notes>();
  polled.start({.prefix = "{a}"}, notes);
  const auto ignore = [](const auto& result, const AnswerOrigin&) {
    ASSERT_TRUE(result.ok()) << result.status().to_string();
  };
  roomy_api.write(Put{.key = "{a}1", .value = value}, {}, ignore);
  roomy_api.write(Put{.key = "{a}1", .value = value}, {}, ignore);
  const std::string_view shorter = std::string_view(value).substr(1'000);
  roomy_api.put_many({.items = {{"{a}2", value}, {"{a}3", shorter}}}, {}, ignore);
  const auto read_all = [&] {
    roomy.notify();
    run(polled, now, Duration::seconds(1));
  };
  read_all();
  EXPECT_EQ(notes->event_lines.size(), 4u);
  EXPECT_EQ(notes->batch_max, 1u) << "a reader may be slow";
  roomy_api.delete_many({.keys = {"{a}1", "{a}2", "{a}3"}}, {}, ignore);
  read_all();
  EXPECT_TRUE(notes->end.ok()) << notes->end.to_string();
  EXPECT_EQ(notes->event_lines.size(), 7u);
}

TEST(watches, many_watches_are_served_in_turns_over_several_polls) {
  Cluster roomy;
  Api roomy_api{roomy};
  Watches polled{roomy_api};
  std::vector<std::shared_ptr<Notes>> crowd;
  for (int number = 0; number < 50; ++number) {
    crowd.push_back(std::make_shared<Notes>());
    polled.start({.prefix = "{a}"}, crowd.back());
  }
  roomy_api.write(
      Put{.key = "{a}1", .value = std::string(1'000'000, 'x')}, {},
      [](const Result<PutResult>& written, const AnswerOrigin&) { ASSERT_TRUE(written.ok()); });
  const auto served = [&crowd] {
    return std::count_if(crowd.begin(), crowd.end(),
                         [](const auto& notes) { return notes->event_lines.size() == 1; });
  };
  Instant now;
  polled.loop().poll(now);
  EXPECT_GT(served(), 0);
  EXPECT_LT(served(), 10);
  run(polled, now, {});
  EXPECT_EQ(served(), 50);
}

TEST_P(WatchesTest, a_cursor_that_does_not_match_the_watch_is_refused) {
  put("{a}1", "1");
  const GroupId group = api.group_of("{a}1");
  EXPECT_EQ(watch("{a}", {{group, Revision(99)}})->end.code(), Code::kInvalidArgument);
  EXPECT_EQ(watch("{a}", {{GroupId(group.value() % kGroups + 1), {}}})->end.code(),
            Code::kInvalidArgument);
  EXPECT_TRUE(watch("{a}", {{group, {}}})->end.ok());
}

TEST_P(WatchesTest, an_environment_error_fails_a_new_watch_but_only_delays_a_running_one) {
  const auto notes = watch("{a}");
  const GroupId group = api.group_of("{a}1");
  put("{a}1", "1");
  cluster.injected_error[group] = Status(Code::kUnavailable, "no leader");
  poll();
  EXPECT_EQ(watch("{a}")->end.code(), Code::kUnavailable);
  cluster.injected_error.clear();
  poll();
  EXPECT_EQ(notes->event_lines, Lines{"{a}1=1"});
}

TEST_P(WatchesTest, a_watcher_with_a_full_buffer_is_polled_until_it_has_space) {
  const auto notes = watch("{a}");
  notes->room = notes->announces_room = false;
  put("{a}1", "1");
  poll();
  notes->room = true;
  run(watches, now, Duration::millis(20));
  EXPECT_EQ(notes->event_lines, Lines{"{a}1=1"});
}

TEST_P(WatchesTest, revoked_rights_end_a_busy_watch_at_once_and_a_quiet_one_within_a_second) {
  const Caller nobody("nobody", {});
  const auto busy = watch("{a}");
  const auto quiet = watch("{b}");
  poll();
  busy->identity = &nobody;
  put("{a}1", "1");
  poll();
  EXPECT_EQ(busy->end.code(), Code::kPermissionDenied);
  EXPECT_EQ(busy->event_lines, Lines{});
  quiet->identity = &nobody;
  run(watches, now, Duration::seconds(1));
  EXPECT_EQ(quiet->end.code(), Code::kPermissionDenied);
  EXPECT_TRUE(watches.loop().empty());
}

TEST_P(WatchesTest, a_watch_continues_when_the_local_replica_is_removed_and_added_again) {
  const auto notes = watch("{a}");
  poll();
  Lines expected;
  for (const char* key : {"{a}1", "{a}2", "{a}3"}) {
    cluster.reads_here = !cluster.reads_here;
    cluster.notify();
    run(watches, now, {});
    put(key, "1");
    expected.push_back(std::string(key) + "=1");
    cluster.notify();
    run(watches, now, cluster.reads_here ? Duration() : Duration::millis(100));
    EXPECT_EQ(notes->event_lines, expected);
  }
}

// The local replica is unreadable meanwhile, and the watch is not notified of that.
TEST_P(WatchesTest, a_watch_reads_from_the_leader_while_the_local_replica_is_unreadable) {
  const auto notes = watch("{a}");
  poll();
  cluster.reads_here = false;
  put("{a}1", "1");
  poll();
  EXPECT_EQ(notes->event_lines, Lines{"{a}1=1"});
}

TEST_P(WatchesTest, idle_watches_share_one_query_for_the_changes_of_other_keys) {
  std::vector<std::shared_ptr<Notes>> idle;
  for (int number = 10; number < 60; ++number) {
    idle.push_back(watch("{a}" + std::to_string(number)));
  }
  poll();
  const size_t queries = cluster.queries;
  put("{a}other", "1");
  poll();
  EXPECT_LE(cluster.queries - queries, 1u);
  put("{a}17", "1");
  poll();
  EXPECT_EQ(idle[7]->event_lines, Lines{"{a}17=1"});
  EXPECT_LE(cluster.queries - queries, 4u);
}

TEST_P(WatchesTest, a_watch_gets_no_heartbeat_without_a_leader_and_ends_when_its_group_is_lost) {
  const auto notes = watch("{a}");
  poll();
  cluster.contact = state::LeaderContact::kUnconfirmed;
  const size_t heartbeats = notes->heartbeats;
  run(watches, now, Duration::seconds(8));
  EXPECT_EQ(notes->heartbeats, heartbeats);
  cluster.contact = state::LeaderContact::kLost;
  cluster.notify({});
  watches.loop().poll(now);
  EXPECT_EQ(notes->end.code(), Code::kUnavailable);
  EXPECT_EQ(watches.validate_request(nullptr, {}, "", {}).status().code(), Code::kUnavailable);
}

TEST(watches, quiet_and_stalled_watches_cost_one_poll_a_second) {
  Cluster cluster;
  Api api{cluster};
  Watches watches{api};
  size_t wakes = 0;
  watches.loop().set_wake_callback([&wakes] { ++wakes; });
  const auto quiet = std::make_shared<Notes>();
  const auto stalled = std::make_shared<Notes>();
  stalled->room = false;
  watches.start({.prefix = "quiet"}, quiet);
  watches.start({.prefix = "{a}"}, stalled);
  api.write(Put{.key = "{a}1", .value = "1"}, {}, [](const auto&...) {});
  Instant now;
  run(watches, now, {});
  EXPECT_EQ(run(watches, now, Duration::seconds(10)), 10u);
  EXPECT_EQ(quiet->heartbeats, 10u);
  wakes = 0;
  cluster.notify();
  EXPECT_GT(wakes, 0u);
  run(watches, now, {});
  wakes = 0;
  stalled->make_room();
  EXPECT_GT(wakes, 0u);
}

TEST_P(WatchesTest, a_change_reaches_each_watch_with_a_prefix_of_its_key) {
  const Lines prefixes = {"", "{a}", "{a}1", "{a}1", "{a}11", "{a}12", "{a}123", "{a}2", "{b}"};
  std::vector<std::shared_ptr<Notes>> all;
  for (const std::string& prefix : prefixes) {
    all.push_back(watch(prefix));
  }
  poll();
  for (const std::string key : {"{a}12", "{a}13", "{a}0", "{a}1234", "{c}", "{a}"}) {
    put(key, "1");
    poll();
    for (size_t at = 0; at < all.size(); ++at) {
      EXPECT_EQ(std::exchange(all[at]->event_lines, {}),
                key.starts_with(prefixes[at]) ? Lines{key + "=1"} : Lines{})
          << prefixes[at];
    }
  }
}

TEST(watches, a_write_gives_no_turn_to_other_watches_but_their_cursors_advance) {
  Cluster cluster;
  Api api{cluster};
  Watches watches{api};
  api.write(Put{.key = "{a}first", .value = "1"}, {}, [](const auto&...) {});
  const auto notes = std::make_shared<Notes>();
  watches.start({.prefix = "{a}quiet"}, notes);
  Instant now;
  const auto write = [&](std::string_view key) {
    run(watches, now, {});
    api.write(Put{.key = key, .value = "1"}, {}, [](const auto&...) {});
    cluster.notify();
    run(watches, now, {});
  };
  for (int number = 0; number < 40; ++number) {
    write("{a}busy");
  }
  EXPECT_EQ(notes->pages, 0u);
  run(watches, now, Duration::seconds(1));
  EXPECT_EQ(notes->positions.front().delivered_through, Revision(41));
  write("{a}quiet");
  EXPECT_EQ(notes->event_lines.size(), 1u);
}

TEST(watches, thousands_of_watches_share_a_budget_for_heartbeats_unless_an_interval_is_promised) {
  for (const int64_t interval : {0, 5}) {
    Cluster cluster;
    Api api{cluster};
    Watches watches{api, Duration::seconds(interval)};
    std::vector<std::shared_ptr<Notes>> crowd;
    for (int number = 0; number < 4'900; ++number) {
      watches.start({.prefix = "{a}"}, crowd.emplace_back(std::make_shared<Notes>()));
    }
    Instant now;
    run(watches, now, Duration::seconds(20));
    for (const std::shared_ptr<Notes>& notes : crowd) {
      ASSERT_EQ(notes->heartbeats, interval == 0 ? 2u : 4u);
    }
  }
}

INSTANTIATE_TEST_SUITE_P(replica, WatchesTest, ::testing::Values(true, false),
                         [](const auto& row) { return row.param ? "here" : "elsewhere"; });

}  // namespace
}  // namespace quorate::kv
