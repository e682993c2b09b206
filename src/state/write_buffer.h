// SPDX-License-Identifier: Apache-2.0
// WriteBuffer: the writes of a volatile group that have not reached the backing stores of their
// keyspaces, and the keys that readers wait for (docs/internals/cache.md).
//
// The volatile machine adds to the buffer (kv/machine/backed_keys.h), and the leader's worker
// empties it (service/cache/backing_worker.h). The buffer outlives the machine, so that a former
// leader can still save its writes.
//
//   add() --> pending --begin_batch()--> saving --end_save()--> gone, or pending after a failure
//
// A batch begins only after the previous one has ended, so the saves of a key keep their order.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"

namespace quorate::state {

// The part of a WriteBuffer that belongs to one keyspace.
class Backlog {
 public:
  // A backlog accepts no writes beyond these limits, and is saved at once from half of them.
  static constexpr size_t kWritesMax = 100'000;
  static constexpr size_t kBytesMax = 32 * 1024 * 1024;

  struct Write {
    bool is_removal = false;
    std::string value = {};
    Stamp expires = Stamp::never();
  };
  using Writes = std::map<std::string, Write, std::less<>>;
  struct Load {
    std::string key;
    uint64_t marker_revision = 0;
  };

  // `index` and `at` are those of the write's entry.
  void add(std::string_view key, Write write, Index index, Stamp at);
  // REQUIRES: saving() is empty.
  void begin_batch();
  // REQUIRES: saving() has the key.
  void end_save(const std::string& key, bool is_saved);

  // Returns the newest unsaved write of the key, or null.
  [[nodiscard]] const Write* find(std::string_view key) const;
  // True if all writes of the entries up to `index` have been saved.
  [[nodiscard]] bool is_saved(Index index) const {
    return (pending_.empty() || index < pending_from_) && (saving_.empty() || index < saving_from_);
  }
  [[nodiscard]] const Writes& saving() const { return saving_; }
  // The time of the oldest pending write.
  [[nodiscard]] Stamp pending_since() const { return pending_since_; }
  [[nodiscard]] size_t size() const { return pending_.size() + saving_.size(); }
  [[nodiscard]] size_t bytes() const { return bytes_; }
  [[nodiscard]] bool is_full() const { return size() >= kWritesMax || bytes_ >= kBytesMax; }
  [[nodiscard]] bool is_half_full() const {
    return size() >= kWritesMax / 2 || bytes_ >= kBytesMax / 2;
  }

  // The machine sets these fields.
  std::vector<Load> loads;
  bool is_delayed = false;  // the keyspace has a write-back delay, and is not being removed
  bool is_dropped = false;  // the keyspace is gone, so its writes must be discarded

  // The worker sets these.
  bool is_busy = false;  // saves are in flight
  Status failure;        // of a recent save
  uint64_t failure_count = 0;
  uint64_t polls_without_settings = 0;
  Instant retry_at;

 private:
  [[nodiscard]] static size_t bytes_of(const Writes::value_type& entry);

  Writes pending_;
  Writes saving_;
  Index pending_from_;  // the entry of the oldest write in each map
  Index saving_from_;
  Stamp pending_since_;
  size_t bytes_ = 0;
};

struct WriteBuffer {
  // The machine calls these functions in the middle of a command.
  class Delegate {
   public:
    virtual void on_work(bool is_urgent) = 0;
    // Returns an error if it is known that a write could not be saved in time.
    [[nodiscard]] virtual Status check_backing(uint32_t keyspace, bool is_delayed) = 0;

   protected:
    ~Delegate() = default;
  };

  // Returns an error if some writes are known to be impossible to save now.
  [[nodiscard]] Status save_error() const;
  [[nodiscard]] size_t unsaved_count() const;
  [[nodiscard]] size_t bytes() const;

  GroupId group;
  Index first_index;  // the entries of earlier leaders have smaller indexes
  // Larger than the token of any earlier leader. It is set before the machine serves a request.
  uint64_t fencing_token = 0;
  bool is_draining = false;  // a leadership transfer waits until the buffer is empty
  bool is_orphaned = false;  // the machine is gone
  std::map<uint32_t, Backlog> backlogs = {};  // by keyspace
  Delegate* delegate = nullptr;
};

// True if a node's buffers together exceed the limits of one Backlog. A stop may not have the time
// to save that much, so the node saves it at once.
[[nodiscard]] bool is_too_much_for_a_stop(const std::vector<std::shared_ptr<WriteBuffer>>& buffers);

}  // namespace quorate::state
