// SPDX-License-Identifier: Apache-2.0
// Turns: decides which groups work and apply in a turn of the loop, and in which order.
//
//   mark_dirty() --> dirty --> work() --> frames and flush --> apply_committed() --> waits for a
//   tick
//                      ^          \--> hold(): its proposals wait for a flush or a round to end
//                      +------------------/
//
// If hundreds of groups have something to do at once, they are handled in blocks: each block goes
// through all of this before the next one begins (docs/decisions/many-groups.md).
//
// There is no batching window. A batch is whatever arrived while the last sync ran and, if rounds
// of replication are short, while the last round ran (Rounds).
//
// A caller's callback may destroy any group in the middle of a turn. So forget() must be called for
// it, and each loop here looks at its list again after a callback.
#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "node/context.h"
#include "node/flushes.h"
#include "node/listeners.h"
#include "node/ticks.h"

namespace quorate::node {

// Rounds: decides when the groups of a node propose their waiting commands.
//
// A round of replication costs the same syncs, frames and wake-ups on every replica whether it
// carries one command or a thousand. If rounds are short, it pays to collect the commands that
// arrive during a round for the next one: all groups of the node wait for its end together, so that
// their next entries share one frame and one sync everywhere. If rounds are long (a distant
// replica, a slow disk), waiting would cost more than it saves, and rounds overlap.
//
//   turn n      groups 1, 2, 5 propose      the round begins, with three members
//   ...         commands for 2 and 7        wait
//   turn n + k  1, 2, 5 have applied        the round ends
//   turn next   2, 7 propose                the next one
//
// A group without a quorum never ends its round: after kWorthWaiting the others continue without
// it.
//
// This is a pure machine: time enters as data.
class Rounds {
 public:
  // A few times the duration of a round with the network and disks of one data center.
  static constexpr Duration kWorthWaiting = Duration::millis(1);

  // A turn of the node begins: proposals that joined until now are on their way.
  void begin_turn(Instant now) {
    now_ = now;
    gathering_ = false;
    just_ended_ = false;
  }
  // True if proposals should wait in this turn. After the end of a round they wait for the next
  // turn, in which all groups can take part.
  [[nodiscard]] bool holds() const {
    return usual_ < kWorthWaiting && (just_ended_ || (!gathering_ && under_way(now_)));
  }
  // The same for the next turn, to be called between two turns.
  [[nodiscard]] bool will_hold(Instant now) const {
    return usual_ < kWorthWaiting && under_way(now);
  }

  // A group proposes in this turn. Returns the number of the round that it joins, or zero if an
  // earlier round is still being measured.
  [[nodiscard]] uint64_t join() {
    if (!gathering_ && under_way(now_)) {
      return 0;
    }
    if (!gathering_) {
      if (members_ > 0) {
        took(now_ - began_);  // given up
      }
      gathering_ = true;
      members_ = 0;
      began_ = now_;
      ++number_;
    }
    ++members_;
    return number_;
  }
  // The member's proposal was applied, or never will be.
  void leave(uint64_t number) {
    if (number == number_ && members_ > 0 && --members_ == 0) {
      took(now_ - began_);
      gathering_ = false;
      just_ended_ = true;
    }
  }

 private:
  [[nodiscard]] bool under_way(Instant now) const {
    return members_ > 0 && now - began_ < kWorthWaiting;
  }
  void took(Duration duration) {
    usual_ = (usual_ * 7 + std::min(duration, kWorthWaiting * 4)) / 8;
  }

  uint64_t number_ = 0;
  size_t members_ = 0;       // that have not left
  bool gathering_ = false;   // the round began in this turn
  bool just_ended_ = false;  // ... or ended in it
  Instant now_;
  Instant began_;
  Duration usual_;  // of recent rounds, smoothed
};

class Group;

class Turns {
 public:
  class Owner {
   public:
    // Called by the loop after schedule(), when it has read the available input.
    virtual void turn() = 0;
    // Sends the frames and begins a flush. True if other nodes wait for any of that.
    virtual bool send_and_flush() = 0;

   protected:
    ~Owner() = default;
  };
  struct Parts {
    Owner& owner;
    Ticks& ticks;
    Listeners& listeners;
    const Flushes& flushes;
    const Status& failure;  // no group works once it is set
  };

  Turns(Context& context, const Parts& parts) : context_(context), parts_(parts) {}
  ~Turns();
  Turns(const Turns&) = delete;
  Turns& operator=(const Turns&) = delete;

  // Asks the loop for a turn, unless one is coming.
  void schedule();
  // The group gets its work() in this turn or, if called after its turn's work, in the next.
  void mark_dirty(Group& group);
  // The same for a group whose state was replaced between two turns; the listeners hear of it.
  void note_restored(Group& group);
  // Removes the group from all lists.
  void forget(Group& group);
  // Handles all dirty groups.
  void advance(bool crowded);

  // True if the group's proposals should wait, to make a larger batch. The group then gets its
  // work() as soon as they need not wait any more.
  [[nodiscard]] bool hold(Group& group);
  // Called whenever a reason to hold may have ended: after a turn, after a flush, with each beat.
  void release_held();
  [[nodiscard]] Rounds& rounds() { return rounds_; }

  // True if the dirty groups, and so many more, are too many for the processor's caches.
  [[nodiscard]] bool is_crowded(size_t more = 0) const {
    return dirty_.size() + more >= context_.options.crowd;
  }

 private:
  void work(size_t begin, size_t end);
  void apply_committed();
  void go_on();

  Context& context_;
  const Parts parts_;
  std::vector<Group*> dirty_;     // get their work() in the next turn
  std::vector<Group*> turning_;   // whose turn it is now; null where destroyed meanwhile
  std::vector<Group*> settling_;  // likewise, of those that have something to settle
  std::vector<Group*> again_;     // likewise, of those that go on at once
  std::vector<Group*> held_;      // their proposals wait for a flush or a round to end
  Rounds rounds_;
  bool is_scheduled_ = false;
  bool crowded_ = false;  // advance() works on a crowd
  env::TimerId hold_timer_ = env::TimerId::kNone;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

// The place of one group in the turns. With it, the parts of a group need not know the group.
class GroupTurn {
 public:
  GroupTurn(Turns& turns, Group& group) : turns_(turns), group_(group) {}
  void mark_dirty() { turns_.mark_dirty(group_); }
  [[nodiscard]] bool hold() { return turns_.hold(group_); }
  [[nodiscard]] Rounds& rounds() { return turns_.rounds(); }

 private:
  Turns& turns_;
  Group& group_;
};

}  // namespace quorate::node
