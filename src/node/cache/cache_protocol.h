// SPDX-License-Identifier: Apache-2.0
// CacheProtocol: this node's part in the cache protocol (docs/internals/cache.md). It drives two
// state machines that do no I/O, the CacheHolder and the CacheHome. The CacheHolder stores the
// responses that this node has cached ("lines"). The CacheHome tracks, for the groups that this
// node leads, which other nodes have cached what.
//
//   read() --> Holder --hit--> done
//                |--stale line--> wait for the write --> this node's replica --> done
//                |
//               miss --> fetch: a query to the leader --> ReadPath::serve() --> make_fill_header()
//                                                              |
//   done <-- Holder <------------- Fill header + response <----+
//
// A group's leader asks its CacheHome to invalidate cached copies before it proposes a write
// (cache_gate.h).
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/ids.h"
#include "base/lifetime.h"
#include "base/time.h"
#include "coherence/front.h"
#include "coherence/holder.h"
#include "coherence/home.h"
#include "coherence/lines.h"
#include "coherence/messages.h"
#include "state/proposer.h"

namespace quorate::node {

// The interface through which CacheProtocol calls its node. NodeCache and tests implement it.
class CacheProtocolHost : public coherence::LeadershipCheck {
 public:
  virtual void send(NodeId peer, const coherence::Message& message) = 0;
  // Sends a cacheable read to the group's leader. The response starts with a header
  // (coherence::FillHeader) that says whether, and for how long, it may be cached.
  virtual void fetch(const state::Query& query, state::Done done) = 0;
  virtual void report_change(GroupId group, const state::ChangeTag& tag) = 0;
  // A log entry may be held back until cached copies of its keys are invalidated (cache_gate.h).
  // This function retries such entries of the group.
  virtual void retry_blocked_writes(GroupId group) = 0;
  // See RequestDispatcher::refuses_clients().
  [[nodiscard]] virtual bool refuses_clients() const { return false; }
  [[nodiscard]] virtual bool is_leader_of(GroupId group) const = 0;
  // Returns the applied index of this node's replica, or nothing if it has no usable replica.
  [[nodiscard]] virtual std::optional<Index> applied_index(GroupId group) const = 0;
  // Runs a cacheable query on that replica. Returns nothing if that is not possible now, as in the
  // middle of a log entry. REQUIRES: applied_index() has a value.
  [[nodiscard]] virtual std::optional<coherence::CacheHolder::ReplicaResponse> read_replica(
      const state::Query& query) const = 0;
  [[nodiscard]] virtual Instant now() const = 0;
};

class CacheProtocol final : public coherence::NodeCacheApi {
 public:
  struct Settings {
    NodeId self;
    Duration lease;
    Duration heartbeat_interval;
    uint64_t incarnation;
    bool is_enabled;  // if false, this node caches nothing and lets no other node cache its
                      // responses
    // The lock that protects the cache if other threads call try_read_cached(); otherwise null. A
    // node normally does not cache data of the groups that it leads, because it can read their
    // state machines. Other threads must not read a state machine. So if this lock is set, the node
    // also caches data of the groups that it leads.
    coherence::CacheMutex* mutex = nullptr;
  };

  CacheProtocol(CacheProtocolHost& host, state::Proposer& proposer, const Settings& settings);
  CacheProtocol(const CacheProtocol&) = delete;
  CacheProtocol& operator=(const CacheProtocol&) = delete;

  // ---- coherence::NodeCacheApi ------------------------------------------------------------------
  void read(const coherence::CacheableRead& read, state::Done done) override;
  [[nodiscard]] bool try_read_cached(const coherence::CacheableRead& read,
                                     std::string& answer) override;
  [[nodiscard]] const std::vector<std::shared_ptr<state::WriteBuffer>>& write_buffers()
      const override {
    return write_buffers_;
  }
  void set_write_buffer_delegate(state::WriteBuffer::Delegate* delegate) override;
  void report_change(GroupId group, const state::ChangeTag& tag) override {
    host_.report_change(group, tag);
  }
  void count_lost_writes(uint64_t count) override { lost_writes_ += count; }
  void count_leader_read(uint32_t region, bool has_found_key) override;
  void set_region(uint32_t region, const coherence::RegionOptions& options) override {
    const coherence::CacheLockGuard lock(settings_.mutex);
    holder_.set_region(region, options);
  }
  [[nodiscard]] bool is_cached(coherence::LineId line) const override {
    const coherence::CacheLockGuard lock(settings_.mutex);
    return holder_.is_cached(line, host_.now());
  }
  [[nodiscard]] coherence::NodeCacheStats stats() const override;
  [[nodiscard]] coherence::CacheTotals totals() const override;

  // ---- for the node -----------------------------------------------------------------------------
  [[nodiscard]] bool is_enabled() const { return settings_.is_enabled; }
  [[nodiscard]] Duration lease() const { return settings_.lease; }
  [[nodiscard]] coherence::CacheHome& home() { return home_; }
  // True if `reader` may cache responses of groups that this node leads.
  [[nodiscard]] bool may_cache(NodeId reader) const {
    return settings_.is_enabled && (reader != settings_.self || settings_.mutex != nullptr);
  }
  // Records that the node `reader` will cache a response, and returns how long it may keep the
  // response. REQUIRES: the response was read from committed state, this node leads the group under
  // a valid lease, and the group's writes invalidate cached copies (CacheHome::is_tracking()).
  [[nodiscard]] coherence::FillHeader make_fill_header(GroupId group,
                                                       const coherence::CacheableResponse& answer,
                                                       NodeId reader,
                                                       coherence::CacheHome::ValueKind kind);
  // Tells the nodes with stale lines of the group which writes are included in its state at
  // `applied`. Returns true if there are such nodes. REQUIRES: CacheHome::is_tracking().
  [[nodiscard]] bool send_notifications(GroupId group, Index applied);
  // Retries the reads that wait for this node's replica of the group.
  void resume_refreshes(GroupId group);
  // Wraps `done` for a read that is forwarded to another leader. The wrapper marks the response as
  // not cacheable: that leader does not know which node asked, and so could not invalidate that
  // node's cached copy.
  [[nodiscard]] static state::Done mark_uncacheable(state::Done done);
  // Returns false if the message cannot be decoded.
  [[nodiscard]] bool on_message(NodeId from, std::string_view bytes);
  void add_write_buffer(std::shared_ptr<state::WriteBuffer> buffer);
  // Retries the reads of stale lines. Called on every tick, because their waits also end with time.
  void retry_waiting();
  [[nodiscard]] bool has_waiting() const { return !refreshes_.empty(); }
  // Renews this node's cache leases with the leaders from which it has cached responses. Called
  // once per heartbeat interval.
  void renew_leases();
  // Sends the cache invalidations that home_ has queued.
  void send_invalidations();

 private:
  // A caller that waits for a response, with everything needed to retry its read.
  struct WaitingReader {
    coherence::CacheableRead read;
    std::string body;
    Instant deadline;
    state::Done done;

    [[nodiscard]] state::Query query() const;
    [[nodiscard]] coherence::CacheHolder::LineQuery line() const {
      return {read.query.group, read.line, read.region, body};
    }
  };
  // A reader of a stale line.
  struct WaitingRefresh {
    coherence::CacheHolder::ReaderId reader = 0;
    coherence::CacheHolder::RefreshPoint point;
    Instant fetch_fallback_at;  // when the reader stops waiting, and asks the leader
  };

  // True if reads bypass the cache: caching is off, this node leads the group and can read its
  // state machine directly, or the read must be refused.
  [[nodiscard]] bool bypasses_cache(GroupId group) const {
    return !settings_.is_enabled || (settings_.mutex == nullptr && host_.is_leader_of(group)) ||
           host_.refuses_clients();
  }
  // Wraps the callback of a read that bypasses the cache, so that the statistics include the read.
  [[nodiscard]] state::Done with_counting(uint32_t region, state::Done done);
  void handle_message(NodeId from, const coherence::Message& message);
  void send(NodeId to, const coherence::Message& message);
  // Serves the reader from this node's replica, queues it in refreshes_, or asks the leader.
  void refresh(const WaitingRefresh& waiting);
  void on_miss(coherence::CacheHolder::ReaderId id);
  void fetch_from_leader(coherence::CacheHolder::ReaderId id);
  void on_fetched(coherence::CacheHolder::RequestId request, const Status& status,
                  std::string_view answer, const state::AnswerOrigin& origin);

  CacheProtocolHost& host_;
  state::Proposer& proposer_;
  const Settings settings_;
  coherence::CacheHolder holder_;
  coherence::CacheHome home_;
  std::vector<std::shared_ptr<state::WriteBuffer>> write_buffers_;
  state::WriteBuffer::Delegate* write_buffer_delegate_ = nullptr;
  uint64_t lost_writes_ = 0;
  std::unordered_map<coherence::CacheHolder::ReaderId, WaitingReader> readers_;
  std::map<GroupId, std::vector<WaitingRefresh>> refreshes_;  // no vector is empty
  coherence::CacheHolder::ReaderId next_reader_ = 1;
  uint64_t invalidation_ack_count_ = 0;
  uint64_t refresh_count_ = 0;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
