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

}  // namespace
}  // namespace quorate
