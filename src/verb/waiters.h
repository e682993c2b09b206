// SPDX-License-Identifier: Apache-2.0
// Waiters: manages clients that block until their command or query has a result, such as the
// consumers of an empty queue. All services use this class.
//
// A client waits for a "subject" in a group, for example a queue. When the node reports a change
// that may concern the subject (state::Proposer::observe()), Waiters asks the state machine how
// many items of the subject are ready (AnyMachine::ready_count()), and lets that many clients retry
// their command, the oldest first. An attempt in flight reserves the items that it may take, so
// that two clients do not retry for the same message. Without a local replica, it asks the leader
// instead (registry.h). Between the clients of different nodes, the leader decides by their claims
// (state/claim.h). A client ends with an error if all of its groups are lost.
//
//   add() --> attempt --> end_attempt(kEmpty) --> idle --> attempt --> end_attempt(kServed)
//                                                  \--> deadline: expire(), or a last attempt
//
// The owner must call poll() at next_poll(), so one timer for each node is enough. Everything runs
// on the loop of the Proposer, which must outlive this object.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/lifetime.h"
#include "base/time.h"
#include "state/proposer.h"
#include "verb/polled.h"

namespace quorate::verb {

// The answer for a client whose wait has expired; see Waiters::Wait::expire.
template <class Answer>
[[nodiscard]] Result<Answer> timeout_or_error(const Status& status) {
  return status.ok() ? Result<Answer>(Answer()) : Result<Answer>(status);
}

class Waiters final : public Polled, private AppliedListener {
 public:
  struct Wait {
    GroupId group = {};  // if zero, the client is retried only after Outcome::kFailed
    std::string subject = {};
    uint64_t tag = 0;              // the tag of the subject's changes; see state/changes.h
    uint64_t items_max = 1;        // the number of ready items that an attempt may take
    bool is_consume_only = false;  // an attempt has no effect while nothing is ready
    Instant deadline = {};         // the deadline; zero means one attempt and no waiting
    // Sends the client's command or query once. The handler of the response must call end_attempt()
    // with `id`, unless alive() has become false.
    UniqueFunction<void(uint64_t id)> attempt = {};
    // Called with success when the wait has timed out, or with an error when its group is lost. No
    // further attempt is made.
    UniqueFunction<void(const Status&)> expire = {};
  };
  enum class Outcome : uint8_t {
    kServed,  // a result or a permanent error, which ends the wait
    kEmpty,   // nothing was ready
    kFailed,  // a transient error, such as no leader; retried after a pause
  };
  enum class NextAction : uint8_t {
    kAnswer,  // send this response to the client
    kWait,    // the client keeps waiting
    kUndo,    // the client has disconnected; return the items that the attempt took
  };

  Waiters(Proposer& proposer, ServiceId service, size_t max);
  ~Waiters() override;
  Waiters(const Waiters&) = delete;
  Waiters& operator=(const Waiters&) = delete;

  [[nodiscard]] bool is_full() const { return waits_.size() >= size_max_; }
  // Adds a blocked client, and sends its command at once, unless the local replica shows that it
  // would have no effect. Each such sending is an "attempt". Returns the id for cancel().
  // REQUIRES: !is_full().
  uint64_t add(Wait wait);
  // Adds a client that can be served by any of several groups, for example by any partition of a
  // queue. Only one attempt is in flight at a time. If the deadline is zero, the client does not
  // block: the groups are tried one after another until one of them has a result.
  // REQUIRES: !is_full(), !waits.empty(), and the waits have the same deadline and distinct groups.
  uint64_t add_any(std::vector<Wait> waits);
  // Call this instead of end_attempt() if the client must now wait for other subjects (such as
  // queues) or in other groups. Ends the attempt `id`, and replaces all waits of its client with
  // `waits`. The client's id for cancel() stays the same.
  void replace_waits(uint64_t id, std::vector<Wait> waits);
  // Call this when the response to a command that Wait::attempt has sent arrives. Returns what the
  // caller must do with it. `index` is the log index of the state that produced the response.
  [[nodiscard]] NextAction end_attempt(uint64_t id, Outcome outcome, Index index);
  // Returns the encoded claim (state/claim.h) for the attempt `id`.
  [[nodiscard]] std::string claim_of(uint64_t id, std::string_view empty_answer) const;
  // Removes a client that has disconnected. Neither attempt() nor expire() is called again.
  void cancel(uint64_t id);
  void poll(Instant now) override;
  // Returns when poll() must next be called, or Instant::never() if nothing is scheduled.
  [[nodiscard]] Instant next_poll() const override;
  void set_wake_callback(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }
  // Returns the number of clients in a blocking call, including those whose command was just sent
  // for the first time.
  [[nodiscard]] size_t waiting_count() const { return deadlines_.size() - extra_deadlines_; }
  // Becomes false when this object is destroyed. Responses may arrive after that.
  [[nodiscard]] ObjectLifetime::AliveToken alive() const { return lifetime_.observe(); }

 private:
  // The waits of a client that can be served by any of several groups (add_any()), in the order in
  // which they are attempted.
  struct WaitAlternatives {
    uint64_t client = 0;  // the id that add_any() returned, which is also that of the first wait
    std::vector<uint64_t> waits = {};
    bool is_attempt_in_flight = false;  // an attempt for one of `waits` is in flight

    // These two fields are for a non-blocking client, which tries its groups one after another.
    // `next_to_attempt` is the index in `waits` of the next group to try.
    size_t next_to_attempt = 0;
    bool has_failed = false;  // an attempt has failed; it is repeated after all others
  };
  struct BlockedClient {
    Wait wait;
    std::shared_ptr<WaitAlternatives> alternatives = {};  // null if the client has only this wait
    // The log index at which the last attempt found nothing. There is no point in retrying until
    // the local replica has applied at least this index.
    Index last_empty_index = {};
    // The last two attempts were made at the same log index; see retry_waiters().
    bool is_repeat_attempt = false;
    bool is_attempt_in_flight = false;  // an attempt is in flight
    bool is_cancelled = false;
    bool has_failed = false;  // the last attempt failed; the next poll sets `retry_at`
    Instant retry_at = {};    // the earliest time of the retry
  };
  // The waits for one subject, such as one queue.
  struct WaitQueue {
    std::set<uint64_t> idle = {};  // waits without an attempt in flight, the oldest first
    uint64_t reserved = 0;         // the sum of items_max over the attempts in flight
    uint64_t tag = 0;
  };
  struct Group {
    std::map<std::string, WaitQueue, std::less<>> queues = {};
    std::set<std::pair<uint64_t, std::string>> subjects_by_tag = {};
    bool is_query_in_flight = false;  // a query to the leader is in flight
    bool needs_scan = false;          // the next poll() must scan the subjects
    // A scan looks for items that clients wait for. There may be thousands of subjects, so each
    // scan checks only some of them: first those that are known to have changed.
    std::set<std::string> changed_subjects = {};
    std::string next_changed_subject = {};
    std::string next_subject = {};  // where the scan of all subjects continues
    size_t unchecked_subjects = 0;  // how many subjects that scan has yet to check
    // After a failed request, the group may have no leader, so clients that can use other groups
    // (add_any()) avoid it for a while. The failure sets this countdown, and each new client
    // decrements it. While it is above zero, the clients try their other groups first, and retry in
    // this group only if it has no attempt in flight.
    uint32_t skips_left = 0;
    size_t attempts_in_flight = 0;  // number of attempts in flight
  };

  void on_applied(GroupId group, const state::GroupChanges& changes) override;
  [[nodiscard]] bool is_lost(const BlockedClient& blocked);
  void end_lost_waits(GroupId group);
  [[nodiscard]] WaitQueue& queue_of(const Wait& wait);
  void add_alternatives(uint64_t client, std::vector<Wait> waits);
  [[nodiscard]] bool is_attempt_useless(const Wait& wait) const;
  void attempt(uint64_t id);
  [[nodiscard]] bool may_attempt(const BlockedClient& blocked) const;
  [[nodiscard]] bool should_skip(GroupId group);
  [[nodiscard]] static bool try_next_alternative(const BlockedClient& blocked, Outcome outcome);
  void release_reservation(BlockedClient& blocked, Index index);
  void remove_wait(uint64_t id);
  void erase_deadline(uint64_t id, const BlockedClient& blocked);
  void poll_alternatives(const WaitAlternatives& alternatives);
  void poll_subject(GroupId group, const std::string& subject);
  void schedule_scan(Group& group);
  void schedule_full_scan(Group& group);
  void scan(GroupId group);
  [[nodiscard]] static std::vector<std::string> next_subjects(Group& group, size_t max);
  void retry_waiters(GroupId group, const std::string& subject, uint64_t ready_count, Index index);
  void query_leader(GroupId group);
  [[nodiscard]] uint64_t next_id();
  void erase_if_unused(GroupId group, const std::string& subject);
  void wake();

  Proposer& proposer_;
  const ServiceId service_;
  const size_t size_max_;
  UniqueFunction<void()> wake_;
  std::map<uint64_t, std::shared_ptr<BlockedClient>> waits_;
  std::set<std::pair<Instant, uint64_t>> deadlines_;  // the deadlines, with the ids of their waits
  std::map<GroupId, Group> groups_;
  size_t failed_count_ = 0;  // waits whose last attempt failed
  // A client that waits in several groups has several elements in deadlines_; this counts the extra
  // ones, so that waiting_count() counts each client once.
  size_t extra_deadlines_ = 0;
  ObjectLifetime lifetime_;
  // The most recently assigned wait id. It is zero until the first wait, at which this object
  // starts to listen for applied log entries (see next_id()).
  uint64_t last_id_ = 0;
  Instant now_ = {};  // the time of the last poll
};

}  // namespace quorate::verb
