// SPDX-License-Identifier: Apache-2.0
// Feed: reads the changes of groups for blocked clients, subscribers and tracking.
//
// It reads this node's replica after each applied entry. If there is none, or its history does not
// reach back far enough, it asks the leader, which sends a notice of the next entry. A group that
// nobody follows costs nothing.
//
//   1. A listener gets the changes of a group in the order of their revisions: those of keys,
//      without their values, or those of ChangeLog::messages().
//   2. If changes are lost, it gets on_gap() instead, and then the changes after that moment.
//   3. No callback runs inside a call of the Feed, and each may call it.
#pragma once

#include <map>
#include <memory>
#include <vector>

#include "env/clock.h"
#include "env/timer.h"
#include "kv/api.h"
#include "kv/state.h"
#include "resp/pubsub/alive.h"

namespace quorate::resp {

class Feed final : private state::AppliedListener {
 public:
  class Listener {
   public:
    virtual ~Listener() = default;
    // The keyspace is that of the database (kv::keyspace_of). Views are valid during the call.
    virtual void on_change(GroupId, kv::KeyspaceId, const kv::Change&) = 0;
    virtual void on_gap(GroupId) = 0;
  };

  enum class Content : uint8_t { kKeys, kMessages };

  // All must outlive it.
  Feed(kv::Api& kv, const env::Clock& clock, env::Timer& timer, Content content)
      : kv_(kv), clock_(clock), timer_(timer), only_messages_(content == Content::kMessages) {}
  ~Feed() override;

  // The listener gets every change after the revision. If it has passed that revision already, it
  // gets those changes once more, or on_gap() if they are many.
  void follow(GroupId group, Revision after, Listener& listener);
  // Does nothing if it does not follow. A listener must leave before it is destroyed.
  void leave(GroupId group, Listener& listener);
  // Runs `done` when the listener has got the changes up to the revision; never if it leaves
  // before. Follows from there if it does not follow yet.
  void reach(GroupId group, Revision revision, Listener& listener, UniqueFunction<void()> done);

 private:
  struct Follower {
    Listener* listener = nullptr;  // null: it has left
    Revision after = {};
    bool has_gap = false;
    std::multimap<Revision, UniqueFunction<void()>> goals = {};
  };
  struct Source {
    // Only read() removes one, so callbacks may change the list while it is walked by index.
    std::vector<std::unique_ptr<Follower>> followers;
    bool is_deferred = false;
    bool is_asking = false;  // the leader
    bool is_stale = false;   // the response that is under way may be too old
    Instant rested_at;       // a notice of an entry leads to no question before
    Instant timer_at = Instant::never();
  };

  void on_applied(GroupId group) override;
  [[nodiscard]] Follower* find(GroupId group, const Listener& listener);
  void read(GroupId group);
  void read_soon(GroupId group);
  void read_within(GroupId group, Duration time);
  void read_replica(GroupId group, const kv::State& state, Revision after);
  [[nodiscard]] const kv::History& history_of(const kv::State& state) const {
    return only_messages_ ? state.messages() : state.history();
  }
  void ask_leader(GroupId group, Revision after);
  void skip_lost(GroupId group, Revision after);
  void end_question(GroupId group, bool is_answered);
  void deliver(GroupId group, Revision after, const kv::Trailed& page);
  void report(GroupId group);

  kv::Api& kv_;
  const env::Clock& clock_;
  env::Timer& timer_;
  const bool only_messages_;
  std::map<GroupId, Source> sources_;  // never shrinks
  bool is_listening_ = false;
  Alive lifetime_;
};

}  // namespace quorate::resp
