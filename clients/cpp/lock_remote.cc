// SPDX-License-Identifier: Apache-2.0
// LockSession and Barrier for a remote cluster. Each lock request is sent as one LOCK.CALL command
// (service/lock/frontend/resp.cc), over connections that belong to the session.
#include <unistd.h>

#include <algorithm>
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
using client::nanos;
using client::time_until;

// The delay before the client requests a lock again, after a node has cancelled the waiting request
// because the client's connection closed.
constexpr std::chrono::milliseconds kReacquireDelay(50);
// How often a waiting call checks whether it should give up.
constexpr std::chrono::milliseconds kCancelCheckInterval(100);

std::string new_owner_name() {
  char host[129] = {};
  (void)gethostname(host, sizeof host - 1);
  return std::string(host) + ":" + std::to_string(getpid()) + ":" +
         locks::new_idempotency_key().substr(0, 8);
}

bool is_call_retryable(const Status& error) {
  return info_of(error.code()).retry != RetrySafety::kNo;
}

// Returns true if an acquire should be retried after this error. A timeout (the lock did not become
// free) and a deadlock are final results.
bool is_acquire_retryable(const Status& error) {
  return is_call_retryable(error) && error.code() != Code::kTimeout &&
         error.code() != Code::kDeadlock;
}

class RemoteLockBackend final : public locks::VerbLockBackend<RemoteLockBackend> {
 public:
  RemoteLockBackend(std::unique_ptr<wire::ClientCore> core, const LockSessionOptions& session)
      : VerbLockBackend(session),
        domain_argument_(std::to_string(session.domain)),
        lease_(session.lease),
        core_(std::move(core)) {}

  // Waits for the lock, and recovers from three kinds of failure:
  // - A response is lost. The request is retried with the same idempotency key and stays queued.
  // - The node cancelled the request because the connection closed. A new request is sent with the
  //   remaining wait time.
  // - The idempotency key expired during a long wait. resume_acquire() finds out the request's
  //   state.
  Result<uint64_t> acquire(locks::AcquireRequest& acquire_request,
                           const ShouldGiveUp& should_give_up) override {
    const Clock::time_point end = Clock::now() + nanos(acquire_request.wait);
    for (;;) {
      const wire::RequestRef request = with_acquire_command(acquire_request, [&](const auto& verb) {
        return make_request(verb, acquire_request.idempotency_key.key);
      });
      request->block_time =
          std::chrono::ceil<std::chrono::milliseconds>(nanos(acquire_request.wait));
      request->deadline += request->block_time;
      request->is_retryable = is_acquire_retryable;
      const Response response = exchange(request, should_give_up);
      const auto acquire_result = client::decode_response<lock::AcquireResult>(response.body);
      if (acquire_result.ok()) {
        // Every grant has a fencing token, so a successful response without one is invalid.
        if (acquire_result->token.none()) {
          return wire::unexpected_reply({});
        }
        return acquire_result->token.value();
      }
      if (locks::is_idempotency_key_expired(acquire_result.status())) {
        const Result<uint64_t> token = resume_acquire(acquire_request, end, should_give_up);
        if (!token.ok() || *token != 0) {
          return token;
        }
      } else if (response.was_interrupted && client::is_wait_cancelled(acquire_result.status()) &&
                 time_until(end) > Duration()) {
        std::this_thread::sleep_for(kReacquireDelay);
        acquire_request.begin_attempt(time_until(end));
      } else {
        return acquire_result.status();
      }
    }
  }

 private:
  friend VerbLockBackend;

  struct Response {
    Result<std::shared_ptr<client::ResponseBody>> body;
    bool was_interrupted = false;  // an earlier attempt has an unknown outcome
  };

  template <class T, class V, class Convert>
  Result<T> call(const V& verb, locks::CallerKind caller,
                 const locks::IdempotencyKey& idempotency_key, Convert convert) {
    const bool is_query = V::kVerb.http.starts_with("GET");
    const wire::RequestRef request = make_request(verb, is_query ? "" : idempotency_key.key);
    request->first_sent_at = idempotency_key.first_sent_at;
    // Use short timeouts for renewals and cleanup calls. If a node hangs, there must still be time
    // to renew the lease at another node.
    if (caller != locks::CallerKind::kSession) {
      request->deadline = std::min(request->deadline, wire::deadline_after(lease_ / 3));
      request->read_timeout = nanos(lease_ / 6);
    }
    const auto answer = client::decode_response<client::AnswerOf<V>>(exchange(request, {}).body);
    RETURN_IF_ERROR(answer);
    return convert(*answer);
  }

  static constexpr verb::Verb kRouteWithoutPathParams = {.name = {}, .text = {}, .http = "POST /"};

  // Builds the command LOCK.CALL cluster verb domain json. The JSON comes from the HTTP client's
  // encoder, which normally moves some fields into the URL path. A dummy route without path
  // parameters keeps them in the JSON.
  template <class V>
  wire::RequestRef make_request(const V& verb, std::string_view key) {
    const std::string body =
        client::make_http_request(kRouteWithoutPathParams, client::RequestFields(verb), {}).body;
    const auto request = std::make_shared<wire::Request>();
    request->deadline = wire::deadline_after(core_->timeout());
    request->is_retryable = is_call_retryable;
    request->slot = wire::kFirstObjectSlot + slot_of(domain_argument_);
    const std::lock_guard guard(mutex_);
    wire::set_command({"LOCK.CALL", cluster_id_, V::kVerb.name, domain_argument_, body},
                      std::nullopt, key, *request);
    return request;
  }

  Response exchange(const wire::RequestRef& request, const ShouldGiveUp& should_give_up) {
    std::promise<Response> promise;
    std::future<Response> response = promise.get_future();
    request->done = [this, &sent_request = *request,
                     promise = std::move(promise)](wire::ParsedReply reply) mutable {
      promise.set_value(
          {decode_reply(std::move(reply), sent_request), sent_request.has_unknown_outcome});
    };
    core_->submit(request);
    while (should_give_up && response.wait_for(kCancelCheckInterval) != std::future_status::ready) {
      if (should_give_up()) {
        core_->cancel(request);
        break;
      }
    }
    return response.get();
  }

  // Decodes the reply to LOCK.CALL: an array of the cluster's id and the result. Returns the
  // result, and remembers the id from the first reply.
  Result<std::shared_ptr<client::ResponseBody>> decode_reply(wire::ParsedReply reply,
                                                             const wire::Request& request) {
    if (!reply.ok()) {
      const Code code = reply.status().code();
      const std::string error_prefix = std::string(info_of(code).resp_prefix) + " ";
      const std::string& text = reply.status().message();
      // Report a timeout of a request that was never sent as kUnavailable. To the caller of
      // acquire(), kTimeout would mean that another owner holds the lock.
      return Status(
          code == Code::kTimeout && !request.may_have_executed ? Code::kUnavailable : code,
          text.substr(text.starts_with(error_prefix) ? error_prefix.size() : 0),
          reply.status().reason());
    }
    if (reply->items.size() != 2) {
      return wire::unexpected_reply(*reply);
    }
    if (const std::lock_guard guard(mutex_); cluster_id_ == kAnyCluster) {
      cluster_id_ = reply->items[0].text;
    }
    return wire::body_of({}, std::move(reply->items[1]));
  }

  static constexpr std::string_view kAnyCluster = "any";

  const std::string domain_argument_;
  const Duration lease_;
  std::mutex mutex_;
  // The identity of the first cluster that responded; guarded by mutex_. It is sent with each later
  // call, so that nodes of any other cluster reject the session.
  std::string cluster_id_{kAnyCluster};
  // Declared last: its thread uses the other members.
  const std::unique_ptr<wire::ClientCore> core_;
};

}  // namespace

Result<std::unique_ptr<LockSession>> LockSession::connect(const ClientOptions& cluster,
                                                          LockSessionOptions options) {
  RETURN_IF_ERROR(locks::check_session_options(options));
  ClientOptions client_options = cluster;
  client_options.keyspace.reset();
  Result<std::unique_ptr<wire::ClientCore>> core =
      wire::ClientCore::open(client_options, wire::ClientCore::User::kLockSession);
  RETURN_IF_ERROR(core);
  const bool has_explicit_owner = options.owner.has_value();
  if (!has_explicit_owner) {
    options.owner = new_owner_name();
  }
  auto backend = std::make_unique<RemoteLockBackend>(std::move(*core), options);
  return start(std::make_shared<State>(std::move(backend), std::move(options), has_explicit_owner));
}

Barrier::Barrier(Client& client, std::string name, uint32_t parties)
    : arrive_([&client, key = locks::barrier_key(name)] { return client.increment(key).wait(); }),
      count_arrivals_([&client, key = locks::barrier_key(name)] {
        return locks::arrivals_of(client.get(key).wait());
      }),
      parties_(parties) {}

}  // namespace quorate
