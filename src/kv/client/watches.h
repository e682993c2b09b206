// SPDX-License-Identifier: Apache-2.0
// Watches: delivers changes of keys to the clients that watch them, and tracks each client's
// progress.
//
// A watch covers every Raft group that may hold keys with its prefix. For each group it has a
// position: the revision up to which all changes were delivered. Changes are read from the history
// of the local replica, which only has committed changes. If this node has no replica, or the
// history does not reach back far enough, they are fetched from the group's leader. So a watch
// survives a leader change, and can resume on another node from the same positions.
//
// Invariants:
//   1. The changes of one group are delivered exactly once, in revision order.
//   2. A position never decreases, and never passes the last revision examined.
//   3. A page of changes is small or has a single change, so a slow or lagging reader never gets
//      more than it can buffer.
//   4. A watch ends when its keyspace is dropped. Its cursors are not valid for a new keyspace
//      with the same name.
//   5. A watch that is parked in a group has no change there up to GroupScan::scanned_through.
//
// A watch that has caught up is parked. One scan of each new change finds the parked watches with a
// matching prefix, so the cost of a write does not depend on the others. Without a local replica,
// the scan reads the changed keys from the leader.
//
// A WatchLoop (verb/watch_loop.h) schedules the deliveries. The code that owns this object must
// poll loop().
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/lifetime.h"
#include "kv/client/api.h"
#include "verb/watch_loop.h"

namespace quorate::kv {

class Watches {
 public:
  struct GroupRevision {
    GroupId group = {};
    Revision delivered_through = {};
    bool operator==(const GroupRevision&) const = default;
  };
  using Positions = std::vector<GroupRevision>;
  struct WatchSpec {
    KeyspaceId keyspace = {};
    std::string prefix = {};
    Positions resume_positions = {};  // where to resume in each group; empty: start now
  };

  // Receives the events of one watch. on_end() may get these errors: precondition_failed (the
  // history no longer reaches back far enough), not_found (the keyspace was dropped), and
  // invalid_argument (the cursor belongs to another watch). It may also get a permission error, or
  // a network or I/O error that occurred while the watch was starting, or unavailable if this
  // node has lost contact with a group.
  class Sink : public WatchClient {
   public:
    // The watch is established: every change after the cursor will be delivered.
    virtual void on_start() = 0;
    // Delivers one change. cursor() has already advanced, so a watch that resumes from that cursor
    // does not receive this change again. The views in `change` are only valid during the call.
    virtual void on_change(GroupId group, const Change& change) = 0;
    // Called after each page of changes, with the number that matched the watch. The cursor has
    // advanced to the end of the page, even if that number is 0. Pages without a match may be
    // reported as late as the next heartbeat.
    virtual void on_page(size_t /*changes*/) {}

    [[nodiscard]] const Positions& positions() const { return positions_; }
    // Returns the positions as text, as pairs of group and revision: "1:204,2:77". Outside the
    // default keyspace, the keyspace's number comes first: "7/1:204,2:77".
    [[nodiscard]] std::string cursor() const;

   private:
    friend class Watches;
    KeyspaceId keyspace_ = {};
    Positions positions_;
  };

  // See WatchLoop for `heartbeat_interval`.
  explicit Watches(Api& api, Duration heartbeat_interval = {});

  // Checks a client's request: the prefix, the rights, the number of watches and the cursor. A
  // cursor has one revision per Raft group. If all keys with the prefix live in one group, the
  // cursor may also be a plain revision number.
  [[nodiscard]] Result<WatchSpec> validate_request(const Caller* caller, KeyspaceId keyspace,
                                                   std::string_view prefix,
                                                   std::optional<std::string_view> cursor);
  // Starts the watch and returns its id. The sink may be called before this returns.
  uint64_t start(WatchSpec spec, std::shared_ptr<Sink> sink);
  [[nodiscard]] WatchLoop& loop() { return loop_; }

 private:
  class PrefixWatch;
  struct GroupScan {
    // The values are a watch and the index of the group within that watch.
    using ParkedWatches =
        std::multimap<std::pair<KeyspaceId, std::string_view>, std::pair<PrefixWatch*, size_t>>;

    void scan_replica(const State& state);
    void wake_for(KeyspaceId keyspace, const Change& change);
    void wake_matching(KeyspaceId keyspace, std::string_view key);
    void wake_one_per_keyspace();
    void wake_all();

    ParkedWatches parked;  // by keyspace and prefix
    Revision scanned_through;
    bool is_stale = false;  // the group may have changes after `scanned_through`
    bool is_query_in_flight = false;
  };

  void scan(GroupId group, const LocalReadView& view, bool has_changed);
  void scan_leader(GroupId group);

  Api& api_;
  std::map<GroupId, GroupScan> scans_;  // outlives the watches in loop_
  WatchLoop loop_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::kv
