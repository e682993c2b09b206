// SPDX-License-Identifier: Apache-2.0
// Expiry: what is due in the machine of a leader, such as a TTL or a lease, and the command that
// ends it. One such command is under way at a time.
//
//   check() --> make_command() --> waits at the cache gate --> proposed() --> on_entry()
//
// Clients renew leases by heartbeats, which are in no log (state/leases.h). A heartbeat that comes
// while a command is under way waits until that is applied, because it may end the owner that the
// heartbeat names. Later commands know of the heartbeat.
#pragma once

#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/ids.h"
#include "node/group_state.h"
#include "node/reads.h"
#include "state/leases.h"

namespace quorate::node {

class Expiry {
 public:
  explicit Expiry(const GroupState& state) : state_(state), next_(state.machine().next_due()) {}

  // ---- the command ------------------------------------------------------------------------------
  // False while a command is in the log and not applied, or during a pause.
  [[nodiscard]] bool may_check(Instant now) const { return index_.none() && now >= again_; }
  // True if something is due at the leader's `time`, and there is no command for it yet.
  [[nodiscard]] bool check(Stamp time, Instant now);
  // Makes the command, or pauses if heartbeats have renewed all that is due. `level` is the format
  // level that all members know.
  void make_command(Stamp time, Instant now, uint8_t level);
  // Empty unless a command waits to be proposed.
  [[nodiscard]] const Buffer& command() const { return command_; }
  [[nodiscard]] Buffer take_command() { return std::exchange(command_, Buffer()); }
  void proposed(const Result<Index>& index) { index_ = index.ok() ? *index : Index(); }

  // ---- events of the replica --------------------------------------------------------------------
  // An entry is applied completely.
  void on_entry() {
    if (index_ <= state_.applied()) {
      index_ = Index();
    }
  }
  // The entries of this turn are applied.
  void on_applied() {
    is_known_ = false;
    again_ = Instant();
  }
  void on_restored() { is_known_ = false; }
  // Its role has changed, so its command may never be applied.
  void drop_command();

  // ---- heartbeats -------------------------------------------------------------------------------
  [[nodiscard]] state::Leases& leases() { return leases_; }
  [[nodiscard]] bool must_beats_wait() const {
    return !index_.none() || !command_.empty() || state_.is_occupied();
  }
  // Renews the leases that the heartbeat names. REQUIRES: it need not wait.
  void hear(const WaitingRead& beat, Instant now);
  // Keeps a heartbeat that must wait, or refuses it if there are too many.
  void keep(WaitingRead beat);
  [[nodiscard]] std::vector<WaitingRead> take_beats() { return std::exchange(beats_, {}); }
  void refuse_beats();
  [[nodiscard]] const std::vector<WaitingRead>& beats() const { return beats_; }

  // ---- time, for a leader -----------------------------------------------------------------------
  [[nodiscard]] bool has_next() const { return next_ != Stamp::never(); }
  [[nodiscard]] bool is_due(Instant now) const {
    return has_next() && may_check(now) && next_ <= state_.time_at(now);
  }
  // The same, but also true if the machine has changed since the last look.
  [[nodiscard]] bool wants_check(Instant now) const {
    return is_known_ ? is_due(now) : may_check(now);
  }
  // The time of the next look; never, if nothing becomes due `within` this time.
  [[nodiscard]] Instant next_check(Instant now, Duration within) const;

 private:
  const GroupState& state_;
  Stamp next_;            // of the machine, as of the last look
  bool is_known_ = true;  // the machine has not changed since
  Instant again_;         // the end of a pause
  Index index_;           // of the command that is in the log and not applied; none: no
  Buffer command_;
  state::Leases leases_;
  std::vector<WaitingRead> beats_;
};

}  // namespace quorate::node
