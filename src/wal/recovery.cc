// SPDX-License-Identifier: Apache-2.0
#include "wal/recovery.h"

#include <algorithm>
#include <limits>
#include <map>
#include <string>
#include <vector>

#include "base/mutant.h"
#include "wal/format.h"

namespace quorate::wal {
namespace {

// The result of verifying the checksums of one batch.
struct BatchCheckResult {
  std::vector<std::string> bad;  // one message per payload with a bad checksum
  bool lost_items = false;
  bool repaired = false;
  // True if each damaged payload differs from its original by a single bit. That indicates bit rot
  // after a complete write, not a torn write.
  bool is_bit_rot = false;
  [[nodiscard]] bool whole() const { return bad.empty() && !lost_items; }
};

[[nodiscard]] BatchCheckResult check_batch(const SegmentContents& segment, const FoundBatch& batch);

// Rebuilds each group's log by applying the items of all batches in order. Every item points back
// to the batch with its group's previous item, so a lost item is detected at the group's next item.
// If a group has no item after a lost batch, recovery must assume that the group has lost data.
class LogReplayer {
 public:
  explicit LogReplayer(std::vector<uint8_t> kinds_kept) : kinds_kept_(std::move(kinds_kept)) {}

  // The replay begins at this batch. Earlier ones were freed, so they do not count as missing.
  void begin(uint64_t batch) { begin_ = batch; }
  // Applies the items of one batch. Payload checksums are verified again only if `check` found a
  // bad payload.
  void apply(const SegmentContents& segment, const FoundBatch& batch,
             const BatchCheckResult& check);
  // Records a loss of data that begins in batch `first` and may extend to later batches. Every
  // group is then assumed to lack entries at the end of its log, until its next item shows
  // otherwise.
  void lose_batches(uint64_t first);
  [[nodiscard]] std::map<GroupId, RebuiltGroup> take_groups();

 private:
  // The position of an item: its batch, and its offset and size in the directory.
  struct ItemLocation {
    uint64_t batch;
    uint32_t item;
    uint32_t item_bytes;
  };

  void apply_item(const DirectoryItem& item, ItemLocation source, const BatchItemIterator& scan);
  RebuiltGroup& group_of(const DirectoryItem& item, uint64_t batch);
  void doubt(RebuiltGroup& group, Index last, Term term);
  static void bound_guesses(GroupLogIndex& log);
  static void cut_guesses(RebuiltGroup& group);
  static void cut_before(RebuiltGroup& group, Index first);
  void apply_append(RebuiltGroup& group, const DirectoryItem& item, ItemLocation source);
  void apply_records(RebuiltGroup& group, const DirectoryItem& item, const BatchItemIterator& scan);

  std::vector<uint8_t> kinds_kept_;
  bool verify_ = true;  // true if the current batch has a bad payload, so each must be checked
  uint64_t begin_ = 1;
  std::map<GroupId, RebuiltGroup> groups_;
};

uint32_t cost_of(const DirectoryItem& item, uint32_t item_bytes) {
  uint64_t bytes = 2 * uint64_t{item_bytes};
  for (const EntryDescriptor& record : item.records) {
    bytes += record.bytes;
  }
  return static_cast<uint32_t>(std::min<uint64_t>(bytes, UINT32_MAX));
}

BatchCheckResult check_batch(const SegmentContents& segment, const FoundBatch& batch) {
  BatchCheckResult check;
  BatchItemIterator scan(segment, batch);
  DirectoryItem item;
  bool one_bit_each = true;
  while (scan.next(item)) {
    for (size_t i = 0; i < item.records.size(); ++i) {
      const EntryDescriptor& record = item.records[i];
      if (scan.payload_good(record)) {
        continue;
      }
      const std::string_view bytes = scan.payload(record);
      one_bit_each = one_bit_each && bytes.size() == record.bytes && one_bit_off(bytes, record.crc);
      check.bad.push_back("the payload of entry " + std::to_string((item.first + i).value()) +
                          " of group " + std::to_string(item.group.value()) +
                          " fails its checksum");
    }
  }
  check.lost_items = scan.lost_items();
  check.repaired = scan.repaired();
  // By chance, the checksum of a torn payload can look as if a single bit had flipped; the longer
  // the payload, the more likely that is. So assume bit rot only if both copies of the batch's
  // header and directory are intact, which is hardly ever true after a torn write.
  const bool has_ends = !batch.head_damaged && !batch.tail_damaged && !check.repaired;
  check.is_bit_rot = !check.whole() && !check.lost_items && one_bit_each && has_ends;
  return check;
}

void LogReplayer::apply(const SegmentContents& segment, const FoundBatch& batch,
                        const BatchCheckResult& check) {
  verify_ = !check.bad.empty();
  BatchItemIterator scan(segment, batch);
  DirectoryItem item;
  while (scan.next(item)) {
    apply_item(item, {batch.header.number, scan.item_at(), scan.item_bytes()}, scan);
  }
  if (scan.lost_items()) {
    lose_batches(batch.header.number);
  }
}

void LogReplayer::lose_batches(uint64_t first) {
  for (auto& [id, group] : groups_) {
    group.uncertain = true;
    // A lost item is normally detected because the group's next item points back to its batch
    // (DirectoryItem::back). That fails if the group also has a readable item in the same batch.
    // Batch `first` may be partly readable, so assume a loss for each group with an item there.
    group.missed = group.missed || group.last_batch >= first;
  }
}

RebuiltGroup& LogReplayer::group_of(const DirectoryItem& item, uint64_t batch) {
  const auto known = groups_.find(item.group);
  if (known != groups_.end() && (item.back == 0 || item.life != known->second.life)) {
    groups_.erase(known);  // the group was recreated, and its kRemove was lost
  }
  const auto [at, fresh] = groups_.try_emplace(item.group, item.group);
  RebuiltGroup& group = at->second;
  group.life = item.life;
  // `before` is the batch that holds the group's previous item. An item that the replay has not
  // seen counts as lost, unless its batch was freed (is older than begin_).
  const uint64_t before = item.back == 0 ? 0 : batch + 1 - std::min(item.back, batch + 1);
  if (before != group.last_batch && (!fresh || before >= begin_)) {
    group.missed = true;
  }
  group.uncertain = false;  // `item.back` has shown whether the lost batches affected this group
  group.last_batch = batch;
  return group;
}

// Marks the group's uncommitted entries through `last` as lost (a hole). Called when some of the
// group's WAL items are missing, because those items may have overwritten any uncommitted entry. A
// later item has shown that entry `last` has the term `term`. The other terms are unknown.
void LogReplayer::doubt(RebuiltGroup& group, Index last, Term term) {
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
void LogReplayer::bound_guesses(GroupLogIndex& log) {
  const std::vector<EntryRun> runs = log.runs();
  for (size_t i = runs.size(); i > 0; --i) {
    const Index last = log.end_of(i - 1);
    if (runs[i - 1].is_term_unknown() && last < log.last()) {
      log.set_term(runs[i - 1].first, last, log.term_at(last.next()));
    }
  }
}

// Damage can destroy an entry's term too, which recovery then guesses (bound_guesses()). Truncates
// the log before a lost, committed entry whose term is only a guess. If the guess were wrong, Raft
// would refuse for ever to replace that committed entry with the leader's. After the truncation,
// the replica is suspect (may not vote) until a leader has brought it up to date.
void LogReplayer::cut_guesses(RebuiltGroup& group) {
  for (const EntryRun& run : group.log.runs()) {
    const Term guess = group.log.term_at(run.first);
    const bool certain = guess <= Term(1) || guess == group.log.term_at(run.first.previous());
    if (run.is_term_unknown() && !certain && run.first <= group.log.state().commit) {
      cut_before(group, run.first);
      break;
    }
  }
  // Terms never decrease along a log. So if a hole (a range of lost entries) is followed by a lower
  // term, this or an earlier recovery has guessed the hole's term too high. Truncate the log before
  // such a hole.
  const std::vector<TermRun> runs = group.log.terms();
  for (const LogHole& hole : group.log.holes()) {
    const Term guess = group.log.term_at(hole.first);
    const bool is_contradicted = std::any_of(runs.begin(), runs.end(), [&](const TermRun& run) {
      return run.first > hole.first && run.term < guess;
    });
    if (is_contradicted) {
      cut_before(group, hole.first);
      break;
    }
  }
}

void LogReplayer::cut_before(RebuiltGroup& group, Index first) {
  const Index keep = std::max(first.previous(), group.log.compacted());
  group.log.set_last(keep, group.log.term_at(keep));
  std::erase_if(group.marked, [keep](Index index) { return index > keep; });
  group.suspect = true;
}

std::map<GroupId, RebuiltGroup> LogReplayer::take_groups() {
  for (auto& [id, group] : groups_) {
    bound_guesses(group.log);
    cut_guesses(group);
  }
  return std::move(groups_);
}

void LogReplayer::apply_item(const DirectoryItem& item, ItemLocation source,
                             const BatchItemIterator& scan) {
  if (item.kind == ItemKind::kRemove) {
    groups_.erase(item.group);
    return;
  }
  RebuiltGroup& group = group_of(item, source.batch);
  if (item.has_state()) {
    if (item.kind != ItemKind::kAppend) {
      if (group.missed) {
        doubt(group, item.last, item.last_term);
      }
      group.log.set_last(item.last, item.last_term);
    } else if (group.missed && item.first.value() > 0) {
      doubt(group, item.first.previous(), item.before_term);
    }
    group.missed = false;
    group.suspect = item.suspect;
    group.log.set_state(item.state);
    group.state_batch = source.batch;
  }
  const EntryRun run{item.first, source.batch, source.item, cost_of(item, source.item_bytes)};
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
    apply_records(group, item, scan);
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
    log.set_last(item.first.previous(), item.before_term);
  }
  std::erase_if(group.marked, [&](Index index) { return index >= item.first; });
  log.append(item.first, item.first + (item.count - 1),
             EntryRun{item.first, source.batch, source.item, cost_of(item, source.item_bytes)});
}

// Records the term of each entry of the item, marks entries with a bad payload as lost, and lists
// the entries that the node needs at startup (kinds_kept_: membership changes). The caller has
// already recorded their location.
void LogReplayer::apply_records(RebuiltGroup& group, const DirectoryItem& item,
                                const BatchItemIterator& scan) {
  for (size_t i = 0; i < item.records.size(); ++i) {
    const EntryDescriptor& record = item.records[i];
    const Index index = item.first + i;
    if (index <= group.log.compacted()) {
      continue;
    }
    group.log.set_term(index, index, record.term);
    if (verify_ && !scan.payload_good(record)) {
      group.log.put(index, index, EntryRun{});
    }
    const bool kept =
        std::find(kinds_kept_.begin(), kinds_kept_.end(), record.kind) != kinds_kept_.end();
    const auto at = std::lower_bound(group.marked.begin(), group.marked.end(), index);
    const bool there = at != group.marked.end() && *at == index;
    if (kept && !there) {
      group.marked.insert(at, index);
    }
  }
}

// ---- recovery -----------------------------------------------------------------------------------

constexpr uint64_t kUnknown = std::numeric_limits<uint64_t>::max();

struct SegmentFile {
  uint32_t number;
  std::string name;
};

class Recovery {
 public:
  Recovery(env::Disk& disk, const Options& options)
      : disk_(disk), options_(options), replay_(options.kinds_kept) {}

  Result<RecoveredLog> run() {
    RETURN_IF_ERROR(list());
    RETURN_IF_ERROR(find_evidence());
    if (out_.log == 0) {
      RETURN_IF_ERROR(check_unborn());
      check_newest();
      return std::move(out_);
    }
    drop_freed();
    for (size_t i = 0; i < files_.size() && !ended_; ++i) {
      if (options_.on_progress) {
        options_.on_progress(i, files_.size());
      }
      RETURN_IF_ERROR(replay_segment(i));
    }
    if (!ended_ && expected_ <= durable_) {
      lose(durable_, "the end of the log");
    }
    check_newest();
    finish();
    return std::move(out_);
  }

 private:
  Status list();
  Status find_evidence();
  Status check_unborn();
  void check_newest();
  void drop_freed();
  Result<SegmentContents*> load(size_t i);
  Result<uint64_t> first_number(size_t i);
  Status replay_segment(size_t i);
  bool recover_batch(const SegmentContents& bytes, const FoundBatch& batch, Segment& segment);
  void lose(uint64_t last, const std::string& where);
  void end_at(size_t file, const std::string& why);
  void finish();
  // note() reports what a crash normally leaves behind, such as a torn write. note_damage() reports
  // the loss of durable data, and also counts it.
  void note(std::string text) { out_.notes.push_back(std::move(text)); }
  void note_damage(std::string text) {
    ++out_.damages;
    note(std::move(text));
  }

  env::Disk& disk_;
  const Options& options_;
  RecoveredLog out_;
  LogReplayer replay_;
  std::vector<SegmentFile> files_;
  SegmentContents loaded_;           // only one segment is held in memory at a time
  std::unique_ptr<env::File> file_;  // the open file of loaded_
  uint64_t durable_ = 0;
  uint64_t expected_ = 0;  // the number of the next batch; 0: not known yet
  bool ended_ = false;
  // True if a batch was found in the newest synced segment. The name of the marker file "newest-N"
  // records that segment's number.
  bool has_newest_ = false;
};

Status Recovery::list() {
  auto names = disk_.list(options_.directory);
  RETURN_IF_ERROR(names);
  for (std::string& name : *names) {
    if (const uint32_t number = segment_number(name); number != 0) {
      files_.push_back({number, std::move(name)});
    } else if (const uint32_t newest = newest_number(name); newest != 0) {
      out_.newest = std::max(out_.newest, newest);
    } else {
      out_.spares.push_back(std::move(name));
    }
  }
  std::sort(files_.begin(), files_.end(),
            [](const SegmentFile& a, const SegmentFile& b) { return a.number < b.number; });
  out_.next_segment = files_.empty() ? 1 : files_.back().number + 1;
  return Status::success();
}

Result<SegmentContents*> Recovery::load(size_t i) {
  if (loaded_.number == files_[i].number) {
    return &loaded_;
  }
  std::string memory = std::move(loaded_.bytes);
  loaded_ = {};
  auto file = disk_.open(options_.directory + "/" + files_[i].name, env::OpenMode::kWrite);
  RETURN_IF_ERROR(file);
  auto bytes = load_segment(**file, files_[i].number, std::move(memory));
  RETURN_IF_ERROR(bytes);
  if (bytes->unreadable_bytes > 0) {
    out_.unreadable = true;
    note_damage("the disk cannot read " + std::to_string(bytes->unreadable_bytes) + " bytes of " +
                files_[i].name);
  }
  file_ = std::move(file).value();
  loaded_ = std::move(bytes).value();
  return &loaded_;
}

// The first pass: reads batch headers to find the last durable batch and the oldest needed segment.
// It scans from the newest segment backwards. The scan normally stops at the first segment with a
// durable batch, because older headers cannot report a later durable batch. If a needed segment
// seems to be missing, the scan continues: an older header, written before a crash, may be the only
// record that the segment is no longer needed.
Status Recovery::find_evidence() {
  // The number of all-zero segments at the end of the log. Each attempt to start the node on a full
  // disk leaves such a segment behind.
  size_t blank = 0;
  for (size_t i = files_.size(); i > 0; --i) {
    const auto bytes = load(i - 1);
    RETURN_IF_ERROR(bytes);
    const bool is_blank = (*bytes)->bytes.find_first_not_of('\0') == std::string::npos;
    if (is_blank && blank == files_.size() - i) {
      ++blank;
      continue;
    }
    std::vector<BatchHeader> oldest;  // the first header with each value of `oldest`
    uint64_t at = 0;
    while (const auto found = next_batch(**bytes, out_.log, at)) {
      out_.log = found->header.log;
      durable_ = std::max(durable_, found->header.durable);
      if (oldest.empty() || oldest.back().oldest != found->header.oldest) {
        oldest.push_back(found->header);
      }
      at = found->end();
    }
    for (const BatchHeader& header : oldest) {
      if (header.number <= durable_ && header.oldest >= out_.oldest) {
        out_.oldest = header.oldest;
        out_.needed_from = header.needed_from();
      }
    }
    const bool missing = files_.front().number > out_.oldest;
    if (!oldest.empty() && oldest.front().number <= durable_ && !missing) {
      break;
    }
  }
  // Remove the all-zero segments and reuse their numbers, because segment numbers must have no
  // gaps.
  for (; out_.log != 0 && blank > 0; --blank) {
    out_.next_segment = files_.back().number;
    out_.garbage.push_back(files_.back().name);
    files_.pop_back();
  }
  return Status::success();
}

// Called if no batch was found. That is harmless if there are no segments, or if the process
// crashed while writing the very first batch. A later segment, or data beyond the first
// kOpeningBytes, shows that a log existed and was destroyed. That is an error.
Status Recovery::check_unborn() {
  constexpr size_t kOpeningBytes = 4096;
  if (out_.unreadable) {
    return {Code::kUnavailable, "the disk cannot read the log's segments"};
  }
  for (size_t i = 0; i < files_.size(); ++i) {
    const auto bytes = load(i);
    RETURN_IF_ERROR(bytes);
    const std::string_view rest =
        std::string_view((*bytes)->bytes).substr(std::min(kOpeningBytes, (*bytes)->bytes.size()));
    if (files_[i].number > 1 || rest.find_first_not_of('\0') != std::string_view::npos) {
      return {Code::kCorrupted, "no batch can be read in the log's segments"};
    }
    out_.garbage.push_back(files_[i].name);
  }
  out_.next_segment = 1;
  return Status::success();
}

// Detects that the newest segment was deleted, zeroed or truncated within its first header. The
// only evidence is the marker file "newest-N", which names a segment that has had a synced batch.
void Recovery::check_newest() {
  // The file "newest-N" may be outdated and name a segment that was freed. That is not damage.
  if (out_.newest == 0 || has_newest_ || (out_.log != 0 && out_.newest < out_.oldest)) {
    return;
  }
  note_damage(segment_name(out_.newest) + " was synced, but is missing or empty");
  replay_.lose_batches(expected_);
  out_.groups_unknown = true;
  if (out_.log != 0) {
    // Do not reuse the lost segment's number. If the process crashed before the log has recorded
    // the loss, the next recovery would mistake the new file for the lost one.
    out_.next_segment = std::max(out_.next_segment, out_.newest + 1);
  }
}

void Recovery::drop_freed() {
  while (!files_.empty() && files_.front().number < out_.oldest) {
    out_.garbage.push_back(files_.front().name);
    files_.erase(files_.begin());
  }
  // If the oldest needed segment is missing, replay_segment() normally reports the lost batches. It
  // cannot do so if the segment's first batch number (needed_from) is unknown, so report that case
  // here.
  if (!files_.empty() && files_.front().number > out_.oldest && out_.needed_from == 0) {
    note_damage("segment " + std::to_string(out_.oldest) + " is missing");
    out_.groups_unknown = true;
  }
}

// Returns the number of the first batch found in files_[i] or a later file, or kUnknown. The
// previous segment must end just before that batch.
Result<uint64_t> Recovery::first_number(size_t i) {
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
    const auto got = (*file)->read(0, head);
    const auto header = decode_header(head, HeaderCopy::kHead);
    if (got.ok() && header && header->segment == files_[i].number && header->log == out_.log) {
      return header->number;
    }
    const auto bytes = load_segment(**file, files_[i].number);
    if (const auto found = bytes.ok() ? next_batch(*bytes, out_.log, 0) : std::nullopt) {
      return found->header.number;
    }
  }
  return kUnknown;
}

Status Recovery::replay_segment(size_t i) {
  const auto bytes = load(i);
  RETURN_IF_ERROR(bytes);
  const Result<uint64_t> following = first_number(i + 1);
  RETURN_IF_ERROR(following);
  const uint64_t next_first = *following;
  if (expected_ == 0) {
    const auto first = next_batch(loaded_, out_.log, 0);
    expected_ = first ? first->header.number : next_first;
    if (out_.needed_from != 0) {
      expected_ = std::min(expected_, out_.needed_from);
    }
    replay_.begin(expected_ == kUnknown ? 1 : expected_);
  }
  Segment segment;
  segment.number = files_[i].number;
  segment.first_batch = expected_;
  uint32_t ahead = 0;
  while (!ended_) {
    const auto found = next_batch(loaded_, out_.log, segment.end);
    has_newest_ = has_newest_ || (found && segment.number == out_.newest);
    // If the next segment starts with this batch number or a lower one, this batch is left over
    // from before a crash, and an earlier recovery has already discarded it.
    if (!found || found->header.number >= next_first) {
      break;
    }
    ahead = std::max(ahead, found->header.ahead);
    if (found->header.number < expected_) {
      segment.end = found->at + kHeaderBytes;
      continue;
    }
    if (found->header.number > expected_) {
      if (expected_ > durable_) {
        end_at(i, "batch " + std::to_string(expected_) + " was never synced and is incomplete");
        break;
      }
      lose(found->header.number - 1, files_[i].name);
      segment.places.resize(expected_ - segment.first_batch);
    }
    if (!recover_batch(loaded_, *found, segment)) {
      end_at(i, "batch " + std::to_string(expected_) + " was never synced and is incomplete");
    }
  }
  // A crash never shortens a file whose size was synced. So a file that is shorter than its headers
  // say is damaged, even if its last remaining batch looks like an ordinary torn write.
  if (loaded_.bytes.size() < ahead) {
    note_damage(files_[i].name + " is shorter than its allocated size");
    replay_.lose_batches(expected_);
    out_.groups_unknown = true;
  }
  if (!ended_ && next_first != kUnknown && next_first > expected_) {
    if (expected_ <= durable_) {
      lose(next_first - 1, files_[i].name);
    } else {
      end_at(i, "batch " + std::to_string(expected_) + " was never synced and is missing");
    }
  }
  segment.file = std::move(file_);
  loaded_.number = 0;
  out_.segments.push_back(std::move(segment));
  return Status::success();
}

// Returns false if the log ends before this batch.
bool Recovery::recover_batch(const SegmentContents& bytes, const FoundBatch& batch,
                             Segment& segment) {
  const BatchCheckResult check = check_batch(bytes, batch);
  const std::string name = "batch " + std::to_string(batch.header.number);
  bool synced = batch.header.number <= durable_;
  if (MUTANT(cut_damaged_synced_record)) {
    synced = false;
  }
  if (!check.whole() && !synced && !check.is_bit_rot) {
    return false;
  }
  if (batch.head_damaged || batch.tail_damaged || check.repaired) {
    const std::string text = ": a damaged header or directory was read from its other copy";
    if (synced) {
      note_damage(name + text);
    } else {
      note(name + text);
    }
  }
  if (check.lost_items) {
    note_damage(name + ": a part of its directory cannot be read");
    out_.groups_unknown = true;
  }
  for (const std::string& text : check.bad) {
    note_damage(name + ": " + text);
  }
  replay_.apply(bytes, batch, check);
  segment.places.push_back(
      {static_cast<uint32_t>(batch.at), batch.header.directory_bytes, batch.header.payload_bytes});
  segment.end = batch.end();
  segment.ahead = batch.header.ahead;
  expected_ = batch.header.number + 1;
  return true;
}

// Records that the batches from expected_ through `last` were synced but cannot be read.
void Recovery::lose(uint64_t last, const std::string& where) {
  note_damage("batches " + std::to_string(expected_) + " to " + std::to_string(last) +
              " cannot be read in " + where);
  replay_.lose_batches(expected_);
  out_.groups_unknown = true;
  expected_ = last + 1;
}

void Recovery::end_at(size_t file, const std::string& why) {
  note(why + "; the log ends before it");
  ended_ = out_.cut = true;
  for (size_t i = file + 1; i < files_.size(); ++i) {
    out_.garbage.push_back(files_[i].name);
  }
}

void Recovery::finish() {
  out_.durable = durable_;
  out_.next_batch = expected_ == 0 || expected_ == kUnknown ? 1 : expected_;
  out_.groups = replay_.take_groups();
}

}  // namespace

Result<RecoveredLog> recover(env::Disk& disk, const Options& options) {
  return Recovery(disk, options).run();
}

}  // namespace quorate::wal
