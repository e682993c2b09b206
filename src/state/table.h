// SPDX-License-Identifier: Apache-2.0
// Table: an ordered map from byte keys to byte records that holds the data of a state machine. It
// is designed for millions of entries.
//
// Every service keeps its state in Tables, so that none needs its own snapshot, digest or metrics:
//   - lookups use a hash index, ranges an ordered index; both have 4-byte references;
//   - no step takes longer as the table grows: indexes grow by a bucket or a node at a time;
//   - a snapshot is written in chunks while the table changes (copy-on-write): before an entry
//     that the snapshot has not reached is changed, its old record is saved in a side table;
//   - the digest is updated with each change and does not depend on the order of the changes;
//   - a part of a record can be changed at a cost that does not depend on the rest (patch());
//   - a record that is rewritten many times in a row is stored and hashed once (put_buffered());
//   - large records can move to disk (spill()). Only the time that a call takes shows that.
//
// Invariants:
//   1. digest() is the sum of one hash for each block of each record; 0 for an empty table.
//   2. A snapshot holds the entries in ascending key order, so equal tables give equal snapshots.
//   3. If a key changes before a snapshot in progress reaches it, the side table has the key's old
//      state (its record, or "absent"). Keys above the snapshot's largest key with the same first
//      byte are exempt, so appending to a queue or filling a new set adds nothing to the side
//      table.
//   4. A cold record is never changed in place. Each change makes the record hot again, and the
//      journal saves only its stub.
//
// Snapshot format (the "image"): the state machine's own header, if any; per entry (key length + 1)
// varint, record length varint, key, record; at the end 0 varint, the count varint, the digest u64.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/codec.h"
#include "base/status.h"
#include "state/cold_records.h"
#include "state/hash_index.h"
#include "state/machine.h"
#include "state/namespaces.h"
#include "state/ordered_index.h"
#include "state/slab.h"
#include "state/use_tracker.h"

namespace quorate::state {

// A change of part of a record: the record is truncated or padded with zeros to `record_bytes`, and
// then `bytes` are written at `offset`. They must end within the record.
struct RecordPatch {
  size_t offset;
  std::string_view bytes;
  size_t record_bytes;
};

// The part of a record that is in memory. That is the whole record, unless the record is cold.
struct RecordHead {
  std::string_view bytes;
  size_t cold_bytes = 0;  // the size of the rest
  [[nodiscard]] size_t record_bytes() const { return bytes.size() + cold_bytes; }
};

// Tells a Table which of its records may move to disk.
class SpillPolicy {
 public:
  enum class Decision : uint8_t { kSpill, kKeep, kUndecided };
  virtual ~SpillPolicy() = default;
  // True if records of this kind are worth spilling. The result must depend only on the arguments.
  [[nodiscard]] virtual bool is_spillable(std::string_view key, std::string_view record) const = 0;
  // Decides whether a spillable record moves to disk now.
  [[nodiscard]] virtual Decision decide(std::string_view key, std::string_view record) const = 0;
  // Returns how many bytes at the start of a spillable record stay in memory.
  [[nodiscard]] virtual size_t head_bytes(std::string_view key, std::string_view record) const = 0;
};

// UndoJournal: an undo log. It holds the old records of a Table in the order of the changes.

class UndoJournal {
 public:
  struct UndoRecord {
    std::string_view key;
    // At most one of these is set. If none is, the key was absent.
    std::optional<std::string_view> record = {};
    std::optional<RecordPatch> patch = {};      // restores the old record
    std::optional<std::string_view> stub = {};  // the old record was cold; see Table::put_stub()
  };

  void add(std::string_view key, std::optional<std::string_view> record);
  void add_patch(std::string_view key, const RecordPatch& patch);
  void add_stub(std::string_view key, std::string_view stub);
  // The views are valid until the next change of the journal. REQUIRES: size() > 0.
  [[nodiscard]] UndoRecord last() const;
  void remove_last();
  // Removes all changes. One small block stays allocated for reuse.
  void clear();

  [[nodiscard]] size_t size() const { return sizes_.size(); }

 private:
  static constexpr size_t kBlockBytes = 64 * 1024;
  static constexpr uint32_t kAbsent = UINT32_MAX;
  static constexpr uint32_t kStub = UINT32_MAX - 1;
  struct EntrySizes {
    uint32_t key;
    uint32_t record;
    uint32_t patch_offset = kAbsent;  // or kStub
    uint32_t patch_record_bytes = 0;
    [[nodiscard]] size_t bytes() const { return size_t{key} + (record == kAbsent ? 0 : record); }
  };

  std::vector<std::string> blocks_;
  std::deque<EntrySizes> sizes_;
};

class Table {
 public:
  static constexpr size_t kKeyBytesMax = SlabEntries::kKeyBytesMax;

  // Keys whose first byte equals `unhashed_prefix` are left out of the hash index. That saves
  // memory and makes inserts faster, but looking up such a key requires a search of the B+-tree.
  explicit Table(std::optional<char> unhashed_prefix = std::nullopt);
  Table(const Table&) = delete;
  Table& operator=(const Table&) = delete;
  // REQUIRES: the SnapshotSource returned by freeze(), if any, has been destroyed.
  ~Table();

  // The result of a lookup, which put() and erase() can use without searching again. It stays valid
  // until the table changes, and refers to the caller's key without copying it.
  class LookupHint {
   public:
    [[nodiscard]] bool found() const { return path_.found != Slab::kNone; }
    [[nodiscard]] std::string_view key() const { return key_; }

   private:
    friend class Table;
    std::string_view key_;
    uint64_t hash_ = 0;
    uint64_t version_ = 0;           // hashed_version_ at a lookup in the hash index
    OrderedIndex::SearchPath path_;  // after a lookup in the hash index, only `found` is set
  };

  [[nodiscard]] LookupHint locate(std::string_view key) const;
  // True if `hint` and the view of its record are certain to be still valid. For a key in the hash
  // index, they outlast the changes of all keys that are not.
  [[nodiscard]] bool is_current(const LookupHint& hint) const {
    return hint.version_ == hashed_version_;
  }
  // Prefetches the hash bucket of `key` for a later locate(). Returns a hint that can be passed to
  // prefetch_entry() a little later, to fetch the entry itself.
  [[nodiscard]] uint64_t prefetch(std::string_view key) const {
    const uint64_t hash = hash_index_.hash(key);
    hash_index_.prefetch(hash);
    return hash;
  }
  // These two functions prefetch the memory that every insert uses. Call prefetch_roots() first,
  // for the top-level structures of the allocator and the indexes. Call prefetch_insert_targets() a
  // little later, for the free block and the B+-tree leaf that those structures point to.
  void prefetch_roots() const {
    entries_.prefetch_next_chunk();
    hash_index_.prefetch_root();
    ordered_index_.prefetch();
  }
  void prefetch_insert_targets() const {
    entries_.prefetch_block();
    ordered_index_.prefetch_leaf();
  }
  void prefetch_entry(uint64_t hash) const {
    hash_index_.prefetch_entry(hash);
    ordered_index_.prefetch_first();
  }
  // REQUIRES: place.found(). The result is valid until the table changes.
  [[nodiscard]] std::string_view record(const LookupHint& hint) const;
  [[nodiscard]] std::optional<std::string_view> find(std::string_view key) const;
  // Unlike record() and find(), these never read from the disk. REQUIRES: hint.found().
  [[nodiscard]] RecordHead head(const LookupHint& hint) const { return head_at(hint.path_.found); }
  [[nodiscard]] size_t record_bytes(const LookupHint& hint) const {
    return head(hint).record_bytes();
  }

  // Inserts or replaces a record. `record` must not point into the table.
  void put(const LookupHint& hint, const RecordParts& record);
  void put(std::string_view key, std::string_view record) { put(locate(key), {record, {}}); }
  // Like put(), for a small record that is often rewritten with a new size, such as the header of a
  // list. From the second call in a row for one key, the record is "open": it stays in a buffer
  // until a call for another key. No reader can tell the difference. REQUIRES: the key is hashed.
  void put_buffered(const LookupHint& hint, const RecordParts& record);
  // Changes part of a record in place, and keeps `hint` valid. Only the first change that a
  // snapshot in progress must not see copies the whole record. REQUIRES: place.found(), the bytes
  // do not point into the table, and the record does not shrink while a journal is set.
  void patch(LookupHint& hint, const RecordPatch& change);
  // REQUIRES: place.found().
  void erase(const LookupHint& hint);
  // Returns true if the key existed.
  bool erase(std::string_view key);
  // REQUIRES: no snapshot is in progress (see freeze()).
  void clear();
  // Defragments the memory; see Slab::compact(). Like any write, compact() invalidates all views,
  // LookupHint objects and cursors.
  [[nodiscard]] bool wants_compaction() const { return entries_.wants_compaction(); }
  void compact();

  // ---- cold records -----------------------------------------------------------------------------
  // Allows spill(). REQUIRES: the table is empty, and both arguments outlive it.
  void enable_spilling(SpillDisk& disk, const SpillPolicy& policy);
  // Starts to track which records are in frequent use. That costs 64 KiB, and time in each lookup.
  void track_use();
  // Selects the spillable records that may leave. Each scope includes the ones before it.
  enum class SpillScope : uint8_t {
    kIdle,      // those that the policy accepts, unless they are in frequent use
    kAccepted,  // all that the policy accepts
    kAll,
  };
  // Moves about `bytes` of records to disk, or fewer if it cannot find them quickly. A clock hand
  // passes over the entries in the order of their allocation, so old records leave first. Returns
  // true if the hand has completed a round. Invalidates everything that compact() does.
  // REQUIRES: !has_journal().
  bool spill(uint64_t bytes, SpillScope scope = SpillScope::kAccepted);
  // Brings back about `bytes` of the cold records that were read, as far as the budget has room.
  // Invalidates everything that compact() does. REQUIRES: !has_journal().
  [[nodiscard]] bool wants_reload() const { return !keys_to_reload_.empty(); }
  void reload(uint64_t bytes);
  // Makes a record cold again whose stub the journal has saved. REQUIRES: collect_cold_garbage()
  // was not called since.
  void put_stub(const LookupHint& hint, std::string_view stub);
  // Frees the disk space of the cold records that were replaced or erased, and invalidates all
  // views of cold records.
  [[nodiscard]] bool has_cold_garbage() const { return cold_ != nullptr && cold_->has_garbage(); }
  void collect_cold_garbage();
  // True from the first spill() until clear().
  [[nodiscard]] bool has_spilled() const { return cold_ != nullptr; }
  [[nodiscard]] uint64_t spilled_bytes() const { return has_spilled() ? cold_->file_bytes() : 0; }
  // Like spilled_bytes(), but without the removed records that a snapshot in progress still needs.
  [[nodiscard]] uint64_t live_spilled_bytes() const {
    return has_spilled() ? std::min(cold_->file_bytes(), cold_->record_bytes()) : 0;
  }
  struct SpillStats {
    uint64_t spillable_bytes = 0;  // the records in memory that SpillPolicy::is_spillable() accepts
    uint64_t written_bytes = 0;    // a running total of such records
    uint64_t kept_bytes = 0;       // those that the policy has kept during the last round
    uint64_t frequent_bytes = 0;   // those that stayed in that round because of their frequent use
  };
  [[nodiscard]] const SpillStats& spill_stats() const { return spill_stats_; }

  // A read cannot yield to the event loop, so it must not wait for the disk many times. While a
  // BlockingReadLimit exists, is_read_limit_reached() tells the reader when to give up. Its next
  // attempt finds the records so far in the page cache, and gets further.
  class BlockingReadLimit {
   public:
    explicit BlockingReadLimit(const Table& table, uint64_t extra_reads = 0) : table_(table) {
      if (table.has_spilled()) {
        table.blocking_reads_end_ = table.cold_->blocking_reads() + kBlockingReadsMax + extra_reads;
      }
    }
    ~BlockingReadLimit() { table_.end_read_limit(); }
    BlockingReadLimit(const BlockingReadLimit&) = delete;
    BlockingReadLimit& operator=(const BlockingReadLimit&) = delete;

   private:
    const Table& table_;
  };
  [[nodiscard]] bool is_read_limit_reached() const {
    return has_spilled() && cold_->blocking_reads() >= blocking_reads_end_;
  }

  // Ends the limit early, for a reader that has its own way to continue.
  void end_read_limit() const { blocking_reads_end_ = UINT64_MAX; }
  // Brings the cold records of these keys into the page cache, with overlapping reads. Like a read,
  // it stops after it has waited several times. Returns the number of keys that it has done.
  [[nodiscard]] size_t load_into_page_cache(std::span<const std::string> keys) const;

  // Iterates in key order. Any change of the table invalidates the cursor.
  class Cursor {
   public:
    Cursor() = default;  // not valid
    [[nodiscard]] bool valid() const { return at_.valid(); }
    [[nodiscard]] std::string_view key() const { return table_->entries_.key(at_.ref()); }
    [[nodiscard]] std::string_view record() const {
      table_->record_use(at_.ref());
      return table_->record_at(at_.ref());
    }
    [[nodiscard]] RecordHead head() const { return table_->head_at(at_.ref()); }
    [[nodiscard]] size_t record_bytes() const { return head().record_bytes(); }
    void next() {
      ++table_->work_;
      table_->entries_.prefetch(at_.ref_ahead());
      at_.next();
    }
    void previous() {
      ++table_->work_;
      at_.previous();
    }

   private:
    friend class Table;
    Cursor(const Table& table, OrderedIndex::Cursor at) : table_(&table), at_(at) { ++table.work_; }
    const Table* table_ = nullptr;
    OrderedIndex::Cursor at_;
  };
  [[nodiscard]] Cursor first() const { return {*this, ordered_index_.first()}; }
  [[nodiscard]] Cursor last() const { return {*this, ordered_index_.last()}; }
  [[nodiscard]] Cursor at_or_after(std::string_view key) const {
    return {*this, ordered_index_.at_or_after(key)};
  }
  [[nodiscard]] Cursor before(std::string_view key) const {
    return {*this, ordered_index_.before(key)};
  }

  // These change many entries, several times as fast as put() and erase() if the keys are close to
  // each other. REQUIRES: the keys ascend strictly, and those to insert are not in the table.
  struct Entry {
    std::string_view key;
    std::string_view record;
  };
  void insert_all(std::span<const Entry> entries);
  void erase_all(std::span<const Cursor> entries);

  // The number of entries whose key is less than `key`.
  [[nodiscard]] size_t rank(std::string_view key) const {
    ++work_;
    return ordered_index_.rank(key);
  }
  // The entry with this zero-based rank.
  [[nodiscard]] Cursor at_rank(size_t rank) const { return {*this, ordered_index_.at_rank(rank)}; }
  // Picks an entry with begin <= key < end uniformly at random, or returns an invalid cursor if
  // there is none. The choice depends only on the table's content and on `random`, which may be any
  // number, so all replicas pick the same entry.
  [[nodiscard]] Cursor random_between(std::string_view begin, std::string_view end,
                                      uint64_t random) const;

  // Turns on undo logging: from now on, each change first saves the old record in `journal`. Pass
  // null to turn undo logging off.
  void set_journal(UndoJournal* journal) { journal_ = journal; }
  [[nodiscard]] bool has_journal() const { return journal_ != nullptr; }

  [[nodiscard]] size_t size() const { return ordered_index_.size(); }
  // The size of keys and records without overhead; the same on every replica.
  [[nodiscard]] uint64_t bytes() const { return bytes_; }
  [[nodiscard]] size_t memory_bytes() const;
  // The part of memory_bytes() that the entries and indexes use now. It leaves out free blocks, and
  // the old records that a snapshot needs.
  [[nodiscard]] size_t used_bytes() const;
  [[nodiscard]] uint64_t digest() const;
  // Saves the hashing of every record in a table that has no replicas. digest() is then always 0,
  // and the table must not be frozen. REQUIRES: the table is empty.
  void disable_digest();
  // Counts lookups and cursor steps, so that tests can detect a command that does too much work
  // (kCommandWorkMax). The count is not part of the replicated state.
  [[nodiscard]] uint64_t work() const { return work_; }
  // The cost of all lookups, cursor steps and changes so far, for AnyMachine::steps(). It depends
  // only on the calls and on the table's content, and not on the layout in memory.
  [[nodiscard]] uint64_t steps() const { return work_ * kLookupSteps + record_steps_; }
  // The cost of copying or parsing this many bytes.
  [[nodiscard]] static constexpr uint64_t steps_for(size_t bytes) { return bytes / 64; }

  // Starts a snapshot of the current state. The returned source can be read while the table
  // changes. `header` holds the part of the state machine's state that is outside the table. Only
  // one source may exist at a time. Destroy it before clear(), restore_begin() or ~Table().
  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze(std::string header = {});

  // Lets a state machine rebuild its derived data record by record while its table is loaded from a
  // snapshot. The callbacks receive unverified bytes. If a callback returns false, the whole
  // snapshot is rejected.
  class RestoreObserver {
   public:
    virtual ~RestoreObserver() = default;
    // Must empty the state machine and its table. Called when a restore begins and when it fails.
    virtual void restore_begin() = 0;
    [[nodiscard]] virtual bool on_header(std::string_view) { return true; }
    [[nodiscard]] virtual bool on_restored(std::string_view key, std::string_view record) = 0;
  };

  // These load a snapshot. restore_begin() empties the table, restore_piece() takes the bytes in
  // pieces of any size, and restore_end() fails if the snapshot was incomplete. After any failure,
  // both the table and the observer's state are cleared.
  void restore_begin(size_t header_bytes = 0);
  [[nodiscard]] Status restore_piece(std::string_view piece, RestoreObserver* observer = nullptr);
  [[nodiscard]] Status restore_end();

  void check_invariants() const;

 private:
  static constexpr uint64_t kLookupSteps = 3;
  static constexpr uint64_t kChangeSteps = 8;
  // The number of times that a read, or a piece of a snapshot, may wait for the disk. A network
  // disk needs about a millisecond each time.
  static constexpr uint64_t kBlockingReadsMax = 16;

  class TableSnapshotSource;
  // The state of a snapshot in progress. The snapshot must show the table as it was at freeze(). So
  // if a key changes before the snapshot has reached it, `old_versions` saves its old state: the
  // byte 1 followed by the old record, the byte 2 followed by the stub of a cold record, or the
  // byte 0 if the key did not exist.
  struct SnapshotState {
    // Returns false if the key is certainly newer than the snapshot.
    [[nodiscard]] bool may_contain(std::string_view key) const {
      return key.empty() || key <= last_keys[static_cast<uint8_t>(key.front())];
    }

    std::string cursor;  // last key that was written
    bool has_cursor = false;
    // For each first byte, the largest key at the time of freeze(). The first byte usually says
    // what kind of record it is, and several kinds grow at their end.
    std::array<std::string, 256> last_keys;
    std::unique_ptr<Table> old_versions;
    uint64_t count = 0;
    uint64_t digest = 0;
  };
  struct RestoreState {
    size_t header_bytes = 0;  // header bytes still expected
    std::string pending = {};
    std::string last_key = {};
    uint64_t count = 0;
    bool ended = false;
    RestoreObserver* observer = nullptr;
  };

  [[nodiscard]] uint64_t digest_of(std::string_view key, std::string_view record) const;
  [[nodiscard]] uint64_t digest_of_blocks(uint64_t key_hash, std::string_view record,
                                          size_t first = 0, size_t last = SIZE_MAX) const;
  [[nodiscard]] bool is_hashed(std::string_view key) const {
    return key.empty() || key.front() != unhashed_prefix_;
  }
  [[nodiscard]] std::string_view record_at(Ref ref) const {
    if (ref == buffered_ref_) {
      return buffered_record_;
    }
    if (entries_.is_cold(ref)) [[unlikely]] {
      return read_cold_record(ref);
    }
    return entries_.record(ref);
  }
  [[nodiscard]] std::string_view read_cold_record(Ref ref) const;
  void record_use(Ref ref) const {
    if (uses_ != nullptr) [[unlikely]] {
      record_use_if_large(ref);
    }
  }
  void record_use_if_large(Ref ref) const;
  [[nodiscard]] bool is_frequent(Ref ref) const {
    return uses_ != nullptr && uses_->is_frequent(ref);
  }
  // Returns the stub of a key's record if it is cold. This does not count as a use.
  [[nodiscard]] std::optional<ColdStub> find_stub(std::string_view key) const;
  [[nodiscard]] LookupHint search(std::string_view key) const;
  [[nodiscard]] RecordHead head_at(Ref ref) const {
    if (ref == buffered_ref_) {
      return {buffered_record_};
    }
    if (entries_.is_cold(ref)) [[unlikely]] {
      return cold_head_at(ref);
    }
    return {entries_.record(ref)};
  }
  // The entry of an open record may still have its old stub.
  [[nodiscard]] bool is_cold_at(Ref ref) const {
    return entries_.is_cold(ref) && ref != buffered_ref_;
  }
  [[nodiscard]] ColdStub stub_at(Ref ref) const { return ColdStub::of(entries_.record(ref)); }
  [[nodiscard]] RecordHead cold_head_at(Ref ref) const;
  // Returns the size of a record in memory if it is spillable, and otherwise zero.
  [[nodiscard]] size_t spillable_size(std::string_view key, std::string_view record) const {
    if (record.size() < spilled_record_bytes_min_ || !spill_policy_->is_spillable(key, record)) {
      return 0;
    }
    return record.size();
  }
  // Makes a cold record hot, so that it can be patched.
  void thaw(LookupHint& hint);
  void count_spillable(std::string_view key, std::string_view record);
  // Returns the number of bytes that it has moved to disk.
  size_t spill_entry(Ref ref, SpillScope scope);
  void preserve_for_snapshot(const LookupHint& hint);
  [[nodiscard]] LookupHint hint_of(std::string_view key, Ref found) const;
  void begin_change(const LookupHint& hint, size_t record_bytes);
  // These two leave the ordered index to their caller, which must also free a removed entry.
  [[nodiscard]] Ref add_entry(const LookupHint& hint, const RecordParts& record);
  void remove_entry(const LookupHint& hint);
  // Subtracts a record that is about to be replaced or erased from the size and the digest.
  void discard_record(Ref ref, uint64_t key_hash);
  // These two return the entry, which may have moved.
  Ref replace(const LookupHint& hint, const RecordParts& record);
  Ref flush_buffered_record();
  void move_entry(const LookupHint& hint, Ref target);
  [[nodiscard]] Status restore_header();
  [[nodiscard]] Status restore_entries();
  [[nodiscard]] bool restore_next_item(Reader& reader, Status& failure);
  [[nodiscard]] Status fail_restore(std::string message);

  const std::optional<char> unhashed_prefix_;
  SlabEntries entries_;
  HashIndex hash_index_;
  OrderedIndex ordered_index_;
  uint64_t bytes_ = 0;
  uint64_t digest_ = 0;  // without the open record
  bool has_digest_ = true;
  uint64_t hashed_version_ = 1;      // grows whenever an entry of the hash index changes or moves
  Ref buffered_ref_ = Slab::kNone;   // the entry whose current record is buffered_record_
  Ref last_buffered_ = Slab::kNone;  // only a hint: the entry may have been freed
  std::string buffered_record_;
  mutable uint64_t work_ = 0;
  mutable uint64_t record_steps_ = 0;  // for the records that find() returned, and for changes
  std::unique_ptr<SnapshotState> snapshot_;
  UndoJournal* journal_ = nullptr;
  size_t spilled_record_bytes_min_ = SIZE_MAX;
  std::unique_ptr<ColdRecords> cold_;                 // null until the first spill()
  mutable uint64_t blocking_reads_end_ = UINT64_MAX;  // see BlockingReadLimit
  SpillDisk* spill_disk_ = nullptr;
  const SpillPolicy* spill_policy_ = nullptr;
  SpillStats spill_stats_;
  Ref spill_hand_ = 0;                    // the next entry that spill() visits
  uint64_t kept_bytes_in_round_ = 0;      // becomes SpillStats::kept_bytes
  uint64_t frequent_bytes_in_round_ = 0;  // becomes SpillStats::frequent_bytes
  // The calls of thaw() since collect_cold_garbage(), which runs between batches of commands.
  struct Thawed {
    uint64_t bytes = 0;
    uint64_t first_new_address =
        0;  // records from this address on have spilled since the first call
    std::optional<std::string> last_key = {};
  };
  Thawed thawed_;
  std::unique_ptr<UseTracker> uses_;  // null until track_use()
  mutable std::set<std::string, std::less<>> keys_to_reload_;
  mutable size_t keys_to_reload_bytes_ = 0;
  RestoreState restore_;
};

}  // namespace quorate::state
