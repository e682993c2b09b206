// SPDX-License-Identifier: Apache-2.0
#include "redis/collection.h"

#include <algorithm>
#include <bit>
#include <utility>

#include "base/limits.h"
#include "redis/member_collection.h"
#include "redis/number/score.h"

namespace quorate::redis {
namespace {

// A collection stores its elements as records called rows. A row's name is the member with a prefix
// (a tag, and a hash or score), for which this limit reserves 64 bytes.
constexpr size_t kRowNameBytesMax = limits::kRedisMemberBytesMax + 64;
// The approximate memory of a row in addition to its name and value.
constexpr uint64_t kRowOverheadBytes = 16;
// The limits of a batch of row changes, during which a command cannot yield.
constexpr size_t kBatchRowsMax = 256;
constexpr size_t kBatchBytesMax = 64 * 1024;
// A RowLoader sorts at most this much at a time. More rows need more searches.
constexpr size_t kSortBufferBytesMax = 4 * 1024 * 1024;
constexpr uint64_t kLongScanRows = 4'096;
constexpr uint64_t kPrefetchedRows = 32;

// The rows of a large collection are scattered over many pages. Each step of a cursor prefetches
// one row, and in a tight loop the TLB misses of these steps overlap.
void prefetch_rows_after(state::Table::Cursor at) {
  for (uint64_t row = 0; row < kPrefetchedRows && at.valid(); ++row) {
    at.next();
  }
}

// Returns the first key after all keys with this prefix. REQUIRES: not all bytes are 0xff.
std::string prefix_end(std::string prefix) {
  prefix.resize(prefix.find_last_not_of('\xff') + 1);
  ASSERT(!prefix.empty());
  ++prefix.back();
  return prefix;
}

// Returns the cost of a search in the table, in steps of the command's WorkBudget. Long keys cost
// more, because each level of the table's index may compare the whole key.
uint64_t steps_to_seek(size_t key_bytes) { return kSeekSteps + key_bytes / 64; }
// Returns the cost of repositioning a cursor. This is cheaper than a new search, because the
// cursor's search path is still in the CPU cache.
uint64_t steps_to_seek_again(size_t key_bytes) { return 2 + key_bytes / 64; }

}  // namespace

void append_big_endian(uint64_t number, std::string& out, size_t bytes) {
  for (; bytes > 0; --bytes) {
    out.push_back(static_cast<char>(number >> (8 * (bytes - 1))));
  }
}

uint64_t read_big_endian(std::string_view text, size_t bytes) {
  uint64_t number = 0;
  for (const char byte : text.substr(0, bytes)) {
    number = number << 8 | static_cast<uint8_t>(byte);
  }
  return number;
}

bool parse_header(std::string_view value, CollectionHeader& header) {
  Reader reader(value);
  header.id = reader.varint();
  header.count = reader.varint();
  header.bytes = reader.varint();
  header.payload = reader.rest();
  return reader.ok();
}

void append_header(const CollectionHeader& header, std::string& out) {
  FixedBufferWriter<30> numbers;
  numbers.varint(header.id);
  numbers.varint(header.count);
  numbers.varint(header.bytes);
  numbers.move_to(out);
  out.append(header.payload);
}

std::string rows_prefix(uint64_t id) {
  const auto bytes = static_cast<size_t>(std::bit_width(id | 1) + 7) / 8;
  std::string prefix{kRowKeyPrefix, static_cast<char>(bytes)};
  append_big_endian(id, prefix, bytes);
  return prefix;
}

std::string meta_rows_prefix(uint32_t keyspace) {
  std::string prefix{kRowKeyPrefix, 0};
  append_big_endian(keyspace, prefix, sizeof(keyspace));
  return prefix;
}

void for_each_field_ttl(const state::Table& table, const CollectionHeader& header,
                        const std::function<void(std::string_view field, Stamp expires)>& visit) {
  const std::string prefix = rows_prefix(header.id).append(kFieldTtlTag);
  for (auto at = table.at_or_after(prefix); at.valid() && at.key().starts_with(prefix); at.next()) {
    visit(at.key().substr(prefix.size()),
          Stamp::from_millis(static_cast<int64_t>(read_big_endian(at.record()))));
  }
}

// ---- collections --------------------------------------------------------------------------------

Collection::Collection(Call& call, DbKey db_key, Type type, OpenMode mode)
    : call_(call), key_(db_key), type_(type), mode_(mode) {
  const KeyEntry key = mode == kReplace ? KeyEntry() : call.find(db_key);
  if (key.found) {
    Call::require(key.type == type, kWrongType);
    CollectionHeader header;
    found_ =
        parse_header(key.is_cold ? call.context.view.find(db_key, true).value : key.value, header);
    ASSERT(found_, "cannot decode the stored header of a collection");
    id_ = header.id;
    count = header.count;
    bytes_ = header.bytes;
    header_payload = header.payload;
    // Charge the copy of `header_payload` to the command's memory budget. Such copies add up,
    // because a command such as SUNION may open many keys.
    charge_memory(header_payload.size());
    call.maybe_yield(header_payload.size() / 256);
    expires = key.expires;
    field_expiry = key.field_expiry;
  }
  prefix_ = rows_prefix(id_);
}

void Collection::charge_memory(uint64_t bytes) {
  allocated_bytes_ += bytes;
  call_.charge_memory(bytes);
}

void Collection::mark_no_rows() {
  id_ = bytes_ = 0;
  prefix_ = rows_prefix(id_);
}

size_t Collection::score_bytes() const { return type_ == Type::kSortedSet ? Score::kBytes : 0; }

bool Collection::save() {
  if (mode_ == kReplace) {
    call_.drop_unacked_pops(key_.db, key_.key);
  }
  const bool still_exists = count > 0 || type_ == Type::kStream;
  // A new collection may have written element records (rows) and then ended up empty. Store its key
  // even then, so that remove_emptied() below can find those rows and free them.
  if (still_exists || (!found_ && id_ != 0)) {
    encode_header_payload();
    std::string& value = call_.context.header_buffer;
    value.clear();
    value.reserve(header_payload.size() + 3 * sizeof(uint64_t));
    append_header({id_, count, bytes_, header_payload}, value);
    call_.put(key_,
              {.type = type_, .value = value, .expires = expires, .field_expiry = field_expiry});
  }
  if (!still_exists) {
    call_.remove_emptied(key_);
    mark_no_rows();
    header_payload.clear();
    invalidate_decoded_rows();
    expires = field_expiry = Stamp::never();
  }
  found_ = still_exists;
  return still_exists;
}

// ---- rows ---------------------------------------------------------------------------------------

CollectionRows::CollectionRows(Call& call, MetaRowKind meta_rows, std::string_view tag)
    : call_(&call), tag_(meta_rows_prefix(call.context.view.keyspace())) {
  tag_.append(1, static_cast<char>(meta_rows)).append(tag);
}

CollectionRows::Decoded CollectionRows::decoded() const {
  if (owner_ == nullptr || owner_->header_payload.empty() || tag_.empty() ||
      (owner_->type_ != Type::kSet && owner_->type_ != Type::kSortedSet)) {
    return nullptr;
  }
  using Order = compact::DecodedRows::Order;
  const Order order = tag_ == kMemberTag ? Order::kByMember : Order::kByScore;
  Decoded& cached = owner_->decoded_[static_cast<size_t>(order)];
  if (cached == nullptr) {
    cached = std::make_shared<compact::DecodedRows>(owner_->header_payload, owner_->score_bytes(),
                                                    order);
    owner_->charge_memory(cached->bytes());
    call_->maybe_yield(2 + cached->rows().size() * (order == Order::kByMember ? 4 : 1) / 2);
  }
  call_->maybe_yield();
  return cached;
}

// Returns the table key of a row (one element of a collection). A client may search for a name that
// is too long to be stored. Such a name is truncated to kRowNameBytesMax + 1 bytes. The truncated
// name sorts at the same position, and is still too long to match any stored name.
std::string CollectionRows::key_of(std::string_view name) const {
  name = name.substr(0, kRowNameBytesMax + 1);
  call_->maybe_yield_for_bytes(tag_.size() + name.size());
  std::string key;
  key.reserve((owner_ == nullptr ? 0 : owner_->prefix_.size()) + tag_.size() + name.size());
  if (owner_ != nullptr) {
    key.append(owner_->prefix_);
  }
  key.append(tag_).append(name);
  return key;
}

std::optional<std::string_view> CollectionRows::find(std::string_view name) const {
  if (const Decoded decoded_rows = decoded()) {
    const size_t rank = decoded_rows->rank(name);
    const bool is_found =
        rank < decoded_rows->rows().size() && decoded_rows->rows()[rank].name == name;
    if (!is_found) {
      return std::nullopt;
    }
    return decoded_rows->rows()[rank].value;
  }
  call_->maybe_yield(steps_to_seek(tag_.size() + name.size()));
  if (table().has_spilled()) [[unlikely]] {
    call_->yield_after_cold_read();  // the previous row may have been cold
  }
  return table().find(key_of(name));
}

// Checks the limits of a row, and gives the collection an id if this is its first row.
void CollectionRows::prepare_write(size_t name_bytes, size_t value_bytes) const {
  Call::require(tag_.size() + name_bytes <= kRowNameBytesMax,
                "TOOLARGE a member or a name has at most 1 MiB");
  Call::require(value_bytes <= limits::kValueBytesMax, "TOOLARGE an element has at most 8 MiB");
  const Store& store = call_->store();
  if (owner_ != nullptr && owner_->id_ == 0) {
    owner_->id_ = store.revision() + 1;  // the revision of this write, so the id is unique
    owner_->prefix_ = rows_prefix(owner_->id_);
  }
}

bool CollectionRows::put(std::string_view name, std::string_view value) const {
  prepare_write(name.size(), value.size());
  const std::string key = key_of(name);
  const state::Table::LookupHint hint = table().locate(key);
  if (owner_ != nullptr) {
    owner_->bytes_ += value.size();
    owner_->bytes_ +=
        hint.found() ? -table().record_bytes(hint) : tag_.size() + name.size() + kRowOverheadBytes;
  }
  call_->store().put_row(hint, value);
  call_->charge_changes();
  return !hint.found();
}

bool CollectionRows::erase(std::string_view name) const {
  const std::string key = key_of(name);
  const state::Table::LookupHint hint = table().locate(key);
  if (!hint.found()) {
    return false;
  }
  const size_t bytes = table().record_bytes(hint);
  if (owner_ != nullptr) {
    owner_->bytes_ -= tag_.size() + name.size() + bytes + kRowOverheadBytes;
  }
  call_->store().erase_row(hint);
  call_->charge_changes();
  return true;
}

void CollectionRows::erase_filtered(std::string_view first, const RowFilter& filter) const {
  const std::string prefix = key_of({});
  std::vector<state::Table::Cursor> batch;
  for (std::string resume_key = key_of(first); !resume_key.empty(); batch.clear()) {
    call_->maybe_yield(steps_to_seek(resume_key.size()));
    state::Table::Cursor at = table().at_or_after(std::exchange(resume_key, {}));
    size_t visits = 0;
    size_t bytes = 0;
    for (; at.valid() && at.key().starts_with(prefix); at.next(), ++visits) {
      if (visits == kBatchRowsMax || bytes >= kBatchBytesMax) {
        resume_key = at.key();
        break;
      }
      const std::string_view name = at.key().substr(prefix.size());
      if (at.head().cold_bytes != 0) [[unlikely]] {
        call_->yield_after_cold_read();
      }
      const std::string_view value = at.record();
      const FilterDecision decision = filter(name, value);
      if (decision == FilterDecision::kStop) {
        break;
      }
      bytes += name.size() + value.size();
      if (decision == FilterDecision::kErase) {
        batch.push_back(at);
        owner_->bytes_ -= tag_.size() + name.size() + value.size() + kRowOverheadBytes;
      }
    }
    if (!batch.empty()) {
      call_->store().erase_rows(batch);
      call_->charge_changes();
    }
    call_->maybe_yield(2 * visits + bytes / 256);
  }
}

void CollectionRows::clear() const {
  erase_filtered({}, [](std::string_view, std::string_view) { return FilterDecision::kErase; });
}

uint64_t CollectionRows::rank(std::string_view name) const {
  if (const Decoded decoded_rows = decoded()) {
    return decoded_rows->rank(name);
  }
  call_->maybe_yield(2 * steps_to_seek(tag_.size() + name.size()));
  return table().rank(key_of(name)) - table().rank(key_of({}));
}

uint64_t CollectionRows::size() const {
  if (const Decoded decoded_rows = decoded()) {
    return decoded_rows->rows().size();
  }
  call_->maybe_yield(2 * steps_to_seek(tag_.size()));
  return table().rank(prefix_end(key_of({}))) - table().rank(key_of({}));
}

CollectionRows::Cursor CollectionRows::first() const {
  if (const Decoded decoded_rows = decoded()) {
    return {*call_, decoded_rows, 0};
  }
  std::string prefix = key_of({});
  const state::Table::Cursor at = table().at_or_after(prefix);
  return {*call_, std::move(prefix), at};
}

CollectionRows::Cursor CollectionRows::last() const {
  if (const Decoded decoded_rows = decoded()) {
    return {*call_, decoded_rows, decoded_rows->rows().size() - 1};
  }
  return {*call_, key_of({}), table().before(prefix_end(key_of({})))};
}

CollectionRows::Cursor CollectionRows::at_or_after(std::string_view name) const {
  if (const Decoded decoded_rows = decoded()) {
    return {*call_, decoded_rows, decoded_rows->rank(name)};
  }
  return {*call_, key_of({}), table().at_or_after(key_of(name))};
}

CollectionRows::Cursor CollectionRows::before(std::string_view name) const {
  if (const Decoded decoded_rows = decoded()) {
    return {*call_, decoded_rows, decoded_rows->rank(name) - 1};
  }
  return {*call_, key_of({}), table().before(key_of(name))};
}

CollectionRows::Cursor CollectionRows::at_rank(uint64_t rank) const {
  if (const Decoded decoded_rows = decoded()) {
    return {*call_, decoded_rows, rank};
  }
  const uint64_t table_rank = table().rank(key_of({})) + std::min<uint64_t>(rank, table().size());
  return {*call_, key_of({}), table().at_rank(table_rank)};
}

CollectionRows::Cursor::Cursor(Call& call, std::string prefix, state::Table::Cursor at)
    : call_(&call), cursor_(at), key_(std::move(prefix)), prefix_size_(key_.size()) {
  load_row();
  call.maybe_yield(steps_to_seek(key_.size()));
}

CollectionRows::Cursor::Cursor(Call& call, Decoded decoded, uint64_t rank)
    : call_(&call), decoded_(std::move(decoded)) {
  move_to(rank);
}

// Moving back from rank 0 wraps around to UINT64_MAX, which makes the cursor invalid.
void CollectionRows::Cursor::move_to(uint64_t rank) {
  rank_ = rank;
  is_valid_ = rank < decoded_->rows().size();
  call_->maybe_yield(is_valid_ ? 1 + name().size() / 256 : 0);
}

void CollectionRows::Cursor::load_row() {
  const std::string_view key = cursor_.valid() ? cursor_.key() : std::string_view();
  is_valid_ = key.starts_with({key_.data(), prefix_size_});
  if (is_valid_) {
    key_.assign(key);
    if (key_.size() > charged_bytes_) {
      call_->charge_memory(key_.size() - std::exchange(charged_bytes_, key_.size()));
    }
    revision_ = call_->context.view.revision();
    const state::RecordHead head = cursor_.head();
    if (head.cold_bytes != 0) [[unlikely]] {
      call_->yield_after_cold_read();
    }
    call_->maybe_yield(kLookupSteps + (key_.size() + head.record_bytes()) / 256);
  }
}

std::string_view CollectionRows::Cursor::value() const {
  if (decoded_ != nullptr) {
    return decoded_->rows()[rank_].value;
  }
  const StoreView& view = call_->context.view;
  if (revision_ == view.revision()) {
    return cursor_.record();
  }
  return view.table().find(key_).value();
}

void CollectionRows::Cursor::next() {
  ASSERT(is_valid_);
  if (decoded_ != nullptr) {
    return move_to(rank_ + 1);
  }
  const StoreView& view = call_->context.view;
  if (revision_ == view.revision()) {
    if (++steps_ >= kLongScanRows && steps_ % kPrefetchedRows == 0) {
      prefetch_rows_after(cursor_);
    }
    cursor_.next();
  } else {
    // A change has invalidated cursor_. Seek to the smallest key after the current one.
    call_->maybe_yield(steps_to_seek_again(key_.size()));
    key_.push_back('\0');
    cursor_ = view.table().at_or_after(key_);
  }
  load_row();
}

void CollectionRows::Cursor::previous() {
  ASSERT(is_valid_);
  if (decoded_ != nullptr) {
    return move_to(rank_ - 1);
  }
  const StoreView& view = call_->context.view;
  if (revision_ == view.revision()) {
    cursor_.previous();
  } else {
    call_->maybe_yield(steps_to_seek_again(key_.size()));
    cursor_ = view.table().before(key_);
  }
  load_row();
}

// ---- many rows ----------------------------------------------------------------------------------

void RowLoader::add(RowBuffer::NameParts name, std::string_view value) {
  size_t name_bytes = 0;
  for (const std::string_view part : name) {
    name_bytes += part.size();
  }
  rows_.prepare_write(name_bytes, value.size());
  rows_.call_->maybe_yield_for_bytes(name_bytes);
  rows_.owner_->bytes_ += rows_.tag_.size() + name_bytes + value.size() + kRowOverheadBytes;
  const bool is_first = prefix_.empty();
  if (is_first) {
    prefix_ = rows_.key_of({});
  }
  buffer_.add(prefix_, name, value);
  // The first row is written at once, so that no other collection can get the same id.
  if (is_first || (buffer_.is_sorted() && buffer_.size() == kBatchRowsMax) ||
      buffer_.bytes() >= kSortBufferBytesMax) {
    flush();
  }
}

void RowLoader::flush() {
  Call& call = *rows_.call_;
  buffer_.sort(call);
  std::vector<state::Table::Entry> batch;
  batch.reserve(std::min(buffer_.size(), kBatchRowsMax));
  size_t bytes = 0;
  for (size_t at = 0; at < buffer_.size(); ++at) {
    const state::Table::Entry& row = batch.emplace_back(buffer_[at]);
    bytes += row.key.size() + row.record.size();
    if (batch.size() == kBatchRowsMax || bytes >= kBatchBytesMax || at + 1 == buffer_.size()) {
      call.store().insert_rows(batch);
      call.charge_changes();
      batch.clear();
      bytes = 0;
    }
  }
  buffer_.clear();
}

std::optional<std::string_view> AscendingLookup::find(const CollectionRows& rows,
                                                      std::string_view name) {
  if (!scans_sequentially_) {
    return rows.find(name);
  }
  if (cursor_ == nullptr) {
    cursor_ = std::make_unique<CollectionRows::Cursor>(rows.at_or_after(name));
  }
  rows.call_->maybe_yield_for_bytes(name.size());
  for (uint64_t steps = 0; cursor_->valid(); ++steps) {
    const int order = cursor_->name().compare(name);
    if (order == 0) {
      return cursor_->value();
    }
    if (order > 0) {
      break;
    }
    if (steps < kStepsMax) {
      cursor_->next();
    } else {
      *cursor_ = rows.at_or_after(name);
    }
  }
  return std::nullopt;
}

}  // namespace quorate::redis
