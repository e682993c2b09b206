// SPDX-License-Identifier: Apache-2.0
#include "bench/common/lock_load.h"

#include <poll.h>
#include <unistd.h>

#include <array>

#include "base/format.h"
#include "base/hash.h"
#include "base/prng.h"
#include "bench/common/http.h"
#include "bench/common/link.h"
#include "bench/common/report.h"

namespace quorate::bench {
namespace {

constexpr int kLockWaitSeconds = 30;
constexpr int kLockLeaseSeconds = 60;
constexpr double kOwnerSweepSeconds = 0.02;

struct LockedResource {
  std::string name;
  uint32_t domain = 0;
  size_t domain_index = 0;
  uint16_t slot = 0;
  uint32_t readers = 0;
  uint32_t writers = 0;
  Time::time_point released_at = {};
};

struct AbandonedOwner {
  std::string name;
  const LockedResource* resource;
};

class LockLoad {
 public:
  explicit LockLoad(const LockLoadOptions& options)
      : options_(options),
        driver_(options.plan, options.protocol, {"acquire", "release"}, options.domains.size()),
        prng_(options.clients * 7919 + 1) {
    const uint32_t count = options.resource_per_client ? options.clients : options.resources;
    for (uint32_t number = 0; number < count; ++number) {
      const size_t index = number % options.domains.size();
      const uint32_t domain = options.domains[index];
      resources_.push_back({str_format("{}-{}", options.name, number), domain, index,
                            slot_of(std::to_string(domain))});
    }
  }

  LockLoadResult run() {
    for (uint32_t number = 0; number < options_.clients; ++number) {
      driver_.spawn(run_client(driver_.add_client(number), number));
    }
    driver_.spawn_background(sweep_abandoned_owners(driver_.add_client(0)));
    LockLoadResult result = {driver_.run(), grants_, handoff_latency_};
    if (result.has_passed()) {
      result.checks.push_back({true, "no lock had two conflicting holders"});
    }
    return result;
  }

 private:
  // After a failure, a client cannot know whether it holds the lock. It closes its owner, and
  // starts over as a new one.
  Async<> run_client(LoadClient& client, uint32_t number) {
    std::string owner = new_owner_name();
    while (const std::optional<Time::time_point> due = co_await driver_.next_turn(pacer_)) {
      LockedResource& resource =
          resources_[options_.resource_per_client ? number : prng_.below(resources_.size())];
      const bool is_shared = prng_.below(100) < options_.shared_percent;
      while (!co_await acquire(client, resource, owner, is_shared)) {
        co_await abandon(client, resource, std::exchange(owner, new_owner_name()));
      }
      driver_.record(LockLoadResult::kAcquire, *due, resource.domain_index);
      co_await hold(resource, is_shared, *due);
      const Time::time_point released_at = resource.released_at = Time::now();
      if (!co_await release(client, resource, owner)) {
        co_await abandon(client, resource, std::exchange(owner, new_owner_name()));
      }
      driver_.record(LockLoadResult::kRelease, released_at, resource.domain_index);
    }
  }

  // Even with a hold time of zero, the lock is held until all responses that have arrived are read.
  // Otherwise two conflicting grants would never overlap. The client stops counting as a holder
  // before it sends the release, because the next grant may arrive before the response.
  Async<> hold(LockedResource& resource, bool is_shared, Time::time_point due) {
    ++grants_;
    if (resource.released_at > due) {  // the client was already waiting at the last release
      handoff_latency_.record(nanos_between(resource.released_at, Time::now()));
    }
    if (resource.writers > 0 || (!is_shared && resource.readers > 0)) {
      driver_.add_check(false,
                        str_format("the lock {} had two conflicting holders", resource.name));
    }
    uint32_t& holders = is_shared ? resource.readers : resource.writers;
    ++holders;
    co_await driver_.sleep_for(options_.hold_ms / 1e3);
    --holders;
  }

  Async<bool> acquire(LoadClient& client, const LockedResource& resource, const std::string& owner,
                      bool is_shared) {
    std::string request;
    if (options_.protocol == LoadProtocol::kResp) {
      request = str_format("LOCK.ACQUIRE {} {} {} LEASE {}000 WAIT {}000{}\r\n", resource.name,
                           is_shared ? "SHARED" : "EXCLUSIVE", owner, kLockLeaseSeconds,
                           kLockWaitSeconds, domain_of(resource));
    } else {
      request = http_request(
          "POST", "/v1/locks/" + resource.name + "/acquire" + domain_of(resource),
          str_format(R"({{"owner":"{}","mode":"{}","wait":"{}s","lease":"{}s"}})", owner,
                     is_shared ? "shared" : "exclusive", kLockWaitSeconds, kLockLeaseSeconds));
    }
    const Time::time_point sent_at = Time::now();
    const std::optional<std::string_view> response = co_await client.call(
        {.bytes = request, .slot = resource.slot, .wait_seconds = kLockWaitSeconds});
    // RESP reports a timeout as null. If this process was suspended, the lease may have expired.
    co_return response && !response->starts_with("$-1") &&
        seconds_between(sent_at, Time::now()) < kLockLeaseSeconds;
  }

  Async<bool> release(LoadClient& client, const LockedResource& resource,
                      const std::string& owner) {
    const std::string request =
        options_.protocol == LoadProtocol::kResp
            ? str_format("LOCK.RELEASE {} {}{}\r\n", resource.name, owner, domain_of(resource))
            : http_request("POST", "/v1/locks/" + resource.name + "/release" + domain_of(resource),
                           R"({"owner":")" + owner + "\"}");
    co_return (co_await client.call({.bytes = request, .slot = resource.slot})).has_value();
  }

  Async<> abandon(LoadClient& client, const LockedResource& resource, std::string owner) {
    abandoned_owners_.push_back({std::move(owner), &resource});
    co_await close_owner(client, abandoned_owners_.back());
  }

  Async<> close_owner(LoadClient& client, AbandonedOwner owner) {
    const std::string domain = domain_of(*owner.resource);
    const std::string request =
        options_.protocol == LoadProtocol::kResp
            ? str_format("LOCK.CLOSE {}{}\r\n", owner.name, domain)
            : http_request("DELETE", "/v1/lock-owners/" + owner.name + domain);
    co_await client.call_until_ok(
        {.bytes = request, .slot = owner.resource->slot, .accepts_not_found = true});
  }

  // A node that was paused still executes the requests that it has received. An owner may thus get
  // a lock after it was closed, and would keep all other clients waiting until its lease expires.
  Async<> sweep_abandoned_owners(LoadClient& client) {
    for (size_t turn = 0;; ++turn) {
      co_await driver_.sleep_for(kOwnerSweepSeconds);
      if (!abandoned_owners_.empty()) {
        co_await close_owner(client, abandoned_owners_[turn % abandoned_owners_.size()]);
      }
    }
  }

  [[nodiscard]] std::string new_owner_name() {
    return str_format("{}-owner-{}", options_.name, owners_++);
  }
  [[nodiscard]] std::string domain_of(const LockedResource& resource) const {
    if (resource.domain == 0) {
      return "";
    }
    return (options_.protocol == LoadProtocol::kResp ? " DOMAIN " : "?domain=") +
           std::to_string(resource.domain);
  }

  const LockLoadOptions options_;
  LoadDriver driver_;
  Prng prng_;
  Pacer pacer_ = {options_.plan.per_second / 2};  // of the acquires
  std::vector<LockedResource> resources_;
  std::vector<AbandonedOwner> abandoned_owners_;
  uint64_t owners_ = 0;
  uint64_t grants_ = 0;
  Histogram handoff_latency_;
};

}  // namespace

LockLoadResult run_lock_load(const LockLoadOptions& options) { return LockLoad(options).run(); }

std::optional<double> time_deadlock(const std::vector<uint16_t>& ports, uint64_t run,
                                    const std::string& domain) {
  const std::string number = std::to_string(run);
  RedisClient left(ports[run % 3]);
  RedisClient right(ports[(run + 1) % 3]);
  const std::string left_owner = "dead-a-" + number;
  const std::string right_owner = "dead-b-" + number;
  const std::string left_lock = "dead-x-" + number;
  const std::string right_lock = "dead-y-" + number;
  const bool both_acquired =
      left.try_call({"LOCK.ACQUIRE", left_lock, "EXCLUSIVE", left_owner})[0] == ':' &&
      right.try_call({"LOCK.ACQUIRE", right_lock, "EXCLUSIVE", right_owner, "DOMAIN", domain})[0] ==
          ':';
  left.send(encode_command(
      {"LOCK.ACQUIRE", right_lock, "EXCLUSIVE", left_owner, "WAIT", "20000", "DOMAIN", domain}));
  usleep(20'000);
  const Time::time_point started_at = Time::now();
  right.send(
      encode_command({"LOCK.ACQUIRE", left_lock, "EXCLUSIVE", right_owner, "WAIT", "20000"}));
  std::array<pollfd, 2> poll_fds = {
      {{left.descriptor(), POLLIN, 0}, {right.descriptor(), POLLIN, 0}}};
  require(poll(poll_fds.data(), poll_fds.size(), kTimeoutSeconds * 1'000) > 0,
          "both deadlocked clients timed out waiting for a response");
  const bool left_first = poll_fds[0].revents != 0;
  RedisClient& victim = left_first ? left : right;
  const std::string& owner = left_first ? left_owner : right_owner;
  const bool found = victim.try_receive().starts_with("-DEADLOCK");
  const double elapsed_ms = micros_since(started_at) / 1e3;
  (void)victim.try_call({"LOCK.CLOSE", owner});
  (void)victim.try_call({"LOCK.CLOSE", owner, "DOMAIN", domain});
  const bool survivor_acquired = (left_first ? right : left).try_receive()[0] == ':';
  if (both_acquired && found && survivor_acquired) {
    return elapsed_ms;
  }
  return std::nullopt;
}

}  // namespace quorate::bench
