// SPDX-License-Identifier: Apache-2.0
// Tests of a session's pending releases, without a cluster.
#include <gtest/gtest.h>

#include "clients/cpp/lock_state.h"

namespace quorate {
namespace {

// Responds to every call with `status`, which must be an error.
class FailingBackend final : public locks::Backend {
 public:
  Result<Duration> lease() override { return status; }
  Result<bool> open(Duration) override { return status; }
  Result<uint64_t> renew() override { return status; }
  Result<locks::Owner> read_owner(const std::string&, locks::Asker) override { return status; }
  void close() override {}
  Result<uint64_t> acquire(locks::Claim&, const IsOver&) override { return status; }
  Result<uint64_t> resolve_claim(const locks::Claim&) override { return status; }
  Result<uint64_t> downgrade(const std::string&) override { return status; }
  Result<LockInfo> info(const std::string&) override { return status; }
  Result<std::vector<LockState>> list(const std::string&, const std::string&) override {
    return status;
  }
  Result<uint64_t> break_lock(const std::string&, const std::string&) override { return status; }
  Status send_back(const locks::Return&) override { return status; }

  Status status;
};

TEST(pending_releases, a_release_that_is_refused_as_overloaded_stays_pending) {
  FailingBackend backend;
  Grants grants;
  PendingReleases releases(backend, grants);
  releases.add(locks::Return{"x"});
  backend.status = Status(Reason::kOverloaded);
  EXPECT_FALSE(releases.pay());
  backend.status = Status(Code::kNotFound, "this owner does not hold the lock");
  EXPECT_TRUE(releases.pay());
}

}  // namespace
}  // namespace quorate
