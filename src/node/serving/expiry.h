// SPDX-License-Identifier: Apache-2.0
// ExpiryDriver: finds what has expired in a leader's state machine, such as a TTL or a lease, and
// creates the command that removes it. At most one expiry command is in flight.
//
//   check_expired() --> make_command() --> caches are invalidated
//                   --> on_proposed() --> on_entry_applied()
//
// Clients renew leases with heartbeats, which are not logged (state/lease_heartbeats.h). An expiry
// command in flight may end the very lease that a heartbeat wants to renew. So the leader delays
// heartbeats until that command is applied.
#pragma once

#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/bytes.h"
#include "base/ids.h"
#include "node/serving/read_index_queue.h"
#include "node/storage/group_state.h"
#include "state/lease_heartbeats.h"

namespace quorate::node {

class ExpiryDriver {
 public:
  explicit ExpiryDriver(const GroupState& state)
      : state_(state), next_expiry_(state.machine().next_due()) {}

  // ---- the command ------------------------------------------------------------------------------
  // Returns true if the leader may look for expired data now: the previous expiry command has been
  // applied, and any delay set by make_command() has passed.
  [[nodiscard]] bool may_check(Instant now) const {
    return inflight_command_index_.none() && now >= next_check_at_;
  }
  // Returns true if a TTL or lease has run out at the leader's `time`, and no expiry command is
  // waiting to be proposed.
  [[nodiscard]] bool check_expired(Stamp time, Instant now);
  // Creates the command that removes expired data. If client heartbeats have renewed all leases
  // that were about to expire, it creates no command and only schedules the next check. `level` is
  // the newest data format that the cluster has enabled (see state::kFormatLevel). If the command
  // of a service does not decode, it is left out, and the result is the error of the decoder.
  [[nodiscard]] Status make_command(Stamp time, Instant now, uint8_t level);
  // Makes another command of the leader's own take the place of the next expiry command.
  // REQUIRES: no expiry command is waiting or in flight.
  void set_command(Buffer command) {
    ASSERT(inflight_command_index_.none() && command_.empty());
    command_ = std::move(command);
    next_check_at_ = Instant();
  }
  // Returns the expiry command that waits to be proposed, or an empty buffer.
  [[nodiscard]] const Buffer& command() const { return command_; }
  [[nodiscard]] Buffer take_command() { return std::exchange(command_, Buffer()); }
  void on_proposed(const Result<Index>& index) {
    ASSERT(inflight_command_index_.none() && command_.empty());
    inflight_command_index_ = index.ok() ? *index : Index();
  }

  // ---- events of the replica --------------------------------------------------------------------
  // Called after each completely applied entry, to detect that the expiry command is no longer in
  // flight.
  void on_entry_applied() {
    if (inflight_command_index_ <= state_.applied()) {
      inflight_command_index_ = Index();
    }
  }
  // Called after the group has applied one or more entries, which may have changed its next
  // deadline.
  void on_applied() {
    is_next_expiry_known_ = false;
    next_check_at_ = Instant();
  }
  void on_restored() { is_next_expiry_known_ = false; }
  // Forgets the pending expiry command. Called when the replica's role changes, because the command
  // may then never be applied.
  void drop_command();

  // ---- heartbeats -------------------------------------------------------------------------------
  [[nodiscard]] state::LeaseHeartbeats& leases() { return leases_; }
  [[nodiscard]] bool must_heartbeats_wait() const {
    return !inflight_command_index_.none() || !command_.empty() || state_.has_paused_command();
  }
  // Renews the leases listed in a client's heartbeat. The client must not be told so while
  // must_heartbeats_wait() is true.
  void record_heartbeat(const WaitingRead& heartbeat, Instant now);
  // A client's heartbeat must wait while an expiry command is pending, because that command may end
  // its lease (see must_heartbeats_wait()). This queues the heartbeat, or rejects it if the queue
  // is full.
  void queue_heartbeat(WaitingRead heartbeat);
  [[nodiscard]] std::vector<WaitingRead> take_heartbeats() {
    return std::exchange(heartbeats_, {});
  }
  void refuse_heartbeats();
  [[nodiscard]] const std::vector<WaitingRead>& heartbeats() const { return heartbeats_; }

  // ---- time, for a leader -----------------------------------------------------------------------
  [[nodiscard]] bool has_next_expiry() const { return next_expiry_ != Stamp::never(); }
  [[nodiscard]] bool is_due(Instant now) const {
    return has_next_expiry() && may_check(now) && next_expiry_ <= state_.time_at(now);
  }
  // True if the leader should look for expired data now: either the next deadline has passed, or
  // the state machine has changed, so that the next deadline is unknown.
  [[nodiscard]] bool needs_check(Instant now) const {
    if (is_next_expiry_known_) {
      return is_due(now);
    }
    return may_check(now);
  }
  // Returns the time of the next expiry check, or never() if nothing expires by now + `horizon`.
  [[nodiscard]] Instant next_check(Instant now, Duration horizon) const;

 private:
  const GroupState& state_;
  Stamp next_expiry_;  // the earliest expiry time in the state machine, as of the last check
  bool is_next_expiry_known_ = true;  // next_expiry_ is up to date
  Instant next_check_at_;             // no check is needed before this time
  Index inflight_command_index_;      // the expiry command in flight; zero if there is none
  Buffer command_;
  state::LeaseHeartbeats leases_;
  std::vector<WaitingRead> heartbeats_;
};

}  // namespace quorate::node
