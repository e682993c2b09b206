// SPDX-License-Identifier: Apache-2.0
// Tests of locks on embedded nodes.
#include "quorate/locks.h"

#include <gtest/gtest.h>

#include <atomic>
#include <filesystem>
#include <future>
#include <thread>

#include "base/format.h"

namespace quorate {
namespace {

class EmbeddedLocks : public ::testing::Test {
 protected:
  EmbeddedLocks() {
    directory_ = ::testing::TempDir() + "/locks_" +
                 ::testing::UnitTest::GetInstance()->current_test_info()->name();
    std::filesystem::remove_all(directory_);
    Result<std::unique_ptr<Database>> opened =
        Database::open({.directory = directory_, .settings = {{"resp.listen", "127.0.0.1:0"}}});
    EXPECT_TRUE(opened.ok()) << opened.status().to_string();
    database_ = std::move(*opened);
    EXPECT_EQ(database_->wait_ready(Duration::seconds(60)), Status());
  }
  ~EmbeddedLocks() override {
    database_.reset();
    std::filesystem::remove_all(directory_);
  }
  std::unique_ptr<LockSession> session(LockSessionOptions options = {}) {
    Result<std::unique_ptr<LockSession>> opened = LockSession::open(*database_, std::move(options));
    EXPECT_TRUE(opened.ok()) << opened.status().to_string();
    return std::move(*opened);
  }

  static constexpr LockOptions kNow = {.shared = false, .wait = Duration()};
  std::string directory_;
  std::unique_ptr<Database> database_;
};

TEST_F(EmbeddedLocks, an_owner_name_that_is_in_use_is_refused_unless_the_session_joins_it) {
  const auto a = session({.owner = "worker"});
  EXPECT_EQ(LockSession::open(*database_, {.owner = "worker"}).status().code(),
            Code::kAlreadyExists);
  const Result<LockGuard> held = a->acquire("x");
  {
    EXPECT_TRUE(session({.owner = "worker", .join = true})->acquire("x", kNow).ok());
  }
  EXPECT_EQ(a->holder("x")->owner, "worker");
}

TEST_F(EmbeddedLocks, a_lock_is_released_when_its_guard_is_destroyed) {
  const auto a = session();
  const auto b = session();
  uint64_t token = 0;
  {
    const Result<LockGuard> held = a->acquire("x");
    ASSERT_TRUE(held.ok()) << held.status().to_string();
    token = held->token();
    EXPECT_EQ(b->acquire("x", kNow).status().code(), Code::kPreconditionFailed);
    EXPECT_EQ(b->acquire("x", {false, Duration::millis(50)}).status().code(), Code::kTimeout);
    EXPECT_EQ(a->holder("x")->owner, a->owner());
  }
  EXPECT_EQ(a->holder("x").status().code(), Code::kNotFound);
  const Result<LockGuard> held = b->acquire("x", kNow);
  ASSERT_TRUE(held.ok());
  EXPECT_GT(held->token(), token);
}

TEST_F(EmbeddedLocks, a_write_under_a_fence_is_refused_once_a_later_holder_has_written) {
  const auto a = session();
  const auto b = session();
  Fence late;
  {
    const Result<LockGuard> held = a->acquire("x");
    ASSERT_TRUE(held.ok());
    late = held->fence();
    EXPECT_TRUE(database_->put("k", "first", {.fence = late}).ok());
  }
  const Result<LockGuard> held = b->acquire("x");
  ASSERT_TRUE(held.ok());
  EXPECT_TRUE(database_->put("k", "again", {.fence = late}).ok()) << "nobody else has written";
  EXPECT_TRUE(database_->put("k", "second", {.fence = held->fence()}).ok());
  EXPECT_EQ(database_->put("k", "late", {.fence = late}).status().code(),
            Code::kPreconditionFailed);
  EXPECT_EQ(database_->put_many({{"k", "late"}}, {.fence = late}).status().code(),
            Code::kPreconditionFailed);
  EXPECT_EQ(database_->delete_key("k", {.fence = late}).status().code(), Code::kPreconditionFailed);
  EXPECT_EQ(database_->delete_many({"k"}, {.fence = late}).status().code(),
            Code::kPreconditionFailed);
  EXPECT_EQ(database_->txn({.then = {{"SET", "k", "late"}}}, {.fence = late}).status().code(),
            Code::kPreconditionFailed);
  EXPECT_EQ(database_->rate_limit("k", {}, {.fence = held->fence()}).status().code(),
            Code::kInvalidArgument);
  EXPECT_EQ(database_->get("k")->value, "second");
  EXPECT_TRUE(database_->delete_key("k", {.fence = held->fence()}).ok());
}

TEST_F(EmbeddedLocks, a_callback_can_release_a_lock_but_cannot_acquire_one) {
  const auto a = session();
  Result<LockGuard> held = a->acquire("x");
  std::promise<Status> acquired;
  database_->get_async("k", {}, [&](const Result<Entry>&) {
    held->release();
    acquired.set_value(a->acquire("y").status());
  });
  EXPECT_EQ(acquired.get_future().get().code(), Code::kInvalidArgument);
  EXPECT_TRUE(session()->acquire("x", {.wait = std::chrono::minutes(1)}).ok());
}

TEST_F(EmbeddedLocks, a_semaphore_grants_no_more_permits_than_its_limit) {
  const auto a = session();
  const auto b = session();
  Semaphore one(*a, "slots", 3);
  Semaphore two(*b, "slots", 3);
  {
    const Result<LockGuard> held = one.acquire(2);
    ASSERT_TRUE(held.ok());
    EXPECT_EQ(two.acquire(2, Duration()).status().code(), Code::kPreconditionFailed);
    EXPECT_EQ(two.acquire(2, Duration::millis(50)).status().code(), Code::kTimeout);
    EXPECT_TRUE(two.acquire(1, Duration()).ok());
  }
  EXPECT_TRUE(two.acquire(3, Duration()).ok()) << "all were given back";
  EXPECT_FALSE(Semaphore(*a, "slots", 2).acquire(3, Duration()).ok()) << "more than there are";
}

TEST_F(EmbeddedLocks, a_barrier_blocks_until_all_participants_have_arrived) {
  constexpr uint32_t kParties = 3;
  std::atomic<uint32_t> come = 0;
  std::atomic<bool> too_early = false;
  std::vector<std::thread> threads;
  for (uint32_t party = 0; party < kParties; ++party) {
    threads.emplace_back([&] {
      Barrier barrier(*database_, "barrier", kParties);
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
  EXPECT_EQ(Barrier(*database_, "alone", 2).wait(Duration::millis(30)).status().code(),
            Code::kTimeout);
}

TEST_F(EmbeddedLocks, lock_recipes_provide_exclusive_and_shared_access) {
  const auto a = session();
  const auto b = session();
  ReadWriteLock one(*a, "rw");
  ReadWriteLock two(*b, "rw");
  const Result<LockGuard> first = one.read();
  const Result<LockGuard> second = two.read();
  EXPECT_TRUE(first.ok() && second.ok());
  EXPECT_EQ(b->upgrade("rw", Duration()).status().code(), Code::kPreconditionFailed);
  EXPECT_FALSE(two.write(Duration()).ok());
  EXPECT_TRUE(a->acquire_permits("s", {2, 3}).ok()) << "and given back at once";
  const Result<LockGuard> permits = a->acquire_permits("s", {2, 3});
  EXPECT_FALSE(b->acquire_permits("s", {2, 3}, kNow).ok());
  EXPECT_TRUE(b->acquire_permits("s", {1, 3}, kNow).ok());
  const Result<LockGuard> many = a->acquire_many({"m1", "m2"});
  EXPECT_FALSE(b->acquire_many({"m2", "m3"}, kNow).ok());
  EXPECT_TRUE(b->acquire("m3", kNow).ok());
  Election election(*a, "leader");
  EXPECT_FALSE(election.is_leader());
  EXPECT_TRUE(election.campaign().ok());
  EXPECT_TRUE(election.is_leader());
  election.resign();
  EXPECT_FALSE(election.is_leader());
}

TEST_F(EmbeddedLocks, locks_of_other_owners_can_be_inspected_and_force_released) {
  const auto a = session();
  const auto b = session();
  const Result<LockGuard> held = b->acquire_many({.exclusive = {"team/x"}, .shared = {"team/y"}});
  ASSERT_TRUE(held.ok()) << held.status().to_string();
  const Result<std::vector<LockState>> found = a->list("team/");
  ASSERT_TRUE(found.ok() && found->size() == 2) << found.status().to_string();
  EXPECT_EQ(found->at(1), (LockState{.name = "team/y",
                                     .mode = LockMode::kShared,
                                     .holders = 1,
                                     .owner = b->owner(),
                                     .token = held->token()}));
  EXPECT_TRUE(a->list("team/", "team/y")->empty());
  EXPECT_EQ(*a->break_lock("team/y", "nobody"), 0u);
  EXPECT_EQ(*a->break_lock("team/y"), 1u);
  EXPECT_EQ(a->info("team/x")->holders.at(0).owner, b->owner());
  std::string seen;
  const auto see = [&seen](const LockState& lock) {
    seen = lock.name;
    return false;
  };
  EXPECT_EQ(a->watch("team/", see), Status());
  EXPECT_EQ(seen, "team/x");
}

TEST_F(EmbeddedLocks, a_session_renews_its_lease_and_loses_its_locks_when_its_owner_is_closed) {
  std::atomic<int> notify_count = 0;
  const auto a =
      session({.owner = "a", .lease = Duration::seconds(3), .on_lost = [&] { ++notify_count; }});
  const Result<LockGuard> held = a->acquire("x");
  std::this_thread::sleep_for(std::chrono::milliseconds(3'500));
  EXPECT_FALSE(a->lost());
  EXPECT_EQ(a->holder("x")->owner, "a");
  const auto client =
      *Client::connect({.nodes = {str_format("127.0.0.1:{}", database_->resp_port())}});
  ASSERT_EQ(client->command({"LOCK.CLOSE", "a"}).wait().status(), Status());
  for (int tries = 0; tries < 3'000 && !a->lost(); ++tries) {
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
  EXPECT_TRUE(a->lost() && held->lost());
  EXPECT_EQ(notify_count, 1);
  EXPECT_EQ(a->acquire("y", kNow).status().code(), Code::kLeaseLost);
}

}  // namespace
}  // namespace quorate
