// SPDX-License-Identifier: Apache-2.0
// Tests of locks, and of the recipes built on them, through the Redis port of a cluster.
#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <atomic>
#include <ctime>
#include <filesystem>
#include <future>
#include <thread>

#include "clients/cpp/cluster_test.h"
#include "clients/http/http_client.h"
#include "quorate/client.h"
#include "quorate/database.h"
#include "quorate/locks.h"

namespace {
// The number of seconds that this machine appears to have been suspended. Tests set it.
std::atomic<time_t> slept = 0;
}  // namespace

// Replaces the C library's function for the whole process.
extern "C" int clock_gettime(clockid_t clock, timespec* time) noexcept {
  const int result = static_cast<int>(syscall(SYS_clock_gettime, clock, time));
  time->tv_sec += clock == CLOCK_BOOTTIME ? slept.load() : 0;
  return result;
}

namespace quorate {
namespace {

class RemoteLocks : public ::testing::Test {
 protected:
  RemoteLocks() {
    directory_ = ::testing::TempDir() + "/remote_locks_" +
                 ::testing::UnitTest::GetInstance()->current_test_info()->name();
    std::filesystem::remove_all(directory_);
    // Some tests restart the node, so use a port that no outgoing connection can take meanwhile.
    start("127.0.0.1:" + std::to_string(free_ports(1).front()));
    cluster_.nodes = {"127.0.0.1:" + std::to_string(database_->resp_port())};
  }
  ~RemoteLocks() override {
    database_.reset();
    std::filesystem::remove_all(directory_);
  }
  void start(const std::string& resp) {
    Result<std::unique_ptr<Database>> opened =
        Database::open({.directory = directory_,
                        .settings = {{"http.listen", "127.0.0.1:0"}, {"resp.listen", resp}},
                        .http = true});
    EXPECT_TRUE(opened.ok()) << opened.status().to_string();
    database_ = std::move(*opened);
    EXPECT_EQ(database_->wait_ready(Duration::seconds(60)), Status());
  }
  std::unique_ptr<LockSession> session(LockSessionOptions options = {}) {
    Result<std::unique_ptr<LockSession>> opened =
        LockSession::connect(cluster_, std::move(options));
    EXPECT_TRUE(opened.ok()) << opened.status().to_string();
    return std::move(*opened);
  }

  static constexpr LockOptions kNow = {.shared = false, .wait = Duration()};
  std::string directory_;
  std::unique_ptr<Database> database_;
  ClientOptions cluster_;
};

TEST_F(RemoteLocks, a_lock_is_released_when_its_guard_is_destroyed) {
  const auto a = session();
  const auto b = session();
  uint64_t token = 0;
  {
    const Result<LockGuard> held = a->acquire("x");
    ASSERT_TRUE(held.ok()) << held.status().to_string();
    token = held->token();
    EXPECT_EQ(b->acquire("x", kNow).status().code(), Code::kPreconditionFailed);
    EXPECT_EQ(b->acquire("x", {false, Duration::millis(50)}).status().code(), Code::kTimeout);
    EXPECT_EQ(*a->holder("x"), (LockHolder{a->owner(), token}));
  }
  EXPECT_EQ(a->holder("x").status().code(), Code::kNotFound);
  Result<LockGuard> held = b->acquire("x", kNow);
  ASSERT_TRUE(held.ok());
  EXPECT_GT(held->token(), token);
  EXPECT_FALSE(held->lost());
  held->release();
  EXPECT_TRUE(held->lost());
}

TEST_F(RemoteLocks, a_release_grants_the_lock_to_the_waiter) {
  const auto a = session();
  Result<LockGuard> held = a->acquire("x");
  ASSERT_TRUE(held.ok());
  std::atomic<uint64_t> token = 0;
  std::thread waiter([&] {
    const auto b = session();
    const Result<LockGuard> theirs = b->acquire("x");
    token = theirs.ok() ? theirs->token() : 0;
  });
  std::this_thread::sleep_for(std::chrono::milliseconds(100));
  EXPECT_EQ(token, 0u);
  const uint64_t mine = held->token();
  held->release();
  waiter.join();
  EXPECT_GT(token, mine);
}

TEST_F(RemoteLocks, lock_recipes_provide_exclusive_and_shared_access) {
  const auto a = session();
  const auto b = session();
  ReadWriteLock one(*a, "rw");
  ReadWriteLock two(*b, "rw");
  {
    const Result<LockGuard> first = one.read();
    const Result<LockGuard> second = two.read();
    EXPECT_TRUE(first.ok() && second.ok());
    EXPECT_EQ(b->upgrade("rw", Duration()).status().code(), Code::kPreconditionFailed);
    EXPECT_FALSE(two.write(Duration()).ok());
  }
  const Result<LockGuard> alone = one.write(Duration());
  ASSERT_TRUE(alone.ok());
  EXPECT_EQ(*a->downgrade("rw"), alone->token());
  EXPECT_TRUE(two.read(Duration()).ok());
  const uint64_t before = alone->token();
  EXPECT_GT(*a->upgrade("rw", Duration()), before);
  Semaphore slots(*a, "slots", 3);
  const Result<LockGuard> permits = slots.acquire(2);
  EXPECT_TRUE(permits.ok());
  EXPECT_FALSE(Semaphore(*b, "slots", 3).acquire(2, Duration()).ok());
  EXPECT_TRUE(Semaphore(*b, "slots", 3).acquire(1, Duration()).ok());
  EXPECT_FALSE(Semaphore(*b, "slots", 4).acquire(1, Duration::millis(200)).ok()) << "of 3";
  const Result<LockGuard> many = a->acquire_many({"m1", "m2"});
  ASSERT_TRUE(many.ok()) << many.status().to_string();
  EXPECT_FALSE(b->acquire_many({"m2", "m3"}, kNow).ok());
  EXPECT_TRUE(b->acquire("m3", kNow).ok());
}

TEST_F(RemoteLocks, an_upgrade_updates_the_token_of_the_held_lock) {
  const auto a = session();
  const Result<LockGuard> outer = a->acquire("x", {.shared = true});
  const Result<LockGuard> other = a->acquire("y", {.shared = true});
  const Result<LockGuard> inner = a->acquire("x", {.shared = true});
  ASSERT_TRUE(outer.ok() && other.ok() && inner.ok());
  const uint64_t before = other->token();
  const Result<uint64_t> token = a->upgrade("x", Duration());
  ASSERT_TRUE(token.ok()) << token.status().to_string();
  EXPECT_GT(*token, before);
  EXPECT_EQ(outer->token(), *token);
  EXPECT_EQ(inner->fence().token, *token);
  EXPECT_EQ(other->token(), before);
}

TEST_F(RemoteLocks, the_owner_of_a_force_released_lock_is_notified_and_keeps_its_other_locks) {
  std::atomic<int> notify_count = 0;
  const auto a =
      session({.lease = Duration::seconds(6), .on_lost = [&notify_count] { ++notify_count; }});
  const Result<LockGuard> one = a->acquire("one");
  const Result<LockGuard> two = a->acquire("two");
  ASSERT_TRUE(one.ok() && two.ok());
  const auto breaks = [this](const char* name) {
    (void)client::HttpClient({.nodes = {"127.0.0.1:" + std::to_string(database_->http_port())}})
        .call({.method = "POST", .target = std::string("/v1/locks/") + name + "/break"});
  };
  const auto wait_until_told = [&notify_count](int times) {
    const auto end = std::chrono::steady_clock::now() + std::chrono::seconds(30);
    while (notify_count < times && std::chrono::steady_clock::now() < end) {
      std::this_thread::sleep_for(std::chrono::milliseconds(5));
    }
    return notify_count.load();
  };
  breaks("one");
  EXPECT_EQ(wait_until_told(1), 1);
  EXPECT_TRUE(one->lost());
  EXPECT_FALSE(two->lost() || a->lost());
  // The lock is acquired again before the session learns that it was broken. The earlier hold must
  // still be reported as lost.
  breaks("two");
  const Result<LockGuard> again = a->acquire("two");
  ASSERT_TRUE(again.ok());
  EXPECT_EQ(wait_until_told(2), 2);
  EXPECT_TRUE(two->lost());
  EXPECT_FALSE(again->lost() || a->lost());
}

TEST_F(RemoteLocks, a_lock_keeps_its_token_when_it_is_reentered_together_with_other_locks) {
  const auto a = session();
  const Result<LockGuard> outer = a->acquire("one");
  const Result<LockGuard> other = a->acquire("two");
  const Result<LockGuard> several = a->acquire_many({"one", "two", "three"});
  ASSERT_TRUE(outer.ok() && other.ok() && several.ok());
  EXPECT_GT(other->token(), outer->token());
  EXPECT_EQ(several->token(), outer->token());
}

TEST_F(RemoteLocks, locks_of_other_owners_can_be_inspected_and_force_released) {
  const auto a = session();
  const auto b = session();
  Result<LockGuard> many = b->acquire_many({.exclusive = {"team/x"}, .shared = {"team/y"}});
  const Result<LockGuard> permits = b->acquire_permits("team/z", {.count = 2, .limit = 3});
  ASSERT_TRUE(many.ok() && permits.ok()) << many.status().to_string();
  EXPECT_TRUE(a->acquire("team/y", {.shared = true, .wait = Duration()}).ok());
  EXPECT_FALSE(a->acquire("team/x", {.shared = true, .wait = Duration()}).ok());
  const Result<std::vector<LockState>> found = a->list("team/");
  ASSERT_TRUE(found.ok() && found->size() == 3) << found.status().to_string();
  EXPECT_EQ(found->at(0).mode, LockMode::kExclusive);
  EXPECT_EQ(found->at(1).mode, LockMode::kShared);
  EXPECT_EQ(found->at(1).owner, b->owner());
  EXPECT_EQ(found->at(2), (LockState{.name = "team/z",
                                     .mode = LockMode::kPermits,
                                     .limit = 3,
                                     .used = 2,
                                     .holders = 1,
                                     .owner = b->owner(),
                                     .token = permits->token()}));
  EXPECT_EQ(a->list("team/", "team/y")->size(), 1u);
  EXPECT_EQ(a->info("team/z")->holders.at(0).count, 2u);
  EXPECT_EQ(*a->break_lock("team/z"), 1u);
  EXPECT_EQ(a->info("team/z").status().code(), Code::kNotFound);
  std::vector<std::string> seen;
  const auto see = [&](const LockState& lock) {
    seen.push_back(lock.name + (lock.is_free() ? " is free" : ""));
    if (seen.size() == 2) {
      many->release();
    }
    return seen.size() < 4;
  };
  EXPECT_EQ(a->watch("team/", see, Duration::seconds(60)), Status());
  EXPECT_EQ(seen,
            (std::vector<std::string>{"team/x", "team/y", "team/x is free", "team/y is free"}));
}

TEST_F(RemoteLocks, a_leader_resigns_and_the_next_one_has_a_greater_term) {
  const auto a = session();
  const auto b = session();
  Election one(*a, "leader");
  Election two(*b, "leader");
  EXPECT_EQ(two.leader().status().code(), Code::kNotFound);
  const uint64_t term = *one.campaign();
  EXPECT_TRUE(one.is_leader());
  EXPECT_EQ(*two.leader(), (LockHolder{a->owner(), term}));
  EXPECT_FALSE(two.campaign(Duration::millis(50)).ok());
  EXPECT_FALSE(two.is_leader());
  one.resign();
  EXPECT_GT(*two.campaign(), term);
}

TEST_F(RemoteLocks, a_barrier_blocks_until_all_participants_have_arrived) {
  constexpr uint32_t kParties = 3;
  const auto client =
      Client::connect({.nodes = {"127.0.0.1:" + std::to_string(database_->resp_port())}}).value();
  std::atomic<uint32_t> come = 0;
  std::atomic<bool> too_early = false;
  std::vector<std::thread> threads;
  for (uint32_t party = 0; party < kParties; ++party) {
    threads.emplace_back([&] {
      Barrier barrier(*client, "barrier", kParties);
      for (uint32_t round = 1; round <= 2; ++round) {
        ++come;
        const Result<uint32_t> number = barrier.wait(Duration::seconds(30));
        too_early = too_early || !number.ok() || *number >= kParties || come < round * kParties;
      }
    });
  }
  for (std::thread& thread : threads) {
    thread.join();
  }
  EXPECT_FALSE(too_early);
  Barrier alone(*client, "alone", 2);
  for (int time = 1; time <= 3; ++time) {  // repeated waits still count as one party
    EXPECT_EQ(alone.wait(Duration::millis(30)).status().code(), Code::kTimeout);
  }
  EXPECT_EQ(Barrier(*client, "alone", 2).wait(Duration::seconds(30)).value(), 1u);
  EXPECT_EQ(alone.wait(Duration::seconds(30)).value(), 0u);
  EXPECT_EQ(Barrier(*client, "none", 0).wait(Duration()).status().code(), Code::kInvalidArgument);
}

TEST_F(RemoteLocks, a_write_with_a_stale_fencing_token_is_refused) {
  const auto client =
      Client::connect({.nodes = {"127.0.0.1:" + std::to_string(database_->resp_port())}}).value();
  const auto a = session();
  const auto b = session();
  Fence late;
  {
    const Result<LockGuard> held = a->acquire("x");
    ASSERT_TRUE(held.ok());
    late = held->fence();
    EXPECT_TRUE(client->put("k", "first", {.fence = late}).wait().ok());
  }
  const Result<LockGuard> held = b->acquire("x");
  ASSERT_TRUE(held.ok());
  const Fence newest = held->fence();
  EXPECT_TRUE(client->put("k", "second", {.fence = newest}).wait().ok());
  EXPECT_EQ(client->put("k", "late", {.fence = late}).wait().status().code(),
            Code::kPreconditionFailed);
}

TEST_F(RemoteLocks, the_fence_of_a_released_guard_is_refused_once_a_successor_has_written) {
  const auto a = session();
  const auto b = session();
  Election former(*a, "x");
  EXPECT_EQ(database_->put("k", "early", {.fence = former.fence()}).status().code(),
            Code::kInvalidArgument);
  ASSERT_TRUE(former.campaign().ok());
  former.resign();
  const Result<LockGuard> held = b->acquire("x");
  ASSERT_TRUE(database_->put("k", "new", {.fence = held->fence()}).ok());
  EXPECT_EQ(database_->put("k", "late", {.fence = former.fence()}).status().code(),
            Code::kPreconditionFailed);
}

TEST_F(RemoteLocks, a_second_thread_does_not_get_a_lock_of_the_same_session) {
  const auto a = session();
  const auto acquire_in_thread = [&a] {
    return std::async(std::launch::async, [&a] { return a->acquire("x", kNow).status(); }).get();
  };
  Result<LockGuard> held = a->acquire("x");
  EXPECT_TRUE(a->acquire("x", kNow).ok());
  EXPECT_EQ(acquire_in_thread().code(), Code::kInvalidArgument);
  held->release();
  EXPECT_EQ(acquire_in_thread(), Status());
}

TEST_F(RemoteLocks, destroying_a_session_releases_its_locks_and_marks_their_guards_as_lost) {
  const auto owner = session({.owner = "worker"});
  for (const LockSessionOptions& options :
       {LockSessionOptions(), LockSessionOptions{.owner = "worker", .join = true}}) {
    auto a = session(options);
    const Result<LockGuard> held = a->acquire("x");
    a.reset();
    EXPECT_TRUE(held->lost());
    EXPECT_EQ(owner->holder("x").status().code(), Code::kNotFound);
  }
}

TEST_F(RemoteLocks, an_empty_owner_name_is_refused) {
  EXPECT_EQ(session()->break_lock("x", "").status().code(), Code::kInvalidArgument);
  EXPECT_EQ(LockSession::connect(cluster_, {.owner = ""}).status().code(), Code::kInvalidArgument);
}

TEST_F(RemoteLocks, names_and_owners_are_binary_safe_and_domains_are_isolated) {
  const std::string odd("a/b\0?\xff ", 7);
  const auto a = session({.owner = odd});
  const auto b = session({.owner = odd, .domain = 7});
  const Result<LockGuard> held = a->acquire(odd);
  ASSERT_TRUE(held.ok()) << held.status().to_string();
  EXPECT_EQ(a->holder(odd)->owner, odd);
  EXPECT_EQ(b->holder(odd).status().code(), Code::kNotFound);
  const Result<LockGuard> many = b->acquire_many({odd, "\xfe"});
  EXPECT_TRUE(many.ok()) << many.status().to_string();
}

TEST_F(RemoteLocks, an_owner_name_that_is_in_use_is_refused_unless_the_session_joins_it) {
  const auto a = session({.owner = "worker", .lease = Duration::seconds(30)});
  EXPECT_EQ(LockSession::connect(cluster_, {.owner = "worker"}).status().code(),
            Code::kAlreadyExists);
  const Result<LockGuard> held = a->acquire("x");
  ASSERT_TRUE(held.ok());
  {
    const auto b = session({.owner = "worker", .lease = Duration::seconds(1), .join = true});
    const Result<LockGuard> entered = b->acquire("x", kNow);
    ASSERT_TRUE(entered.ok()) << entered.status().to_string();
    EXPECT_EQ(entered->token(), held->token());
  }
  std::this_thread::sleep_for(std::chrono::seconds(2));  // longer than the lease of session b
  EXPECT_EQ(a->holder("x")->owner, "worker");
  EXPECT_FALSE(held->lost());
}

TEST_F(RemoteLocks, a_failed_release_is_retried_when_the_cluster_is_reachable_again) {
  cluster_.timeout = Duration::millis(500);
  const auto a = session({.lease = Duration::seconds(600)});
  Result<LockGuard> held = a->acquire("x");
  ASSERT_TRUE(held.ok());
  database_.reset();
  held->release();
  start(cluster_.nodes.front());
  const auto b = session();
  EXPECT_TRUE(b->acquire("x", {.wait = Duration::seconds(60)}).ok());
  EXPECT_FALSE(a->lost());
}

TEST_F(RemoteLocks, a_waiter_learns_that_its_lease_expired_while_the_cluster_is_unreachable) {
  cluster_.timeout = Duration::millis(500);
  const auto a = session();
  const auto b = session({.lease = Duration::seconds(2)});
  const Result<LockGuard> held = a->acquire("x");
  ASSERT_TRUE(held.ok());
  std::thread end([this] {
    std::this_thread::sleep_for(std::chrono::milliseconds(500));
    database_.reset();
  });
  EXPECT_EQ(b->acquire("x").status().code(), Code::kLeaseLost);
  end.join();
}

TEST_F(RemoteLocks, a_waiter_is_not_blocked_by_a_host_that_accepts_no_connections) {
  const int full = socket(AF_INET, SOCK_STREAM, 0);
  sockaddr_in address = {};
  address.sin_family = AF_INET;
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  socklen_t size = sizeof address;
  ASSERT_EQ(bind(full, reinterpret_cast<sockaddr*>(&address), size), 0);
  ASSERT_EQ(listen(full, 0), 0);
  ASSERT_EQ(getsockname(full, reinterpret_cast<sockaddr*>(&address), &size), 0);
  const int first = socket(AF_INET, SOCK_STREAM, 0);  // never accepted, so it fills the backlog
  ASSERT_EQ(connect(first, reinterpret_cast<sockaddr*>(&address), size), 0);
  cluster_.nodes.insert(cluster_.nodes.begin(),
                        "127.0.0.1:" + std::to_string(ntohs(address.sin_port)));
  const auto a = session({.lease = Duration::seconds(60)});
  const auto begun = std::chrono::steady_clock::now();
  EXPECT_TRUE(a->acquire("x").ok());
  EXPECT_LT(std::chrono::steady_clock::now() - begun, std::chrono::seconds(30));
  close(first);
  close(full);
}

TEST_F(RemoteLocks, a_session_is_not_served_by_another_cluster_at_its_address) {
  cluster_.timeout = Duration::millis(500);
  const auto a = session({.owner = "worker", .lease = Duration::seconds(600)});
  database_.reset();
  std::filesystem::remove_all(directory_);
  start(cluster_.nodes.front());
  const auto b = session({.owner = "worker"});
  EXPECT_FALSE(a->acquire("x", kNow).ok());
  EXPECT_EQ(b->holder("x").status().code(), Code::kNotFound);
}

// A waiting connection carries no traffic. If the client dropped it as dead, the second waiter
// would get the lock first.
TEST_F(RemoteLocks, a_lock_waiter_keeps_its_queue_position_beyond_the_connection_idle_timeout) {
  const auto a = session();
  const auto c = session();
  cluster_.read_timeout = Duration::seconds(1);  // a wait may be silent for another 7 s
  const auto b = session();
  Result<LockGuard> held = a->acquire("x");
  ASSERT_TRUE(held.ok());
  const auto wait_for = [&a](uint64_t waiters) {
    while (a->info("x").value().waiter_count < waiters) {
      std::this_thread::sleep_for(std::chrono::milliseconds(5));
    }
  };
  std::thread first([&b] { EXPECT_TRUE(b->acquire("x").ok()); });
  wait_for(1);
  std::this_thread::sleep_for(std::chrono::seconds(1));
  std::thread second([&c] { EXPECT_TRUE(c->acquire("x").ok()); });
  wait_for(2);
  std::this_thread::sleep_for(std::chrono::milliseconds(7'700));
  EXPECT_EQ(a->info("x").value().waiters.front().owner, b->owner());
  held->release();
  first.join();
  second.join();
}

TEST_F(RemoteLocks, a_client_that_is_suspended_for_longer_than_its_lease_loses_its_locks) {
  const auto a = session({.lease = Duration::seconds(600)});
  const Result<LockGuard> held = a->acquire("x");
  ASSERT_TRUE(held.ok());
  EXPECT_FALSE(held->lost());
  slept = 601;
  EXPECT_TRUE(held->lost());
  EXPECT_EQ(a->acquire("y").status().code(), Code::kLeaseLost);
}

TEST_F(RemoteLocks, a_session_renews_its_lease_and_expires_when_no_node_is_reachable) {
  std::atomic<int> notify_count = 0;
  cluster_.timeout = Duration::millis(500);
  const auto a = session({.lease = Duration::seconds(4), .on_lost = [&] { ++notify_count; }});
  const Result<LockGuard> held = a->acquire("x");
  std::this_thread::sleep_for(std::chrono::milliseconds(4'500));
  EXPECT_FALSE(a->lost());
  EXPECT_EQ(a->holder("x")->owner, a->owner());
  database_.reset();
  for (int tries = 0; tries < 3'000 && notify_count == 0; ++tries) {
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
  EXPECT_TRUE(a->lost() && held->lost());
  EXPECT_EQ(notify_count, 1);
  EXPECT_EQ(LockSession::connect(cluster_, {}).status().code(), Code::kUnavailable);
  EXPECT_EQ(LockSession::connect({.nodes = {}}, {}).status().code(), Code::kInvalidArgument);
}

}  // namespace
}  // namespace quorate
