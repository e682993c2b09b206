// SPDX-License-Identifier: Apache-2.0
#include "wal/segmented_wal.h"

#include <algorithm>
#include <limits>

#include "base/assert.h"
#include "base/crc.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "base/shrink.h"
#include "wal/retrying_read.h"

namespace quorate::wal {
namespace {

// Returns true if read errors during recovery may have hidden entries of a group that has no other
// replica. The caller must then refuse to open the log. Opening would mark those entries as
// permanently lost, although the errors may be temporary.
bool may_have_hidden_entries(const RecoveredLog& recovered, const Options& options,
                             std::span<const RecoveredGroup> groups) {
  return recovered.had_read_error && options.is_sole_replica != nullptr &&
         std::ranges::any_of(groups, [&](const RecoveredGroup& group) {
           const bool may_have_lost_data = recovered.was_truncated ||
                                           recovered.may_have_lost_groups || group.tail_suspect ||
                                           !group.holes.empty();
           return may_have_lost_data && options.is_sole_replica(group.group, &group);
         });
}

// open() returns entries of some kinds, such as membership changes, with their payloads
// (Options::preloaded_kinds). Loads these entries into `group.marked`. `preloaded_indexes` lists
// their indexes. Skips damaged entries, and fails on an I/O error.
Status read_preloaded(Wal& log, const std::vector<Index>& preloaded_indexes,
                      RecoveredGroup& group) {
  for (const Index index : preloaded_indexes) {
    if (index <= group.compacted || index > group.last) {
      continue;
    }
    auto records = log.read(group.group, index, index, SIZE_MAX);
    if (records.ok()) {
      group.preloaded.push_back(std::move(records->front()));
    } else if (records.status().code() == Code::kUnavailable) {
      return records.status();
    }
  }
  return Status::success();
}

void set_terms(GroupLogIndex& log, std::span<const Record> records) {
  for (size_t begin = 0, end = 0; begin < records.size(); begin = end) {
    while (end < records.size() && records[end].term == records[begin].term) {
      ++end;
    }
    log.set_term(records[begin].index, records[end - 1].index, records[begin].term);
  }
}

RecoveredGroup to_recovered_group(const RebuiltGroup& group) {
  RecoveredGroup out;
  out.group = group.log.group();
  out.state = group.log.state();
  out.compacted = group.log.compacted();
  out.compacted_term = group.log.compacted_term();
  out.last = group.log.last();
  out.terms = group.log.terms();
  out.holes = group.log.holes();
  out.tail_suspect = group.tail_suspect();
  return out;
}

// After this idle time, the log writes an empty batch whose header records that the previous batch
// is durable. Recovery can then tell corruption of that batch from a torn write.
constexpr Duration kIdleMarkerDelay = Duration::millis(20);

// Pads a write with zeros up to the next block boundary, if that lies in the preallocated part of
// the segment. Preallocated blocks are not in the page cache, so the kernel would have to read a
// block from disk before it could write only a part of it.
void pad_to_block_boundary(std::vector<std::string_view>& pieces, const Segment& segment,
                           uint64_t end) {
  constexpr size_t kBlock = env::File::kBlockBytes;
  static constexpr char kZeros[kBlock] = {};
  const uint64_t padding_bytes = (kBlock - end % kBlock) % kBlock;
  if (padding_bytes > 0 && end + padding_bytes <= segment.preallocated_bytes) {
    pieces.emplace_back(kZeros, padding_bytes);
  }
}

// An item is an element of a batch's table of contents. This is the size of the first read of an
// item, whose length is not yet known. Most items are shorter. A longer one needs a second read.
constexpr size_t kItemFirstReadBytes = 512;
// SegmentedWal::read() blocks the event loop, so it returns what it has after this time. A fast
// disk reads about a megabyte in this time.
constexpr Duration kReadTimeSlice = Duration::millis(2);

// SegmentedWal::read() fetches this many bytes at once if the entries that it needs are at most
// kReadAheadGapBytes apart. Copying such a gap is cheaper than another system call.
constexpr size_t kReadAheadBytes = 64 * 1024;
constexpr size_t kReadAheadGapBytes = 4 * 1024;

// Beyond Options::fragments_max, the log may have one batch or run for this many bytes of live
// entries. A run takes 24 bytes of memory, and a batch 12.
constexpr uint64_t kLiveBytesPerFragment = 1024;
// A flush relocates at most one entry for this many bytes of its own, so that its cost rises only
// by a fraction. A batch with a single small entry is about as large.
constexpr uint64_t kBytesPerRelocatedEntry = 256;
// Even the smallest flush may relocate this many entries, which become one run.
constexpr uint64_t kRelocatedEntriesMin = 128;
// A start relocates at most this fraction of a segment, so that it needs little time and space.
constexpr uint64_t kStartupRelocationDivisor = 8;

Status unreadable_item() {
  return {Code::kCorrupted, "the metadata of a log entry cannot be read"};
}

size_t item_size(std::string_view bytes) {
  return kItemPrefixBytes + (static_cast<uint8_t>(bytes[4]) |
                             static_cast<size_t>(static_cast<uint8_t>(bytes[5])) << 8);
}

// Reads and decodes the item at file offset `at`, which lies in either copy of a batch's directory
// (its list of items).
Status read_item(env::File& file, uint64_t at, uint32_t seed, DirectoryItem& item) {
  std::string bytes(kItemFirstReadBytes, '\0');
  const auto read = [&] { return file.read(at, bytes); };
  auto bytes_read = read_with_retries(read);
  RETURN_IF_ERROR(bytes_read);
  if (*bytes_read < kItemPrefixBytes) {
    return unreadable_item();
  }
  if (const size_t size = item_size(bytes); size > *bytes_read) {
    bytes.resize(size);
    bytes_read = read_with_retries(read);
    RETURN_IF_ERROR(bytes_read);
  }
  bytes.resize(std::min(*bytes_read, bytes.size()));
  if (decode_item(bytes, seed, item) == 0) {
    return unreadable_item();
  }
  return Status::success();
}

// Payloads up to this size are copied into one buffer, which is cheaper than giving each its own
// element in the vectored write.
constexpr size_t kSmallPayloadBytes = 2 * 1024;
// A batch's buffer is normally reused for the next batch. A buffer larger than this size is freed
// if the batch filled at most a quarter of the buffer.
constexpr size_t kReusedBufferBytesMax = 1024 * 1024;

void clear_and_trim(std::string& bytes) {
  const bool is_used = bytes.size() > bytes.capacity() / 4;
  bytes.clear();
  if (bytes.capacity() > kReusedBufferBytesMax && !is_used) {
    shrink_to_fit(bytes);
  }
}

}  // namespace

Result<Wal::OpenResult> Wal::open(env::Disk& disk, env::Clock& clock, env::Timer& timer,
                                  const Options& options) {
  if (options.segment_bytes == 0 || options.segment_bytes > limits::kWalSegmentBytesMax) {
    return Status{Code::kInvalidArgument, "segment_bytes must be between 1 byte and 1 GiB"};
  }
  RETURN_IF_ERROR(disk.make_directory(options.directory));
  auto recovered = recover(disk, options);
  RETURN_IF_ERROR(recovered);
  OpenResult opened;
  opened.messages = recovered->messages;
  opened.corruption_count = recovered->corruption_count;
  opened.may_have_lost_groups = recovered->may_have_lost_groups;
  auto log = std::make_unique<SegmentedWal>(disk, clock, timer, options);
  log->adopt(*recovered);
  for (const auto& [id, group] : recovered->groups) {
    opened.groups.push_back(to_recovered_group(group));
    RETURN_IF_ERROR(read_preloaded(*log, group.preloaded_indexes, opened.groups.back()));
  }
  if (may_have_hidden_entries(*recovered, options, opened.groups)) {
    std::string cause = "the disk cannot read a part of the log that no other node has:";
    for (const std::string& note : opened.messages) {
      cause += " " + note + ";";
    }
    return Status{Code::kUnavailable, cause + " the files were left as they are"};
  }
  RETURN_IF_ERROR(log->begin(*recovered));
  opened.wal = std::move(log);
  return opened;
}

SegmentedWal::SegmentedWal(env::Disk& disk, env::Clock& clock, env::Timer& timer,
                           const Options& options)
    : disk_(disk),
      clock_(clock),
      timer_(timer),
      options_(options),
      batch_bytes_max_(std::min(limits::kWalBatchBytesMax, options.segment_bytes / 4 + 1)),
      segments_(disk, clock, timer, options_) {}

SegmentedWal::~SegmentedWal() {
  timer_.cancel(timer_id_);
  timer_.cancel(retry_timer_);
}

// Rewrites the segment's batches after number `durable_batch`, so that the next sync really stores
// them. If a sync failed before the restart, the page cache may still return bytes that never
// reached the disk. The kernel considers those pages clean, so a sync alone would not write them.
static Status rewrite_unsynced(Segment& segment, uint64_t durable_batch) {
  for (size_t i = segment.batch_layouts.size();
       i > 0 && segment.first_batch + i > durable_batch + 1; --i) {
    const BatchLayout& layout = segment.batch_layouts[i - 1];
    if (layout.directory_bytes == 0) {
      continue;  // recovery could not read this batch
    }
    std::string bytes(layout.total_bytes(), '\0');
    const Result<size_t> bytes_read = segment.file->read(layout.offset, bytes);
    RETURN_IF_ERROR(bytes_read);
    bytes.resize(*bytes_read);
    RETURN_IF_ERROR(segment.file->write_blocking(layout.offset, bytes));
  }
  return Status::success();
}

void SegmentedWal::adopt(RecoveredLog& recovered) {
  const auto wall = static_cast<uint64_t>(clock_.wall().micros());
  if (recovered.log_id != 0) {
    log_id_ = recovered.log_id;
  } else {
    log_id_ = mix64(wall ^ mix64(static_cast<uint64_t>(clock_.now().nanos()))) | 1;
  }
  for (Segment& segment : recovered.segments) {
    segments_.adopt(std::move(segment));
  }
  next_batch_ = recovered.next_batch;
  written_batch_ = durable_batch_ = next_batch_ - 1;
  oldest_segment_ = durable_oldest_segment_ = std::max(recovered.oldest_segment, 1u);
  open_next_batch();
  for (auto& [id, rebuilt] : recovered.groups) {
    std::unique_ptr<GroupEntry>& slot = slot_of(id);
    slot = std::make_unique<GroupEntry>(rebuilt.log);
    GroupEntry& group = *slot;
    group.incarnation = rebuilt.incarnation;
    group.last_batch = rebuilt.last_batch;
    group.state_batch = rebuilt.state_batch;
    group.bounds_batch = rebuilt.bounds_batch;
    group.tail_suspect = rebuilt.tail_suspect();
    pin(group);
    // Write down which entries the group has lost or may have lost. So far the only evidence is in
    // the damaged segments, and a later recovery could not see it once they are freed.
    if (group.tail_suspect || !group.log.holes().empty()) {
      rewrite_group_state(group);
    }
  }
}

Status SegmentedWal::begin(const RecoveredLog& recovered) {
  for (const std::string& name : recovered.obsolete_files) {
    RETURN_IF_ERROR(disk_.remove(options_.directory + "/" + name));
  }
  RETURN_IF_ERROR(disk_.sync_directory(options_.directory));
  for (size_t i = 0; i < segments_.size(); ++i) {
    // The batches that recovery has read may exist only in the page cache. The node is about to
    // rely on them, so they must be made durable.
    Segment& segment = segments_.at(i);
    if (segment.first_batch + segment.batch_layouts.size() > recovered.durable_batch + 1) {
      RETURN_IF_ERROR(rewrite_unsynced(segment, recovered.durable_batch));
      RETURN_IF_ERROR(segment.file->sync_blocking());
    }
  }
  segments_.adopt_spares(recovered.spares);
  segments_.adopt_newest_marker(recovered.newest_segment);
  RETURN_IF_ERROR(segments_.begin(recovered.next_segment, recovered.next_batch));
  // Write a batch into the new segment at once. The number of this batch tells a later recovery
  // where the previous segment ends, so that incomplete batches at the end of the previous segment
  // are ignored.
  RETURN_IF_ERROR(write_initial_batches());
  // Damaged segments must stay until the caller has recorded what they may have lost.
  const bool is_intact = recovered.corruption_count == 0 && !recovered.may_have_lost_groups &&
                         !recovered.had_read_error;
  if (is_intact && segments_.size() > options_.rewrite_after_segments) {
    RETURN_IF_ERROR(free_old_segments());
  }
  begun_ = true;
  return Status::success();
}

// Each start adds a segment, but old ones are otherwise only freed by synced writes. So a node that
// rarely syncs, or fails soon after each start, must free them here. Blocks.
Status SegmentedWal::free_old_segments() {
  const uint64_t bytes = options_.segment_bytes / kStartupRelocationDivisor + 1;
  collect_garbage({.bytes = bytes, .entries = bytes, .deadline = Instant::never()});
  RETURN_IF_ERROR(write_initial_batches());  // declares the segments obsolete
  RETURN_IF_ERROR(write_initial_batches());  // confirms that the declaration is durable
  written_oldest_segment_ = durable_oldest_segment_ = oldest_segment_;
  segments_.free_before(oldest_segment_);
  return Status::success();
}

GroupEntry* SegmentedWal::find(GroupId id) const {
  if (id.value() >= groups_.size()) {
    return nullptr;
  }
  return groups_[id.value()].get();
}

std::unique_ptr<GroupEntry>& SegmentedWal::slot_of(GroupId id) {
  ASSERT(id.value() <= limits::kGroupsMax);
  if (id.value() >= groups_.size()) {
    groups_.resize(id.value() + size_t{1});
  }
  return groups_[id.value()];
}

GroupEntry& SegmentedWal::find_or_create_group(GroupId id) {
  std::unique_ptr<GroupEntry>& group = slot_of(id);
  if (group == nullptr) {
    group = std::make_unique<GroupEntry>(GroupLogIndex(id));
    group->incarnation = static_cast<uint16_t>(open_batch_->batch.number());
  }
  return *group;
}

// Each change to a group's log or state is described by an item in a batch's table of contents.
// Initializes item_ with the current state of `group`. The caller completes it and then calls
// add_item(), which adds it to the open batch.
DirectoryItem& SegmentedWal::start_item(GroupEntry& group, ItemKind kind) {
  item_.kind = kind;
  item_.tail_suspect = group.tail_suspect;
  item_.group = group.log.group();
  item_.incarnation = group.incarnation;
  item_.previous_item_distance = 0;
  item_.state = group.log.state();
  item_.last = group.log.last();
  item_.last_term = group.log.last_term();
  item_.compacted = group.log.compacted();
  item_.compacted_term = group.log.compacted_term();
  item_.count = 0;
  item_.records.clear();
  return item_;
}

uint32_t SegmentedWal::add_item(GroupEntry& group) {
  Batch& batch = open_batch_->batch;
  // The items (change records) of a group form a chain: `previous_item_distance` encodes how many
  // batches ago the previous one was written. start_item() cannot set it, because the item's batch
  // is not yet known there.
  if (group.last_batch == 0) {
    item_.previous_item_distance = 0;
  } else {
    item_.previous_item_distance = batch.number() - group.last_batch + 1;
  }
  if (group.last_batch != batch.number()) {
    open_batch_->touched_groups.push_back(&group);
    group.last_batch = batch.number();
  }
  if (item_.has_state()) {
    group.state_batch = batch.number();
  }
  if (item_.kind == ItemKind::kBounds) {
    group.bounds_batch = batch.number();
  }
  stats_.records += item_.records.size();
  return batch.add_item(item_);
}

// Seals the open batch if `bytes` more would exceed its limit. Sealed batches are written in order.
void SegmentedWal::reserve_batch_space(uint64_t bytes) {
  if (open_batch_->batch.empty() || open_batch_->batch.bytes() + bytes <= batch_bytes_max_) {
    return;
  }
  sealed_.push_back(std::move(open_batch_));
  open_next_batch();
}

void SegmentedWal::append(GroupId id, const StoredHardState* state,
                          std::span<const Record> records) {
  if (!error_.ok()) {
    return;  // the log has failed; the next flush() reports the error
  }
  GroupEntry& group = find_or_create_group(id);
  if (state != nullptr) {
    group.log.set_state(*state);
  }
  if (records.empty()) {
    if (state != nullptr) {
      append_state(group);
    }
    return;
  }
  ASSERT(records.front().index > group.log.compacted(), "cannot append at a compacted index");
  ASSERT(records.front().index <= group.log.last().next(),
         "the append would leave a gap in the group's log");
  const size_t repaired_count = append_into_holes(group, records);
  if (repaired_count < records.size()) {
    append_records(group, ItemKind::kAppend, records.subspan(repaired_count));
  } else if (state != nullptr) {
    append_state(group);
  }
}

void SegmentedWal::prefetch(GroupId id) const {
  constexpr size_t kCacheLineBytes = 64;
  const auto* const begin = static_cast<const char*>(static_cast<const void*>(find(id)));
  for (size_t at = 0; begin != nullptr && at < sizeof(GroupEntry); at += kCacheLineBytes) {
    __builtin_prefetch(begin + at, 1);
  }
}

// Entries that were lost on disk (holes) are fetched from a peer and appended again. Fills holes
// from the start of `records`, and returns the number of records consumed. Does nothing unless the
// first record lies in a hole. Stops at the first record whose index and term are not in the log.
// Unlike an ordinary append, a repair does not truncate the later entries.
size_t SegmentedWal::append_into_holes(GroupEntry& group, std::span<const Record> records) {
  const GroupLogIndex& log = group.log;
  const auto matches_log = [&](const Record& record) {
    return record.index <= log.last() && log.term_at(record.index) == record.term;
  };
  if (records.front().index > log.last() || !log.is_hole_at(records.front().index)) {
    return 0;
  }
  size_t consumed = 0;
  while (consumed < records.size() && matches_log(records[consumed])) {
    size_t end = consumed;
    while (end < records.size() && matches_log(records[end]) &&
           log.is_hole_at(records[end].index)) {
      ++end;
    }
    if (end == consumed) {
      ++consumed;  // this entry is intact
      continue;
    }
    append_records(group, ItemKind::kPut, records.subspan(consumed, end - consumed));
    consumed = end;
  }
  return consumed;
}

void SegmentedWal::append_state(GroupEntry& group) {
  reserve_batch_space(kItemFixedBytesMax);
  start_item(group, ItemKind::kState);
  add_item(group);
}

// Appends the records to the log in one or more pieces (items), so that each batch stays within its
// size limit. A single record is never split.
void SegmentedWal::append_records(GroupEntry& group, ItemKind kind,
                                  std::span<const Record> records) {
  while (!records.empty()) {
    uint64_t bytes = 0;
    size_t count = 0;
    while (count < records.size() && count < kItemRecordsMax &&
           (count == 0 || bytes + records[count].payload.size() <= batch_bytes_max_ / 2)) {
      bytes += records[count].payload.size() + 2 * kItemRecordBytesMax;
      ++count;
    }
    reserve_batch_space(bytes + 2 * kItemFixedBytesMax);
    DirectoryItem& item = start_item(group, kind);
    item.first = records.front().index;
    item.previous_term = group.log.term_at(
        std::max(group.log.compacted(), std::min(item.first.previous(), group.log.last())));
    for (const Record& record : records.first(count)) {
      ASSERT(record.index == item.first + item.records.size(), "entry indexes must be contiguous");
      const uint32_t offset = open_batch_->batch.add_payload(record.payload);
      item.records.push_back({record.term, record.kind, record.timestamp,
                              static_cast<uint32_t>(record.payload.size()),
                              crc32c(record.payload.view()), offset});
    }
    const uint64_t number = open_batch_->batch.number();
    const Index last = item.first + (count - 1);
    const EntryRun run{item.first, number, add_item(group), static_cast<uint32_t>(bytes)};
    if (kind == ItemKind::kAppend) {
      group.log.append(item.first, last, run);
    } else {
      group.log.put(item.first, last, run);
    }
    set_terms(group.log, records.first(count));
    records = records.subspan(count);
  }
}

void SegmentedWal::compact(GroupId id, Index index, Term term) {
  GroupEntry& group = find_or_create_group(id);
  if (!error_.ok() || (index <= group.log.compacted() && group.last_batch != 0)) {
    return;
  }
  if (index < group.log.last() && group.log.term_at(index) != term) {
    group.log.set_last(index, term);
  }
  group.log.compact(index, term);
  group.rewrite_failed = false;
  reserve_batch_space(kItemFixedBytesMax);
  start_item(group, ItemKind::kBounds);
  add_item(group);
  pin(group);
}

void SegmentedWal::remove_group(GroupId id) {
  GroupEntry* group = find(id);
  if (group == nullptr || !error_.ok()) {
    return;
  }
  reserve_batch_space(kItemFixedBytesMax);
  start_item(*group, ItemKind::kRemove);
  add_item(*group);
  unpin(*group);
  const auto remove_from_touched = [&](OpenBatch& batch) {
    std::replace(batch.touched_groups.begin(), batch.touched_groups.end(), group,
                 static_cast<GroupEntry*>(nullptr));
  };
  remove_from_touched(*open_batch_);
  for (auto& batch : sealed_) {
    remove_from_touched(*batch);
  }
  groups_[id.value()].reset();
}

void SegmentedWal::clear_tail_suspect(GroupId id) {
  GroupEntry* group = find(id);
  if (group != nullptr && group->tail_suspect && error_.ok()) {
    group->tail_suspect = false;
    append_state(*group);
  }
}

// Writes a group's hard state, compaction point and ranges of lost entries (holes) into the open
// batch again, so that older segments are no longer needed for them.
void SegmentedWal::rewrite_group_state(GroupEntry& group) {
  reserve_batch_space(kItemFixedBytesMax);
  start_item(group, ItemKind::kBounds);
  add_item(group);
  for (const LogHole& hole : group.log.holes()) {
    Index first = hole.first;
    while (first <= hole.last) {
      Index last = first;
      const Term term = group.log.term_at(first);
      while (last < hole.last && group.log.term_at(last.next()) == term) {
        ++last;
      }
      reserve_batch_space(kItemFixedBytesMax);
      DirectoryItem& item = start_item(group, ItemKind::kMissing);
      item.first = first;
      item.last_term = term;
      item.count = last - first + 1;
      add_item(group);
      first = last.next();
    }
  }
}

uint64_t SegmentedWal::bytes_of(GroupId id) const {
  const GroupEntry* group = find(id);
  if (group == nullptr) {
    return 0;
  }
  if (group->rewrite_failed) {
    return UINT64_MAX;
  }
  return group->log.bytes();
}

uint64_t SegmentedWal::bytes_through(GroupId id, Index index) const {
  const GroupEntry* group = find(id);
  if (group == nullptr) {
    return 0;
  }
  return group->log.bytes() - group->log.runs().bytes_after(index);
}

Index SegmentedWal::compacted(GroupId id) const {
  const GroupEntry* group = find(id);
  if (group != nullptr) {
    return group->log.compacted();
  }
  return Index();
}

Stats SegmentedWal::stats() const {
  Stats stats = stats_;
  stats.segments = segments_.size();
  return stats;
}

// ---- writing ------------------------------------------------------------------------------------

// The sync policy decides when a batch becomes durable:
//
//   kAlways    each batch is synced by the write itself.
//   kInterval  batches are only written; a timer periodically requests a sync.
//   kNever     batches are only written.
//
// Under every policy, a segment is synced before the next one is started, so only the newest
// segment can have unsynced batches. After an idle period, an empty batch is written whose header
// says that the previous batch is durable. Without that empty batch, corruption in the last batch
// could not be told from a torn write.

bool SegmentedWal::dirty() const { return !open_batch_->batch.empty() || !sealed_.empty(); }

void SegmentedWal::flush(FlushDone done) {
  const uint64_t number =
      open_batch_->batch.empty() ? next_batch_ - 2 : open_batch_->batch.number();
  if (error_.ok() && number > written_batch_) {
    flush_waiters_.push_back({number, std::move(done)});
    flush_through_ = std::max(flush_through_, number);
    start_write();
    return;
  }
  // The result is already known: nothing is left to write, or the log has failed. Defer `done`
  // anyway, because it must never run before this function returns.
  deferred_callbacks_.push_back(std::move(done));
  if (deferred_callbacks_.size() == 1) {
    timer_.defer(
        lifetime_.guard([this] { run_callbacks(std::exchange(deferred_callbacks_, {}), error_); }));
  }
}

bool SegmentedWal::needs_write() const {
  const Batch& next = sealed_.empty() ? open_batch_->batch : sealed_.front()->batch;
  return next.number() <= flush_through_ || durable_marker_due_ || sync_due_;
}

void SegmentedWal::open_next_batch() {
  if (spare_batch_ != nullptr) {
    open_batch_ = std::move(spare_batch_);
  } else {
    open_batch_ = std::make_unique<OpenBatch>(log_id_, next_batch_);
  }
  open_batch_->batch.reset(log_id_, next_batch_++);
  open_batch_->oldest_segment = oldest_segment_;
  open_batch_->touched_groups.clear();
}

void SegmentedWal::start_write() {
  if (inflight_ != nullptr || retry_timer_ != env::TimerId::kNone || !error_.ok() ||
      !needs_write()) {
    return;
  }
  if (sealed_.empty()) {
    collect_garbage({.bytes = limits::kWalCompactionBytesMax,
                     .entries = std::max(kRelocatedEntriesMin,
                                         open_batch_->batch.bytes() / kBytesPerRelocatedEntry),
                     .deadline = clock_.now() + kReadTimeSlice});
  }
  auto pieces = start_batch_write();
  if (pieces.status().reason() == Reason::kOutOfDescriptors) {
    postpone_write(pieces.status());
    return;
  }
  if (!pieces.ok()) {
    fail(pieces.status());
    return;
  }
  const bool sync =
      sync_due_ || (options_.sync == SyncPolicy::kAlways && !inflight_->batch.empty());
  durable_marker_due_ = sync_due_ = false;
  const auto sync_mode =
      sync && !MUTANT(flush_answers_before_sync) ? env::SyncMode::kData : env::SyncMode::kNone;
  Segment& segment = segments_.newest();
  segment.file->write(segment.batch_layouts.back().offset, std::move(pieces).value(), sync_mode,
                      [this, sync](Status status) { on_written(std::move(status), sync); });
}

// Called if the next segment cannot be opened. No byte of the batch in flight has been written, so
// it returns to the front of the queue. To the caller of flush(), this looks like a slow disk.
void SegmentedWal::postpone_write(const Status& status) {
  sealed_.push_front(std::move(inflight_));
  retry_timer_ = timer_.start(clock_.now() + env::kOpenRetryPause, [this] {
    retry_timer_ = env::TimerId::kNone;
    start_write();
  });
  if (options_.on_postponed) {
    options_.on_postponed(status);
  }
}

// Prepares the next batch for writing: marks it as in flight, assigns its position in the newest
// segment, and fills in its header. Returns the byte ranges to write.
Result<std::vector<std::string_view>> SegmentedWal::start_batch_write() {
  if (!sealed_.empty()) {
    inflight_ = std::move(sealed_.front());
    sealed_.pop_front();
  } else {
    inflight_ = std::move(open_batch_);
    open_next_batch();
  }
  const uint64_t bytes = inflight_->batch.bytes();
  RETURN_IF_ERROR(reserve_segment_space(bytes));
  Segment& segment = segments_.newest();
  RETURN_IF_ERROR(segments_.extend_newest(std::max(options_.segment_bytes, segment.end + bytes)));
  ASSERT(segment.first_batch + segment.batch_layouts.size() == inflight_->batch.number());
  BatchHeader header;
  header.log_id = log_id_;
  header.durable_batch = durable_batch_;
  header.segment = segment.number;
  header.oldest_segment = inflight_->oldest_segment;
  header.segment_file_bytes = segment.size;
  header.live_batch_count = live_batch_count(*inflight_);
  auto pieces = inflight_->batch.seal(header);
  segment.batch_layouts.push_back(
      {static_cast<uint32_t>(segment.end), header.directory_bytes, header.payload_bytes});
  segment.end += bytes;
  pad_to_block_boundary(pieces, segment, segment.end);
  for (GroupEntry* group : inflight_->touched_groups) {
    if (group != nullptr && group->pinned_segment == 0) {
      pin(*group);
    }
  }
  inflight_->touched_groups.clear();
  recorded_durable_batch_ = durable_batch_;
  inflight_durable_oldest_ = durable_oldest_segment_;
  last_write_ = clock_.now();
  stats_.bytes += bytes;
  return pieces;
}

// Returns the value for BatchHeader::live_batch_count, which tells recovery how many batches it
// must read: the number of batches from the start of the oldest segment that is still needed
// through `batch`.
uint32_t SegmentedWal::live_batch_count(const OpenBatch& batch) {
  size_t i = 0;
  while (segments_.at(i).number < batch.oldest_segment) {
    ++i;
  }
  const uint64_t needed = batch.batch.number() - segments_.at(i).first_batch + 1;
  if (needed > std::numeric_limits<uint32_t>::max()) {
    return 0;
  }
  return static_cast<uint32_t>(needed);
}

// Starts a new segment unless the newest one has room for `bytes`. An oversized batch gets a
// segment of its own. A segment that is not preallocated is abandoned as soon as a preallocated
// spare exists, because syncing a growing file costs up to twice as much.
Status SegmentedWal::reserve_segment_space(uint64_t bytes) {
  Segment& segment = segments_.newest();
  const bool fits = segment.end + bytes <= options_.segment_bytes;
  const bool grows = segment.end + bytes > segment.preallocated_bytes;
  if (segment.end == 0 || (fits && !(grows && segments_.has_spare()))) {
    return Status::success();
  }
  if (durable_batch_ < written_batch_) {
    RETURN_IF_ERROR(segment.file->sync_blocking());
    ++stats_.syncs;
    durable_batch_ = written_batch_;
    durable_oldest_segment_ = written_oldest_segment_;
    segments_.free_before(freeable_before_);
  }
  const uint32_t next = segments_.newest().number + 1;
  return segments_.begin(next, inflight_->batch.number());
}

// Writes the first batches after recovery. Blocks.
Status SegmentedWal::write_initial_batches() {
  do {
    const auto pieces = start_batch_write();
    RETURN_IF_ERROR(pieces);
    std::string bytes;
    for (const std::string_view piece : *pieces) {
      bytes.append(piece);
    }
    Segment& segment = segments_.newest();
    RETURN_IF_ERROR(segment.file->write_blocking(segment.batch_layouts.back().offset, bytes));
    written_batch_ = inflight_->batch.number();
    spare_batch_ = std::move(inflight_);
  } while (dirty());
  RETURN_IF_ERROR(segments_.newest().file->sync_blocking());
  durable_batch_ = written_batch_;
  return segments_.update_newest_marker();
}

void SegmentedWal::on_written(Status status, bool synced) {
  if (status.ok() && synced) {
    status = segments_.update_newest_marker();
  }
  if (!status.ok()) {
    fail(std::move(status));
    return;
  }
  written_batch_ = inflight_->batch.number();
  written_oldest_segment_ = inflight_->oldest_segment;
  freeable_before_ = inflight_durable_oldest_;
  if (synced) {
    durable_batch_ = written_batch_;
    durable_oldest_segment_ = written_oldest_segment_;
    const Duration sync_duration =
        segments_.newest().file->last_sync_time().value_or(clock_.now() - last_write_);
    stats_.sync_time = stats_.sync_time + sync_duration;
    segments_.free_before(freeable_before_);
    ++stats_.syncs;
  }
  if (!inflight_->batch.empty()) {
    ++stats_.flushes;
  }
  spare_batch_ = std::move(inflight_);
  arm_timer();
  complete_flushes();
}

void SegmentedWal::complete_flushes() {
  std::vector<FlushDone> done;
  while (!flush_waiters_.empty() && flush_waiters_.front().batch_number <= written_batch_) {
    done.push_back(std::move(flush_waiters_.front().done));
    flush_waiters_.pop_front();
  }
  const ObjectLifetime::AliveToken alive = lifetime_.observe();
  run_callbacks(std::move(done), Status::success());
  if (alive) {
    start_write();
  }
}

// Puts the log into the failed state, and fails all pending flushes. A failed write or sync is not
// retried. The kernel has dropped the pages that it could not write, so a second sync could succeed
// although the data is not on disk.
void SegmentedWal::fail(Status status) {
  error_ = std::move(status);
  std::vector<FlushDone> done;
  for (FlushWaiter& waiting : flush_waiters_) {
    done.push_back(std::move(waiting.done));
  }
  flush_waiters_.clear();
  for (FlushDone& each : done) {
    deferred_callbacks_.push_back(std::move(each));
  }
  timer_.defer(
      lifetime_.guard([this] { run_callbacks(std::exchange(deferred_callbacks_, {}), error_); }));
}

void SegmentedWal::run_callbacks(std::vector<FlushDone> callbacks, const Status& status) {
  const Status result = status;
  const ObjectLifetime::AliveToken alive = lifetime_.observe();
  for (FlushDone& done : callbacks) {
    done(result);
    if (!alive) {
      return;  // the callback has destroyed the log
    }
  }
}

void SegmentedWal::arm_timer() {
  const bool needs_durable_marker =
      options_.sync == SyncPolicy::kAlways && recorded_durable_batch_ < durable_batch_;
  const bool needs_interval_sync =
      options_.sync == SyncPolicy::kInterval && durable_batch_ < written_batch_;
  if (timer_id_ != env::TimerId::kNone || !(needs_durable_marker || needs_interval_sync)) {
    return;
  }
  const Duration delay = needs_interval_sync ? options_.sync_interval : kIdleMarkerDelay;
  timer_id_ = timer_.start(clock_.now() + delay, [this] { on_timer(); });
}

void SegmentedWal::on_timer() {
  timer_id_ = env::TimerId::kNone;
  if (options_.sync == SyncPolicy::kInterval) {
    sync_due_ = true;
  } else if (inflight_ == nullptr && clock_.now() >= last_write_ + kIdleMarkerDelay) {
    durable_marker_due_ = true;
  } else {
    arm_timer();
  }
  start_write();
}

// ---- reading ------------------------------------------------------------------------------------

// Entries are read from their batch if it is still in memory. Otherwise they are read from the
// segment file, and their checksums are verified.

SegmentedWal::BatchAddress SegmentedWal::locate_batch(uint64_t batch) {
  BatchAddress address;
  if (open_batch_->batch.number() == batch) {
    address.batch = &open_batch_->batch;
  } else if (inflight_ != nullptr && inflight_->batch.number() == batch) {
    address.batch = &inflight_->batch;
  } else {
    for (const auto& sealed : sealed_) {
      if (sealed->batch.number() == batch) {
        address.batch = &sealed->batch;
      }
    }
  }
  address.segment = address.batch == nullptr ? segments_.find_by_batch(batch) : nullptr;
  return address;
}

Status SegmentedWal::load_item(const BatchAddress& address, const EntryRun& run,
                               DirectoryItem& item) {
  if (address.batch != nullptr) {
    if (address.batch->read_item(run.item_offset, item) == 0) {
      return unreadable_item();
    }
    return Status::success();
  }
  if (address.segment == nullptr) {
    return unreadable_item();
  }
  env::File& file = *address.segment->file;
  const BatchLayout& layout =
      address.segment->batch_layouts[run.batch - address.segment->first_batch];
  const uint32_t seed = checksum_seed(log_id_, run.batch);
  if (!address.bytes.empty() &&
      decode_item(address.bytes.substr(kHeaderBytes + run.item_offset), seed, item) != 0) {
    return Status::success();
  }
  const uint64_t first_copy = uint64_t{layout.offset} + kHeaderBytes + run.item_offset;
  const uint64_t other_copy = first_copy + layout.directory_bytes + layout.payload_bytes;
  const Status first = read_item(file, first_copy, seed, item);
  if (first.ok()) {
    return first;
  }
  Status other = read_item(file, other_copy, seed, item);
  if (other.ok() || other.code() == Code::kUnavailable) {
    return other;
  }
  return first;
}

// Reads payload bytes of a batch without verifying their checksums. May return fewer than `bytes`.
Result<Buffer> SegmentedWal::load_payloads(const BatchAddress& address, uint64_t batch,
                                           uint32_t offset, uint32_t bytes) {
  const BatchLayout& layout = address.segment->batch_layouts[batch - address.segment->first_batch];
  const uint64_t at = kHeaderBytes + uint64_t{layout.directory_bytes} + offset;
  if (at < address.bytes.size()) {
    return Buffer::copy(address.bytes.substr(at, bytes));
  }
  std::string out(bytes, '\0');
  if (bytes > 0) {
    const auto bytes_read =
        read_with_retries([&] { return address.segment->file->read(layout.offset + at, out); });
    RETURN_IF_ERROR(bytes_read);
    out.resize(*bytes_read);
  }
  return Buffer::adopt(std::move(out));
}

// Reads the records of `item` in the half-open `range`, with one read for all payloads. If that
// fails, each is read separately, so that a bad sector only loses the entry in it.
Status SegmentedWal::load_records(const BatchAddress& address, uint64_t batch,
                                  const DirectoryItem& item, std::pair<size_t, size_t> range,
                                  std::vector<Record>& out) {
  const auto add = [&](size_t i, Buffer payload) {
    const EntryDescriptor& record = item.records[i];
    out.push_back({item.first + i, record.term, record.kind, record.timestamp, std::move(payload)});
  };
  if (address.batch != nullptr) {
    for (size_t i = range.first; i < range.second; ++i) {
      add(i, address.batch->read_payload(item.records[i].offset, item.records[i].bytes));
    }
    return Status::success();
  }
  const EntryDescriptor& front = item.records[range.first];
  const EntryDescriptor& back = item.records[range.second - 1];
  const auto all_payloads =
      load_payloads(address, batch, front.offset, back.offset + back.bytes - front.offset);
  for (size_t i = range.first; i < range.second; ++i) {
    const EntryDescriptor& record = item.records[i];
    const auto single_payload = all_payloads.ok()
                                    ? all_payloads
                                    : load_payloads(address, batch, record.offset, record.bytes);
    if (single_payload.status().code() == Code::kUnavailable) {
      return single_payload.status();
    }
    const Buffer bytes = single_payload.ok() ? *single_payload : Buffer();
    const size_t skip = all_payloads.ok() ? record.offset - front.offset : 0;
    if (skip + record.bytes > bytes.size() ||
        crc32c(bytes.view().substr(skip, record.bytes)) != record.crc) {
      return {Code::kCorrupted, "the payload of an entry fails its checksum"};
    }
    add(i, record.bytes == 0 ? Buffer() : bytes.slice(skip, record.bytes));
  }
  return Status::success();
}

// Returns the bytes of the batch that holds `run`, or nothing if the batch must be read by itself.
// Single small writes leave many small batches, and two reads for each would dominate a replay.
std::string_view SegmentedWal::read_ahead(const GroupEntry& group, const BoundedRun& run,
                                          const Segment& segment, LogRead& read) {
  const BatchLayout& layout = segment.batch_layouts[run.batch - segment.first_batch];
  const auto has_batch = [&] {
    return read.read_ahead_segment == &segment && layout.offset >= read.read_ahead_offset &&
           layout.offset + layout.total_bytes() <=
               read.read_ahead_offset + read.read_ahead_buffer.size();
  };
  const auto is_next_run_close = [&] {
    const uint64_t next = group.log.run_at(run.last.next()).batch;
    return next > run.batch && next < segment.first_batch + segment.batch_layouts.size() &&
           segment.batch_layouts[next - segment.first_batch].offset <=
               layout.offset + kReadAheadGapBytes;
  };
  if (!has_batch() && read.may_read_ahead && run.last < read.last && is_next_run_close()) {
    read.read_ahead_buffer.resize(std::min<uint64_t>(kReadAheadBytes, segment.end - layout.offset));
    const Result<size_t> bytes_read = segment.file->read(layout.offset, read.read_ahead_buffer);
    // After an error, the separate reads find out which entries are affected, if any.
    read.may_read_ahead = bytes_read.ok();
    read.read_ahead_buffer.resize(bytes_read.ok() ? *bytes_read : 0);
    read.read_ahead_segment = &segment;
    read.read_ahead_offset = layout.offset;
  }
  if (!has_batch()) {
    return {};
  }
  return std::string_view(read.read_ahead_buffer)
      .substr(layout.offset - read.read_ahead_offset, layout.total_bytes());
}

// Reads the entries from `first` to the end of its run, as far as `read` wants them.
Status SegmentedWal::read_run(GroupEntry& group, Index first, LogRead& read) {
  const BoundedRun run = group.log.run_at(first);
  if (run.is_hole()) {
    return {Code::kCorrupted, "the entry is in a damaged part of the log"};
  }
  BatchAddress address = locate_batch(run.batch);
  if (address.segment != nullptr) {
    address.bytes = read_ahead(group, run, *address.segment, read);
  }
  DirectoryItem& item = read.item;
  Status status = load_item(address, run, item);
  if (!status.ok()) {
    return mark_entry_lost(group, first, std::move(status));
  }
  ASSERT(item.group == group.log.group() && item.first <= first &&
             first - item.first < item.records.size(),
         "the in-memory index points to an item that does not contain the entry");
  std::vector<Record>& out = read.records;
  size_t& bytes_left = read.bytes_left;
  const size_t begin = first - item.first;
  const size_t end_max =
      std::min<size_t>(std::min(run.last, read.last) - item.first + 1, item.records.size());
  size_t end = begin;
  while (end < end_max) {
    const bool is_first = out.empty() && end == begin;  // return at least one entry
    if (!is_first && item.records[end].bytes > bytes_left) {
      break;
    }
    bytes_left -= std::min<size_t>(bytes_left, item.records[end].bytes);
    ++end;
  }
  if (end == begin) {
    bytes_left = 0;
    return Status::success();
  }
  const size_t before = out.size();
  status = load_records(address, run.batch, item, {begin, end}, out);
  if (!status.ok()) {
    return mark_entry_lost(group, item.first + (begin + out.size() - before), std::move(status));
  }
  return status;
}

// Marks an unreadable entry as lost (a hole), so that Raft fetches it from a peer. An I/O error,
// unlike a bad checksum, may be temporary. So after an I/O error, the entry is marked only if the
// group is known to have another replica to fetch it from. While the log is being opened, the
// replicas are unknown, so an I/O error marks nothing.
Status SegmentedWal::mark_entry_lost(GroupEntry& group, Index index, Status status) {
  const auto is_sole_replica = [&] {
    return options_.is_sole_replica != nullptr &&
           options_.is_sole_replica(group.log.group(), nullptr);
  };
  if (status.code() == Code::kUnavailable && (!begun_ || is_sole_replica())) {
    return status;
  }
  group.log.put(index, index, EntryRun{});
  if (error_.ok()) {
    rewrite_group_state(group);
  }
  return {Code::kCorrupted, status.message()};
}

Result<std::vector<Record>> SegmentedWal::read(GroupId id, Index first, Index last,
                                               size_t bytes_max) {
  GroupEntry* group = find(id);
  if (group == nullptr || first <= group->log.compacted()) {
    return Status{Code::kNotFound, "the entry was compacted away"};
  }
  last = std::min(last, group->log.last());
  if (first > last) {
    return Status{Code::kInvalidArgument, "the entry is beyond the end of the log"};
  }
  LogRead read{last, bytes_max};
  const Instant end = clock_.now() + kReadTimeSlice;
  for (Index at = first; at <= last; at = first + read.records.size()) {
    const Status status = read_run(*group, at, read);
    if (!status.ok()) {
      if (read.records.empty()) {
        return status;
      }
      break;  // return the entries before the damage
    }
    if (read.bytes_left == 0 || clock_.now() >= end) {
      break;
    }
  }
  return std::move(read.records);
}

// ---- garbage collection -------------------------------------------------------------------------

// Registers the group with the oldest segment that it still needs ("pins" the segment), so that the
// segment is not freed. Data in a batch that has no segment yet is ignored here;
// start_batch_write() pins the segment when it assigns one to the batch.
void SegmentedWal::pin(GroupEntry& group) {
  const uint64_t oldest_entry_batch = group.log.runs().oldest_batch();
  uint64_t oldest_state_batch = group.state_batch == 0 ? RunList::kNoBatch : group.state_batch;
  if (group.bounds_batch != 0) {
    oldest_state_batch = std::min(oldest_state_batch, group.bounds_batch);
  }
  Segment* segment = segments_.find_by_batch(std::min(oldest_entry_batch, oldest_state_batch));
  const uint32_t number = segment == nullptr ? 0 : segment->number;
  const bool is_pinned_by_entries =
      segment != nullptr && segments_.find_by_batch(oldest_entry_batch) == segment;
  if (number == group.pinned_segment && is_pinned_by_entries == group.is_pinned_by_entries) {
    return;
  }
  unpin(group);
  if (segment == nullptr) {
    return;
  }
  group.pinned_segment = number;
  group.is_pinned_by_entries = is_pinned_by_entries;
  group.next = segment->pinning_groups;
  if (group.next != nullptr) {
    group.next->prev = &group;
  }
  segment->pinning_groups = &group;
  if (is_pinned_by_entries) {
    ++segment->pinned_by_entries;
  }
}

void SegmentedWal::unpin(GroupEntry& group) {
  Segment* segment = segments_.find_by_number(group.pinned_segment);
  if (segment == nullptr) {
    return;
  }
  (group.prev != nullptr ? group.prev->next : segment->pinning_groups) = group.next;
  if (group.next != nullptr) {
    group.next->prev = group.prev;
  }
  if (group.is_pinned_by_entries) {
    --segment->pinned_by_entries;
  }
  group.prev = group.next = nullptr;
  group.pinned_segment = 0;
  group.is_pinned_by_entries = false;
}

// Releases old segments by copying what is still needed from them into the open batch, as far as
// `budget` allows. It runs just before that batch is written, so that the copies need no flush of
// their own.
void SegmentedWal::collect_garbage(MaintenanceBudget budget) {
  if (window_planned_at_segment_ != segments_.newest().number) {
    plan_relocation();
  }
  for (size_t i = 0; i + 1 < segments_.size() && budget.bytes > 0; ++i) {
    Segment& segment = segments_.at(i);
    if (segment.number < oldest_segment_) {
      continue;  // already released; the file is freed once that decision is durable
    }
    if (!evacuate_segment(segment, budget)) {
      return;
    }
    // Everything needed from this segment is now in the open batch or an earlier one, so the header
    // of the open batch can tell recovery to begin after this segment.
    open_batch_->oldest_segment = oldest_segment_ = segment.number + 1;
  }
}

// Copying keeps one lagging group from holding on to segments that other groups no longer need. But
// if the segments are full of live entries, copying frees nothing and would never end. So the
// window is at least twice the number of segments that all live entries would fill.
//
// A fragmented log is copied as a whole. The limit on its fragments grows with the live entries
// too, so that each small write pays for copying at most kLiveBytesPerFragment.
void SegmentedWal::plan_relocation() {
  window_planned_at_segment_ = segments_.newest().number;
  uint64_t live_bytes = 0;
  uint64_t fragments = 0;
  for (const auto& group : groups_) {
    if (group != nullptr) {
      live_bytes += group->log.bytes();
      fragments += group->log.runs().size();
    }
  }
  for (size_t i = 0; i < segments_.size(); ++i) {
    if (segments_.at(i).number >= oldest_segment_) {
      fragments += segments_.at(i).batch_layouts.size();
    }
  }
  if (fragments >= std::max(options_.fragments_max, live_bytes / kLiveBytesPerFragment)) {
    rewrite_window_ = 1;
    return;
  }
  rewrite_window_ = std::max<uint64_t>(options_.rewrite_after_segments,
                                       2 * live_bytes / options_.segment_bytes + 2);
}

// Copies what groups still need from `segment` into the open batch, as far as `budget` allows.
// Returns true if no group needs the segment any more.
bool SegmentedWal::evacuate_segment(Segment& segment, MaintenanceBudget& budget) {
  const bool is_outside_window = segments_.newest().number - segment.number >= rewrite_window_;
  while (segment.pinning_groups != nullptr) {
    if (budget.is_spent() || (segment.pinned_by_entries > 0 && !is_outside_window)) {
      return false;
    }
    GroupEntry& group = *segment.pinning_groups;
    pin(group);
    if (group.pinned_segment != segment.number) {
      // The group no longer needs this segment. Nothing was copied, but deduct a little from the
      // budget anyway, to limit the number of groups that one call visits.
      budget.spend_bytes(16);
      continue;
    }
    if (group.is_pinned_by_entries) {
      // Each retry of a stuck group may block for long, so wait until a snapshot compacts the entry
      // that could not be read.
      if (!is_outside_window || group.rewrite_failed) {
        return false;
      }
      relocate_entries(group, segment, budget);
      if (clock_.now() >= budget.deadline) {
        return false;
      }
      continue;
    }
    const uint64_t bytes_before = open_batch_->batch.bytes();
    rewrite_group_state(group);
    const uint64_t bytes_after = open_batch_->batch.bytes();
    budget.spend_bytes(bytes_after > bytes_before ? bytes_after - bytes_before
                                                  : kItemFixedBytesMax);
    pin(group);
  }
  return true;
}

// Copies the group's first entries in `segment` into the open batch, as far as `budget` allows. An
// entry that cannot be read is marked as lost (a hole), and then no longer keeps the segment in
// use. If it cannot be marked, the group is stuck. REQUIRES: the segment has entries of the group.
//
// Consecutive runs are merged, because under a light load a group has one run per entry.
void SegmentedWal::relocate_entries(GroupEntry& group, const Segment& segment,
                                    MaintenanceBudget& budget) {
  const uint64_t end_batch = segment.first_batch + segment.batch_layouts.size();
  const Index first = group.log.runs().first_index_before_batch(end_batch);
  ASSERT(!first.none() && !budget.is_spent());
  const Index last_max = std::min(group.log.last(), first + (budget.entries - 1));
  Index last = first.previous();
  for (uint64_t bytes = 0; bytes < budget.bytes && last < last_max;) {
    const BoundedRun run = group.log.run_at(last.next());
    if (run.is_hole() || run.batch >= end_batch) {
      break;
    }
    last = std::min(run.last, last_max);
    bytes += run.bytes;
  }
  const Result<std::vector<Record>> records = read(group.log.group(), first, last, budget.bytes);
  if (!records.ok()) {
    group.rewrite_failed = records.status().code() == Code::kUnavailable;
    return;
  }
  append_records(group, ItemKind::kPut, *records);
  uint64_t bytes = 0;
  for (const Record& record : *records) {
    bytes += record.payload.size() + 2 * kItemRecordBytesMax;
  }
  stats_.rewritten_bytes += bytes;
  budget.spend_bytes(bytes);
  budget.entries -= records->size();
}

// ---- the batch that is being collected ----------------------------------------------------------

void Batch::reset(uint64_t log_id, uint64_t number) {
  number_ = number;
  seed_ = checksum_seed(log_id, number);
  items_ = 0;
  payload_bytes_ = 0;
  clear_and_trim(directory_);
  clear_and_trim(small_payloads_);
  chunks_.clear();
}

uint32_t Batch::add_payload(const Buffer& payload) {
  const auto offset = static_cast<uint32_t>(payload_bytes_);
  const auto bytes = static_cast<uint32_t>(payload.size());
  ASSERT(payload_bytes_ + bytes <= UINT32_MAX, "a batch's payload must be below 4 GiB");
  payload_bytes_ += bytes;
  if (bytes > kSmallPayloadBytes) {
    chunks_.push_back({offset, bytes, 0, payload});
    return offset;
  }
  if (bytes > 0) {
    if (chunks_.empty() || !chunks_.back().buffer.empty()) {
      chunks_.push_back({offset, 0, small_payloads_.size(), Buffer()});
    }
    chunks_.back().bytes += bytes;
    small_payloads_.append(payload.view());
  }
  return offset;
}

uint32_t Batch::add_item(const DirectoryItem& item) {
  const auto offset = static_cast<uint32_t>(directory_.size());
  encode_item(item, seed_, directory_);
  ++items_;
  return offset;
}

std::vector<std::string_view> Batch::seal(BatchHeader& header) {
  header.number = number_;
  header.directory_bytes = static_cast<uint32_t>(directory_.size());
  header.payload_bytes = static_cast<uint32_t>(payload_bytes_);
  header.items = items_;
  head_ = encode_header(header, HeaderCopy::kHead);
  tail_ = encode_header(header, HeaderCopy::kTail);
  std::vector<std::string_view> bytes;
  bytes.reserve(chunks_.size() + 5);  // two headers, two directories, and the log's padding
  bytes.emplace_back(head_);
  if (!directory_.empty()) {
    bytes.emplace_back(directory_);
  }
  for (const WriteChunk& piece : chunks_) {
    if (piece.buffer.empty()) {
      bytes.push_back(std::string_view(small_payloads_).substr(piece.small_offset, piece.bytes));
    } else {
      bytes.push_back(piece.buffer.view());
    }
  }
  if (!directory_.empty()) {
    bytes.emplace_back(directory_);
  }
  bytes.emplace_back(tail_);
  return bytes;
}

size_t Batch::read_item(uint32_t offset, DirectoryItem& item) const {
  return decode_item(std::string_view(directory_).substr(offset), seed_, item);
}

Buffer Batch::read_payload(uint32_t offset, uint32_t bytes) const {
  if (bytes == 0) {
    return {};
  }
  auto piece = std::upper_bound(chunks_.begin(), chunks_.end(), offset,
                                [](uint32_t at, const WriteChunk& p) { return at < p.offset; });
  ASSERT(piece != chunks_.begin());
  --piece;
  const size_t skip = offset - piece->offset;
  ASSERT(skip + bytes <= piece->bytes, "a payload must not span two buffers of the batch");
  if (!piece->buffer.empty()) {
    return piece->buffer.slice(skip, bytes);
  }
  return Buffer::copy(std::string_view(small_payloads_).substr(piece->small_offset + skip, bytes));
}

}  // namespace quorate::wal
