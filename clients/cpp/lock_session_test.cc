// SPDX-License-Identifier: Apache-2.0
// Tests of a session's pending releases, without a cluster.
#include <gtest/gtest.h>

#include "clients/cpp/lock_state.h"

namespace quorate {
namespace {

// Responds to every call with `status`, which must be an error.
class FailingBackend final : public locks::LockBackend {
 public:
  Result<Duration> lease() override { return status; }
  Result<bool> open(Duration) override { return status; }
  Result<uint64_t> renew() override { return status; }
  Result<locks::OwnerLocks> read_owner(const std::string&, locks::CallerKind) override {
    return status;
  }
  void close() override {}
  Result<uint64_t> acquire(locks::AcquireRequest&, const ShouldGiveUp&) override { return status; }
  Result<uint64_t> cancel_acquire(const locks::AcquireRequest&) override { return status; }
  Result<uint64_t> downgrade(const std::string&) override { return status; }
  Result<LockInfo> info(const std::string&) override { return status; }
  Result<std::vector<LockState>> list(const std::string&, const std::string&) override {
    return status;
  }
  Result<uint64_t> break_lock(const std::string&, const std::string&) override { return status; }
  Status send_release(const locks::ReleaseRequest&) override { return status; }

  Status status;
};

TEST(pending_releases, a_release_that_is_refused_as_overloaded_stays_pending) {
  FailingBackend backend;
  SessionGrants grants;
  PendingReleases releases(backend, grants);
  releases.add(locks::ReleaseRequest{"x"});
  backend.status = Status(Reason::kOverloaded);
  EXPECT_FALSE(releases.flush());
  backend.status = Status(Code::kNotFound, "this owner does not hold the lock");
  EXPECT_TRUE(releases.flush());
}

// The wait with ticket 5 has been granted, and another thread now waits with ticket 6.
class ReplacedWaitBackend final : public locks::VerbLockBackend<ReplacedWaitBackend> {
 public:
  explicit ReplacedWaitBackend(bool join) : VerbLockBackend({.owner = "a", .join = join}) {
    has_concurrent_acquires = true;
  }

  Result<uint64_t> acquire(locks::AcquireRequest&, const ShouldGiveUp&) override { return 0; }
  Result<locks::OwnerLocks> read_owner(const std::string& after, locks::CallerKind) override {
    locks::OwnerLocks page;
    page.ticket = 6;
    if (after.empty()) {
      page.held["x"].count = 1;
      page.held["x"].token = 9;
    }
    return page;
  }
  template <class T, class V, class Convert>
  Result<T> call(const V&, locks::CallerKind, const locks::IdempotencyKey&, Convert convert) {
    typename V::Answer answer = {};
    if constexpr (std::is_same_v<V, service::lock::Acquire>) {
      answer.granted = false;
      answer.ticket = service::lock::Ticket(5);
    } else if constexpr (std::is_same_v<V, service::lock::GetWait>) {
      answer.ticket = service::lock::Ticket(6);
    }
    return convert(answer);
  }
};

TEST(pending_releases, a_grant_is_found_although_another_thread_has_replaced_its_wait) {
  EXPECT_EQ(ReplacedWaitBackend(false).cancel_acquire({.items = {{.name = "x"}}}).value(), 9u);
}

TEST(pending_releases, the_hold_of_another_session_of_the_owner_does_not_count_as_a_grant) {
  EXPECT_EQ(ReplacedWaitBackend(true).cancel_acquire({.items = {{.name = "x"}}}).value(), 0u);
}

TEST(pending_releases, the_creator_of_an_owner_does_not_release_the_hold_of_a_joined_session) {
  ReplacedWaitBackend creator(false);
  creator.has_concurrent_acquires = false;
  EXPECT_EQ(creator.cancel_acquire({.items = {{.name = "x"}}}).value(), 0u);
}

}  // namespace
}  // namespace quorate
