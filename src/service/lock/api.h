// SPDX-License-Identifier: Apache-2.0
// Api: the typed interface to the locks of a cluster. It works like that of any other service
// (verb/api.h), except for three commands:
//
//   Acquire, Upgrade   `done` is called when the wait is over, unless `background` is set
//   Renew              is sent as a heartbeat and does not create a log entry
//
// A wait ends with a grant or with one of these errors:
//
//   timeout               the lock did not become free in time
//   lease_lost            the owner no longer exists (for example, its lease expired), or it was
//                         waiting for a lock that it already held, and that lock was force-released
//   precondition_failed   the wait was cancelled
//   deadlock              the message describes the cycle
//   unknown_outcome       the group did not respond within the wait time plus the call's timeout,
//                         or this node has lost contact with it
//
// Waits are part of the replicated state: a queued acquire is identified by a ticket. The node
// learns which tickets have ended (state/changes.h), and the Api reads their outcome from the local
// replica or from the leader. poll() fails overdue waits.
#pragma once

#include <concepts>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/lifetime.h"
#include "service/lock/answers.h"
#include "service/lock/commands.h"
#include "service/lock/state.h"
#include "state/proposer.h"
#include "verb/api.h"

namespace quorate::service::lock {

class Api final : public verb::Api<State>, private AppliedListener {
 public:
  explicit Api(Proposer& proposer);
  ~Api() override;

  template <class V>
  uint64_t call(const V& verb, const CallOptions& options, DoneOf<V> done);

  // Cancels a wait whose client has disconnected. If the wait has just been granted, the newly
  // granted locks are released, but not those that the owner held before. Two kinds of grants are
  // not undone:
  // - An acquire with an idempotency key or a session, because the client may retry it.
  // - An upgrade from shared to exclusive (see docs/decisions/locks.md).
  void cancel_call(uint64_t wait_id) override;
  void poll(Instant now) override;
  [[nodiscard]] Instant next_poll() const override;
  void set_wake_callback(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }
  [[nodiscard]] size_t waiting_count() const override { return waits_.size(); }

  using verb::Api<State>::proposer;
  // Returns the Raft group that stores a domain (a namespace of locks). The domain's number is
  // hashed as a decimal string, so domain 7 is in the same group as the key "7".
  [[nodiscard]] GroupId group_of(DomainId domain) const {
    return verb::Api<State>::group_of(std::to_string(domain.value()));
  }

 private:
  using WaitDone = UniqueFunction<void(const Result<AcquireResult>&, const AnswerOrigin&)>;
  using HeartbeatDone = UniqueFunction<void(const Result<OwnerLease>&, const AnswerOrigin&)>;

  struct WaitingClient {
    DomainId domain = {};
    std::string owner;
    WaitDone done;
    Ticket ticket = {};  // unset until the group has queued the request
    // Log index at which the request was queued. A replica that has not applied this index yet
    // knows nothing about the wait.
    Index queued_at_index = {};
    // The number of holds or permits that this call acquires, by lock name. They are released if
    // the client disconnects before it learns of the grant. Empty if the call has an idempotency
    // key, because a retry must find the locks still held.
    std::map<std::string, uint64_t, std::less<>> requested_counts;
    Duration timeout = {};  // wait time plus call timeout
    // The call fails after this time. The first periodic check sets it to now + `timeout`.
    Instant deadline = {};
    bool has_key = false;  // a retry at another node shares its ticket
    // The leader has yet to confirm that the ticket is this call's. A restore may have reused it.
    bool is_in_doubt = false;
    [[nodiscard]] OwnerRef owner_ref() const { return {domain, owner}; }
  };
  using WaitingClientRef = std::shared_ptr<WaitingClient>;

  // The calls that wait for locks in one group. A call is added once the group has queued its
  // request.
  struct GroupWaits {
    // Maps the ticket (id) of each wait to the calls that wait for it. There may be several calls,
    // because retries with the same idempotency key share a ticket.
    std::multimap<Ticket, uint64_t> calls_by_ticket;
    // The calls whose state could not be read yet. The next notification tries again.
    std::set<uint64_t> unchecked_calls;
  };
  struct PendingHeartbeat {
    DomainId domain = {};
    std::string owner;
    HeartbeatDone done;
  };
  // The heartbeats for one group: the batch in flight, and those queued for the next batch.
  struct HeartbeatBatches {
    std::vector<PendingHeartbeat> in_flight;
    std::vector<PendingHeartbeat> queued;
  };

  [[nodiscard]] uint64_t wait(const Acquire& acquire, const CallOptions& options, WaitDone done);
  [[nodiscard]] uint64_t wait(const Upgrade& upgrade, const CallOptions& options, WaitDone done);
  template <class V>
  [[nodiscard]] uint64_t send_acquire(const V& verb, const CallOptions& options,
                                      const WaitingClientRef& client);

  void on_applied(GroupId group, const state::GroupChanges& changes) override;
  void wake() {
    if (wake_) {
      wake_();
    }
  }
  void on_acquire_response(uint64_t id, const Result<AcquireResult>& answer,
                           const AnswerOrigin& origin);
  void undo_abandoned_acquire(const WaitingClientRef& client, const Result<AcquireResult>& answer);
  void cancel(const WaitingClientRef& client);
  void release_if_granted(const WaitingClientRef& client);
  // Releases the locks of a grant that never reached its client. Reads the owner's locks page by
  // page, starting after the name `after`.
  void release_unclaimed_grant(const WaitingClientRef& client, Token grant_token,
                               std::string_view after = {});
  void check_wait(uint64_t id, const LocalReadView& view);
  void query_leader(uint64_t id);
  void on_leader_response(uint64_t id, const Result<WaitStatus>& answer,
                          const AnswerOrigin& origin);
  void handle_status(uint64_t id, const WaitStatus& status, const AnswerOrigin& origin, Stamp now);
  void confirm_late_grant(uint64_t id, AcquireResult granted);
  void give_up(uint64_t id, const Status& error);
  void complete_wait(uint64_t id, const Result<AcquireResult>& answer, const AnswerOrigin& origin) {
    remove_wait(id)->done(answer, origin);
  }
  WaitingClientRef remove_wait(uint64_t id);

  // Restarts the owner's lease. Heartbeats that arrive while a batch is in flight are sent together
  // in the next batch.
  void heartbeat(const OwnerRef& owner, HeartbeatDone done);
  void send_heartbeats(GroupId group);
  void on_heartbeat_response(GroupId group, const Result<HeartbeatResult>& answer,
                             const AnswerOrigin& origin);

  UniqueFunction<void()> wake_;
  std::map<uint64_t, WaitingClientRef> waits_;
  // Calls abandoned before the group had responded to them.
  std::map<uint64_t, WaitingClientRef> abandoned_calls_;
  std::map<GroupId, GroupWaits> groups_;
  std::map<GroupId, HeartbeatBatches> heartbeats_;
  ObjectLifetime lifetime_;
  // The id of the newest wait. Zero means that no wait has started yet, and so this object has not
  // yet registered itself as an AppliedListener.
  uint64_t last_id_ = 0;
  Instant next_check_at_ = {};  // when poll() next looks for overdue waits
};

template <class V>
uint64_t Api::call(const V& verb, const CallOptions& options, DoneOf<V> done) {
  constexpr bool kIsWait = requires { verb.background; };
  if constexpr (kIsWait || std::same_as<V, Renew>) {
    const Status status = admit(verb, options).status();
    if (!status.ok()) {
      done(Result<typename V::Answer>(status), AnswerOrigin{});
      return 0;
    }
  }
  if constexpr (std::same_as<V, Renew>) {
    heartbeat(verb.owner, std::move(done));
    return 0;
  } else {
    if constexpr (kIsWait) {
      if (!verb.background) {
        return wait(verb, options, std::move(done));
      }
    }
    return verb::Api<State>::call(verb, options, std::move(done));
  }
}

}  // namespace quorate::service::lock
