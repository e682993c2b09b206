// SPDX-License-Identifier: Apache-2.0
// LockSession and Barrier for a remote cluster. Each lock request is sent as one LOCK.CALL command
// (service/lock/api/resp.cc), over connections that belong to the session.
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <future>
#include <thread>

#include "clients/cpp/core.h"
#include "clients/cpp/lock_backend.h"
#include "clients/cpp/lock_state.h"
#include "clients/cpp/verbs.h"
#include "quorate/client.h"
#include "quorate/locks.h"

namespace quorate {
namespace {

namespace lock = service::lock;
using Clock = client::LeaseClock;
using client::left_until;
using client::nanos;

// The delay before the client requests a lock again, after a node has cancelled the waiting request
// because the client's connection closed.
constexpr std::chrono::milliseconds kPause(50);
// How often a waiting call checks whether it should give up.
constexpr std::chrono::milliseconds kBetweenChecks(100);

std::string new_owner() {
  char host[129] = {};
  (void)gethostname(host, sizeof host - 1);
  return std::string(host) + ":" + std::to_string(getpid()) + ":" + locks::new_key().substr(0, 8);
}

bool passes_for_call(const Status& error) { return row_of(error.code()).retry != RetrySafety::kNo; }

// Returns true if an acquire should be retried after this error. A timeout (the lock did not become
// free) and a deadlock are final results.
bool passes_for_claim(const Status& error) {
  return passes_for_call(error) && error.code() != Code::kTimeout &&
         error.code() != Code::kDeadlock;
}

class RemoteLockBackend final : public locks::VerbLockBackend<RemoteLockBackend> {
 public:
  RemoteLockBackend(std::unique_ptr<wire::ClientCore> core, const LockSessionOptions& session)
      : VerbLockBackend(session),
        domain_word_(std::to_string(session.domain)),
        lease_(session.lease),
        core_(std::move(core)) {}

  // Waits for the lock, and recovers from three kinds of failure:
  // - A response is lost. The request is retried with the same idempotency key and stays queued.
  // - The node cancelled the request because the connection closed. A new request is sent with the
  //   remaining wait time.
  // - The idempotency key expired during a long wait. resume() finds out the request's state.
  Result<uint64_t> acquire(locks::AcquireRequest& claim, const IsOver& is_over) override {
    const Clock::time_point end = Clock::now() + nanos(claim.wait);
    for (;;) {
      const wire::RequestRef request =
          with_verb(claim, [&](const auto& verb) { return request_of(verb, claim.once.key); });
      request->waits = std::chrono::ceil<std::chrono::milliseconds>(nanos(claim.wait));
      request->deadline += request->waits;
      request->passes = passes_for_claim;
      const Response response = exchange(request, is_over);
      const auto acquire_result = client::received<lock::AcquireResult>(response.body);
      if (acquire_result.ok()) {
        // Every grant has a fencing token, so a successful response without one is invalid.
        if (acquire_result->token.none()) {
          return wire::not_expected({});
        }
        return acquire_result->token.value();
      }
      if (locks::is_forgotten(acquire_result.status())) {
        const Result<uint64_t> token = resume(claim, end, is_over);
        if (!token.ok() || *token != 0) {
          return token;
        }
      } else if (response.was_cut && client::is_wait_given_up(acquire_result.status()) &&
                 left_until(end) > Duration()) {
        std::this_thread::sleep_for(kPause);
        claim.begin(left_until(end));
      } else {
        return acquire_result.status();
      }
    }
  }

 private:
  friend VerbLockBackend;

  struct Response {
    Result<std::shared_ptr<client::ResponseBody>> body;
    bool was_cut = false;  // an earlier attempt has an unknown outcome
  };

  template <class T, class V, class Take>
  Result<T> call(const V& verb, locks::CallerKind caller, const locks::IdempotencyKey& once,
                 Take take) {
    const bool is_query = V::kVerb.http.starts_with("GET");
    const wire::RequestRef request = request_of(verb, is_query ? "" : once.key);
    request->begun = once.sent;
    // Use short timeouts for renewals and cleanup calls. If a node hangs, there must still be time
    // to renew the lease at another node.
    if (caller != locks::CallerKind::kSession) {
      request->deadline = std::min(request->deadline, wire::after(lease_ / 3));
      request->silence_max = nanos(lease_ / 6);
    }
    const auto answer = client::received<client::AnswerOf<V>>(exchange(request, {}).body);
    RETURN_IF_ERROR(answer);
    return take(*answer);
  }

  // Builds the command LOCK.CALL cluster verb domain json. The JSON comes from the HTTP client's
  // encoder, which normally moves some fields into the URL path. A dummy route without path
  // parameters keeps them in the JSON.
  template <class V>
  wire::RequestRef request_of(const V& verb, std::string_view key) {
    static constexpr verb::Verb kBareRoute = {.name = {}, .text = {}, .http = "POST /"};
    const std::string body = client::call_of(kBareRoute, client::RequestFields(verb), {}).body;
    const auto request = std::make_shared<wire::Request>();
    request->deadline = wire::after(core_->timeout());
    request->passes = passes_for_call;
    const std::lock_guard guard(mutex_);
    wire::set_command({"LOCK.CALL", cluster_, V::kVerb.name, domain_word_, body}, nullptr, key,
                      *request);
    return request;
  }

  Response exchange(const wire::RequestRef& request, const IsOver& is_over) {
    std::promise<Response> promise;
    std::future<Response> response = promise.get_future();
    request->done = [this, &attempted = *request,
                     promise = std::move(promise)](wire::ParsedReply reply) mutable {
      promise.set_value({read(std::move(reply), attempted), attempted.doubtful});
    };
    core_->submit(request);
    while (is_over && response.wait_for(kBetweenChecks) != std::future_status::ready) {
      if (is_over()) {
        core_->drop(request);
        break;
      }
    }
    return response.get();
  }

  // Decodes the reply to LOCK.CALL: an array of the cluster's id and the result. Returns the
  // result, and remembers the id from the first reply.
  Result<std::shared_ptr<client::ResponseBody>> read(wire::ParsedReply reply,
                                                     const wire::Request& attempted) {
    if (!reply.ok()) {
      const Code code = reply.status().code();
      const std::string word = std::string(row_of(code).resp) + " ";
      const std::string& text = reply.status().message();
      // Report a timeout of a request that was never sent as kUnavailable. To the caller of
      // acquire(), kTimeout would mean that another owner holds the lock.
      return Status(code == Code::kTimeout && !attempted.reached ? Code::kUnavailable : code,
                    text.substr(text.starts_with(word) ? word.size() : 0), reply.status().reason());
    }
    if (reply->items.size() != 2) {
      return wire::not_expected(*reply);
    }
    if (const std::lock_guard guard(mutex_); cluster_ == kAnyCluster) {
      cluster_ = reply->items[0].text;
    }
    return wire::body_of({}, std::move(reply->items[1]));
  }

  static constexpr std::string_view kAnyCluster = "any";

  const std::string domain_word_;
  const Duration lease_;
  std::mutex mutex_;
  // The identity of the first cluster that responded; guarded by mutex_. It is sent with each later
  // call, so that nodes of any other cluster reject the session.
  std::string cluster_{kAnyCluster};
  const std::unique_ptr<wire::ClientCore>
      core_;  // declared last: its thread uses the other members
};

}  // namespace

Result<std::unique_ptr<LockSession>> LockSession::connect(const ClientOptions& cluster,
                                                          LockSessionOptions options) {
  ClientOptions own = cluster;
  own.keyspace.clear();
  Result<std::unique_ptr<wire::ClientCore>> core = wire::ClientCore::open(own, true);
  RETURN_IF_ERROR(core);
  const bool is_named = !options.owner.empty();
  if (!is_named) {
    options.owner = new_owner();
  }
  auto backend = std::make_unique<RemoteLockBackend>(std::move(*core), options);
  return State::open(std::make_unique<State>(std::move(backend), std::move(options), is_named));
}

Barrier::Barrier(Client& client, std::string name, uint32_t parties)
    : come_([&client, key = locks::barrier_key(name)] { return client.increment(key).wait(); }),
      arrived_([&client, key = locks::barrier_key(name)]() -> Result<int64_t> {
        const Result<std::optional<std::string>> count = client.get(key).wait();
        RETURN_IF_ERROR(count);
        if (!count->has_value()) {
          return 0;
        }
        return std::strtoll((*count)->c_str(), nullptr, 10);
      }),
      parties_(parties) {}

}  // namespace quorate
