// SPDX-License-Identifier: Apache-2.0
// HomeStore: holds the cache values that are not written to the Raft log. They live in the memory
// of their group's leader (the "home"), and are lost when that node stops leading. The new leader
// treats their keys as not cached:
//
//   region without backing     a lost value is a miss
//   backed by another store    a lost value is loaded again; a write that was not saved yet is gone
//
//           put                 take_unsaved()              on_save_result()
//   unknown ---> value, dirty ------------------> saving ------------> value, clean ---> evicted
//
// Dirty values are never evicted. Writes with an idempotency key are remembered for a few minutes,
// so that a retry is not applied twice. The class has no clock: the caller passes in the time.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "coherence/lines.h"
#include "coherence/region.h"
#include "coherence/state.h"
#include "coherence/stats.h"
#include "state/batch.h"

namespace quorate::coherence {

// HomeRequest: a request to read or write a cache value that is not in the Raft log. The leader of
// the key's group serves it from its HomeStore. The format is in docs/formats/cache.md.
//
// A claim is a short lock on a key: only its owner may read or write the key in the backing store.
// Each write and each claim gets a number that is larger than all earlier ones in its group, even
// across leader changes, and so serves as a fencing token.

// Each write and each key lock (claim) gets a fencing number. These numbers have the leader's Raft
// term in their upper bits, and a counter in the lower kVersionCounterBits. At 50,000 writes per
// second, the counter is large enough for a term of eight months.
inline constexpr int kVersionCounterBits = 40;
[[nodiscard]] constexpr uint64_t first_version_of(Term term) {
  return term.value() << kVersionCounterBits;
}
[[nodiscard]] constexpr Term term_of_version(uint64_t version) {
  return Term(version >> kVersionCounterBits);
}

// Identifies a client's write, so that the group's leader applies it only once.
struct WriteId {
  state::IdempotencyKey key = {};  // the call's idempotency key; if unset, retries are not detected
  uint64_t fingerprint = 0;        // hash of the call; detects a key reused for another request
  uint64_t item = 0;               // the position of the write in a batch
  // In a retry, an upper bound on the time since the first attempt; otherwise zero. The leader uses
  // it to tell whether it would still remember that attempt.
  Duration age = {};

  bool operator==(const WriteId&) const = default;
  // Ignores `age`, so that a retry and its first attempt are the same key in a map.
  bool operator<(const WriteId& other) const {
    return std::tie(key, fingerprint, item) < std::tie(other.key, other.fingerprint, other.item);
  }
};

struct HomeRequest {
  enum class Verb : uint8_t {
    kGet = 0,
    kPut = 1,
    kRemove = 2,
    kClaim = 3,         // locks (claims) the key, unless it has a value
    kForceClaim = 4,    // claims the key even if it has a value, which is hidden meanwhile
    kRemovePrefix = 5,  // removes all keys that begin with `key`
    kLoad = 6,          // a claim by a client that will fetch the missing value itself
    kRestore = 7,       // ends a claim, and restores the value that kForceClaim set aside
    kDrain = 8,         // like kRemovePrefix, but also waits for or discards unsaved values
  };
  // The condition of a write. If it does not hold, nothing changes.
  enum class Condition : uint8_t { kNone = 0, kAbsent = 1, kVersion = 2 };

  Verb verb = Verb::kGet;
  uint32_t region = 0;
  std::string_view key = {};
  std::string_view value = {};
  Duration ttl = {};  // zero: no expiry. For a claim: its duration
  Condition condition = Condition::kNone;
  uint64_t expected_version = 0;  // with Condition::kVersion, the key's expected fencing number
  bool wait_if_claimed = false;   // if the key is claimed, wait instead of failing
  // The name of the region, if the region uses write-back. A non-empty name marks the value as
  // dirty, so that the leader saves it to the backing store later. Empty for all other writes.
  std::string_view write_back_region = {};
  RegionOptions region_options = {};
  // Identifies the write. If the leader has already applied it, the response is kDuplicate, and
  // nothing changes.
  WriteId write_id = {};
  uint64_t epoch = 0;  // id of the region settings that the sender used (see RegionEpoch)
  bool operator==(const HomeRequest&) const = default;

  [[nodiscard]] bool is_write() const { return verb != Verb::kGet; }
  [[nodiscard]] bool is_dirty() const { return !write_back_region.empty(); }
  [[nodiscard]] bool is_prefix_removal() const {
    return verb == Verb::kRemovePrefix || verb == Verb::kDrain;
  }
  [[nodiscard]] bool is_claim() const {
    return verb == Verb::kClaim || verb == Verb::kForceClaim || verb == Verb::kLoad;
  }
};

struct HomeAnswer {
  // The state of the key after the request, as far as the group's leader knows.
  enum class KeyState : uint8_t {
    kUnknown = 0,  // not cached; the backing store may have a value
    kAbsent = 1,   // there is no value anywhere
    kValue = 2,
    kClaimed = 3,
    kDuplicate = 4,  // a retry; the other fields repeat the first response
  };
  KeyState state = KeyState::kUnknown;
  bool succeeded = false;      // the condition held, or the claim was granted
  uint64_t version = 0;        // the number of the key's value or claim, used as its version
  uint64_t removed_count = 0;  // the number of removed values
  Stamp expires_at = Stamp::never();
  std::string_view value = {};
  bool operator==(const HomeAnswer&) const = default;
};

void encode(const HomeRequest& request, std::string& out);
void encode(const HomeAnswer& answer, std::string& out);
// The string views in the decoded structs point into `bytes`.
[[nodiscard]] Result<HomeRequest> decode_home_request(std::string_view bytes);
[[nodiscard]] Result<HomeAnswer> decode_home_answer(std::string_view bytes);

// Returns the id under which nodes cache the value of a key.
[[nodiscard]] LineId line_of_key(uint32_t region, std::string_view key);

class HomeStore {
 public:
  // A write that has not reached the backing store yet.
  struct DirtyValue {
    GroupId group;
    uint32_t region = 0;
    std::string region_name = {};
    std::string key = {};
    uint64_t version = 0;  // the number of the write
    uint64_t attempt = 0;  // a new number for each save, used as its fencing token
    bool is_removal = false;
    std::string value = {};
    Stamp expires_at = Stamp::never();
    uint64_t epoch = 0;  // id of the region settings under which it was written
  };
  // The outcome of an attempt to write a value back to the backing store.
  enum class WriteBackOutcome : uint8_t { kSaved, kFailed, kRefused };

  // Called when this node becomes the group's leader. `first_version` is the first fencing number
  // to assign to writes and key locks (claims); it must exceed all numbers of earlier leaders.
  void begin_leadership(GroupId group, uint64_t first_version, Stamp now);
  // Called when this node stops leading the group. Drops its values; the unsaved writes among them
  // remain available from take_orphaned_writes().
  void end_leadership(GroupId group);
  [[nodiscard]] bool has_group(GroupId group) const { return groups_.contains(group); }
  // Starts or cancels the preparation for a leadership transfer. Dirty values exist only on this
  // node, so during the preparation they are saved at once instead of after the write-back delay.
  // When only a few are left, write_readiness() returns kBusy for new writes to write-back regions,
  // so that the backlog can drain.
  void set_transferring(GroupId group, bool is_transferring);
  [[nodiscard]] bool is_transferring(GroupId group) const;
  // The number of the group's writes that have not reached the backing store yet.
  [[nodiscard]] uint64_t unsaved_count(GroupId group) const;

  // The views in the result are valid until the next change. REQUIRES: serves(group).
  [[nodiscard]] HomeAnswer get(GroupId group, const HomeRequest& request, Stamp now);
  enum class WriteReadiness : uint8_t { kReady, kRefused, kBusy, kBackingStoreRejecting };
  // Says whether a write may be applied now (kReady), or why not:
  // - kRefused: it must not be applied at all, for example because it repeats a completed write.
  // - kBusy: it must wait until the key is unlocked, or until dirty values are saved.
  // - kBackingStoreRejecting: the backing store currently rejects values.
  [[nodiscard]] WriteReadiness write_readiness(GroupId group, const HomeRequest& request,
                                               Stamp now) const;
  // Applies the request if write_readiness() returns kReady. Otherwise returns the key's current
  // state.
  [[nodiscard]] HomeAnswer apply(GroupId group, const HomeRequest& request, Stamp now);
  // Returns the error with which the request must be rejected, if any. The reasons are:
  // - The sender used region settings that differ from the current ones (`region_epoch`).
  // - The request's idempotency key was already used for a different call.
  // - The request is a retry, and the outcome of the first attempt is unknown.
  // - The backing store currently rejects values.
  [[nodiscard]] Status check_request(GroupId group, const HomeRequest& request,
                                     RegionEpoch region_epoch, Stamp now) const;
  // Records, for the statistics, that another node may cache the value from now on.
  void mark_shared(GroupId group, const HomeRequest& request);

  struct DirtyRegion {
    uint32_t region_id = 0;
    std::string name = {};
    uint64_t epoch = 0;
    bool operator==(const DirtyRegion&) const = default;
  };
  [[nodiscard]] std::vector<DirtyRegion> unsaved_regions() const;
  // Removes and returns the writes that were still unsaved when this node lost the leadership of
  // their group. The caller can still save them, but only until the new leader accesses the backing
  // store with its larger fencing token.
  [[nodiscard]] std::vector<DirtyValue> take_orphaned_writes() {
    return std::exchange(orphaned_writes_, {});
  }
  [[nodiscard]] bool has_unsaved() const { return dirty_count_ != 0 || !orphaned_writes_.empty(); }
  // Returns up to `max` of the region's unsaved writes that are older than `dirty_before`, oldest
  // first. A returned write is not returned again while it is being saved; the caller must report
  // the outcome with on_save_result().
  [[nodiscard]] std::vector<DirtyValue> take_unsaved(uint32_t region, Stamp dirty_before,
                                                     size_t max);
  // Reports the outcome of a save. If the save failed, take_unsaved() returns the write again. For
  // kRefused, `error_message` is the backing store's error message. While the store refuses a
  // write, the region accepts new values only for keys that are already dirty.
  void on_save_result(const DirtyValue& write, WriteBackOutcome outcome,
                      std::string_view error_message = {});
  // Counts a write from take_orphaned_writes() that could not be saved.
  void count_lost_write() { ++lost_writes_; }
  [[nodiscard]] uint64_t unsaved_count() const { return dirty_count_ + orphaned_writes_.size(); }
  [[nodiscard]] uint64_t lost_writes() const { return lost_writes_; }

  [[nodiscard]] uint64_t entry_count() const { return entry_count_; }
  // Adds this store's counts to the statistics of each region.
  void add_stats(std::map<uint32_t, RegionStats>& stats) const;

 private:
  struct Item final : CacheLine {
    GroupId group = {};
    uint32_t region_id = 0;
    HomeAnswer::KeyState state = HomeAnswer::KeyState::kUnknown;  // never kClaimed
    uint64_t version = 0;
    Stamp expires_at = Stamp::never();
    uint64_t claim_token = 0;
    Stamp claimed_until = Stamp();
    // True while a node that writes the key to the backing store has locked it (kForceClaim).
    // Readers do not see the old value, but it is kept so that kRestore can bring it back.
    bool is_value_hidden = false;
    bool is_dirty = false;
    bool is_refused = false;    // the backing store rejected the last save
    uint64_t epoch = 0;         // id of the region settings when the item became dirty
    uint64_t save_attempt = 0;  // DirtyValue::attempt of the running save, or zero
    bool is_shared = false;     // another node may have cached the value
    Stamp dirty_since = Stamp();

    [[nodiscard]] std::string_view key() const { return query; }
    [[nodiscard]] bool is_claimed(Stamp now) const {
      return claim_token != 0 && now < claimed_until;
    }
    [[nodiscard]] bool has_value(Stamp now) const {
      return state == HomeAnswer::KeyState::kValue && now < expires_at;
    }
  };
  using Keys = std::map<std::string_view, std::unique_ptr<Item>>;  // the keys point into the items
  struct FinishedWrite {
    uint64_t version = 0;
    uint64_t removed_count = 0;
    Stamp finished_at = {};
    // A node has begun to write the key to the backing store, and has not reported the outcome.
    bool is_in_doubt = false;
  };
  struct Group {
    uint64_t next_version = 0;
    Stamp dedup_window_start = {};  // `finished` has every write that was applied after this time
    uint64_t unsaved_count = 0;
    bool is_transferring = false;
    std::map<uint32_t, Keys> regions = {};
    std::map<uint32_t, uint64_t> unsaved_by_region = {};
    std::map<WriteId, FinishedWrite> finished_writes = {};
    std::deque<WriteId> finish_order = {};
  };
  struct RegionUsage {
    Region clean_items;
    LineQueue dirty_queue;  // dirty items that are not being saved, oldest first
    uint64_t dirty_count = 0;
    uint64_t dirty_bytes = 0;
    std::string name = {};       // the region's name; set by dirty writes
    uint64_t epoch = 0;          // the newest settings id among the dirty writes
    uint64_t refused_count = 0;  // dirty items that the backing store rejected
    std::string refusal_message = {};
    uint64_t shared_count = 0;  // clean items that another node may have
  };

  [[nodiscard]] const Item* find(GroupId group, const HomeRequest& request) const;
  [[nodiscard]] Item& find_or_add_item(GroupId group, const HomeRequest& request);
  [[nodiscard]] RegionUsage& usage_of(uint32_t region) { return region_usage_[region]; }
  [[nodiscard]] static bool condition_holds(const HomeRequest& request, const Item* item,
                                            Stamp now);
  [[nodiscard]] static HomeAnswer answer_of(const Item* item, Stamp now);
  // Returns the stored result if the request is a retry of a completed write, and otherwise null.
  [[nodiscard]] const FinishedWrite* find_finished_write(GroupId group, const HomeRequest& request,
                                                         Stamp now) const;
  [[nodiscard]] bool reuses_idempotency_key(GroupId group, const WriteId& write, Stamp now) const;
  [[nodiscard]] bool may_be_duplicate(GroupId group, const HomeRequest& request, Stamp now) const;
  void record_finished_write(GroupId group, const HomeRequest& request, const HomeAnswer& answer,
                             Stamp now);
  HomeAnswer remove_prefix(GroupId group, const HomeRequest& request, Stamp now);
  void update_item(Item& item, const HomeRequest& request, uint64_t version, Stamp now);
  [[nodiscard]] DirtyValue to_dirty_value(Item& item);
  void remove_from_region(Item& item);
  void add_to_region(Item& item);
  void erase(Item& item);
  void evict_to_fit(RegionUsage& usage);

  std::map<GroupId, Group> groups_;
  std::map<uint32_t, RegionUsage> region_usage_;
  uint64_t entry_count_ = 0;          // items in all regions
  uint64_t dirty_count_ = 0;          // dirty items in all regions
  uint64_t lost_writes_ = 0;          // number of lost writes
  uint64_t transferring_groups_ = 0;  // number of groups that are preparing a leadership transfer
  std::vector<DirtyValue> orphaned_writes_;
};

}  // namespace quorate::coherence
