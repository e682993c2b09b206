// SPDX-License-Identifier: Apache-2.0
// ChangeFeed: follows the committed changes of Raft groups, and passes them to the code that wakes
// blocked clients, delivers Pub/Sub messages and sends CLIENT TRACKING invalidations.
//
// When the node reports a change of a group (state::Proposer::observe()), the ChangeFeed reads the
// local replica's change history. If this node has no replica, or the history does not reach back
// far enough, the ChangeFeed queries the leader. A group without listeners costs nothing.
//
// Invariants:
//   1. A listener receives the changes of a group in the order of their revisions. Depending on its
//      FeedKind, a ChangeFeed delivers either key changes (without values) or Pub/Sub messages.
//   2. If changes are lost, the listener gets on_gap(), and then the changes after the gap.
//   3. No callback runs inside a call of the ChangeFeed, and every callback may call the
//      ChangeFeed.
#pragma once

#include <map>
#include <memory>
#include <vector>

#include "base/lifetime.h"
#include "kv/machine/state.h"
#include "resp/client/backend.h"

namespace quorate::resp {

class ChangeFeed final : private state::AppliedListener {
 public:
  class Listener {
   public:
    virtual ~Listener() = default;
    // Receives one change. Redis databases 1 to 15 have keyspace ids of their own
    // (kv::keyspace_of), and their changes arrive under those ids. The string views in the change
    // are only valid during the call.
    virtual void on_change(GroupId, kv::KeyspaceId, const kv::Change&) = 0;
    virtual void on_gap(GroupId) = 0;
    // Called once a second while the group is lost (state::LeaderContact).
    virtual void on_lost(GroupId) = 0;
  };

  enum class FeedKind : uint8_t { kKeys, kMessages };

  ChangeFeed(Backend& backend, FeedKind kind)
      : kv_(backend.kv),
        clock_(backend.clock),
        timer_(backend.timer),
        only_messages_(kind == FeedKind::kMessages) {}
  ~ChangeFeed() override;

  // Subscribes the listener to the group's changes after the revision `after`. A listener that is
  // already past `after` receives those changes again. If there are too many changes to repeat, the
  // listener gets on_gap().
  void follow(GroupId group, Revision after, Listener& listener);
  // A listener must leave all its groups before it is destroyed. Leaving twice is harmless.
  void unfollow(GroupId group, Listener& listener);
  // Calls `done` once the listener has received the group's changes up to `revision`. `done` is not
  // called if the listener leaves the group first. A listener that does not follow the group yet is
  // subscribed to the changes after `revision`.
  void wait_for_revision(GroupId group, Revision revision, Listener& listener,
                         UniqueFunction<void()> done);
  // Fetches the changes up to `revision` from the leader, unless the local replica has them. A
  // follower may hear of a commit only some milliseconds later.
  void expedite(GroupId group, Revision revision);

 private:
  struct FeedCursor {
    Listener* listener = nullptr;  // null after unfollow()
    Revision after = {};
    bool has_gap = false;
    std::multimap<Revision, UniqueFunction<void()>> revision_waiters = {};
  };
  struct GroupFeed {
    // The listeners of this group (not Raft followers). unfollow() only marks an element, and
    // read() removes it later. So a loop by index stays valid even if a callback calls unfollow().
    std::vector<std::unique_ptr<FeedCursor>> cursors;
    bool is_read_scheduled = false;
    bool is_query_in_flight = false;  // a query to the leader is in flight
    bool is_stale = false;            // there may be changes that no query has asked for
    Revision expedited_revision;
  };

  void on_applied(GroupId group, const state::GroupChanges& changes) override;
  [[nodiscard]] FeedCursor* find(GroupId group, const Listener& listener);
  void read(GroupId group);
  void read_soon(GroupId group);
  void read_replica(GroupId group, const kv::State& state, Revision after);
  [[nodiscard]] const kv::ChangeHistory& history_of(const kv::State& state) const {
    if (only_messages_) {
      return state.pubsub_history();
    }
    return state.history();
  }
  void query_leader(GroupId group, Revision after);
  void skip_lost_changes(GroupId group, Revision after);
  void end_query(GroupId group, bool is_answered);
  void deliver(GroupId group, Revision after, const kv::ChangeFeedPage& page);
  void notify_gaps_and_waiters(GroupId group);

  kv::Api& kv_;
  const env::Clock& clock_;
  env::Timer& timer_;
  const bool only_messages_;
  std::map<GroupId, GroupFeed> feeds_;  // never shrinks
  bool is_listening_ = false;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::resp
