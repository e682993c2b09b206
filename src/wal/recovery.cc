// SPDX-License-Identifier: Apache-2.0
#include "wal/recovery.h"

#include <algorithm>
#include <limits>
#include <map>
#include <string>
#include <vector>

#include "base/format.h"
#include "base/mutant.h"
#include "wal/format.h"

namespace quorate::wal {
namespace {

// The result of verifying the checksums of one batch.
struct BatchCheckResult {
  std::vector<std::string> damage_reports;  // one message per payload with a bad checksum
  bool lost_items = false;
  bool repaired = false;
  // True if each damaged payload differs from its original by a single bit. That indicates bit rot
  // after a complete write, not a torn write.
  bool is_bit_rot = false;
  [[nodiscard]] bool is_intact() const { return damage_reports.empty() && !lost_items; }
};

[[nodiscard]] BatchCheckResult check_batch(const SegmentContents& segment, const FoundBatch& batch);

// Rebuilds each group's log by applying the items of all batches in order. Every item points back
// to the batch with its group's previous item, so a lost item is detected at the group's next item.
// If a group has no item after a lost batch, recovery must assume that the group has lost data.
class LogReplayer {
 public:
  explicit LogReplayer(std::vector<uint8_t> preloaded_kinds)
      : preloaded_kinds_(std::move(preloaded_kinds)) {}

  // The replay begins at this batch. Earlier ones were freed, so they do not count as missing.
  void begin(uint64_t batch) { first_batch_ = batch; }
  // Applies the items of one batch. Payload checksums are verified again only if `check` found a
  // bad payload.
  void apply(const SegmentContents& segment, const FoundBatch& batch,
             const BatchCheckResult& check);
  // Records a loss of data that begins in batch `first` and may extend to later batches. Every
  // group is then assumed to lack entries at the end of its log, until its next item shows
  // otherwise.
  void on_batches_lost(uint64_t first);
  [[nodiscard]] std::map<GroupId, RebuiltGroup> take_groups();

 private:
  // The position of an item: its batch, and its offset and size in the directory.
  struct ItemLocation {
    uint64_t batch;
    uint32_t item_offset;
    uint32_t item_bytes;
  };

  void apply_item(const DirectoryItem& item, ItemLocation source, const BatchItemIterator& items);
  RebuiltGroup& group_of(const DirectoryItem& item, uint64_t batch);
  void mark_uncommitted_lost(RebuiltGroup& group, Index last, Term term);
  static void guess_unknown_terms(GroupLogIndex& log);
  static void truncate_guessed_terms(RebuiltGroup& group);
  static void truncate_from(RebuiltGroup& group, Index first);
  void apply_append(RebuiltGroup& group, const DirectoryItem& item, ItemLocation source);
  void apply_records(RebuiltGroup& group, const DirectoryItem& item,
                     const BatchItemIterator& items);

  std::vector<uint8_t> preloaded_kinds_;
  // True if the current batch has a bad payload, so each must be checked.
  bool verify_payloads_ = true;
  uint64_t first_batch_ = 1;
  std::map<GroupId, RebuiltGroup> groups_;
};

uint32_t disk_bytes_of(const DirectoryItem& item, uint32_t item_bytes) {
  uint64_t bytes = 2 * uint64_t{item_bytes};
  for (const EntryDescriptor& record : item.records) {
    bytes += record.bytes;
  }
  return static_cast<uint32_t>(std::min<uint64_t>(bytes, UINT32_MAX));
}

BatchCheckResult check_batch(const SegmentContents& segment, const FoundBatch& batch) {
  BatchCheckResult check;
  BatchItemIterator items(segment, batch);
  DirectoryItem item;
  bool all_single_bit_errors = true;
  while (items.next(item)) {
    for (size_t i = 0; i < item.records.size(); ++i) {
      const EntryDescriptor& record = item.records[i];
      if (items.is_payload_intact(record)) {
        continue;
      }
      const std::string_view bytes = items.payload(record);
      all_single_bit_errors = all_single_bit_errors && bytes.size() == record.bytes &&
                              is_single_bit_error(bytes, record.crc);
      check.damage_reports.push_back(str_format(
          "the payload of entry {} of group {} fails its checksum", (item.first + i), item.group));
    }
  }
  check.lost_items = items.has_lost_items();
  check.repaired = items.repaired();
  // By chance, the checksum of a torn payload can look as if a single bit had flipped; the longer
  // the payload, the more likely that is. So assume bit rot only if both copies of the batch's
  // header and directory are intact, which is hardly ever true after a torn write.
  const bool are_headers_intact = !batch.head_damaged && !batch.tail_damaged && !check.repaired;
  check.is_bit_rot =
      !check.is_intact() && !check.lost_items && all_single_bit_errors && are_headers_intact;
  return check;
}

void LogReplayer::apply(const SegmentContents& segment, const FoundBatch& batch,
                        const BatchCheckResult& check) {
  verify_payloads_ = !check.damage_reports.empty();
  BatchItemIterator items(segment, batch);
  DirectoryItem item;
  while (items.next(item)) {
    apply_item(item, {batch.header.number, items.item_offset(), items.item_bytes()}, items);
  }
  if (items.has_lost_items()) {
    on_batches_lost(batch.header.number);
  }
}

void LogReplayer::on_batches_lost(uint64_t first) {
  for (auto& [id, group] : groups_) {
    group.may_have_lost_batches = true;
    // A lost item is normally detected because the group's next item points back to its batch
    // (DirectoryItem::previous_item_distance). That fails if the group also has a readable item in
    // the same batch. Batch `first` may be partly readable, so assume a loss for each group with an
    // item there.
    group.has_lost_item = group.has_lost_item || group.last_batch >= first;
  }
}

RebuiltGroup& LogReplayer::group_of(const DirectoryItem& item, uint64_t batch) {
  const auto found = groups_.find(item.group);
  if (found != groups_.end() &&
      (item.previous_item_distance == 0 || item.incarnation != found->second.incarnation)) {
    groups_.erase(found);  // the group was recreated, and its kRemove was lost
  }
  const auto [at, inserted] = groups_.try_emplace(item.group, item.group);
  RebuiltGroup& group = at->second;
  group.incarnation = item.incarnation;
  // `previous_batch` is the batch that holds the group's previous item. An item that the replay has
  // not seen counts as lost, unless its batch was freed (is older than first_batch_).
  const uint64_t previous_batch =
      item.previous_item_distance == 0
          ? 0
          : batch + 1 - std::min(item.previous_item_distance, batch + 1);
  if (previous_batch != group.last_batch && (!inserted || previous_batch >= first_batch_)) {
    group.has_lost_item = true;
  }
  // `item.back` has shown whether the lost batches affected this group.
  group.may_have_lost_batches = false;
  group.last_batch = batch;
  return group;
}

// Marks the group's uncommitted entries through `last` as lost (a hole). Called when some of the
// group's WAL items are missing, because those items may have overwritten any uncommitted entry. A
// later item has shown that entry `last` has the term `term`. The other terms are unknown.
void LogReplayer::mark_uncommitted_lost(RebuiltGroup& group, Index last, Term term) {
  const Index from = std::max(group.log.state().commit, group.log.compacted()).next();
  if (from <= last) {
    group.log.put(from, last, EntryRun::with_unknown_term(from));
    group.log.put(last, last, EntryRun{});
    group.log.set_term(last, last, term);
  }
}

// Guesses the unknown term of lost entries: they get the term of the first entry after the gap.
// Raft repairs a lost entry with any peer's entry of the same index and term, so the guess must
// never match a wrong entry. This guess is safe: a peer's entry with that term was written by the
// same leader as the entry after the gap, so it must be the lost entry. An older term could match
// an entry that was never committed.
void LogReplayer::guess_unknown_terms(GroupLogIndex& log) {
  const std::vector<EntryRun> holes = log.runs().holes();
  for (auto hole = holes.rbegin(); hole != holes.rend(); ++hole) {
    const Index last = log.run_at(hole->first).last;
    if (hole->is_term_unknown() && last < log.last()) {
      log.set_term(hole->first, last, log.term_at(last.next()));
    }
  }
}

// Damage can destroy an entry's term too, which recovery then guesses (guess_unknown_terms()).
// Truncates the log before a lost, committed entry whose term is only a guess. If the guess were
// wrong, Raft would refuse for ever to replace that committed entry with the leader's. After the
// truncation, the replica is suspect (may not vote) until a leader has brought it up to date.
void LogReplayer::truncate_guessed_terms(RebuiltGroup& group) {
  for (const EntryRun& run : group.log.runs().holes()) {
    const Term guessed_term = group.log.term_at(run.first);
    const bool is_certain =
        guessed_term <= Term(1) || guessed_term == group.log.term_at(run.first.previous());
    if (run.is_term_unknown() && !is_certain && run.first <= group.log.state().commit) {
      truncate_from(group, run.first);
      break;
    }
  }
  // Terms never decrease along a log. So if a hole (a range of lost entries) is followed by a lower
  // term, this or an earlier recovery has guessed the hole's term too high. Truncate the log before
  // such a hole.
  const std::vector<TermRun> runs = group.log.terms();
  for (const LogHole& hole : group.log.holes()) {
    const Term guessed_term = group.log.term_at(hole.first);
    const bool is_contradicted = std::ranges::any_of(runs, [&](const TermRun& run) {
      return run.first > hole.first && run.term < guessed_term;
    });
    if (is_contradicted) {
      truncate_from(group, hole.first);
      break;
    }
  }
}

void LogReplayer::truncate_from(RebuiltGroup& group, Index first) {
  const Index last_kept = std::max(first.previous(), group.log.compacted());
  group.log.set_last(last_kept, group.log.term_at(last_kept));
  std::erase_if(group.preloaded_indexes, [last_kept](Index index) { return index > last_kept; });
  group.marked_tail_suspect = true;
}

std::map<GroupId, RebuiltGroup> LogReplayer::take_groups() {
  for (auto& [id, group] : groups_) {
    guess_unknown_terms(group.log);
    truncate_guessed_terms(group);
  }
  return std::move(groups_);
}

void LogReplayer::apply_item(const DirectoryItem& item, ItemLocation source,
                             const BatchItemIterator& items) {
  if (item.kind == ItemKind::kRemove) {
    groups_.erase(item.group);
    return;
  }
  RebuiltGroup& group = group_of(item, source.batch);
  if (item.has_state()) {
    if (item.kind != ItemKind::kAppend) {
      if (group.has_lost_item) {
        mark_uncommitted_lost(group, item.last, item.last_term);
      }
      group.log.set_last(item.last, item.last_term);
    } else if (group.has_lost_item && item.first.value() > 0) {
      mark_uncommitted_lost(group, item.first.previous(), item.previous_term);
    }
    group.has_lost_item = false;
    group.marked_tail_suspect = item.tail_suspect;
    group.log.set_state(item.state);
    group.state_batch = source.batch;
  }
  const EntryRun run{item.first, source.batch, source.item_offset,
                     disk_bytes_of(item, source.item_bytes)};
  const Index last = item.count == 0 ? item.first : item.first + (item.count - 1);
  switch (item.kind) {
    case ItemKind::kAppend: apply_append(group, item, source); break;
    case ItemKind::kPut: group.log.put(item.first, last, run); break;
    case ItemKind::kMissing:
      group.log.put(item.first, last, EntryRun{});
      group.log.set_term(item.first, last, item.last_term);
      break;
    case ItemKind::kBounds:
      group.log.compact(item.compacted, item.compacted_term);
      group.bounds_batch = source.batch;
      break;
    default: break;
  }
  if (item.has_records()) {
    apply_records(group, item, items);
  }
}

void LogReplayer::apply_append(RebuiltGroup& group, const DirectoryItem& item,
                               ItemLocation source) {
  GroupLogIndex& log = group.log;
  if (item.first <= log.compacted()) {
    return;  // ignore an append at a compacted index; SegmentedWal::append() never writes one
  }
  if (item.first > log.last().next()) {
    // There is a gap before this item. The missing entries were in segments that have been freed:
    // they are compacted, or were copied to a newer segment so that the old one could be freed.
    log.set_last(item.first.previous(), item.previous_term);
  }
  std::erase_if(group.preloaded_indexes, [&](Index index) { return index >= item.first; });
  log.append(item.first, item.first + (item.count - 1),
             EntryRun{item.first, source.batch, source.item_offset,
                      disk_bytes_of(item, source.item_bytes)});
}

// Records the term of each entry of the item, marks entries with a bad payload as lost, and lists
// the entries that the node needs at startup (preloaded_kinds_: membership changes). The caller has
// already recorded their location.
void LogReplayer::apply_records(RebuiltGroup& group, const DirectoryItem& item,
                                const BatchItemIterator& items) {
  for (size_t i = 0; i < item.records.size(); ++i) {
    const EntryDescriptor& record = item.records[i];
    const Index index = item.first + i;
    if (index <= group.log.compacted()) {
      continue;
    }
    group.log.set_term(index, index, record.term);
    if (verify_payloads_ && !items.is_payload_intact(record)) {
      group.log.put(index, index, EntryRun{});
    }
    const bool is_preloaded = std::ranges::contains(preloaded_kinds_, record.kind);
    const auto at =
        std::lower_bound(group.preloaded_indexes.begin(), group.preloaded_indexes.end(), index);
    const bool is_listed = at != group.preloaded_indexes.end() && *at == index;
    if (is_preloaded && !is_listed) {
      group.preloaded_indexes.insert(at, index);
    }
  }
}

// ---- recovery -----------------------------------------------------------------------------------

constexpr uint64_t kUnknownBatch = std::numeric_limits<uint64_t>::max();

struct SegmentFile {
  uint32_t number;
  std::string name;
};

class Recovery {
 public:
  Recovery(env::Disk& disk, const Options& options)
      : disk_(disk), options_(options), replayer_(options.preloaded_kinds) {}

  Result<RecoveredLog> run() {
    RETURN_IF_ERROR(list_files());
    RETURN_IF_ERROR(scan_headers());
    if (recovered_.log_id == 0) {
      RETURN_IF_ERROR(check_never_written());
      check_newest_segment();
      return std::move(recovered_);
    }
    drop_freed_segments();
    for (size_t i = 0; i < files_.size() && !ended_; ++i) {
      if (options_.on_progress) {
        options_.on_progress(i, files_.size());
      }
      RETURN_IF_ERROR(replay_segment(i));
    }
    if (!ended_ && expected_batch_ <= durable_batch_) {
      record_lost_batches(durable_batch_, "the end of the log");
    }
    check_newest_segment();
    finish();
    return std::move(recovered_);
  }

 private:
  Status list_files();
  Status scan_headers();
  Status check_never_written();
  void check_newest_segment();
  void drop_freed_segments();
  Result<SegmentContents*> load(size_t i);
  Result<uint64_t> first_batch_number(size_t i);
  Status replay_segment(size_t i);
  bool recover_batch(const SegmentContents& contents, const FoundBatch& batch, Segment& segment);
  void record_lost_batches(uint64_t last, const std::string& location);
  void truncate_log_at(size_t file, const std::string& reason);
  void finish();
  // report() reports what a crash normally leaves behind, such as a torn write. report_damage()
  // reports the loss of durable data, and also counts it.
  void report(std::string text) { recovered_.messages.push_back(std::move(text)); }
  void report_damage(std::string text) {
    ++recovered_.corruption_count;
    report(std::move(text));
  }

  env::Disk& disk_;
  const Options& options_;
  RecoveredLog recovered_;
  LogReplayer replayer_;
  std::vector<SegmentFile> files_;
  SegmentContents loaded_segment_;   // only one segment is held in memory at a time
  std::unique_ptr<env::File> file_;  // the open file of loaded_segment_
  uint64_t durable_batch_ = 0;
  uint64_t expected_batch_ = 0;  // the number of the next batch; 0: not known yet
  bool ended_ = false;
  // True if a batch was found in the newest synced segment. The name of the marker file "newest-N"
  // records that segment's number.
  bool found_newest_segment_ = false;
};

Status Recovery::list_files() {
  auto names = disk_.list(options_.directory);
  RETURN_IF_ERROR(names);
  for (std::string& name : *names) {
    if (const uint32_t number = segment_number(name); number != 0) {
      files_.push_back({number, std::move(name)});
    } else if (const uint32_t newest = newest_marker_number(name); newest != 0) {
      recovered_.newest_segment = std::max(recovered_.newest_segment, newest);
    } else {
      recovered_.spares.push_back(std::move(name));
    }
  }
  std::sort(files_.begin(), files_.end(),
            [](const SegmentFile& a, const SegmentFile& b) { return a.number < b.number; });
  recovered_.next_segment = files_.empty() ? 1 : files_.back().number + 1;
  return Status::success();
}

Result<SegmentContents*> Recovery::load(size_t i) {
  if (loaded_segment_.number == files_[i].number) {
    return &loaded_segment_;
  }
  std::string buffer = std::move(loaded_segment_.bytes);
  loaded_segment_ = {};
  auto file = disk_.open(options_.directory + "/" + files_[i].name, env::OpenMode::kWrite);
  RETURN_IF_ERROR(file);
  auto bytes = load_segment(**file, files_[i].number, std::move(buffer));
  RETURN_IF_ERROR(bytes);
  if (bytes->unreadable_bytes > 0) {
    recovered_.had_read_error = true;
    report_damage(
        str_format("the disk cannot read {} bytes of {}", bytes->unreadable_bytes, files_[i].name));
  }
  file_ = std::move(file).value();
  loaded_segment_ = std::move(bytes).value();
  return &loaded_segment_;
}

// The first pass: reads batch headers to find the last durable batch and the oldest needed segment.
// It scans from the newest segment backwards. The scan normally stops at the first segment with a
// durable batch, because older headers cannot report a later durable batch. If a needed segment
// seems to be missing, the scan continues: an older header, written before a crash, may be the only
// record that the segment is no longer needed.
Status Recovery::scan_headers() {
  // The number of all-zero segments at the end of the log. Each attempt to start the node on a full
  // disk leaves such a segment behind.
  size_t blank_segments = 0;
  for (size_t i = files_.size(); i > 0; --i) {
    const auto bytes = load(i - 1);
    RETURN_IF_ERROR(bytes);
    const bool is_blank = (*bytes)->bytes.find_first_not_of('\0') == std::string::npos;
    if (is_blank && blank_segments == files_.size() - i) {
      ++blank_segments;
      continue;
    }
    // The first header with each value of `oldest_segment_changes`.
    std::vector<BatchHeader> oldest_segment_changes;
    uint64_t at = 0;
    while (const auto found = next_batch(**bytes, recovered_.log_id, at)) {
      recovered_.log_id = found->header.log_id;
      durable_batch_ = std::max(durable_batch_, found->header.durable_batch);
      if (oldest_segment_changes.empty() ||
          oldest_segment_changes.back().oldest_segment != found->header.oldest_segment) {
        oldest_segment_changes.push_back(found->header);
      }
      at = found->end();
    }
    for (const BatchHeader& header : oldest_segment_changes) {
      if (header.number <= durable_batch_ && header.oldest_segment >= recovered_.oldest_segment) {
        recovered_.oldest_segment = header.oldest_segment;
        recovered_.first_needed_batch = header.first_needed_batch();
      }
    }
    const bool is_oldest_segment_missing = files_.front().number > recovered_.oldest_segment;
    if (!oldest_segment_changes.empty() &&
        oldest_segment_changes.front().number <= durable_batch_ && !is_oldest_segment_missing) {
      break;
    }
  }
  // Remove the all-zero segments and reuse their numbers, because segment numbers must have no
  // gaps.
  for (; recovered_.log_id != 0 && blank_segments > 0; --blank_segments) {
    recovered_.next_segment = files_.back().number;
    recovered_.obsolete_files.push_back(files_.back().name);
    files_.pop_back();
  }
  return Status::success();
}

// Called if no batch was found. That is harmless if there are no segments, or if the process
// crashed while writing the very first batch. A later segment, or data beyond the first
// kFirstBatchBytesMax, shows that a log existed and was destroyed. That is an error.
Status Recovery::check_never_written() {
  constexpr size_t kFirstBatchBytesMax = 4096;
  if (recovered_.had_read_error) {
    return {Code::kUnavailable, "the disk cannot read the log's segments"};
  }
  for (size_t i = 0; i < files_.size(); ++i) {
    const auto bytes = load(i);
    RETURN_IF_ERROR(bytes);
    const std::string_view rest =
        std::string_view((*bytes)->bytes)
            .substr(std::min(kFirstBatchBytesMax, (*bytes)->bytes.size()));
    if (files_[i].number > 1 || rest.find_first_not_of('\0') != std::string_view::npos) {
      return {Code::kCorrupted, "no batch can be read in the log's segments"};
    }
    recovered_.obsolete_files.push_back(files_[i].name);
  }
  recovered_.next_segment = 1;
  return Status::success();
}

// Detects that the newest segment was deleted, zeroed or truncated within its first header. The
// only evidence is the marker file "newest-N", which names a segment that has had a synced batch.
void Recovery::check_newest_segment() {
  // The file "newest-N" may be outdated and name a segment that was freed. That is not damage.
  if (recovered_.newest_segment == 0 || found_newest_segment_ ||
      (recovered_.log_id != 0 && recovered_.newest_segment < recovered_.oldest_segment)) {
    return;
  }
  report_damage(segment_name(recovered_.newest_segment) + " was synced, but is missing or empty");
  replayer_.on_batches_lost(expected_batch_);
  recovered_.may_have_lost_groups = true;
  if (recovered_.log_id != 0) {
    // Do not reuse the lost segment's number. If the process crashed before the log has recorded
    // the loss, the next recovery would mistake the new file for the lost one.
    recovered_.next_segment = std::max(recovered_.next_segment, recovered_.newest_segment + 1);
  }
}

void Recovery::drop_freed_segments() {
  while (!files_.empty() && files_.front().number < recovered_.oldest_segment) {
    recovered_.obsolete_files.push_back(files_.front().name);
    files_.erase(files_.begin());
  }
  // If the oldest needed segment is missing, replay_segment() normally reports the lost batches. It
  // cannot do so if the segment's first batch number (first_needed_batch) is unknown, so report
  // that case here.
  if (!files_.empty() && files_.front().number > recovered_.oldest_segment &&
      recovered_.first_needed_batch == 0) {
    report_damage(str_format("segment {} is missing", recovered_.oldest_segment));
    recovered_.may_have_lost_groups = true;
  }
}

// Returns the number of the first batch found in files_[i] or a later file, or kUnknownBatch. The
// previous segment must end just before that batch.
Result<uint64_t> Recovery::first_batch_number(size_t i) {
  for (; i < files_.size(); ++i) {
    const auto file = disk_.open(options_.directory + "/" + files_[i].name, env::OpenMode::kRead);
    if (file.status().reason() == Reason::kOutOfDescriptors) {
      return file.status();
    }
    if (!file.ok()) {
      break;
    }
    // Read the batch number from the file's first header. If that header is damaged, search the
    // whole segment for a batch.
    std::string head(kHeaderBytes, '\0');
    const auto bytes_read = (*file)->read(0, head);
    const auto header = decode_header(head, HeaderCopy::kHead);
    if (bytes_read.ok() && header && header->segment == files_[i].number &&
        header->log_id == recovered_.log_id) {
      return header->number;
    }
    const auto bytes = load_segment(**file, files_[i].number);
    if (const auto found = bytes.ok() ? next_batch(*bytes, recovered_.log_id, 0) : std::nullopt) {
      return found->header.number;
    }
  }
  return kUnknownBatch;
}

Status Recovery::replay_segment(size_t i) {
  const auto bytes = load(i);
  RETURN_IF_ERROR(bytes);
  const Result<uint64_t> next_first_batch = first_batch_number(i + 1);
  RETURN_IF_ERROR(next_first_batch);
  const uint64_t next_segment_first_batch = *next_first_batch;
  if (expected_batch_ == 0) {
    const auto first = next_batch(loaded_segment_, recovered_.log_id, 0);
    expected_batch_ = first ? first->header.number : next_segment_first_batch;
    if (recovered_.first_needed_batch != 0) {
      expected_batch_ = std::min(expected_batch_, recovered_.first_needed_batch);
    }
    replayer_.begin(expected_batch_ == kUnknownBatch ? 1 : expected_batch_);
  }
  Segment segment;
  segment.number = files_[i].number;
  segment.first_batch = expected_batch_;
  uint32_t file_bytes = 0;
  while (!ended_) {
    const auto found = next_batch(loaded_segment_, recovered_.log_id, segment.end);
    found_newest_segment_ =
        found_newest_segment_ || (found && segment.number == recovered_.newest_segment);
    // If the next segment starts with this batch number or a lower one, this batch is left over
    // from before a crash, and an earlier recovery has already discarded it.
    if (!found || found->header.number >= next_segment_first_batch) {
      break;
    }
    file_bytes = std::max(file_bytes, found->header.segment_file_bytes);
    if (found->header.number < expected_batch_) {
      segment.end = found->offset + kHeaderBytes;
      continue;
    }
    if (found->header.number > expected_batch_) {
      if (expected_batch_ > durable_batch_) {
        truncate_log_at(i,
                        str_format("batch {} was never synced and is incomplete", expected_batch_));
        break;
      }
      record_lost_batches(found->header.number - 1, files_[i].name);
      segment.batch_layouts.resize(expected_batch_ - segment.first_batch);
    }
    if (!recover_batch(loaded_segment_, *found, segment)) {
      truncate_log_at(i,
                      str_format("batch {} was never synced and is incomplete", expected_batch_));
    }
  }
  // A crash never shortens a file whose size was synced. So a file that is shorter than its headers
  // say is damaged, even if its last remaining batch looks like an ordinary torn write.
  if (loaded_segment_.bytes.size() < file_bytes) {
    report_damage(files_[i].name + " is shorter than its allocated size");
    replayer_.on_batches_lost(expected_batch_);
    recovered_.may_have_lost_groups = true;
  }
  if (!ended_ && next_segment_first_batch != kUnknownBatch &&
      next_segment_first_batch > expected_batch_) {
    if (expected_batch_ <= durable_batch_) {
      record_lost_batches(next_segment_first_batch - 1, files_[i].name);
    } else {
      truncate_log_at(i, str_format("batch {} was never synced and is missing", expected_batch_));
    }
  }
  segment.file = std::move(file_);
  loaded_segment_.number = 0;
  recovered_.segments.push_back(std::move(segment));
  return Status::success();
}

// Returns false if the log ends before this batch.
bool Recovery::recover_batch(const SegmentContents& contents, const FoundBatch& batch,
                             Segment& segment) {
  const BatchCheckResult check = check_batch(contents, batch);
  const std::string name = str_format("batch {}", batch.header.number);
  bool synced = batch.header.number <= durable_batch_;
  if (MUTANT(cut_damaged_synced_record)) {
    synced = false;
  }
  if (!check.is_intact() && !synced && !check.is_bit_rot) {
    return false;
  }
  if (batch.head_damaged || batch.tail_damaged || check.repaired) {
    const std::string text = ": a damaged header or directory was read from its other copy";
    if (synced) {
      report_damage(name + text);
    } else {
      report(name + text);
    }
  }
  if (check.lost_items) {
    report_damage(name + ": a part of its directory cannot be read");
    recovered_.may_have_lost_groups = true;
  }
  for (const std::string& text : check.damage_reports) {
    report_damage(name + ": " + text);
  }
  replayer_.apply(contents, batch, check);
  segment.batch_layouts.push_back({static_cast<uint32_t>(batch.offset),
                                   batch.header.directory_bytes, batch.header.payload_bytes});
  segment.end = batch.end();
  segment.preallocated_bytes = batch.header.segment_file_bytes;
  expected_batch_ = batch.header.number + 1;
  return true;
}

// Records that the batches from expected_batch_ through `last` were synced but cannot be read.
void Recovery::record_lost_batches(uint64_t last, const std::string& location) {
  report_damage(
      str_format("batches {} to {} cannot be read in {}", expected_batch_, last, location));
  replayer_.on_batches_lost(expected_batch_);
  recovered_.may_have_lost_groups = true;
  expected_batch_ = last + 1;
}

void Recovery::truncate_log_at(size_t file, const std::string& reason) {
  report(reason + "; the log ends before it");
  ended_ = recovered_.was_truncated = true;
  for (size_t i = file + 1; i < files_.size(); ++i) {
    recovered_.obsolete_files.push_back(files_[i].name);
  }
}

void Recovery::finish() {
  recovered_.durable_batch = durable_batch_;
  recovered_.next_batch =
      expected_batch_ == 0 || expected_batch_ == kUnknownBatch ? 1 : expected_batch_;
  recovered_.groups = replayer_.take_groups();
}

}  // namespace

Result<RecoveredLog> recover(env::Disk& disk, const Options& options) {
  return Recovery(disk, options).run();
}

}  // namespace quorate::wal
