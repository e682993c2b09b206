// SPDX-License-Identifier: Apache-2.0
// WatchLoop: runs watches, which stream the changes of groups to clients. All services and
// protocols use it: a service finds the changes (Watch), and a protocol writes the events
// (WatchClient). The loop handles wake-ups, heartbeats, access checks and backpressure.
//
// A watch has a position, called a "place", in each of its groups. A place gets a "turn", in which
// the watch may send that group's changes, when
//
//   - the node reports a change of the service in its group (state::Proposer::observe()),
//   - a client with a full output buffer has read something, or
//   - a time that the watch has requested is reached, for example to query a leader.
//
// A turn without changes is harmless, so a place does not record why it waits. A service that can
// tell which places an entry concerns may "park" the others. New entries then cost them nothing.
//
// The node also reports once a second without a change, which gives a turn to every place that is
// not parked. In the same interval, the loop checks some hundred watches: it verifies their rights,
// sends heartbeats and removes disconnected clients. A "round" is one such pass over all watches.
//
// Invariants:
//   1. The current rights of the client are checked before a change is sent.
//   2. No changes are read for a client whose output buffer is full.
//   3. One poll() sends a bounded amount. The next one continues with the places not yet served.
//   4. A watch ends by stop(), end() or is_disconnected(). Its client gets no events afterwards.
//   5. A heartbeat is sent only while the node hears from the leaders of all groups of the watch.
//      The watch ends if one of them is lost.
//
// Everything runs on the loop of the Proposer, which must outlive this object.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/caller.h"
#include "base/status.h"
#include "state/proposer.h"
#include "verb/polled.h"

namespace quorate::verb {

// WatchClient: the connection to a watching client, implemented by each protocol. Each service
// extends this interface with functions that send its events.
class WatchClient {
 public:
  // is_writable() returns false while the client's connection has this many unsent bytes.
  static constexpr size_t kUnsentBytesMax = 256 * 1024;

  virtual ~WatchClient() = default;
  [[nodiscard]] virtual bool is_disconnected() const = 0;
  [[nodiscard]] virtual bool is_writable() const = 0;
  // Arranges for `wake` to be called once, when the connection has room for more output. Returns
  // false if no such notification is possible, for example if the whole server is short of memory.
  // The WatchLoop then retries after a pause.
  [[nodiscard]] virtual bool notify_when_writable(UniqueFunction<void()> /*wake*/) { return false; }
  // Returns the current identity of the client. A null Caller has all rights.
  [[nodiscard]] virtual Result<const Caller*> caller() {
    return static_cast<const Caller*>(nullptr);
  }
  // Returns true while a large event is only partly written to the connection. The unwritten rest
  // is the backlog. The watch delivers no further changes until the backlog is sent.
  [[nodiscard]] virtual bool has_backlog() const { return false; }
  // Sends at most `bytes_max` bytes of the backlog, and returns how many it has sent.
  virtual size_t send_backlog(size_t /*bytes_max*/, Instant /*now*/) { return 0; }
  virtual void on_heartbeat() {}
  virtual void on_end(const Status& status) = 0;
};

using ChangedNames = std::set<std::string, std::less<>>;

// Watch: the service's side of a watch. It keeps a position in each watched group. The argument
// `group_index` of its methods is the index of that group in `groups`.
class Watch : public std::enable_shared_from_this<Watch> {
 public:
  Watch(const std::vector<GroupId>& groups, std::shared_ptr<WatchClient> client);
  virtual ~Watch() = default;

  [[nodiscard]] virtual Status permit(const Caller* caller) const = 0;
  // Returns true if the group may have changes that the client has not received. `view.machine` is
  // null if this node cannot read a replica of the group.
  [[nodiscard]] virtual bool has_changes(size_t group_index, const LocalReadView& view) const = 0;
  // Sends some of the group's changes to the client, or asks the leader for them. Returns the time
  // for the next call, or Instant::never() to wait for an event such as a new log entry.
  [[nodiscard]] virtual Instant advance(size_t group_index, const LocalReadView& view,
                                        Instant now) = 0;
  // Called when the group has changed, before the loop's ChangeScanner. If it returns true, the
  // group's entries give this watch no turns until the service calls WatchLoop::resume().
  [[nodiscard]] virtual bool try_park(size_t /*group_index*/, const LocalReadView&) {
    return false;
  }
  // Returns false if the changes of the objects with these names (ChangeTag::name) cannot concern
  // the watch.
  [[nodiscard]] virtual bool is_affected_by(const ChangedNames&) const { return true; }
  // Called once in each round, before a heartbeat.
  virtual void on_check() {}

 protected:
  // Returns true if the group may have changed since the last set_stale(group_index, false).
  [[nodiscard]] bool is_stale(size_t group_index) const { return schedules_[group_index].is_stale; }
  void set_stale(size_t group_index, bool is_stale) { schedules_[group_index].is_stale = is_stale; }

 private:
  friend class WatchLoop;
  enum class Phase : uint8_t { kStarting, kRunning, kEnded };
  struct Schedule {
    GroupId group = {};
    bool is_ready = false;  // true while this group of the watch is queued in WatchLoop::ready_
    bool is_subscribed = false;  // true while it is in WatchLoop::subscribers_
    bool is_stale = true;
    // The earliest time for which a call of advance() is planned.
    Instant next_advance_at = Instant::never();
  };

  const std::shared_ptr<WatchClient> client_;
  std::vector<Schedule> schedules_;
  uint64_t id_ = 0;
  Phase phase_ = Phase::kStarting;
  // notify_when_writable() was called, and its callback has not run yet.
  bool awaits_writable_ = false;
  bool is_heartbeat_due_ = false;
};

class WatchLoop final : public Polled, private AppliedListener {
 public:
  // Called when the node has reported on a group. It must resume the parked watches that need it.
  using ChangeScanner = UniqueFunction<void(GroupId, const LocalReadView&, bool has_changed)>;

  // Clients may rely on `heartbeat_interval`, which must be a multiple of a second. If it is zero,
  // they get a heartbeat in each round, and so less often if there are thousands of watches.
  WatchLoop(Proposer& proposer, ServiceId service, Duration heartbeat_interval,
            ChangeScanner scanner = nullptr);
  ~WatchLoop() override;
  WatchLoop(const WatchLoop&) = delete;
  WatchLoop& operator=(const WatchLoop&) = delete;

  // Takes ownership of the watch: the caller must not keep a shared_ptr to it. Returns its id,
  // which is never 0. Nothing is sent until begin().
  uint64_t add(std::shared_ptr<Watch> watch);
  // Starts the watch. From now on, it is asked for changes and its client gets heartbeats.
  void begin(Watch& watch);
  // Makes the next poll() check one of the watch's groups for changes. `group_index` is the index
  // of that group within the watch.
  void resume(Watch& watch, size_t group_index);
  // Checks the client's access rights again. If they are gone, ends the watch and returns false.
  // Call this before sending changes fetched from another node, as rights may change meanwhile.
  [[nodiscard]] bool may_send(Watch& watch);
  // Counts bytes that a watch has sent against the limit of this poll.
  void charge(size_t bytes);
  // Ends the watch and passes the status to the client.
  void end(Watch& watch, const Status& status);
  void stop(uint64_t id);

  void poll(Instant now) override;
  [[nodiscard]] Instant next_poll() const override;
  void set_wake_callback(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }

  // Returns an error if the limit on watches is reached, or if one of the groups is lost.
  [[nodiscard]] Status check_admission(const std::vector<GroupId>& groups);
  [[nodiscard]] bool empty() const { return watches_.empty(); }

 private:
  // Identifies a watch and one of the groups that it watches. When a watch ends, its keys are
  // removed lazily: the WatchLoop drops each one when it next comes across it.
  struct WatchGroupKey {
    std::weak_ptr<Watch> watch;
    size_t group_index = 0;
  };
  // The node's reports on a group since the last poll.
  struct GroupReport {
    bool has_changed = false;
    bool affects_all = false;
    bool is_periodic = false;
    ChangedNames names = {};
  };

  void on_applied(GroupId group, const state::GroupChanges& changes) override;
  void resume_subscribers(GroupId group, const GroupReport& report);
  void end_watches_of(GroupId group);
  void send_heartbeat(Watch& watch);
  void begin_round();
  void check_next_batch();
  void resume_all(Watch& watch);
  void resume_at(Watch& watch, size_t group_index, Instant when);
  void poll_group(Watch& watch, size_t group_index);
  void await_writable(Watch& watch, size_t group_index);
  [[nodiscard]] const state::ObservedGroup& observe(GroupId group);
  void wake();

  Proposer& proposer_;
  const ServiceId service_;
  const Duration heartbeat_interval_;
  ChangeScanner scanner_;
  UniqueFunction<void()> wake_;
  std::map<uint64_t, std::shared_ptr<Watch>> watches_;
  std::map<GroupId, std::vector<WatchGroupKey>> subscribers_;
  std::map<GroupId, size_t> watch_counts_;
  std::map<GroupId, GroupReport> reported_groups_;
  std::deque<WatchGroupKey> ready_;
  std::multimap<Instant, WatchGroupKey> timers_;
  std::map<GroupId, state::ObservedGroup> observed_groups_;  // cached during one poll
  // The most recently assigned watch id. It is zero until the first watch, at which this object
  // starts to listen for applied log entries.
  uint64_t last_id_ = 0;
  size_t bytes_left_ = 0;  // the number of bytes that the current poll may still send
  Instant now_ = {};       // the time of the last poll

  // The next periodic check and heartbeat. Both are Instant::never() while there are no watches.
  Instant check_at_ = Instant::never();
  Instant heartbeat_at_ = Instant::never();
  struct Round {
    uint64_t next_id = 1;
    uint64_t last_id = 0;
    size_t watches_per_check = 0;
    bool sends_heartbeats = false;
  };
  Round round_;
};

}  // namespace quorate::verb
