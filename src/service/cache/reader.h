// SPDX-License-Identifier: Apache-2.0
// Reader: the cluster as a Proposer whose linearizable reads of single keys go through the memory
// of this node. Every api and protocol that is built on it reads through the cache, and needs to
// know nothing about it:
//
//   kv::Api --Get--> Reader --> coherence::Front      from memory, or the group's leader
//           --rest-> Reader --> Proposer          as without it
//
// A GetMany is as many single reads. All on one loop; both parts must outlive it.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <utility>

#include "base/limits.h"
#include "base/status.h"
#include "coherence/front.h"
#include "service/cache/regions.h"
#include "state/proposer.h"

namespace quorate::service::cache {

// ManyReads: the reads of a call on many keys, of which only a few are under way at a time.
//
// A value may have 8 MiB, and a short call may name a large one ten thousand times. So the reads
// stop as soon as their answers have more bytes than one response may have, or one has failed.

class ManyReads {
 public:
  explicit ManyReads(size_t count) : count_(count) {}
  virtual ~ManyReads() = default;
  ManyReads(const ManyReads&) = delete;
  ManyReads& operator=(const ManyReads&) = delete;

  // Starts as many reads as may be under way. Some end before start() returns.
  void go_on() {
    if (std::exchange(is_starting_, true)) {
      return;
    }
    while (next_ < count_ && under_way_ < kTogether && failure_.ok()) {
      ++under_way_;
      start(next_++);
    }
    is_starting_ = false;
    if (under_way_ == 0) {
      finish(failure_);
    }
  }

 protected:
  // Its end must be reported by ended().
  virtual void start(size_t at) = 0;
  // Nothing happens after this.
  virtual void finish(const Status& failure) = 0;

  // Returns whether there is room for the answer.
  [[nodiscard]] bool add_result(const Status& status, size_t bytes) {
    bytes_ += bytes;
    if (failure_.ok()) {
      failure_ = bytes_ <= limits::kRequestBytesMax
                     ? status
                     : Status(Code::kTooLarge, "the values are over the limit of a request");
    }
    return failure_.ok();
  }
  void ended() {
    --under_way_;
    go_on();
  }

 private:
  static constexpr size_t kTogether = 16;

  const size_t count_;
  size_t next_ = 0;
  size_t under_way_ = 0;
  size_t bytes_ = 0;
  bool is_starting_ = false;
  Status failure_ = {};
};

class Reader final : public Proposer {
 public:
  explicit Reader(Proposer& cluster) : cluster_(cluster) {}

  // Without one, every read goes to the cluster.
  void set_front(coherence::Front& front) { front_ = &front; }

  void propose(const state::Command& command, Done done) override {
    cluster_.propose(command, std::move(done));
  }
  void query(const state::Query& query, Done done) override;
  void heartbeat(const state::Query& beat, Done done) override {
    cluster_.heartbeat(beat, std::move(done));
  }
  void add_listener(AppliedListener& listener) override { cluster_.add_listener(listener); }
  void remove_listener(AppliedListener& listener) override { cluster_.remove_listener(listener); }
  [[nodiscard]] LocalRead read_if_leader(GroupId group, ServiceId service) override {
    return cluster_.read_if_leader(group, service);
  }
  [[nodiscard]] Duration round_trip() const override { return cluster_.round_trip(); }
  [[nodiscard]] bool is_short_of_memory(ServiceId service) const override {
    return cluster_.is_short_of_memory(service);
  }
  [[nodiscard]] LocalRead read_here(GroupId group, ServiceId service, ReadMode mode) override {
    return cluster_.read_here(group, service, mode);
  }
  [[nodiscard]] uint32_t groups() const override { return cluster_.groups(); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return cluster_.group_of_slot(slot);
  }

 private:
  Proposer& cluster_;
  coherence::Front* front_ = nullptr;
};

// Peek: a read of a region that only looks into the memory of this node, on any thread of a program
// that embeds the node. What it finds is the newest value, as every answer of Caches.

enum class Peeked : uint8_t {
  kNothing,  // the memory does not tell: Caches has to be asked
  kAbsent,   // there is no value
  kFound,
};

// `scratch` is room for the request, so that a hit need not allocate any.
[[nodiscard]] Peeked peek(coherence::Front& front, const Region& region, std::string_view key,
                          std::string& scratch, std::string& value);

}  // namespace quorate::service::cache
