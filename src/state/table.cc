// SPDX-License-Identifier: Apache-2.0
#include "state/table.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/hash.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"

namespace quorate::state {
namespace {

constexpr char kAbsent = 0;
constexpr char kPresent = 1;
constexpr char kCold = 2;
// A snapshot is written in pieces, one per call of TableSnapshotSource::next(). This limits the
// keys that one call visits. The byte limit alone does not bound the time, because keys added since
// freeze() are skipped without producing bytes.
constexpr size_t kKeysPerPieceMax = 2'000;
// The maximum size of an entry's header in a snapshot: two varints.
constexpr size_t kEntryHeaderBytesMax = 20;
// The maximum size of a record: the largest value, plus room for a state machine's own header.
constexpr uint64_t kRecordBytesMax = limits::kValueBytesMax + 64 * 1024;
// A record is hashed in blocks of this size, so that a patch only hashes the blocks that it
// changes. The last block is shorter, and may be empty.
constexpr size_t kDigestBlockBytes = 256;

// The memory for the keys of cold records that wait for reload(). Further reads are not remembered.
constexpr size_t kKeysToReloadBytesMax = 256 * 1024;
constexpr size_t kKeyToReloadOverheadBytes = 64;
// load_into_page_cache() keeps this many reads in flight.
constexpr size_t kPrefetchedRecordsMax = 128;

// Sums the hashes of the record's blocks that contain the offsets from `first` to `last`.
uint64_t hash_blocks(uint64_t key_hash, std::string_view record, size_t first = 0,
                     size_t last = SIZE_MAX) {
  constexpr uint64_t kSeedStep = 0x9e3779b97f4a7c15;
  const size_t last_block = std::min(last, record.size()) / kDigestBlockBytes;
  uint64_t sum = 0;
  for (size_t block = first / kDigestBlockBytes; block <= last_block; ++block) {
    sum += hash64(record.substr(block * kDigestBlockBytes, kDigestBlockBytes),
                  key_hash + block * kSeedStep);
  }
  return sum;
}

}  // namespace

// Writes the table as it was at freeze(). It merges, in key order, the live entries with the side
// table that holds the old records of the keys changed since then.
class Table::TableSnapshotSource final : public SnapshotSource {
 public:
  TableSnapshotSource(Table& table, std::string header)
      : table_(table), header_(std::move(header)) {}
  ~TableSnapshotSource() override {
    const Table& old_versions = *table_.snapshot_->old_versions;
    for (Cursor at = old_versions.first(); table_.has_spilled() && at.valid(); at.next()) {
      release_if_cold(at.record());
    }
    table_.snapshot_.reset();
  }

  bool next(size_t bytes_target, std::string& out) override {
    if (ended_) {
      return false;
    }
    out.append(std::exchange(header_, {}));
    const size_t end = out.size() + bytes_target;
    SnapshotState& snapshot = *table_.snapshot_;
    Cursor live = table_.at_or_after(snapshot.cursor);
    if (snapshot.has_cursor && live.valid() && live.key() == snapshot.cursor) {
      live.next();
    }
    Cursor old_version = snapshot.old_versions->first();
    const BlockingReadLimit read_limit(table_);
    for (size_t steps = 0;
         steps < kKeysPerPieceMax && out.size() < end && !table_.is_read_limit_reached(); ++steps) {
      skip_new_keys(live);
      if (!live.valid() && !old_version.valid()) {
        finish(out);
        break;
      }
      write_next_key(live, old_version, out);
    }
    if (table_.has_spilled()) {
      prefetch_cold_records(live, bytes_target);
    }
    drop_written_old_versions(snapshot);
    return !ended_;
  }

 private:
  // Starts the reads for the next piece, so that they overlap with each other and with its pause.
  void prefetch_cold_records(Cursor at, size_t bytes_target) const {
    size_t bytes = 0;
    uint64_t reads = 0;
    for (size_t steps = 0; at.valid() && steps < kKeysPerPieceMax && bytes < bytes_target &&
                           reads < kBlockingReadsMax;
         ++steps, at.at_.next()) {
      const Ref ref = at.at_.ref();
      bytes += at.record_bytes();
      if (table_.is_cold_at(ref) && table_.cold_->prefetch(table_.stub_at(ref))) {
        ++reads;
      }
    }
  }

  // A snapshot does not count as a use of the record.
  [[nodiscard]] std::string_view record_of(Ref ref) const {
    if (table_.is_cold_at(ref)) {
      return table_.cold_->read(table_.stub_at(ref));
    }
    return table_.record_at(ref);
  }

  void release_if_cold(std::string_view old_version) {
    if (old_version.front() == kCold) {
      table_.cold_->release(ColdStub::of(old_version.substr(1)));
    }
  }

  void skip_new_keys(Cursor& live) const {
    while (live.valid() && !table_.snapshot_->may_contain(live.key())) {
      const auto next_byte = static_cast<char>(live.key().front() + 1);
      if (next_byte == 0) {
        live = Cursor();
      } else {
        live = table_.at_or_after({&next_byte, 1});
      }
    }
  }

  // Writes one key to the snapshot. If the key has changed since freeze(), its old state is read
  // from `old_version`.
  void write_next_key(Cursor& live, Cursor& old_version, std::string& out) {
    SnapshotState& snapshot = *table_.snapshot_;
    const bool is_old_version =
        old_version.valid() && (!live.valid() || old_version.key() <= live.key());
    const std::string_view key = is_old_version ? old_version.key() : live.key();
    if (!is_old_version) {
      write(key, record_of(live.at_.ref()), out);
    } else if (old_version.record().front() == kPresent) {
      write(key, old_version.record().substr(1), out);
    } else if (old_version.record().front() == kCold) {
      write(key, table_.cold_->read(ColdStub::of(old_version.record().substr(1))), out);
    }
    snapshot.cursor.assign(key);
    snapshot.has_cursor = true;
    if (live.valid() && live.key() == key) {
      live.next();
    }
    if (is_old_version) {
      old_version.next();
    }
  }

  void write(std::string_view key, std::string_view record, std::string& out) {
    Writer writer(out);
    writer.varint(key.size() + 1);
    writer.varint(record.size());
    writer.raw(key);
    writer.raw(record);
    ++written_count_;
    digest_ += hash_blocks(hash64(key), record);
  }

  void finish(std::string& out) {
    const SnapshotState& snapshot = *table_.snapshot_;
    if (!MUTANT(snapshot_misses_changed_entry)) {
      ASSERT(written_count_ == snapshot.count && digest_ == snapshot.digest,
             "the snapshot must match the table as it was at freeze()");
    }
    Writer writer(out);
    writer.varint(0);
    writer.varint(written_count_);
    writer.u64(digest_);
    ended_ = true;
  }

  void drop_written_old_versions(SnapshotState& snapshot) {
    for (Cursor first = snapshot.old_versions->first();
         first.valid() && snapshot.has_cursor && first.key() <= snapshot.cursor;
         first = snapshot.old_versions->first()) {
      release_if_cold(first.record());
      snapshot.old_versions->erase(std::string(first.key()));
    }
  }

  Table& table_;
  std::string header_;
  uint64_t written_count_ = 0;
  uint64_t digest_ = 0;
  bool ended_ = false;
};

Table::Table(std::optional<char> unhashed_prefix)
    : unhashed_prefix_(unhashed_prefix), hash_index_(entries_), ordered_index_(entries_) {}

Table::~Table() { ASSERT(snapshot_ == nullptr, "a snapshot source outlives its table"); }

uint64_t Table::digest_of_blocks(uint64_t key_hash, std::string_view record, size_t first,
                                 size_t last) const {
  return has_digest_ ? hash_blocks(key_hash, record, first, last) : 0;
}

uint64_t Table::digest_of(std::string_view key, std::string_view record) const {
  return digest_of_blocks(hash64(key), record);
}

void Table::disable_digest() {
  ASSERT(size() == 0);
  has_digest_ = false;
}

uint64_t Table::digest() const {
  if (buffered_ref_ == Slab::kNone) {
    return digest_;
  }
  return digest_ + digest_of(entries_.key(buffered_ref_), buffered_record_);
}

Table::LookupHint Table::locate(std::string_view key) const {
  ++work_;
  LookupHint hint = search(key);
  if (uses_ != nullptr && hint.found()) [[unlikely]] {
    record_use_if_large(hint.path_.found);
  }
  return hint;
}

[[gnu::always_inline]] inline Table::LookupHint Table::search(std::string_view key) const {
  ASSERT(key.size() <= kKeyBytesMax);
  LookupHint hint;
  hint.key_ = key;
  if (is_hashed(key)) {
    hint.version_ = hashed_version_;
    hint.hash_ = hash_index_.hash(key);
    hint.path_.found = hash_index_.find(hint.hash_, key);
  } else {
    hint.path_ = ordered_index_.find(key);
  }
  return hint;
}

std::string_view Table::record(const LookupHint& hint) const {
  ASSERT(hint.found());
  return record_at(hint.path_.found);
}

std::optional<std::string_view> Table::find(std::string_view key) const {
  const LookupHint hint = locate(key);
  if (!hint.found()) {
    return std::nullopt;
  }
  const std::string_view record = record_at(hint.path_.found);
  record_steps_ += steps_for(record.size());
  return record;
}

Table::Cursor Table::random_between(std::string_view begin, std::string_view end,
                                    uint64_t random) const {
  const size_t first = rank(begin);
  const size_t end_rank = rank(end);
  return at_rank(first < end_rank ? first + mix64(random) % (end_rank - first) : size());
}

Table::LookupHint Table::hint_of(std::string_view key, Ref found) const {
  LookupHint hint;
  hint.key_ = key;
  hint.hash_ = is_hashed(key) ? hash_index_.hash(key) : 0;
  hint.path_.found = found;
  return hint;
}

// Counts the cost of a change, and saves the old record for the snapshot and the journal.
void Table::begin_change(const LookupHint& hint, size_t record_bytes) {
  ASSERT(record_bytes <= kRecordBytesMax, "the record exceeds the table's size limit");
  record_steps_ += kChangeSteps + steps_for(hint.key_.size() + record_bytes);
  if (is_hashed(hint.key_)) {
    ++hashed_version_;
  }
  if (snapshot_ != nullptr) {
    preserve_for_snapshot(hint);
  }
  if (journal_ == nullptr) {
    return;
  }
  if (hint.found() && is_cold_at(hint.path_.found)) [[unlikely]] {
    return journal_->add_stub(hint.key_, entries_.record(hint.path_.found));
  }
  journal_->add(hint.key_, hint.found() ? std::optional(record(hint)) : std::nullopt);
}

void Table::put(const LookupHint& hint, const RecordParts& record) {
  begin_change(hint, record.size());
  if (hint.found()) {
    replace(hint, record);
  } else {
    ordered_index_.insert(add_entry(hint, record), hint.path_);
  }
}

void Table::put_buffered(const LookupHint& hint, const RecordParts& record) {
  ASSERT(is_hashed(hint.key_));
  if (!hint.found() || record.size() > Slab::kSmallBytesMax) {
    return put(hint, record);
  }
  begin_change(hint, record.size());
  const Ref ref = hint.path_.found;
  if (ref == buffered_ref_) {
    bytes_ -= buffered_record_.size();
  } else {
    flush_buffered_record();
    if (ref != last_buffered_) {
      last_buffered_ = replace(hint, record);
      return;
    }
    discard_record(ref, hash64(hint.key_));
    buffered_ref_ = ref;
  }
  buffered_record_.clear();
  buffered_record_.append(record.head).append(record.body);
  bytes_ += record.size();
}

// Writes the open record, if there is one, to its entry. Hints for other keys stay valid.
Ref Table::flush_buffered_record() {
  if (buffered_ref_ == Slab::kNone) {
    return Slab::kNone;
  }
  return replace(hint_of(entries_.key(buffered_ref_), buffered_ref_), {buffered_record_, {}});
}

void Table::discard_record(Ref ref, uint64_t key_hash) {
  if (is_cold_at(ref)) [[unlikely]] {
    const ColdStub stub = stub_at(ref);
    bytes_ -= stub.record_bytes;
    digest_ -= stub.digest;
    return cold_->remove(stub);
  }
  const std::string_view old = record_at(ref);
  bytes_ -= old.size();
  if (ref == buffered_ref_) {
    buffered_ref_ = Slab::kNone;
  } else {
    digest_ -= digest_of_blocks(key_hash, old);
    spill_stats_.spillable_bytes -= spillable_size(entries_.key(ref), old);
  }
}

void Table::insert_all(std::span<const Entry> entries) {
  std::vector<Ref> refs;
  refs.reserve(entries.size());
  for (const auto& [key, record] : entries) {
    ASSERT(refs.empty() || entries[refs.size() - 1].key < key, "the keys must ascend");
    const LookupHint hint = hint_of(key, Slab::kNone);
    begin_change(hint, record.size());
    refs.push_back(add_entry(hint, {record, {}}));
  }
  work_ += refs.size();
  ordered_index_.insert_all(refs);
}

Ref Table::add_entry(const LookupHint& hint, const RecordParts& record) {
  const Ref ref = entries_.make(hint.key_, record);
  if (is_hashed(hint.key_)) {
    hash_index_.insert(hint.hash_, ref);
  }
  const std::string_view stored = entries_.record(ref);
  digest_ += digest_of(hint.key_, stored);
  count_spillable(hint.key_, stored);
  bytes_ += hint.key_.size() + record.size();
  return ref;
}

Ref Table::replace(const LookupHint& hint, const RecordParts& record) {
  const uint64_t key_hash = hash64(hint.key_);
  Ref ref = hint.path_.found;
  discard_record(ref, key_hash);
  if (!entries_.assign(ref, record)) {
    ref = entries_.make(hint.key_, record);
    move_entry(hint, ref);
  }
  const std::string_view stored = entries_.record(ref);
  digest_ += digest_of_blocks(key_hash, stored);
  count_spillable(entries_.key(ref), stored);  // `hint.key_` may point into the old entry
  bytes_ += record.size();
  return ref;
}

void Table::patch(LookupHint& hint, const RecordPatch& change) {
  ++hashed_version_;
  if (hint.path_.found == buffered_ref_) {
    hint.path_.found = flush_buffered_record();
  }
  if (snapshot_ != nullptr) {
    preserve_for_snapshot(hint);
  }
  if (is_cold_at(hint.path_.found)) [[unlikely]] {
    thaw(hint);
  }
  const std::string_view old = record(hint);
  const size_t end = change.offset + change.bytes.size();
  ASSERT(end <= change.record_bytes && change.record_bytes <= kRecordBytesMax);
  const bool resizes = change.record_bytes != old.size();
  const size_t first = std::min(change.offset, old.size());
  const size_t last = resizes ? std::max(old.size(), change.record_bytes) : end;
  record_steps_ += kChangeSteps + steps_for(hint.key_.size() + last - first);
  if (journal_ != nullptr) {
    ASSERT(change.record_bytes >= old.size());
    journal_->add_patch(hint.key_, {first, old.substr(first, end - first), old.size()});
  }
  const uint64_t key_hash = hash64(hint.key_);
  digest_ -= digest_of_blocks(key_hash, old, first, last);
  bytes_ += change.record_bytes - old.size();
  spill_stats_.spillable_bytes -= spillable_size(hint.key_, old);
  Ref& ref = hint.path_.found;
  if (const Ref resized = resizes ? entries_.resize(ref, change.record_bytes) : ref;
      resized != ref) {
    move_entry(hint, resized);
    ref = resized;
  }
  entries_.overwrite(ref, change.offset, change.bytes);
  digest_ += digest_of_blocks(key_hash, entries_.record(ref), first, last);
  spill_stats_.spillable_bytes += spillable_size(hint.key_, entries_.record(ref));
}

// One transaction may patch more cold records than fit into memory, and spill() cannot run during
// it. So above the memory limit, each record displaces the one that was thawed before it. The
// first few records that return a second time stay, so that small changes of two large records in
// turn do not rewrite them each time.
void Table::thaw(LookupHint& hint) {
  const ColdStub stub = stub_at(hint.path_.found);
  hint.path_.found = replace(hint, {cold_->read(stub), {}});
  if (uses_ != nullptr) {
    uses_->set_frequent(hint.path_.found);
  }
  if (thawed_.bytes == 0) {
    thawed_.first_new_address = cold_->end_address();
  }
  thawed_.bytes += stub.record_bytes;
  std::optional<std::string> previous_key;
  constexpr uint64_t kExemptBytesMax = 4 * kRecordBytesMax;
  if (stub.address < thawed_.first_new_address || thawed_.bytes > kExemptBytesMax) {
    previous_key = std::exchange(thawed_.last_key, std::string(hint.key_));
  }
  const TableSpillBudget& budget = spill_disk_->table_budget();
  if (!previous_key.has_value() || budget.memory_bytes + thawed_.bytes <= budget.bytes_max ||
      budget.blocks.has_failed_write) {
    return;
  }
  const Ref previous = search(*previous_key).path_.found;
  if (previous != Slab::kNone && previous != hint.path_.found && previous != buffered_ref_) {
    spill_entry(previous, SpillScope::kAll);
  }
}

// Points the indexes to a new entry with the same key, and frees the old entry.
void Table::move_entry(const LookupHint& hint, Ref target) {
  if (is_hashed(hint.key_)) {
    hash_index_.replace(hint.hash_, hint.path_.found, target);
  }
  ordered_index_.replace(hint.path_.found, target);
  if (uses_ != nullptr) {
    uses_->on_moved(hint.path_.found, target);
  }
  entries_.free(hint.path_.found);
}

void Table::erase(const LookupHint& hint) {
  remove_entry(hint);
  ordered_index_.erase(hint.path_.found, hint.path_);
  entries_.free(hint.path_.found);
}

// This is flattened because, for small entries, the calls would cost as much as the work.
[[gnu::flatten]] void Table::erase_all(std::span<const Cursor> entries) {
  std::vector<Ref> refs;
  refs.reserve(entries.size());
  for (const Cursor& entry : entries) {
    remove_entry(hint_of(entry.key(), refs.emplace_back(entry.at_.ref())));
  }
  ordered_index_.erase_all(refs);
  for (const Ref ref : refs) {
    entries_.free(ref);
  }
}

void Table::remove_entry(const LookupHint& hint) {
  begin_change(hint, record_bytes(hint));
  discard_record(hint.path_.found, hash64(hint.key_));
  bytes_ -= hint.key_.size();
  if (uses_ != nullptr) {
    uses_->on_freed(hint.path_.found);
  }
  if (is_hashed(hint.key_)) {
    hash_index_.erase(hint.hash_, hint.path_.found);
  }
}

bool Table::erase(std::string_view key) {
  const LookupHint hint = locate(key);
  if (hint.found()) {
    erase(hint);
  }
  return hint.found();
}

// Copy-on-write for a snapshot in progress: saves a key's old record before its first change,
// unless the snapshot has already passed that key. REQUIRES: snapshot_ is set.
[[gnu::noinline]] void Table::preserve_for_snapshot(const LookupHint& hint) {
  if ((snapshot_->has_cursor && hint.key_ <= snapshot_->cursor) ||
      !snapshot_->may_contain(hint.key_) || MUTANT(snapshot_misses_changed_entry)) {
    return;
  }
  const LookupHint old_version = snapshot_->old_versions->locate(hint.key_);
  if (old_version.found()) {
    return;
  }
  if (hint.found() && is_cold_at(hint.path_.found)) {
    const ColdStub stub = stub_at(hint.path_.found);
    cold_->retain(stub);
    return snapshot_->old_versions->put(old_version, {{&kCold, 1}, stub.view()});
  }
  const std::string_view presence_tag(hint.found() ? &kPresent : &kAbsent, 1);
  snapshot_->old_versions->put(old_version,
                               {presence_tag, hint.found() ? record(hint) : std::string_view()});
}

void Table::clear() {
  ASSERT(snapshot_ == nullptr, "cannot clear the table while a snapshot is in progress");
  ordered_index_.clear();
  hash_index_.clear();
  entries_.clear();
  cold_.reset();
  spill_stats_ = {.written_bytes = spill_stats_.written_bytes};
  spill_hand_ = 0;
  kept_bytes_in_round_ = frequent_bytes_in_round_ = 0;
  uses_.reset();
  thawed_ = {};
  keys_to_reload_.clear();
  keys_to_reload_bytes_ = 0;
  bytes_ = 0;
  digest_ = 0;
  buffered_ref_ = Slab::kNone;
  ++hashed_version_;
}

void Table::compact() {
  ++hashed_version_;
  flush_buffered_record();
  entries_.compact([this](Ref from, Ref to) {
    const std::string_view key = entries_.key(to);
    if (ordered_index_.replace(from, to) && is_hashed(key)) {
      hash_index_.replace(hash_index_.hash(key), from, to);
    }
    if (uses_ != nullptr) {
      uses_->on_moved(from, to);
    }
  });
}

void Table::enable_spilling(SpillDisk& disk, const SpillPolicy& policy) {
  ASSERT(size() == 0);
  spill_disk_ = &disk;
  spill_policy_ = &policy;
  spilled_record_bytes_min_ = disk.table_budget().record_bytes_min;
}

inline void Table::count_spillable(std::string_view key, std::string_view record) {
  if (const size_t bytes = spillable_size(key, record); bytes != 0) {
    spill_stats_.spillable_bytes += bytes;
    spill_stats_.written_bytes += bytes;
  }
}

void Table::track_use() {
  if (uses_ == nullptr) {
    uses_ = std::make_unique<UseTracker>(spill_disk_->table_budget().epoch);
  }
}

// Records that are too small to spill would only displace the others from the tracker.
void Table::record_use_if_large(Ref ref) const {
  if (entries_.is_cold(ref) || entries_.record(ref).size() >= spilled_record_bytes_min_) {
    uses_->record_use(ref);
  }
}

// A reader holds views into the table, so the record cannot return to memory before reload().
std::string_view Table::read_cold_record(Ref ref) const {
  const ColdStub stub = stub_at(ref);
  if (keys_to_reload_bytes_ < kKeysToReloadBytesMax &&
      spill_disk_->table_budget().has_room_for(stub.record_bytes, is_frequent(ref)) &&
      keys_to_reload_.emplace(entries_.key(ref)).second) {
    keys_to_reload_bytes_ += entries_.key(ref).size() + kKeyToReloadOverheadBytes;
  }
  return cold_->read(stub);
}

// The table's content does not change, so a snapshot in progress needs no copy of the record.
void Table::reload(uint64_t bytes) {
  ASSERT(journal_ == nullptr);
  ++hashed_version_;
  const BlockingReadLimit read_limit(*this);
  for (uint64_t reloaded = 0; reloaded < bytes && wants_reload() && !is_read_limit_reached();) {
    const std::string key = std::move(keys_to_reload_.extract(keys_to_reload_.begin()).value());
    keys_to_reload_bytes_ -= key.size() + kKeyToReloadOverheadBytes;
    const LookupHint hint = search(key);
    if (!hint.found() || !is_cold_at(hint.path_.found)) {
      continue;
    }
    const ColdStub stub = stub_at(hint.path_.found);
    if (spill_disk_->table_budget().has_room_for(reloaded + stub.record_bytes,
                                                 is_frequent(hint.path_.found))) {
      replace(hint, {cold_->read(stub), {}});
      reloaded += stub.record_bytes;
    }
  }
}

void Table::put_stub(const LookupHint& hint, std::string_view stub) {
  const ColdStub fields = ColdStub::of(stub);
  begin_change(hint, fields.record_bytes);
  const Ref ref = entries_.make(hint.key_, {stub, {}});
  entries_.mark_cold(ref);
  if (hint.found()) {
    discard_record(hint.path_.found, hash64(hint.key_));
    move_entry(hint, ref);
  } else {
    if (is_hashed(hint.key_)) {
      hash_index_.insert(hint.hash_, ref);
    }
    ordered_index_.insert(ref, hint.path_);
    bytes_ += hint.key_.size();
  }
  cold_->undo_remove(fields);
  bytes_ += fields.record_bytes;
  digest_ += fields.digest;
}

std::optional<ColdStub> Table::find_stub(std::string_view key) const {
  const LookupHint hint = search(key);
  if (!hint.found() || !is_cold_at(hint.path_.found)) {
    return std::nullopt;
  }
  return stub_at(hint.path_.found);
}

size_t Table::load_into_page_cache(std::span<const std::string> keys) const {
  const BlockingReadLimit read_limit(*this);
  size_t done = 0;
  for (size_t prefetched = 0; done < keys.size() && !is_read_limit_reached(); ++done) {
    for (; prefetched < std::min(keys.size(), done + kPrefetchedRecordsMax); ++prefetched) {
      if (const std::optional<ColdStub> stub = find_stub(keys[prefetched])) {
        cold_->prefetch(*stub);
      }
    }
    if (const std::optional<ColdStub> stub = find_stub(keys[done])) {
      cold_->load(*stub);
    }
  }
  return done;
}

bool Table::spill(uint64_t bytes, SpillScope scope) {
  ASSERT(spill_disk_ != nullptr && journal_ == nullptr);
  if (cold_ == nullptr) {
    cold_ = std::make_unique<ColdRecords>(*spill_disk_);
  }
  ++hashed_version_;
  flush_buffered_record();
  // Visiting an entry costs about as much as spilling 64 bytes.
  uint64_t visits_left = 16 * 1024 + bytes / 64;
  for (uint64_t spilled = 0; spilled < bytes && visits_left > 0;) {
    const std::vector<Ref> refs = entries_.entries_from(spill_hand_, spilled_record_bytes_min_);
    if (refs.empty()) {
      spill_hand_ = 0;
      spill_stats_.kept_bytes = std::exchange(kept_bytes_in_round_, 0);
      spill_stats_.frequent_bytes = std::exchange(frequent_bytes_in_round_, 0);
      return true;
    }
    visits_left -= std::min<uint64_t>(visits_left, refs.size());
    for (auto ref = refs.begin(); ref != refs.end() && spilled < bytes; ++ref) {
      spilled += spill_entry(*ref, scope);
      spill_hand_ = *ref + 1;
    }
  }
  return false;
}

size_t Table::spill_entry(Ref ref, SpillScope scope) {
  const std::string_view key = entries_.key(ref);
  const std::string_view record = entries_.record(ref);
  const size_t bytes = entries_.is_cold(ref) ? 0 : spillable_size(key, record);
  if (bytes == 0) {
    return 0;
  }
  using Decision = SpillPolicy::Decision;
  switch (scope == SpillScope::kAll ? Decision::kSpill : spill_policy_->decide(key, record)) {
    case Decision::kSpill: break;
    case Decision::kKeep: kept_bytes_in_round_ += bytes; return 0;
    case Decision::kUndecided: return 0;
  }
  if (scope == SpillScope::kIdle && is_frequent(ref)) {
    frequent_bytes_in_round_ += bytes;
    return 0;
  }
  const ColdStub stub = cold_->add(record, digest_of(key, record));
  const std::string_view head = record.substr(0, spill_policy_->head_bytes(key, record));
  const Ref cold_ref = entries_.make(key, {stub.view(), head});
  entries_.mark_cold(cold_ref);
  move_entry(hint_of(key, ref), cold_ref);
  spill_stats_.spillable_bytes -= bytes;
  return bytes;
}

RecordHead Table::cold_head_at(Ref ref) const {
  const std::string_view head = entries_.record(ref).substr(sizeof(ColdStub));
  return {head, stub_at(ref).record_bytes - head.size()};
}

void Table::collect_cold_garbage() {
  thawed_ = {};
  if (has_cold_garbage()) {
    ++hashed_version_;
    cold_->collect_garbage();
  }
}

size_t Table::memory_bytes() const {
  return used_bytes() + entries_.unused_bytes() +
         (snapshot_ == nullptr ? 0 : snapshot_->old_versions->memory_bytes());
}

size_t Table::used_bytes() const {
  return entries_.memory_bytes() - entries_.unused_bytes() + hash_index_.memory_bytes() +
         ordered_index_.memory_bytes() + (has_spilled() ? cold_->memory_bytes() : 0) +
         (uses_ == nullptr ? 0 : sizeof(UseTracker));
}

std::unique_ptr<SnapshotSource> Table::freeze(std::string header) {
  ASSERT(snapshot_ == nullptr, "a snapshot of this table is already in progress");
  snapshot_ = std::make_unique<SnapshotState>();
  snapshot_->old_versions = std::make_unique<Table>(unhashed_prefix_);
  snapshot_->count = size();
  snapshot_->digest = digest();
  for (Cursor at = last(); at.valid() && !at.key().empty(); at = before(at.key().substr(0, 1))) {
    snapshot_->last_keys[static_cast<uint8_t>(at.key().front())] = at.key();
  }
  return std::make_unique<TableSnapshotSource>(*this, std::move(header));
}

void Table::restore_begin(size_t header_bytes) {
  clear();
  restore_ = {.header_bytes = header_bytes};
}

Status Table::restore_piece(std::string_view piece, RestoreObserver* observer) {
  if (restore_.ended) {
    if (!piece.empty()) {
      return fail_restore("a table has trailing bytes");
    }
    return Status::success();
  }
  restore_.observer = observer;
  restore_.pending.append(piece);
  RETURN_IF_ERROR(restore_header());
  return restore_entries();
}

Status Table::restore_header() {
  const size_t size = restore_.header_bytes;
  if (size == 0 || restore_.pending.size() < size) {
    return Status::success();
  }
  if (!restore_.observer->on_header(std::string_view(restore_.pending).substr(0, size))) {
    return fail_restore("the snapshot has an invalid header");
  }
  restore_.pending.erase(0, size);
  restore_.header_bytes = 0;
  return Status::success();
}

Status Table::restore_entries() {
  if (restore_.header_bytes != 0) {
    return Status::success();
  }
  Reader reader(restore_.pending);
  size_t consumed_bytes = 0;
  Status failure;
  while (restore_next_item(reader, failure)) {
    consumed_bytes = restore_.pending.size() - reader.remaining();
  }
  if (!failure.ok()) {
    return failure;
  }
  restore_.pending.erase(0, consumed_bytes);
  return Status::success();
}

// Reads the next item of a snapshot: restores a table entry, or verifies the end marker. Returns
// false if more bytes are needed, or if the item is invalid, in which case `failure` is set.
bool Table::restore_next_item(Reader& reader, Status& failure) {
  if (reader.remaining() == 0) {
    return false;
  }
  const size_t bytes_left = reader.remaining();
  const uint64_t key_bytes_plus_one = reader.varint();
  if (key_bytes_plus_one == 0) {
    const uint64_t count = reader.varint();
    const uint64_t digest = reader.u64();
    if (!reader.ok()) {
      return false;
    }
    restore_.ended = true;
    if (count != restore_.count || digest != digest_ || reader.remaining() != 0) {
      failure = fail_restore("a table does not match its digest");
    }
    return failure.ok();
  }
  const uint64_t record_bytes = reader.varint();
  if (!reader.ok()) {
    if (bytes_left >= kEntryHeaderBytesMax) {
      failure = fail_restore("a table entry has no readable header");
    }
    return false;
  }
  if (key_bytes_plus_one > kKeyBytesMax + 1 || record_bytes > kRecordBytesMax) {
    failure = fail_restore("a table entry is over its limit");
    return false;
  }
  const std::string_view key = reader.raw(static_cast<size_t>(key_bytes_plus_one - 1));
  const std::string_view record = reader.raw(static_cast<size_t>(record_bytes));
  if (!reader.ok()) {
    return false;
  }
  if (restore_.count > 0 && key <= restore_.last_key) {
    failure = fail_restore("table entries out of order");
    return false;
  }
  if (restore_.observer != nullptr && !restore_.observer->on_restored(key, record)) {
    failure = fail_restore("the snapshot has an invalid table entry");
    return false;
  }
  put(key, record);
  restore_.last_key.assign(key);
  ++restore_.count;
  return true;
}

Status Table::restore_end() {
  if (!restore_.ended) {
    return fail_restore("a table is truncated");
  }
  restore_ = {};
  return Status::success();
}

Status Table::fail_restore(std::string message) {
  if (restore_.observer != nullptr) {
    restore_.observer->restore_begin();
  } else {
    restore_begin();
  }
  return Status(Code::kCorrupted, std::move(message));
}

void Table::check_invariants() const {
  hash_index_.check_invariants();
  ordered_index_.check_invariants();
  entries_.check_invariants();
  size_t hashed = 0;
  uint64_t digest_sum = 0;
  uint64_t bytes = 0;
  uint64_t spillable_bytes = 0;
  for (Cursor cursor = first(); cursor.valid(); cursor.next()) {
    ASSERT(locate(cursor.key()).found());
    if (is_hashed(cursor.key())) {
      ++hashed;
    }
    digest_sum += digest_of(cursor.key(), cursor.record());
    bytes += cursor.key().size() + cursor.record_bytes();
    if (const Ref ref = cursor.at_.ref(); ref != buffered_ref_ && !entries_.is_cold(ref)) {
      spillable_bytes += spillable_size(cursor.key(), cursor.record());
    }
  }
  ASSERT(spillable_bytes == spill_stats_.spillable_bytes);
  if (has_spilled()) {
    cold_->check_invariants();
  }
  ASSERT(hashed == hash_index_.size() && digest_sum == digest() && bytes == bytes_);
}

void UndoJournal::add(std::string_view key, std::optional<std::string_view> record) {
  const size_t bytes = key.size() + record.value_or("").size();
  // Blocks are never reallocated, because copying hundreds of megabytes would stall the loop.
  if (blocks_.empty() || blocks_.back().capacity() - blocks_.back().size() < bytes) {
    blocks_.emplace_back().reserve(bytes < kBlockBytes ? kBlockBytes : bytes);
  }
  blocks_.back().append(key).append(record.value_or(""));
  sizes_.push_back({static_cast<uint32_t>(key.size()),
                    record.has_value() ? static_cast<uint32_t>(record->size()) : kAbsent});
}

void UndoJournal::add_patch(std::string_view key, const RecordPatch& patch) {
  add(key, patch.bytes);
  sizes_.back().patch_offset = static_cast<uint32_t>(patch.offset);
  sizes_.back().patch_record_bytes = static_cast<uint32_t>(patch.record_bytes);
}

void UndoJournal::add_stub(std::string_view key, std::string_view stub) {
  add(key, stub);
  sizes_.back().patch_offset = kStub;
}

UndoJournal::UndoRecord UndoJournal::last() const {
  const EntrySizes sizes = sizes_.back();
  const std::string_view block = blocks_.back();
  const std::string_view key_and_record = block.substr(block.size() - sizes.bytes());
  UndoRecord undo{key_and_record.substr(0, sizes.key)};
  if (sizes.patch_offset == kStub) {
    undo.stub = key_and_record.substr(sizes.key);
  } else if (sizes.patch_offset != kAbsent) {
    undo.patch =
        RecordPatch{sizes.patch_offset, key_and_record.substr(sizes.key), sizes.patch_record_bytes};
  } else if (sizes.record != kAbsent) {
    undo.record = key_and_record.substr(sizes.key);
  }
  return undo;
}

void UndoJournal::remove_last() {
  blocks_.back().resize(blocks_.back().size() - sizes_.back().bytes());
  sizes_.pop_back();
  while (blocks_.size() > 1 && blocks_.back().empty()) {
    blocks_.pop_back();
  }
}

void UndoJournal::clear() {
  blocks_.resize(!blocks_.empty() && blocks_.front().capacity() < 2 * kBlockBytes ? 1 : 0);
  for (std::string& block : blocks_) {
    block.clear();
  }
  sizes_.clear();
}

}  // namespace quorate::state
