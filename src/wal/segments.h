// SPDX-License-Identifier: Apache-2.0
// Segments: the files of the log, from the oldest to the newest, and the spare ones.
//
//   segment-<number>     in use; numbers grow by one and are never used twice
//   spare-<n>            preallocated with zeros, or a freed segment, ready for reuse
//   spare-<n>.new        being preallocated; deleted after a crash
//   newest-<number>      empty; says that this segment has a durable batch
//
// The log is a queue: batches are added to the newest segment, and only the oldest one is removed.
// So a record of a change (an entry replaced, a group removed) always outlives the records that it
// changes.
//
// A new segment is made by renaming a spare file. Old bytes in that file cannot be mistaken for new
// batches (see format.h). If many groups take snapshots at the same time, the log grows and shrinks
// in cycles. To avoid preallocating files in each cycle, the log keeps as many as it needed at its
// peak.
//
// A spare is filled with zeros in small writes with pauses, so that it delays no flush for long.
// Without a spare, the log writes into a new, sparse file, which is slower but correct.
//
// The loss of an older segment shows as a gap in the batch numbers, but the loss of the newest does
// not. Two rules let recovery detect that the newest segment was truncated or deleted:
//
//   1. A segment's file size is synced before its first batch is written, and is recorded in that
//      batch's header.
//   2. A synced batch is only acknowledged once the marker file "newest-N" names its segment.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <vector>

#include "env/disk.h"
#include "env/timer.h"
#include "wal/format.h"
#include "wal/wal.h"

namespace quorate::wal {

struct GroupEntry;

// The offset of a batch in its segment, and the sizes of its parts. With these, the batch's
// contents can be read without reading its header first.
struct BatchLayout {
  uint32_t offset = 0;
  uint32_t directory_bytes = 0;
  uint32_t payload_bytes = 0;

  [[nodiscard]] uint64_t total_bytes() const {
    return 2 * (kHeaderBytes + uint64_t{directory_bytes}) + payload_bytes;
  }
};

struct Segment {
  uint32_t number = 0;
  std::unique_ptr<env::File> file;
  uint64_t first_batch = 0;
  std::vector<BatchLayout> batch_layouts;  // one per batch from first_batch on; zeros if lost
  uint64_t end = 0;                        // the file offset of the next batch
  uint32_t size = 0;                       // the size of the file in bytes
  uint32_t preallocated_bytes = 0;         // the size of the preallocated part of the file
  GroupEntry* pinning_groups = nullptr;    // list of the groups whose oldest needed record is here
  size_t pinned_by_entries = 0;            // how many of them need an entry, not just their state
};

[[nodiscard]] std::string segment_name(uint32_t number);
// The number in a segment's name, or 0 for any other name.
[[nodiscard]] uint32_t segment_number(const std::string& name);
// Returns the N of a marker file "newest-N", or 0 for any other name.
[[nodiscard]] uint32_t newest_marker_number(const std::string& name);

class Segments {
 public:
  Segments(env::Disk& disk, env::Clock& clock, env::Timer& timer, const Options& options);
  ~Segments();

  // Adds the segments and spare files that recovery found in the directory.
  void adopt(Segment segment) { segments_.push_back(std::move(segment)); }
  void adopt_spares(const std::vector<std::string>& names);
  void adopt_newest_marker(uint32_t number) { newest_marker_number_ = number; }
  // Starts a new segment, in a preallocated (spare) file if there is one, and syncs the directory.
  // After Reason::kOutOfDescriptors, the call must be repeated before anything else is written.
  [[nodiscard]] Status begin(uint32_t number, uint64_t first_batch);
  // Extends the newest segment file to at least `bytes`, durably. Blocks if the file must grow.
  [[nodiscard]] Status extend_newest(uint64_t bytes);
  // Renames the marker file "newest-N" to name the newest segment, so that recovery notices if that
  // segment disappears. Must be called after each sync. Only the first call for a segment blocks.
  [[nodiscard]] Status update_newest_marker();
  // Frees the segments before `number`.
  void free_before(uint32_t number);
  // Deletes the spare files beyond Options::spare_segments, to free disk space.
  void remove_excess_spares();
  // Starts to preallocate a spare segment in the background, if there are too few.
  void preallocate_spare();

  [[nodiscard]] bool has_spare() const { return !spares_.empty() || is_spare_taken_; }
  [[nodiscard]] bool empty() const { return segments_.empty(); }
  [[nodiscard]] size_t size() const { return segments_.size(); }
  [[nodiscard]] Segment& at(size_t i) { return segments_[i]; }
  [[nodiscard]] Segment& oldest() { return segments_.front(); }
  [[nodiscard]] Segment& newest() { return segments_.back(); }
  // The segment that holds the batch, or nullptr.
  [[nodiscard]] Segment* find_by_batch(uint64_t batch);
  [[nodiscard]] Segment* find_by_number(uint32_t number);

 private:
  [[nodiscard]] std::string path(const std::string& name) const;
  // The maximum number of unused files to keep ready for future segments.
  [[nodiscard]] size_t target_spare_count() const;
  void preallocate_chunk();
  void schedule_preallocation();
  void finish_spare();
  void abort_spare();

  env::Disk& disk_;
  env::Clock& clock_;
  env::Timer& timer_;
  const Options& options_;
  std::deque<Segment> segments_;
  std::vector<uint32_t> spares_;
  bool is_spare_taken_ = false;  // begin() has renamed a spare file, but has not opened it yet
  // The number of files (segments plus spares) to keep: the recent peak number of segments, plus
  // one. A freed segment becomes a spare if there are fewer files than this. The value decreases by
  // one whenever segments are freed, so that an old peak does not occupy disk space for ever.
  size_t target_file_count_ = 0;
  uint32_t next_spare_ = 1;
  uint32_t newest_marker_number_ = 0;  // the N of the marker file "newest-N"; 0 if there is none
  // The spare segment that is being preallocated by writing zeros.
  std::unique_ptr<env::File> prealloc_file_;
  uint32_t prealloc_number_ = 0;
  // The file that was preallocated last. It is kept here because it cannot be closed inside its own
  // write callback.
  std::unique_ptr<env::File> last_prealloc_file_;
  uint64_t prealloc_offset_ = 0;
  // newest().end at the last check; a change means that the log is busy.
  uint64_t last_seen_end_ = 0;
  env::TimerId prealloc_timer_ = env::TimerId::kNone;
};

}  // namespace quorate::wal
