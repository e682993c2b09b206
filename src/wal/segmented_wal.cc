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
#include "wal/persistent_read.h"

namespace quorate::wal {
namespace {

// Returns true if read errors during recovery may have hidden entries of a group that has no other
// replica. The caller must then refuse to open the log. Opening would mark those entries as
// permanently lost, although the errors may be temporary.
bool may_have_hidden_entries(const RecoveredLog& recovered, const Options& options,
                             std::span<const RecoveredGroup> groups) {
  return recovered.unreadable && options.is_alone != nullptr &&
         std::any_of(groups.begin(), groups.end(), [&](const RecoveredGroup& group) {
           const bool doubtful = recovered.cut || recovered.groups_unknown || group.tail_suspect ||
                                 !group.holes.empty();
           return doubtful && options.is_alone(group.group, &group);
         });
}

// open() returns entries of some kinds, such as membership changes, with their payloads
// (Options::kinds_kept). Loads these entries into `group.marked`. `marked` lists their indexes.
// Skips damaged entries, and fails on an I/O error.
Status read_marked(Wal& log, const std::vector<Index>& marked, RecoveredGroup& group) {
  for (const Index index : marked) {
    if (index <= group.compacted || index > group.last) {
      continue;
    }
    auto records = log.read(group.group, index, index, SIZE_MAX);
    if (records.ok()) {
      group.marked.push_back(std::move(records->front()));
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

RecoveredGroup describe(const RebuiltGroup& group) {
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
constexpr Duration kMarkAfter = Duration::millis(20);

// Pads a write with zeros up to the next block boundary, if that lies in the preallocated part of
// the segment. Preallocated blocks are not in the page cache, so the kernel would have to read a
// block from disk before it could write only a part of it.
void pad(std::vector<std::string_view>& pieces, const Segment& segment, uint64_t end) {
  constexpr size_t kBlock = env::File::kBlockBytes;
  static constexpr char kZeros[kBlock] = {};
  const uint64_t left = (kBlock - end % kBlock) % kBlock;
  if (left > 0 && end + left <= segment.ahead) {
    pieces.emplace_back(kZeros, left);
  }
}

// An item is an element of a batch's table of contents. This is the size of the first read of an
// item, whose length is not yet known. Most items are shorter. A longer one needs a second read.
constexpr size_t kItemGuessBytes = 512;
// SegmentedWal::read() blocks the event loop, so it returns what it has after this time. A fast
// disk reads about a megabyte in this time.
constexpr Duration kReadTime = Duration::millis(2);

size_t item_size(std::string_view bytes) {
  return kItemPrefixBytes + (static_cast<uint8_t>(bytes[4]) |
                             static_cast<size_t>(static_cast<uint8_t>(bytes[5])) << 8);
}

// Reads and decodes the item at file offset `at`, which lies in either copy of a batch's directory
// (its list of items).
Status read_item(env::File& file, uint64_t at, uint32_t seed, DirectoryItem& item) {
  const Status bad = {Code::kCorrupted, "the metadata of a log entry cannot be read"};
  std::string bytes(kItemGuessBytes, '\0');
  const auto read = [&] { return file.read(at, bytes); };
  auto got = read_persistently(read);
  RETURN_IF_ERROR(got);
  if (*got < kItemPrefixBytes) {
    return bad;
  }
  if (const size_t size = item_size(bytes); size > *got) {
    bytes.resize(size);
    got = read_persistently(read);
    RETURN_IF_ERROR(got);
  }
  bytes.resize(std::min(*got, bytes.size()));
  if (decode_item(bytes, seed, item) == 0) {
    return bad;
  }
  return Status::success();
}

// Payloads up to this size are copied into one buffer, which is cheaper than giving each its own
// element in the vectored write.
constexpr size_t kSmallPayloadBytes = 2 * 1024;
// A batch's buffer is normally reused for the next batch. A buffer larger than this size is freed
// if the batch filled at most a quarter of the buffer.
constexpr size_t kKeptBytes = 1024 * 1024;

void clear_and_trim(std::string& bytes) {
  const bool is_used = bytes.size() > bytes.capacity() / 4;
  bytes.clear();
  if (bytes.capacity() > kKeptBytes && !is_used) {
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
  opened.notes = recovered->notes;
  opened.damages = recovered->damages;
  opened.groups_unknown = recovered->groups_unknown;
  auto log = std::make_unique<SegmentedWal>(disk, clock, timer, options);
  log->adopt(*recovered);
  for (const auto& [id, group] : recovered->groups) {
    opened.groups.push_back(describe(group));
    RETURN_IF_ERROR(read_marked(*log, group.marked, opened.groups.back()));
  }
  if (may_have_hidden_entries(*recovered, options, opened.groups)) {
    std::string why = "the disk cannot read a part of the log that no other node has:";
    for (const std::string& note : opened.notes) {
      why += " " + note + ";";
    }
    return Status{Code::kUnavailable, why + " the files were left as they are"};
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

// Rewrites the segment's batches after number `durable`, so that the next sync really stores them.
// If a sync failed before the restart, the page cache may still return bytes that never reached the
// disk. The kernel considers those pages clean, so a sync alone would not write them.
static Status write_again(Segment& segment, uint64_t durable) {
  for (size_t i = segment.places.size(); i > 0 && segment.first_batch + i > durable + 1; --i) {
    const BatchLayout& layout = segment.places[i - 1];
    if (layout.directory_bytes == 0) {
      continue;  // recovery could not read this batch
    }
    BatchHeader header;
    header.directory_bytes = layout.directory_bytes;
    header.payload_bytes = layout.payload_bytes;
    std::string bytes(header.total_bytes(), '\0');
    const Result<size_t> got = segment.file->read(layout.at, bytes);
    RETURN_IF_ERROR(got);
    bytes.resize(*got);
    RETURN_IF_ERROR(segment.file->write_now(layout.at, bytes));
  }
  return Status::success();
}

void SegmentedWal::adopt(RecoveredLog& recovered) {
  const auto wall = static_cast<uint64_t>(clock_.wall().micros());
  if (recovered.log != 0) {
    log_ = recovered.log;
  } else {
    log_ = mix64(wall ^ mix64(static_cast<uint64_t>(clock_.now().nanos()))) | 1;
  }
  for (Segment& segment : recovered.segments) {
    segments_.adopt(std::move(segment));
  }
  next_batch_ = recovered.next_batch;
  written_ = durable_ = next_batch_ - 1;
  oldest_ = durable_oldest_ = std::max(recovered.oldest, 1u);
  take_open_batch();
  for (auto& [id, rebuilt] : recovered.groups) {
    std::unique_ptr<GroupEntry>& place = place_of(id);
    place = std::make_unique<GroupEntry>(rebuilt.log);
    GroupEntry& group = *place;
    group.life = rebuilt.life;
    group.last_batch = rebuilt.last_batch;
    group.state_batch = rebuilt.state_batch;
    group.bounds_batch = rebuilt.bounds_batch;
    group.suspect = rebuilt.tail_suspect();
    pin(group);
    // Write down which entries the group has lost or may have lost. So far the only evidence is in
    // the damaged segments, and a later recovery could not see it once they are freed.
    if (group.suspect || !group.log.holes().empty()) {
      rewrite_group_state(group);
    }
  }
}

Status SegmentedWal::begin(const RecoveredLog& recovered) {
  for (const std::string& name : recovered.garbage) {
    RETURN_IF_ERROR(disk_.remove(options_.directory + "/" + name));
  }
  RETURN_IF_ERROR(disk_.sync_directory(options_.directory));
  for (size_t i = 0; i < segments_.size(); ++i) {
    // The batches that recovery has read may exist only in the page cache. The node is about to
    // rely on them, so they must be made durable.
    Segment& segment = segments_.at(i);
    if (segment.first_batch + segment.places.size() > recovered.durable + 1) {
      RETURN_IF_ERROR(write_again(segment, recovered.durable));
      RETURN_IF_ERROR(segment.file->sync_now());
    }
  }
  segments_.adopt_spares(recovered.spares);
  segments_.adopt_newest(recovered.newest);
  RETURN_IF_ERROR(segments_.begin(recovered.next_segment, recovered.next_batch));
  begun_ = true;
  // Write a batch into the new segment at once. The number of this batch tells a later recovery
  // where the previous segment ends, so that incomplete batches at the end of the previous segment
  // are ignored.
  return write_opening();
}

GroupEntry* SegmentedWal::find(GroupId id) const {
  if (id.value() >= groups_.size()) {
    return nullptr;
  }
  return groups_[id.value()].get();
}

std::unique_ptr<GroupEntry>& SegmentedWal::place_of(GroupId id) {
  ASSERT(id.value() <= limits::kGroupsMax);
  if (id.value() >= groups_.size()) {
    groups_.resize(id.value() + size_t{1});
  }
  return groups_[id.value()];
}

GroupEntry& SegmentedWal::group_of(GroupId id) {
  std::unique_ptr<GroupEntry>& group = place_of(id);
  if (group == nullptr) {
    group = std::make_unique<GroupEntry>(GroupLogIndex(id));
    group->life = static_cast<uint16_t>(open_->batch.number());
  }
  return *group;
}

// Each change to a group's log or state is described by an item in a batch's table of contents.
// Initializes item_ with the current state of `group`. The caller completes it and then calls
// add_item(), which adds it to the open batch.
DirectoryItem& SegmentedWal::start_item(GroupEntry& group, ItemKind kind) {
  item_.kind = kind;
  item_.suspect = group.suspect;
  item_.group = group.log.group();
  item_.life = group.life;
  item_.back = 0;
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
  Batch& batch = open_->batch;
  // The items (change records) of a group form a chain: `back` encodes how many batches ago the
  // previous one was written. start_item() cannot set it, because the item's batch is not yet known
  // there.
  if (group.last_batch == 0) {
    item_.back = 0;
  } else {
    item_.back = batch.number() - group.last_batch + 1;
  }
  if (group.last_batch != batch.number()) {
    open_->touched.push_back(&group);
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
void SegmentedWal::make_room(uint64_t bytes) {
  if (open_->batch.empty() || open_->batch.bytes() + bytes <= batch_bytes_max_) {
    return;
  }
  sealed_.push_back(std::move(open_));
  take_open_batch();
}

void SegmentedWal::append(GroupId id, const StoredHardState* state,
                          std::span<const Record> records) {
  if (!failed_.ok()) {
    return;  // the log has failed; the next flush() reports the error
  }
  GroupEntry& group = group_of(id);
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
  const size_t filled = append_into_holes(group, records);
  if (filled < records.size()) {
    append_records(group, ItemKind::kAppend, records.subspan(filled));
  } else if (state != nullptr) {
    append_state(group);
  }
}

void SegmentedWal::fetch_ahead(GroupId id) const {
  constexpr size_t kLineBytes = 64;
  const auto* const begin = static_cast<const char*>(static_cast<const void*>(find(id)));
  for (size_t at = 0; begin != nullptr && at < sizeof(GroupEntry); at += kLineBytes) {
    __builtin_prefetch(begin + at, 1);
  }
}

// Entries that were lost on disk (holes) are fetched from a peer and appended again. Fills holes
// from the start of `records`, and returns the number of records consumed. Does nothing unless the
// first record lies in a hole. Stops at the first record whose index and term are not in the log.
// Unlike an ordinary append, a repair does not truncate the later entries.
size_t SegmentedWal::append_into_holes(GroupEntry& group, std::span<const Record> records) {
  const GroupLogIndex& log = group.log;
  const auto known = [&](const Record& record) {
    return record.index <= log.last() && log.term_at(record.index) == record.term;
  };
  if (records.front().index > log.last() || !log.hole_at(records.front().index)) {
    return 0;
  }
  size_t done = 0;
  while (done < records.size() && known(records[done])) {
    size_t end = done;
    while (end < records.size() && known(records[end]) && log.hole_at(records[end].index)) {
      ++end;
    }
    if (end == done) {
      ++done;  // this entry is intact
      continue;
    }
    append_records(group, ItemKind::kPut, records.subspan(done, end - done));
    done = end;
  }
  return done;
}

void SegmentedWal::append_state(GroupEntry& group) {
  make_room(kItemFixedBytesMax);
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
    make_room(bytes + 2 * kItemFixedBytesMax);
    DirectoryItem& item = start_item(group, kind);
    item.first = records.front().index;
    item.before_term = group.log.term_at(
        std::max(group.log.compacted(), std::min(item.first.previous(), group.log.last())));
    for (const Record& record : records.first(count)) {
      ASSERT(record.index == item.first + item.records.size(), "entry indexes must be contiguous");
      const uint32_t offset = open_->batch.add_payload(record.payload);
      item.records.push_back({record.term, record.kind, record.at,
                              static_cast<uint32_t>(record.payload.size()),
                              crc32c(record.payload.view()), offset});
    }
    const uint64_t number = open_->batch.number();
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
  GroupEntry& group = group_of(id);
  if (!failed_.ok() || (index <= group.log.compacted() && group.last_batch != 0)) {
    return;
  }
  if (index < group.log.last() && group.log.term_at(index) != term) {
    group.log.set_last(index, term);
  }
  group.log.compact(index, term);
  group.stuck = false;
  make_room(kItemFixedBytesMax);
  start_item(group, ItemKind::kBounds);
  add_item(group);
  pin(group);
}

void SegmentedWal::remove_group(GroupId id) {
  GroupEntry* group = find(id);
  if (group == nullptr || !failed_.ok()) {
    return;
  }
  make_room(kItemFixedBytesMax);
  start_item(*group, ItemKind::kRemove);
  add_item(*group);
  unpin(*group);
  const auto forget = [&](OpenBatch& batch) {
    std::replace(batch.touched.begin(), batch.touched.end(), group,
                 static_cast<GroupEntry*>(nullptr));
  };
  forget(*open_);
  for (auto& batch : sealed_) {
    forget(*batch);
  }
  groups_[id.value()].reset();
}

void SegmentedWal::trust(GroupId id) {
  GroupEntry* group = find(id);
  if (group != nullptr && group->suspect && failed_.ok()) {
    group->suspect = false;
    append_state(*group);
  }
}

// Writes a group's hard state, compaction point and ranges of lost entries (holes) into the open
// batch again, so that older segments are no longer needed for them.
void SegmentedWal::rewrite_group_state(GroupEntry& group) {
  make_room(kItemFixedBytesMax);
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
      make_room(kItemFixedBytesMax);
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
  if (group->stuck) {
    return UINT64_MAX;
  }
  return group->log.bytes();
}

// Returns the approximate size of the group's entries up to `index`. That index is usually a
// snapshot's and so near the end of the log. Subtracting the later entries from the total is
// therefore faster than adding up the earlier ones.
uint64_t SegmentedWal::bytes_through(GroupId id, Index index) const {
  const GroupEntry* group = find(id);
  if (group == nullptr) {
    return 0;
  }
  uint64_t bytes = group->log.bytes();
  const std::vector<EntryRun>& runs = group->log.runs();
  for (auto run = runs.rbegin(); run != runs.rend() && run->first > index; ++run) {
    bytes -= run->bytes;
  }
  return bytes;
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

bool SegmentedWal::dirty() const { return !open_->batch.empty() || !sealed_.empty(); }

void SegmentedWal::flush(FlushDone done) {
  const uint64_t number = open_->batch.empty() ? next_batch_ - 2 : open_->batch.number();
  if (failed_.ok() && number > written_) {
    waiting_.push_back({number, std::move(done)});
    flush_through_ = std::max(flush_through_, number);
    start_write();
    return;
  }
  // The result is already known: nothing is left to write, or the log has failed. Defer `done`
  // anyway, because it must never run before this function returns.
  deferred_.push_back(std::move(done));
  if (deferred_.size() == 1) {
    timer_.defer(lifetime_.guard([this] { call(std::exchange(deferred_, {}), failed_); }));
  }
}

bool SegmentedWal::wants_write() const {
  const Batch& next = sealed_.empty() ? open_->batch : sealed_.front()->batch;
  return next.number() <= flush_through_ || mark_due_ || sync_due_;
}

void SegmentedWal::take_open_batch() {
  if (idle_ != nullptr) {
    open_ = std::move(idle_);
  } else {
    open_ = std::make_unique<OpenBatch>(log_, next_batch_);
  }
  open_->batch.reset(log_, next_batch_++);
  open_->oldest = oldest_;
  open_->touched.clear();
}

void SegmentedWal::start_write() {
  if (inflight_ != nullptr || retry_timer_ != env::TimerId::kNone || !failed_.ok() ||
      !wants_write()) {
    return;
  }
  if (sealed_.empty()) {
    maintain();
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
  mark_due_ = sync_due_ = false;
  const auto how =
      sync && !MUTANT(flush_answers_before_sync) ? env::SyncMode::kData : env::SyncMode::kNone;
  Segment& segment = segments_.newest();
  segment.file->write(segment.places.back().at, std::move(pieces).value(), how,
                      [this, sync](Status status) { on_written(std::move(status), sync); });
}

// Called if the next segment cannot be opened. No byte of the batch in flight has been written, so
// it returns to the front of the queue. To the caller of flush(), this looks like a slow disk.
void SegmentedWal::postpone_write(const Status& why) {
  sealed_.push_front(std::move(inflight_));
  retry_timer_ = timer_.start(clock_.now() + env::kOpenRetryPause, [this] {
    retry_timer_ = env::TimerId::kNone;
    start_write();
  });
  if (options_.on_postponed) {
    options_.on_postponed(why);
  }
}

// Prepares the next batch for writing: marks it as in flight, assigns its position in the newest
// segment, and fills in its header. Returns the byte ranges to write.
Result<std::vector<std::string_view>> SegmentedWal::start_batch_write() {
  if (!sealed_.empty()) {
    inflight_ = std::move(sealed_.front());
    sealed_.pop_front();
  } else {
    inflight_ = std::move(open_);
    take_open_batch();
  }
  const uint64_t bytes = inflight_->batch.bytes();
  RETURN_IF_ERROR(make_place(bytes));
  Segment& segment = segments_.newest();
  RETURN_IF_ERROR(segments_.extend_newest(std::max(options_.segment_bytes, segment.end + bytes)));
  ASSERT(segment.first_batch + segment.places.size() == inflight_->batch.number());
  BatchHeader header;
  header.log = log_;
  header.durable = durable_;
  header.segment = segment.number;
  header.oldest = inflight_->oldest;
  header.ahead = segment.size;
  header.depth = depth(*inflight_);
  auto pieces = inflight_->batch.seal(header);
  segment.places.push_back(
      {static_cast<uint32_t>(segment.end), header.directory_bytes, header.payload_bytes});
  segment.end += bytes;
  pad(pieces, segment, segment.end);
  for (GroupEntry* group : inflight_->touched) {
    if (group != nullptr && group->pin == 0) {
      pin(*group);
    }
  }
  inflight_->touched.clear();
  recorded_durable_ = durable_;
  inflight_durable_oldest_ = durable_oldest_;
  last_write_ = clock_.now();
  stats_.bytes += bytes;
  return pieces;
}

// Returns the value for BatchHeader::depth, which tells recovery how many batches it must read: the
// number of batches from the start of the oldest segment that is still needed through `batch`.
uint32_t SegmentedWal::depth(const OpenBatch& batch) {
  size_t i = 0;
  while (segments_.at(i).number < batch.oldest) {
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
Status SegmentedWal::make_place(uint64_t bytes) {
  Segment& segment = segments_.newest();
  const bool fits = segment.end + bytes <= options_.segment_bytes;
  const bool grows = segment.end + bytes > segment.ahead;
  if (segment.end == 0 || (fits && !(grows && segments_.has_spare()))) {
    return Status::success();
  }
  if (durable_ < written_) {
    RETURN_IF_ERROR(segment.file->sync_now());
    ++stats_.syncs;
    durable_ = written_;
    durable_oldest_ = written_oldest_;
    segments_.free_before(written_known_);
  }
  const uint32_t next = segments_.newest().number + 1;
  return segments_.begin(next, inflight_->batch.number());
}

// Writes the first batches after recovery. Blocks.
Status SegmentedWal::write_opening() {
  do {
    const auto pieces = start_batch_write();
    RETURN_IF_ERROR(pieces);
    std::string bytes;
    for (const std::string_view piece : *pieces) {
      bytes.append(piece);
    }
    Segment& segment = segments_.newest();
    RETURN_IF_ERROR(segment.file->write_now(segment.places.back().at, bytes));
    written_ = inflight_->batch.number();
    idle_ = std::move(inflight_);
  } while (dirty());
  RETURN_IF_ERROR(segments_.newest().file->sync_now());
  durable_ = written_;
  return segments_.record_newest();
}

void SegmentedWal::on_written(Status status, bool synced) {
  if (status.ok() && synced) {
    status = segments_.record_newest();
  }
  if (!status.ok()) {
    fail(std::move(status));
    return;
  }
  written_ = inflight_->batch.number();
  written_oldest_ = inflight_->oldest;
  written_known_ = inflight_durable_oldest_;
  if (synced) {
    durable_ = written_;
    durable_oldest_ = written_oldest_;
    segments_.free_before(written_known_);
    ++stats_.syncs;
  }
  if (!inflight_->batch.empty()) {
    ++stats_.flushes;
  }
  idle_ = std::move(inflight_);
  arm_timer();
  finish_waiting();
}

void SegmentedWal::finish_waiting() {
  std::vector<FlushDone> done;
  while (!waiting_.empty() && waiting_.front().number <= written_) {
    done.push_back(std::move(waiting_.front().done));
    waiting_.pop_front();
  }
  const ObjectLifetime::AliveToken alive = lifetime_.observe();
  call(std::move(done), Status::success());
  if (alive) {
    start_write();
  }
}

// Puts the log into the failed state, and fails all pending flushes. A failed write or sync is not
// retried. The kernel has dropped the pages that it could not write, so a second sync could succeed
// although the data is not on disk.
void SegmentedWal::fail(Status status) {
  failed_ = std::move(status);
  std::vector<FlushDone> done;
  for (FlushWaiter& waiting : waiting_) {
    done.push_back(std::move(waiting.done));
  }
  waiting_.clear();
  for (FlushDone& each : done) {
    deferred_.push_back(std::move(each));
  }
  timer_.defer(lifetime_.guard([this] { call(std::exchange(deferred_, {}), failed_); }));
}

void SegmentedWal::call(std::vector<FlushDone> callbacks, const Status& status) {
  const Status answer = status;
  const ObjectLifetime::AliveToken alive = lifetime_.observe();
  for (FlushDone& done : callbacks) {
    done(answer);
    if (!alive) {
      return;  // the callback has destroyed the log
    }
  }
}

void SegmentedWal::arm_timer() {
  const bool idle_mark = options_.sync == SyncPolicy::kAlways && recorded_durable_ < durable_;
  const bool interval = options_.sync == SyncPolicy::kInterval && durable_ < written_;
  if (timer_id_ != env::TimerId::kNone || !(idle_mark || interval)) {
    return;
  }
  const Duration after = interval ? options_.sync_interval : kMarkAfter;
  timer_id_ = timer_.start(clock_.now() + after, [this] { on_timer(); });
}

void SegmentedWal::on_timer() {
  timer_id_ = env::TimerId::kNone;
  if (options_.sync == SyncPolicy::kInterval) {
    sync_due_ = true;
  } else if (inflight_ == nullptr && clock_.now() >= last_write_ + kMarkAfter) {
    mark_due_ = true;
  } else {
    arm_timer();
  }
  start_write();
}

// ---- reading ------------------------------------------------------------------------------------

// Entries are read from their batch if it is still in memory. Otherwise they are read from the
// segment file, and their checksums are verified.

SegmentedWal::BatchAddress SegmentedWal::where_is(uint64_t batch) {
  BatchAddress where;
  if (open_->batch.number() == batch) {
    where.batch = &open_->batch;
  } else if (inflight_ != nullptr && inflight_->batch.number() == batch) {
    where.batch = &inflight_->batch;
  } else {
    for (const auto& sealed : sealed_) {
      if (sealed->batch.number() == batch) {
        where.batch = &sealed->batch;
      }
    }
  }
  where.segment = where.batch == nullptr ? segments_.of_batch(batch) : nullptr;
  return where;
}

Status SegmentedWal::load_item(const BatchAddress& where, const EntryRun& run,
                               DirectoryItem& item) {
  const Status bad = {Code::kCorrupted, "the metadata of a log entry cannot be read"};
  if (where.batch != nullptr) {
    if (where.batch->read_item(run.item, item) == 0) {
      return bad;
    }
    return Status::success();
  }
  if (where.segment == nullptr) {
    return bad;
  }
  env::File& file = *where.segment->file;
  const BatchLayout& layout = where.segment->places[run.batch - where.segment->first_batch];
  const uint32_t seed = seed_of(log_, run.batch);
  const uint64_t first_copy = uint64_t{layout.at} + kHeaderBytes + run.item;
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
Result<Buffer> SegmentedWal::load_payloads(const BatchAddress& where, uint64_t batch,
                                           uint32_t offset, uint32_t bytes) {
  std::string out(bytes, '\0');
  if (bytes > 0) {
    const BatchLayout& layout = where.segment->places[batch - where.segment->first_batch];
    const uint64_t at = uint64_t{layout.at} + kHeaderBytes + layout.directory_bytes + offset;
    const auto got = read_persistently([&] { return where.segment->file->read(at, out); });
    RETURN_IF_ERROR(got);
    out.resize(*got);
  }
  return Buffer::adopt(std::move(out));
}

// Reads the records of `item` in the half-open `range`, with one read for all payloads. If that
// fails, each is read separately, so that a bad sector only loses the entry in it.
Status SegmentedWal::load_records(const BatchAddress& where, uint64_t batch,
                                  const DirectoryItem& item, std::pair<size_t, size_t> range,
                                  std::vector<Record>& out) {
  const auto add = [&](size_t i, Buffer payload) {
    const EntryDescriptor& record = item.records[i];
    out.push_back({item.first + i, record.term, record.kind, record.at, std::move(payload)});
  };
  if (where.batch != nullptr) {
    for (size_t i = range.first; i < range.second; ++i) {
      add(i, where.batch->read_payload(item.records[i].offset, item.records[i].bytes));
    }
    return Status::success();
  }
  const EntryDescriptor& front = item.records[range.first];
  const EntryDescriptor& back = item.records[range.second - 1];
  const auto whole =
      load_payloads(where, batch, front.offset, back.offset + back.bytes - front.offset);
  for (size_t i = range.first; i < range.second; ++i) {
    const EntryDescriptor& record = item.records[i];
    const auto alone =
        whole.ok() ? whole : load_payloads(where, batch, record.offset, record.bytes);
    if (alone.status().code() == Code::kUnavailable) {
      return alone.status();
    }
    const Buffer bytes = alone.ok() ? *alone : Buffer();
    const size_t skip = whole.ok() ? record.offset - front.offset : 0;
    if (skip + record.bytes > bytes.size() ||
        crc32c(bytes.view().substr(skip, record.bytes)) != record.crc) {
      return {Code::kCorrupted, "the payload of an entry fails its checksum"};
    }
    add(i, record.bytes == 0 ? Buffer() : bytes.slice(skip, record.bytes));
  }
  return Status::success();
}

Status SegmentedWal::read_run(GroupEntry& group, std::pair<Index, Index> range, size_t& bytes_left,
                              std::vector<Record>& out) {
  const EntryRun run = group.log.runs()[group.log.run_of(range.first)];
  if (run.hole()) {
    return {Code::kCorrupted, "the entry is in a damaged part of the log"};
  }
  const BatchAddress where = where_is(run.batch);
  DirectoryItem item;
  Status status = load_item(where, run, item);
  if (!status.ok()) {
    return lose_entry(group, range.first, std::move(status));
  }
  ASSERT(item.group == group.log.group() && item.first <= range.first &&
             range.first - item.first < item.records.size(),
         "the in-memory index points to an item that does not contain the entry");
  const size_t begin = range.first - item.first;
  const size_t end_max = std::min<size_t>(range.second - item.first + 1, item.records.size());
  size_t end = begin;
  while (end < end_max) {
    const bool alone = out.empty() && end == begin;  // return at least one entry
    if (!alone && item.records[end].bytes > bytes_left) {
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
  status = load_records(where, run.batch, item, {begin, end}, out);
  if (!status.ok()) {
    return lose_entry(group, item.first + (begin + out.size() - before), std::move(status));
  }
  return status;
}

// Marks an unreadable entry as lost (a hole), so that Raft fetches it from a peer. An I/O error,
// unlike a bad checksum, may be temporary. So after an I/O error, the entry is marked only if the
// group is known to have another replica to fetch it from. While the log is being opened, the
// replicas are unknown, so an I/O error marks nothing.
Status SegmentedWal::lose_entry(GroupEntry& group, Index index, Status why) {
  const auto is_alone = [&] {
    return options_.is_alone != nullptr && options_.is_alone(group.log.group(), nullptr);
  };
  if (why.code() == Code::kUnavailable && (!begun_ || is_alone())) {
    return why;
  }
  group.log.put(index, index, EntryRun{});
  if (failed_.ok()) {
    rewrite_group_state(group);
  }
  return {Code::kCorrupted, why.message()};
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
  std::vector<Record> records;
  size_t bytes_left = bytes_max;
  const Instant end = clock_.now() + kReadTime;
  for (Index at = first; at <= last; at = first + records.size()) {
    const Index run_end = group->log.end_of(group->log.run_of(at));
    const Status status = read_run(*group, {at, std::min(last, run_end)}, bytes_left, records);
    if (!status.ok()) {
      if (records.empty()) {
        return status;
      }
      break;  // return the entries before the damage
    }
    if (bytes_left == 0 || clock_.now() >= end) {
      break;
    }
  }
  return records;
}

// ---- garbage collection -------------------------------------------------------------------------

// Registers the group with the oldest segment that it still needs ("pins" the segment), so that the
// segment is not freed. Data in a batch that has no segment yet is ignored here;
// start_batch_write() pins the segment when it assigns one to the batch.
void SegmentedWal::pin(GroupEntry& group) {
  constexpr uint64_t kNone = std::numeric_limits<uint64_t>::max();
  uint64_t by_entries = kNone;
  for (const EntryRun& run : group.log.runs()) {
    if (!run.hole()) {
      by_entries = std::min(by_entries, run.batch);
    }
  }
  uint64_t by_state = group.state_batch == 0 ? kNone : group.state_batch;
  if (group.bounds_batch != 0) {
    by_state = std::min(by_state, group.bounds_batch);
  }
  Segment* segment = segments_.of_batch(std::min(by_entries, by_state));
  const uint32_t number = segment == nullptr ? 0 : segment->number;
  const bool entries = segment != nullptr && segments_.of_batch(by_entries) == segment;
  if (number == group.pin && entries == group.by_entries) {
    return;
  }
  unpin(group);
  if (segment == nullptr) {
    return;
  }
  group.pin = number;
  group.by_entries = entries;
  group.after = segment->pinned;
  if (group.after != nullptr) {
    group.after->before = &group;
  }
  segment->pinned = &group;
  if (entries) {
    ++segment->pinned_by_entries;
  }
}

void SegmentedWal::unpin(GroupEntry& group) {
  Segment* segment = segments_.of_number(group.pin);
  if (segment == nullptr) {
    return;
  }
  (group.before != nullptr ? group.before->after : segment->pinned) = group.after;
  if (group.after != nullptr) {
    group.after->before = group.before;
  }
  if (group.by_entries) {
    --segment->pinned_by_entries;
  }
  group.before = group.after = nullptr;
  group.pin = 0;
  group.by_entries = false;
}

// Releases old segments by copying what is still needed from them into the open batch, at most
// about kWalMaintenanceBytesMax per call. It runs just before that batch is written, so that the
// copies need no flush of their own.
void SegmentedWal::maintain() {
  uint64_t budget = limits::kWalMaintenanceBytesMax;
  const Instant deadline = clock_.now() + kReadTime;
  for (size_t i = 0; i + 1 < segments_.size() && budget > 0; ++i) {
    Segment& segment = segments_.at(i);
    if (segment.number < oldest_) {
      continue;  // already released; the file is freed once that decision is durable
    }
    if (!maintain_oldest(segment, deadline, budget)) {
      return;
    }
    // Everything needed from this segment is now in the open batch or an earlier one, so the header
    // of the open batch can tell recovery to begin after this segment.
    open_->oldest = oldest_ = segment.number + 1;
  }
}

// Returns the age, counted in segments, at which an entry is copied into the newest segment.
// Copying keeps one lagging group from holding on to segments that other groups no longer need. But
// if the segments are full of live entries, copying frees nothing and would never end. So the
// result is at least twice the number of segments that all live entries would fill.
uint64_t SegmentedWal::window() {
  if (window_of_ != segments_.newest().number) {
    window_of_ = segments_.newest().number;
    uint64_t needed = 0;
    for (const auto& group : groups_) {
      if (group != nullptr) {
        needed += group->log.bytes();
      }
    }
    window_ = std::max<uint64_t>(options_.rewrite_after_segments,
                                 2 * needed / options_.segment_bytes + 2);
  }
  return window_;
}

// Copies what groups still need from `segment` into the open batch, as far as `budget` (in bytes)
// and `deadline` allow. Returns true if no group needs the segment any more.
bool SegmentedWal::maintain_oldest(Segment& segment, Instant deadline, uint64_t& budget) {
  const bool far_back = segments_.newest().number - segment.number >= window();
  while (segment.pinned != nullptr) {
    if (budget == 0 || (segment.pinned_by_entries > 0 && !far_back)) {
      return false;
    }
    GroupEntry& group = *segment.pinned;
    pin(group);
    if (group.pin != segment.number) {
      // The group no longer needs this segment. Nothing was copied, but deduct a little from the
      // budget anyway, to limit the number of groups that one call visits.
      budget -= std::min<uint64_t>(budget, 16);
      continue;
    }
    if (group.by_entries) {
      // Each retry of a stuck group may block for long, so wait until a snapshot compacts the entry
      // that could not be read.
      if (!far_back || group.stuck) {
        return false;
      }
      rewrite(group, segment, budget);
      if (clock_.now() >= deadline) {
        return false;
      }
      continue;
    }
    const uint64_t before = open_->batch.bytes();
    rewrite_group_state(group);
    const uint64_t now = open_->batch.bytes();
    budget -= std::min(budget, now > before ? now - before : kItemFixedBytesMax);
    pin(group);
  }
  return true;
}

// Copies the group's first entries in `segment` into the open batch, as far as `budget` allows. An
// entry that cannot be read is marked as lost (a hole), and then no longer keeps the segment in
// use. If it cannot be marked, the group is stuck. REQUIRES: the segment has entries of the group.
//
// Consecutive runs are merged. Under a light load, a group has one run per entry, and so there may
// be a million. Each put takes time in proportion to their number, here and again in recovery.
void SegmentedWal::rewrite(GroupEntry& group, const Segment& segment, uint64_t& budget) {
  const auto in_segment = [&segment](const EntryRun& run) {
    return !run.hole() && run.batch >= segment.first_batch &&
           run.batch < segment.first_batch + segment.places.size();
  };
  const std::vector<EntryRun>& runs = group.log.runs();
  const auto begin = std::ranges::find_if(runs, in_segment);
  ASSERT(begin != runs.end() && budget > 0);
  auto end = begin;
  for (uint64_t bytes = 0; bytes < budget && end != runs.end() && in_segment(*end); ++end) {
    bytes += end->bytes;
  }
  const Index last = group.log.end_of(static_cast<size_t>(end - runs.begin()) - 1);
  const Result<std::vector<Record>> records = read(group.log.group(), begin->first, last, budget);
  if (!records.ok()) {
    group.stuck = records.status().code() == Code::kUnavailable;
    return;
  }
  append_records(group, ItemKind::kPut, *records);
  uint64_t bytes = 0;
  for (const Record& record : *records) {
    bytes += record.payload.size() + 2 * kItemRecordBytesMax;
  }
  stats_.rewritten_bytes += bytes;
  budget -= std::min(budget, bytes);
}

// ---- the batch that is being collected ----------------------------------------------------------

void Batch::reset(uint64_t log, uint64_t number) {
  number_ = number;
  seed_ = seed_of(log, number);
  items_ = 0;
  payload_bytes_ = 0;
  clear_and_trim(directory_);
  clear_and_trim(small_);
  pieces_.clear();
}

uint32_t Batch::add_payload(const Buffer& payload) {
  const auto offset = static_cast<uint32_t>(payload_bytes_);
  const auto bytes = static_cast<uint32_t>(payload.size());
  ASSERT(payload_bytes_ + bytes <= UINT32_MAX, "a batch's payload must be below 4 GiB");
  payload_bytes_ += bytes;
  if (bytes > kSmallPayloadBytes) {
    pieces_.push_back({offset, bytes, 0, payload});
    return offset;
  }
  if (bytes > 0) {
    if (pieces_.empty() || !pieces_.back().buffer.empty()) {
      pieces_.push_back({offset, 0, small_.size(), Buffer()});
    }
    pieces_.back().bytes += bytes;
    small_.append(payload.view());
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
  bytes.reserve(pieces_.size() + 4);
  bytes.emplace_back(head_);
  if (!directory_.empty()) {
    bytes.emplace_back(directory_);
  }
  for (const WriteChunk& piece : pieces_) {
    if (piece.buffer.empty()) {
      bytes.push_back(std::string_view(small_).substr(piece.small_at, piece.bytes));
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
  auto piece = std::upper_bound(pieces_.begin(), pieces_.end(), offset,
                                [](uint32_t at, const WriteChunk& p) { return at < p.offset; });
  ASSERT(piece != pieces_.begin());
  --piece;
  const size_t skip = offset - piece->offset;
  ASSERT(skip + bytes <= piece->bytes, "a payload must not span two buffers of the batch");
  if (!piece->buffer.empty()) {
    return piece->buffer.slice(skip, bytes);
  }
  return Buffer::copy(std::string_view(small_).substr(piece->small_at + skip, bytes));
}

}  // namespace quorate::wal
