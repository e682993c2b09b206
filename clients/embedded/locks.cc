// SPDX-License-Identifier: Apache-2.0
// LockSession and Barrier for an embedded node.
#include <unistd.h>

#include <algorithm>
#include <future>
#include <memory>
#include <random>
#include <thread>

#include "clients/cpp/lock_backend.h"
#include "clients/cpp/lock_state.h"
#include "clients/embedded/host.h"
#include "quorate/database.h"
#include "service/lock/api.h"
#include "service/lock/state.h"
#include "state/sessions.h"

namespace quorate {

namespace lock = service::lock;

namespace {

using Clock = client::LeaseClock;
using client::nanos;

constexpr Duration kTimeout = Duration::seconds(10);
constexpr std::chrono::milliseconds kRetryDelay(50);
// How often a waiting call checks whether it should give up.
constexpr std::chrono::milliseconds kCancelCheckInterval(500);

std::string new_owner_name() {
  std::random_device random;
  return "embedded:" + std::to_string(getpid()) + ":" + std::to_string(random());
}

class EmbeddedLockBackend final : public locks::VerbLockBackend<EmbeddedLockBackend> {
 public:
  EmbeddedLockBackend(std::shared_ptr<Host> host, const LockSessionOptions& options)
      : VerbLockBackend(options),
        host_(std::move(host)),
        release_timeout_(std::min(Duration::nanos(options.lease.nanos() / 3), kTimeout)) {}

  // While the group has no leader, the request is retried with the same idempotency key until the
  // wait time is over.
  Result<uint64_t> acquire(locks::AcquireRequest& request,
                           const ShouldGiveUp& should_give_up) override {
    const Clock::time_point end = Clock::now() + nanos(request.wait);
    bool is_retry = false;
    bool may_be_granted = false;
    for (;;) {
      const Result<uint64_t> token = acquire_and_wait(request, is_retry, should_give_up);
      if (locks::is_idempotency_key_expired(token.status())) {
        const Result<uint64_t> granted = resume_acquire(request, end, should_give_up);
        if (!granted.ok() || *granted != 0) {
          return granted;
        }
        is_retry = false;  // the claim has a new key
        continue;
      }
      const Code code = token.status().code();
      const bool is_transient = code == Code::kUnavailable || code == Code::kUnknownOutcome ||
                                token.status().reason() == Reason::kOverloaded;
      if (!is_transient) {
        return token;
      }
      // A refused retry says nothing about the earlier attempts, which may have acquired the lock.
      may_be_granted = may_be_granted || code == Code::kUnknownOutcome;
      if (should_give_up() || Clock::now() >= end) {
        return may_be_granted ? Status(Code::kUnknownOutcome, token.status().message())
                              : token.status();
      }
      is_retry = true;
      std::this_thread::sleep_for(kRetryDelay);
    }
  }

 private:
  friend VerbLockBackend;

  // Runs `action` on the node's thread.
  void post(UniqueFunction<void(lock::Api&)> action) {
    host_->post([host = host_.get(), action = std::move(action)]() mutable {
      action(host->runtime().services().api_of<lock::State>());
    });
  }

  // Makes the call on the node's thread and waits for the result. Cleanup calls (kReleaser) get a
  // short timeout, because they may come from the thread that renews the lease. If that thread were
  // blocked for long, the lease would expire.
  template <class T, class V, class Convert>
  Result<T> call(const V& verb, locks::CallerKind caller,
                 const locks::IdempotencyKey& idempotency_key, Convert convert) {
    verb::CallOptions options;
    if (caller == locks::CallerKind::kReleaser) {
      options.timeout = release_timeout_;
    }
    if constexpr (!lock::Api::kIsQuery<V>) {
      options.key =
          idempotency_key_of(idempotency_key, idempotency_key.first_sent_at != Clock::time_point());
    }
    std::promise<Result<T>> promise;
    post([&](lock::Api& api) {
      api.call(verb, options,
               [&promise, convert](const Result<typename V::Answer>& answer,
                                   const state::AnswerOrigin&) {
                 if (answer.ok()) {
                   promise.set_value(Result<T>(convert(*answer)));
                 } else {
                   promise.set_value(answer.status());
                 }
               });
    });
    return promise.get_future().get();
  }

  // Returns the idempotency key. A retry also carries the time since the first attempt, so that the
  // cluster can reject a retry whose key may have expired. The call's timeout is added to that age,
  // because the command may take that much longer to be applied.
  static state::IdempotencyKey idempotency_key_of(const locks::IdempotencyKey& idempotency_key,
                                                  bool is_retry) {
    const auto key = state::IdempotencyKey::of(idempotency_key.key);
    const Duration age = Duration::nanos((Clock::now() - idempotency_key.first_sent_at).count());
    if (is_retry) {
      return state::key_for_retry(key, age + kTimeout);
    }
    return key;
  }

  // This function may give up and return before its callback runs. The promise is therefore in a
  // shared_ptr, which the callback keeps alive.
  Result<uint64_t> acquire_and_wait(const locks::AcquireRequest& request, bool is_retry,
                                    const ShouldGiveUp& should_give_up) {
    const auto promise = std::make_shared<std::promise<Result<uint64_t>>>();
    std::future<Result<uint64_t>> token = promise->get_future();
    std::promise<uint64_t> wait_id_promise;
    post([&](lock::Api& api) {
      const verb::CallOptions options = {
          .timeout = kTimeout, .key = idempotency_key_of(request.idempotency_key, is_retry)};
      const auto done = [promise](const Result<lock::AcquireResult>& acquired,
                                  const state::AnswerOrigin&) {
        if (acquired.ok()) {
          promise->set_value(acquired->token.value());
        } else {
          promise->set_value(acquired.status());
        }
      };
      wait_id_promise.set_value(with_acquire_command(
          request, [&](const auto& verb) { return api.call(verb, options, done); }));
    });
    const uint64_t wait_id = wait_id_promise.get_future().get();
    while (token.wait_for(kCancelCheckInterval) != std::future_status::ready) {
      if (should_give_up()) {
        post([wait_id](lock::Api& api) { api.cancel_call(wait_id); });
        return Status(Code::kUnknownOutcome, "no node responded in time");
      }
    }
    return token.get();
  }

  const std::shared_ptr<Host> host_;
  const Duration release_timeout_;
};

}  // namespace

Result<std::unique_ptr<LockSession>> LockSession::open(Database& database,
                                                       LockSessionOptions options) {
  RETURN_IF_ERROR(locks::check_session_options(options));
  const bool has_explicit_owner = options.owner.has_value();
  if (!has_explicit_owner) {
    options.owner = new_owner_name();
  }
  auto backend = std::make_unique<EmbeddedLockBackend>(database.state_->host, options);
  auto state = std::make_shared<State>(std::move(backend), std::move(options), has_explicit_owner);
  state->is_embedded = true;
  return start(std::move(state));
}

Barrier::Barrier(Database& database, std::string name, uint32_t parties)
    : arrive_([&database, key = locks::barrier_key(name)] { return database.increment(key); }),
      count_arrivals_([&database, key = locks::barrier_key(name)] {
        return locks::arrivals_of(database.get(key));
      }),
      parties_(parties) {}

}  // namespace quorate
