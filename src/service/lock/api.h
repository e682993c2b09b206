// SPDX-License-Identifier: Apache-2.0
// Api: the typed interface to the locks of a cluster. It is the same as for every service
// (verb/api.h), except for three verbs:
//
//   Acquire, Upgrade   `done` is called when the wait is over, unless `background` is set
//   Renew              goes as a heartbeat, without an entry in the log
//
// A wait ends with a grant or with a failure: timeout if the lock did not become free in time,
// lease_lost if the owner ended meanwhile, or a lock that the wait was built on was broken,
// precondition_failed if somebody cancelled the wait, deadlock with the cycle, unknown_outcome if
// the group says nothing for longer than the wait and the time-out together.
//
// The wait itself is state of the group: an acquire that is queued has a ticket. When the replica
// of this node has applied entries, the Api looks at those of its waits that have ended. If there
// is no replica here, poll() asks the leader after each notice of an entry. It also ends waits that
// are overdue.
#pragma once

#include <concepts>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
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

  // Cancels the wait. A lock that was granted without an answer is released, and locks that the
  // owner held before stay. If the acquire can be repeated, by its key or session, the repeated
  // call gets the grant instead. An upgrade that was granted without an answer stays too; see
  // docs/decisions/locks.md.
  void give_up(uint64_t wait) override;
  void poll(Instant now) override;
  [[nodiscard]] Instant next_poll() const override;
  void on_wait(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }
  [[nodiscard]] size_t waiting() const override { return waits_.size(); }

  using verb::Api<State>::proposer;
  // A domain lives where its number would, as a key.
  [[nodiscard]] GroupId group_of(DomainId domain) const {
    return verb::Api<State>::group_of(std::to_string(domain.value()));
  }

 private:
  using WaitDone = UniqueFunction<void(const Result<Acquired>&, const Origin&)>;
  using BeatDone = UniqueFunction<void(const Result<Owned>&, const Origin&)>;

  struct Waiting {
    DomainId domain = {};
    std::string owner;
    WaitDone done;
    Ticket ticket = {};  // none: the command is under way
    Index index = {};    // of the queued answer: a replica that is behind knows nothing yet
    std::map<std::string, uint64_t, std::less<>> takes;  // levels by name; if not repeatable
    Duration timeout = {};                               // with the wait and its command
    Stamp overdue = {};                                  // after that, since the first look of all
    bool asked = false;                                  // the leader, over the network
    [[nodiscard]] OwnerRef who() const { return {domain, owner}; }
  };
  using Kept = std::shared_ptr<Waiting>;

  // The waits in one group, except those whose command is on its way.
  struct GroupWaits {
    std::multimap<Ticket, uint64_t> ids;  // a call that was repeated under its key has one ticket
    std::vector<uint64_t> unseen;         // nobody was asked since they began or may have ended
    uint64_t wake_count = 0;              // State::wake_count(), as of the last look
    bool is_remote = false;               // the last look found no replica here
    bool is_stale = false;                // and all waits may have ended
    Instant ask_at = {};                  // the leader is not asked before
  };
  struct Beat {
    DomainId domain = {};
    std::string owner;
    BeatDone done;
  };
  // The heartbeats of one group: those that are on their way, and those that go next.
  struct Beats {
    std::vector<Beat> asked;
    std::vector<Beat> next;
  };

  [[nodiscard]] uint64_t wait(const Acquire& acquire, const CallOptions& options, WaitDone done);
  [[nodiscard]] uint64_t wait(const Upgrade& upgrade, const CallOptions& options, WaitDone done);
  template <class V>
  [[nodiscard]] uint64_t start(const V& verb, const CallOptions& options, const Kept& waiting);

  void on_applied(GroupId group) override;
  void wake() {
    if (wake_) {
      wake_();
    }
  }
  void begin(uint64_t id, const Result<Acquired>& answer, const Origin& origin);
  void leave(const Kept& waiting, const Result<Acquired>& answer);
  void cancel(const Kept& waiting);
  void leave_ended(const Kept& waiting);
  // Works through the locks of the owner page by page: the next page is behind `after`.
  void give_back(const Kept& waiting, Token granted, std::string_view after = {});
  void check_waits(GroupId group, bool at_all);
  void check_wait(uint64_t id, const State& state, const LocalRead& here);
  void ask_leader(GroupWaits& waits);
  void on_leader(uint64_t id, const Result<WaitStatus>& answer, const Origin& origin);
  void handle_status(uint64_t id, const WaitStatus& status, const Origin& origin, Stamp now);
  void confirm(uint64_t id, Acquired granted);
  void end_overdue(const GroupWaits& waits, Stamp now);
  void end(uint64_t id, const Result<Acquired>& answer, const Origin& origin) {
    remove(id)->done(answer, origin);
  }
  Kept remove(uint64_t id);

  // The owner is alive: its lease begins again at this call. Heartbeats that come while one is on
  // its way to the group go together with the next one.
  void heartbeat(const OwnerRef& who, BeatDone done);
  void send_beats(GroupId group);
  void take_beats(GroupId group, const Result<Alive>& answer, const Origin& origin);

  UniqueFunction<void()> wake_;
  std::map<uint64_t, Kept> waits_;
  std::map<uint64_t, Kept> leaving_;  // given up while the command was under way
  std::map<GroupId, GroupWaits> groups_;
  std::map<GroupId, Beats> beats_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
  uint64_t last_id_ = 0;   // zero until the first wait; only then does this object listen
  Instant now_ = {};       // of the last poll
  Instant check_at_ = {};  // when all waits are looked at next
};

template <class V>
uint64_t Api::call(const V& verb, const CallOptions& options, DoneOf<V> done) {
  constexpr bool kIsWait = requires { verb.background; };
  if constexpr (kIsWait || std::same_as<V, Renew>) {
    const Status refusal = admit(verb, options).status();
    if (!refusal.ok()) {
      done(Result<typename V::Answer>(refusal), Origin{});
      return 0;
    }
  }
  if constexpr (std::same_as<V, Renew>) {
    heartbeat(verb.who, std::move(done));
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
