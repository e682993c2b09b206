// SPDX-License-Identifier: Apache-2.0
// SegmentedWal: the implementation of Wal. It collects items (changes to a group's log or state) in
// the open batch, writes one batch at a time, and maintains the segments.
//
//   append --> open batch --flush--> in flight --synced--> callbacks, segments freed
//                 ^  collects meanwhile  |
//
// A group pins a segment, which keeps it from being freed, while the segment holds one of the
// group's uncompacted entries, its newest hard state or its newest compaction point. Each group is
// on the list of the oldest segment that it needs. A group may be listed under an older segment
// than necessary, but never under a newer one; garbage collection (collect_garbage()) corrects the
// list when it wants to free that segment.
//
// If the oldest segment only holds the state of idle groups, that state is written again in the
// next batches, a few groups at a time. An entry that is too many segments back is copied into the
// newest segment, and so are all older entries if the log consists of too many small pieces. A
// segment is freed once a durable batch declares it unneeded.
//
// Everything runs on the thread of the event loop.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/lifetime.h"
#include "wal/format.h"
#include "wal/group_log_index.h"
#include "wal/recovery.h"
#include "wal/segments.h"
#include "wal/wal.h"

namespace quorate::wal {

// Batch: collects the items that were appended since the last flush, already encoded in their
// on-disk format.
//
// Small payloads are copied into one string. A large one stays in its Buffer, which the batch keeps
// alive until the write is done. Until then, reads are served from the batch.
class Batch {
 public:
  Batch(uint64_t log_id, uint64_t number) { reset(log_id, number); }
  // Empties the batch and gives it a new number. Its buffers are reused unless they are oversized.
  void reset(uint64_t log_id, uint64_t number);

  // Adds a payload and returns its offset from the start of the batch's payloads. An item can
  // describe several log entries, whose payloads must be added consecutively.
  uint32_t add_payload(const Buffer& payload);
  // Adds an item to the batch's directory (its table of contents), and returns its offset there.
  uint32_t add_item(const DirectoryItem& item);

  // Completes `header` and returns the byte ranges to write, in order: header, directory, payloads,
  // directory again, header again. The copies protect against disk damage. The ranges are valid
  // until reset().
  [[nodiscard]] std::vector<std::string_view> seal(BatchHeader& header);

  [[nodiscard]] size_t read_item(uint32_t offset, DirectoryItem& item) const;
  [[nodiscard]] Buffer read_payload(uint32_t offset, uint32_t bytes) const;

  [[nodiscard]] uint64_t number() const { return number_; }
  [[nodiscard]] bool empty() const { return items_ == 0; }
  [[nodiscard]] uint32_t items() const { return items_; }
  // The size on disk, headers included.
  [[nodiscard]] uint64_t bytes() const {
    return 2 * (kHeaderBytes + directory_.size()) + payload_bytes_;
  }

 private:
  struct WriteChunk {
    uint32_t offset;  // from the start of the batch's payloads
    uint32_t bytes;
    size_t small_offset;  // the offset in small_payloads_, if the bytes were copied there (`buffer`
                          // is empty)
    Buffer buffer;
  };

  uint64_t number_ = 0;
  uint32_t seed_ = 0;
  uint32_t items_ = 0;
  uint64_t payload_bytes_ = 0;
  std::string directory_;
  std::string small_payloads_;
  std::vector<WriteChunk> chunks_;
  std::string head_;
  std::string tail_;
};

// The in-memory state of one group. A group "pins" the oldest segment that it still needs, which
// keeps that segment from being freed. The groups that pin the same segment form a linked list.
struct GroupEntry {
  explicit GroupEntry(GroupLogIndex entries) : log(std::move(entries)) {}

  GroupLogIndex log;
  uint16_t incarnation = 0;  // incarnation; changes when the group is removed and created again
  // Batch numbers. They say which batch holds the group's latest change of any kind, its newest
  // hard state, and its newest compaction point.
  uint64_t last_batch = 0;
  uint64_t state_batch = 0;
  uint64_t bounds_batch = 0;  // 0 if no compaction point has been written
  bool tail_suspect = false;
  // The pinned segment holds an entry of the group, not just its state.
  bool is_pinned_by_entries = false;
  // True if a read error kept an entry from being copied forward, so its segment cannot be freed.
  bool rewrite_failed = false;
  uint32_t pinned_segment = 0;  // the number of the oldest segment that the group needs; 0: none
  GroupEntry* prev = nullptr;
  GroupEntry* next = nullptr;
};

class SegmentedWal final : public Wal {
 public:
  SegmentedWal(env::Disk& disk, env::Clock& clock, env::Timer& timer, const Options& options);
  ~SegmentedWal() override;

  // Takes over the result of recovery. Writes nothing yet, but entries can be read from now on.
  void adopt(RecoveredLog& recovered);
  // Removes obsolete files, syncs what recovery has read, and writes the first batch of a new
  // segment. Blocks.
  [[nodiscard]] Status begin(const RecoveredLog& recovered);

  void append(GroupId group, const StoredHardState* state,
              std::span<const Record> records) override;
  void prefetch(GroupId group) const override;
  void compact(GroupId group, Index index, Term term) override;
  void remove_group(GroupId group) override;
  void clear_tail_suspect(GroupId group) override;
  [[nodiscard]] bool dirty() const override;
  void flush(FlushDone done) override;
  [[nodiscard]] Result<std::vector<Record>> read(GroupId group, Index first, Index last,
                                                 size_t bytes_max) override;
  void remove_excess_spares() override { segments_.remove_excess_spares(); }
  [[nodiscard]] uint64_t bytes_of(GroupId group) const override;
  [[nodiscard]] uint64_t bytes_through(GroupId group, Index index) const override;
  [[nodiscard]] Index compacted(GroupId group) const override;
  [[nodiscard]] Stats stats() const override;

 private:
  struct OpenBatch {
    OpenBatch(uint64_t log_id, uint64_t number) : batch(log_id, number) {}
    Batch batch;
    // Segments before this number can be freed once this batch is durable. Everything that is still
    // needed from them was copied into this batch or an earlier one.
    uint32_t oldest_segment = 1;
    std::vector<GroupEntry*> touched_groups;  // groups with items in the batch; null if removed
  };
  struct FlushWaiter {
    uint64_t batch_number;
    FlushDone done;
  };
  struct BatchAddress {
    const Batch* batch = nullptr;  // set if the batch is still in memory
    Segment* segment = nullptr;    // otherwise the segment that holds it
    std::string_view bytes;        // the whole batch, if it has been read ahead from that segment
  };
  // The progress of one call of read().
  struct LogRead {
    Index last;
    size_t bytes_left = 0;
    std::vector<Record> records = {};
    DirectoryItem item = {};  // reused to avoid allocations
    // The bytes that were read ahead: their segment, and their offset in it.
    std::string read_ahead_buffer = {};
    const Segment* read_ahead_segment = nullptr;
    uint64_t read_ahead_offset = 0;
    bool may_read_ahead = true;
  };
  // The work that garbage collection may still do in the current flush.
  struct MaintenanceBudget {
    uint64_t bytes;
    uint64_t entries;
    Instant deadline;

    [[nodiscard]] bool is_spent() const { return bytes == 0 || entries == 0; }
    void spend_bytes(uint64_t spent) { bytes -= std::min(bytes, spent); }
  };

  // Opening and appending.
  [[nodiscard]] Status write_initial_batches();
  [[nodiscard]] Status free_old_segments();
  GroupEntry& find_or_create_group(GroupId id);
  GroupEntry* find(GroupId id) const;
  std::unique_ptr<GroupEntry>& slot_of(GroupId id);
  DirectoryItem& start_item(GroupEntry& group, ItemKind kind);
  uint32_t add_item(GroupEntry& group);
  void reserve_batch_space(uint64_t bytes);
  void append_state(GroupEntry& group);
  void append_records(GroupEntry& group, ItemKind kind, std::span<const Record> records);
  size_t append_into_holes(GroupEntry& group, std::span<const Record> records);
  void rewrite_group_state(GroupEntry& group);

  // Writing.
  void start_write();
  void postpone_write(const Status& status);
  [[nodiscard]] bool needs_write() const;
  [[nodiscard]] Status reserve_segment_space(uint64_t bytes);
  void open_next_batch();
  [[nodiscard]] Result<std::vector<std::string_view>> start_batch_write();
  [[nodiscard]] uint32_t live_batch_count(const OpenBatch& batch);
  void on_written(Status status, bool synced);
  void complete_flushes();
  void fail(Status status);
  void run_callbacks(std::vector<FlushDone> callbacks, const Status& status);
  void arm_timer();
  void on_timer();

  // Reading back.
  [[nodiscard]] BatchAddress locate_batch(uint64_t batch);
  [[nodiscard]] Status load_item(const BatchAddress& address, const EntryRun& run,
                                 DirectoryItem& item);
  [[nodiscard]] Result<Buffer> load_payloads(const BatchAddress& address, uint64_t batch,
                                             uint32_t offset, uint32_t bytes);
  [[nodiscard]] Status load_records(const BatchAddress& address, uint64_t batch,
                                    const DirectoryItem& item, std::pair<size_t, size_t> range,
                                    std::vector<Record>& out);
  [[nodiscard]] std::string_view read_ahead(const GroupEntry& group, const BoundedRun& run,
                                            const Segment& segment, LogRead& read);
  [[nodiscard]] Status read_run(GroupEntry& group, Index first, LogRead& read);
  [[nodiscard]] Status mark_entry_lost(GroupEntry& group, Index index, Status status);

  // Garbage collection: tracks which groups need an old segment, and copies their data out of it.
  void pin(GroupEntry& group);
  void unpin(GroupEntry& group);
  void collect_garbage(MaintenanceBudget budget);
  [[nodiscard]] bool evacuate_segment(Segment& segment, MaintenanceBudget& budget);
  // Decides which segments are so old that their entries are copied forward to free them.
  void plan_relocation();
  void relocate_entries(GroupEntry& group, const Segment& segment, MaintenanceBudget& budget);

  env::Disk& disk_;
  env::Clock& clock_;
  env::Timer& timer_;
  const Options options_;
  uint64_t batch_bytes_max_;
  uint64_t log_id_ = 0;
  Segments segments_;
  uint64_t rewrite_window_ = 0;  // an entry is copied forward if it is this many segments back
  uint32_t window_planned_at_segment_ = 0;  // the newest segment when rewrite_window_ was computed
  std::vector<std::unique_ptr<GroupEntry>> groups_;  // indexed by group id

  std::unique_ptr<OpenBatch> open_batch_;
  std::deque<std::unique_ptr<OpenBatch>> sealed_;  // full batches that wait to be written
  // The batch that is being written. There is at most one at a time.
  std::unique_ptr<OpenBatch> inflight_;
  std::unique_ptr<OpenBatch> spare_batch_;  // a finished batch, kept to reuse its memory
  uint64_t next_batch_ = 1;
  uint64_t flush_through_ = 0;
  uint64_t written_batch_ = 0;
  uint64_t durable_batch_ = 0;
  uint64_t recorded_durable_batch_ = 0;  // the last batch that a written header reports as durable
  uint32_t oldest_segment_ = 1;          // the number of the oldest segment that is still needed
  // Recovery must be able to tell a freed segment from a lost one. So a segment is only freed after
  // two batches are on disk. The first declares the segment unneeded, in the header field
  // `oldest_segment`. The second records in its header that the first is durable.
  uint32_t written_oldest_segment_ = 1;  // `oldest_segment` of the last written batch
  uint32_t durable_oldest_segment_ = 1;  // `oldest_segment` of the last durable batch
  // durable_oldest_segment_ at the time when the batch in flight was sealed.
  uint32_t inflight_durable_oldest_ = 1;
  // inflight_durable_oldest_ of the last written batch. Once that batch is synced, both batches
  // described above are on disk for the segments before this number, so they can be freed.
  uint32_t freeable_before_ = 1;
  std::deque<FlushWaiter> flush_waiters_;
  std::vector<FlushDone> deferred_callbacks_;
  Status error_;
  bool begun_ = false;

  env::TimerId timer_id_ = env::TimerId::kNone;
  env::TimerId retry_timer_ = env::TimerId::kNone;  // set while a write is postponed
  Instant last_write_;
  // Write even an empty batch, to record that the previous one is durable.
  bool durable_marker_due_ = false;
  bool sync_due_ = false;
  DirectoryItem item_;  // the item being built; reused to avoid allocations
  Stats stats_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::wal
