// SPDX-License-Identifier: Apache-2.0
// CachingProposer: a Proposer that sends linearizable reads of single keys through this node's
// cache, and everything else to the cluster. An API that sends its requests through a
// CachingProposer needs no caching code of its own:
//
//   kv::Api --Get--> CachingProposer --> coherence::NodeCacheApi   from memory, or the group's
//   leader
//           --rest-> CachingProposer --> Proposer                unchanged
//
// A GetMany becomes one read per key. Everything runs on one loop. The Proposer and the
// NodeCacheApi must outlive the CachingProposer.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <utility>

#include "base/limits.h"
#include "base/status.h"
#include "coherence/front.h"
#include "service/cache/region_catalog.h"
#include "state/proposer.h"

namespace quorate::service::cache {

// ReadFanOut: runs the reads of a multi-key call, with only a few in flight at a time.
//
// A small request could need a huge amount of memory, for example by listing the key of an 8 MiB
// value ten thousand times. So no further read starts once the results exceed
// limits::kRequestBytesMax, or once a read has failed.

class ReadFanOut {
 public:
  explicit ReadFanOut(size_t count) : count_(count) {}
  virtual ~ReadFanOut() = default;
  ReadFanOut(const ReadFanOut&) = delete;
  ReadFanOut& operator=(const ReadFanOut&) = delete;

  // Starts reads up to the concurrency limit. Each completed read calls this function again,
  // possibly from inside start(). is_starting_ makes such a nested call return at once.
  void start_more_reads() {
    if (std::exchange(is_starting_, true)) {
      return;
    }
    while (next_ < count_ && in_flight_ < kReadsInFlightMax && failure_.ok()) {
      ++in_flight_;
      start(next_++);
    }
    is_starting_ = false;
    if (in_flight_ == 0) {
      finish(failure_);
    }
  }

 protected:
  // Starts read number `at`. The subclass must call on_read_done() when that read completes.
  virtual void start(size_t at) = 0;
  // Called once, after the last read has completed.
  virtual void finish(const Status& failure) = 0;

  // Records the status and size of one read. Returns false if any read has failed so far, or if the
  // results together exceed the size limit.
  [[nodiscard]] bool add_result(const Status& status, size_t bytes) {
    bytes_ += bytes;
    if (failure_.ok()) {
      if (bytes_ <= limits::kRequestBytesMax) {
        failure_ = status;
      } else {
        failure_ = Status(Code::kTooLarge, "the values exceed the size limit of a request");
      }
    }
    return failure_.ok();
  }
  void on_read_done() {
    --in_flight_;
    start_more_reads();
  }

 private:
  static constexpr size_t kReadsInFlightMax = 16;

  const size_t count_;
  size_t next_ = 0;
  size_t in_flight_ = 0;
  size_t bytes_ = 0;
  bool is_starting_ = false;
  Status failure_ = {};
};

class CachingProposer final : public Proposer {
 public:
  explicit CachingProposer(Proposer& cluster) : cluster_(cluster) {}

  // Sets this node's cache. Without a cache, every read goes to the cluster.
  void set_front(coherence::NodeCacheApi& front) { front_ = &front; }

  void propose(const state::Command& command, Done done) override {
    cluster_.propose(command, std::move(done));
  }
  void query(const state::Query& query, Done done) override;
  void heartbeat(const state::Query& query, Done done) override {
    cluster_.heartbeat(query, std::move(done));
  }
  void add_listener(AppliedListener& listener) override { cluster_.add_listener(listener); }
  void remove_listener(AppliedListener& listener) override { cluster_.remove_listener(listener); }
  [[nodiscard]] state::ObservedGroup observe(GroupId group, ServiceId service) override {
    return cluster_.observe(group, service);
  }
  [[nodiscard]] LocalReadView read_if_leader(GroupId group, ServiceId service) override {
    return cluster_.read_if_leader(group, service);
  }
  [[nodiscard]] uint8_t active_level() const override { return cluster_.active_level(); }
  [[nodiscard]] bool is_clock_skewed() const override { return cluster_.is_clock_skewed(); }
  [[nodiscard]] Duration round_trip() const override { return cluster_.round_trip(); }
  [[nodiscard]] bool has_memory_reserve() const override { return cluster_.has_memory_reserve(); }
  [[nodiscard]] bool is_short_of_memory(ServiceId service) const override {
    return cluster_.is_short_of_memory(service);
  }
  [[nodiscard]] Status memory_shortage_error(ServiceId service) const override {
    return cluster_.memory_shortage_error(service);
  }
  [[nodiscard]] LocalReadView read_local(GroupId group, ServiceId service, ReadMode mode) override {
    return cluster_.read_local(group, service, mode);
  }
  [[nodiscard]] uint32_t groups() const override { return cluster_.groups(); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return cluster_.group_of_slot(slot);
  }

 private:
  Proposer& cluster_;
  coherence::NodeCacheApi* front_ = nullptr;
};

// The result of peek(). That function reads only this node's cache, and may be called on any thread
// of a program that embeds the node. A value that it finds is never stale.

enum class PeekResult : uint8_t {
  kNotCached,  // not cached: ask Caches instead
  kAbsent,     // there is no value
  kFound,
};

// Looks the key up in this node's cache, and sets `value` if it is found. `scratch` is a buffer for
// the request, so that a hit needs no allocation.
[[nodiscard]] PeekResult peek(coherence::NodeCacheApi& front, const Region& region,
                              std::string_view key, std::string& scratch, std::string& value);

}  // namespace quorate::service::cache
