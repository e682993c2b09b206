// SPDX-License-Identifier: Apache-2.0
#include "redis/ordered/stream.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <utility>

#include "base/limits.h"

namespace quorate::redis::ordered {
namespace {

// Redis reads the parts of an id with strtoull(), which skips blanks and a plus sign.
bool read_id_part(std::string_view text, uint64_t& number) {
  text.remove_prefix(std::min(text.find_first_not_of(" \t\n\v\f\r"), text.size()));
  return parse_whole_number(text.substr(text.starts_with('+') ? 1 : 0), number);
}

EntryId read_id(Reader& reader) { return {reader.varint(), reader.varint()}; }

void write_id(EntryId id, auto& writer) {
  writer.varint(id.millis);
  writer.varint(id.sequence);
}

// The size limit of a block of entries. XADD rewrites the whole last block, and XTRIM the first, so
// blocks must be small.
constexpr size_t kStreamBlockBytesMax = 512;
constexpr size_t kVarintBytesMax = 10;

// Decodes one entry of a block. An entry is stored relative to `first`, the first entry of its
// block; pass null to decode that first entry itself.
StreamEntry read_entry(Reader& reader, const StreamEntry* first) {
  StreamEntry entry{read_id(reader), reader.bytes(), reader.bytes()};
  if (first != nullptr) {
    entry.id.millis += first->id.millis;
    if (entry.names.empty()) {
      entry.names = first->names;
    }
  }
  return entry;
}

void append_entry(const StreamEntry& entry, const StreamEntry* first, std::string& out) {
  Writer writer(out);
  write_id({entry.id.millis - (first == nullptr ? 0 : first->id.millis), entry.id.sequence},
           writer);
  writer.bytes(first != nullptr && first->names == entry.names ? std::string_view() : entry.names);
  writer.bytes(entry.values);
}

// Truncates an overlong group or consumer name, to bound the cost of looking it up. The result is
// still one byte over the limit, so it cannot match an existing name.
std::string_view truncate_name(std::string_view name) {
  return name.substr(0, limits::kKeyBytesMax + 1);
}

void require_name_length(std::string_view name) {
  static_assert(limits::kKeyBytesMax == 4096);
  Call::require(name.size() <= limits::kKeyBytesMax,
                "TOOLARGE the name of a group or a consumer is over 4096 bytes");
}

std::string make_row_tag(std::string tag, std::string_view name) {
  Writer(tag).bytes(truncate_name(name));
  return tag;
}

std::string idle_index_row_name(EntryId id, int64_t delivered_millis, uint64_t delivered_revision) {
  std::string name;
  append_big_endian(static_cast<uint64_t>(delivered_millis), name);
  append_big_endian(delivered_revision, name);
  return name.append(id.row_name());
}

std::string idle_index_row_name(EntryId id, const PendingEntry& entry) {
  return idle_index_row_name(id, entry.delivered_millis, entry.delivered_revision);
}

}  // namespace

// ---- ids ----------------------------------------------------------------------------------------

std::optional<EntryId> EntryId::parse(std::string_view text, uint64_t sequence) {
  constexpr size_t kTextBytesMax = 127;
  EntryId id{0, sequence};
  const size_t dash = text.find('-');
  const bool is_id = text.size() <= kTextBytesMax &&
                     read_id_part(text.substr(0, dash), id.millis) &&
                     (dash == text.npos || read_id_part(text.substr(dash + 1), id.sequence));
  if (!is_id) {
    return std::nullopt;
  }
  return id;
}

EntryId EntryId::from_row_name(std::string_view name) {
  return {read_big_endian(name), read_big_endian(name.substr(sizeof(uint64_t)))};
}

std::string EntryId::text() const {
  constexpr size_t kDigitsMax = 20;
  char digits[2 * kDigitsMax + 1];
  char* end = std::to_chars(digits, digits + kDigitsMax, millis).ptr;
  *end++ = '-';
  return {digits, std::to_chars(end, end + kDigitsMax, sequence).ptr};
}

std::string EntryId::row_name() const {
  std::string name;
  append_big_endian(millis, name);
  append_big_endian(sequence, name);
  return name;
}

EntryId parse_id(std::string_view text, uint64_t sequence) {
  const std::optional<EntryId> id = EntryId::parse(text, sequence);
  Call::require(id.has_value(), "ERR Invalid stream ID specified as stream command argument");
  return *id;
}

EntryId parse_id_or_min_max(std::string_view text, uint64_t sequence) {
  if (text == "-") {
    return kSmallestId;
  }
  if (text == "+") {
    return kLargestId;
  }
  return parse_id(text, sequence);
}

EntryId parse_range_bound(std::string_view text, SequenceSide side) {
  const uint64_t sequence = side == SequenceSide::kFirst ? 0 : UINT64_MAX;
  if (!text.starts_with('(')) {
    return parse_id_or_min_max(text, sequence);
  }
  const EntryId id = parse_id(text.substr(1), sequence);
  if (side == SequenceSide::kFirst) {
    Call::require(id != kLargestId, "ERR invalid start ID for the interval");
    return id.next();
  }
  Call::require(id != kSmallestId, "ERR invalid end ID for the interval");
  return id.previous();
}

// ---- streams ------------------------------------------------------------------------------------

Stream::Stream(Call& call, std::string_view key)
    : Collection(call, key, Type::kStream), saved_revision_(call.context.view.revision()) {
  if (found()) {
    Reader reader(header_payload);
    last_id = read_id(reader);
    max_deleted_id = read_id(reader);
    entries_added = reader.varint();
    last_block_ = reader.rest();
  }
}

void Stream::add(EntryId id, Arguments words) {
  ASSERT(id > last_id && words.size() % 2 == 0);
  std::array<std::string, 2> encoded;  // names and values
  for (size_t at = 0; at < words.size(); ++at) {
    call().maybe_yield_for_bytes(words[at].size());
    Writer(encoded[at % 2]).bytes(words[at]);
  }
  const StreamEntry entry{id, encoded[0], encoded[1]};
  if (const size_t old_bytes = last_block_.size(); old_bytes > 0) {
    // `first` points into the block, so the block must not move while it grows.
    last_block_.reserve(old_bytes + entry.names.size() + entry.values.size() + 4 * kVarintBytesMax);
    Reader reader(last_block_);
    const StreamEntry first = read_entry(reader, nullptr);
    append_entry(entry, &first, last_block_);
    if (last_block_.size() > kStreamBlockBytesMax) {
      last_block_.resize(old_bytes);
      blocks_.put(decode(last_block_).back().id.row_name(), last_block_);
      last_block_.clear();
    }
  }
  if (last_block_.empty()) {
    append_entry(entry, nullptr, last_block_);
    if (last_block_.size() > kStreamBlockBytesMax) {
      blocks_.put(id.row_name(), std::exchange(last_block_, {}));
    }
  }
  last_id = id;
  ++entries_added;
  ++count;
}

std::vector<StreamEntry> Stream::decode(std::string_view block) const {
  std::vector<StreamEntry> entries;
  for (Reader reader(block); reader.remaining() > 0;) {
    entries.push_back(read_entry(reader, entries.empty() ? nullptr : &entries.front()));
  }
  call().maybe_yield(2 + entries.size() / 2);
  return entries;
}

void Stream::replace_block(const CollectionRows::Cursor& row,
                           std::span<const StreamEntry> entries) {
  std::string block;
  for (const StreamEntry& entry : entries) {
    append_entry(entry, block.empty() ? nullptr : &entries.front(), block);
  }
  call().maybe_yield(entries.size() + block.size() / 256);
  if (!row.valid()) {
    last_block_ = std::move(block);
    return;
  }
  std::string name;
  if (!entries.empty()) {
    name = entries.back().id.row_name();
  }
  if (name != row.name()) {
    blocks_.erase(row.name());
  }
  if (!name.empty()) {
    blocks_.put(name, block);
  }
}

bool Stream::erase(EntryId id) {
  const CollectionRows::Cursor row = blocks_.at_or_after(id.row_name());
  std::vector<StreamEntry> entries = decode(row.valid() ? row.value() : last_block_);
  if (std::erase_if(entries, [id](const StreamEntry& entry) { return entry.id == id; }) == 0) {
    return false;
  }
  replace_block(row, entries);
  --count;
  max_deleted_id = std::max(max_deleted_id, id);
  return true;
}

uint64_t Stream::trim(uint64_t max, std::optional<EntryId> min_id) {
  uint64_t removed = 0;
  for (bool was_emptied = true; was_emptied && removed < max && count > 0;) {
    const CollectionRows::Cursor row = blocks_.first();
    const std::vector<StreamEntry> entries = decode(row.valid() ? row.value() : last_block_);
    size_t trim_count = 0;
    while (trim_count < entries.size() && removed + trim_count < max &&
           (!min_id.has_value() || entries[trim_count].id < *min_id)) {
      ++trim_count;
    }
    if (trim_count > 0) {
      replace_block(row, std::span(entries).subspan(trim_count));
    }
    was_emptied = trim_count > 0 && trim_count == entries.size();
    removed += trim_count;
    count -= trim_count;
    if (was_emptied && removed < max) {
      removed += trim_blocks(max - removed, min_id);
    }
  }
  return removed;
}

uint64_t Stream::trim_blocks(uint64_t max, std::optional<EntryId> min_id) {
  uint64_t removed = 0;
  blocks_.erase_filtered({}, [&](std::string_view name, std::string_view block) {
    uint64_t entries = 0;
    for (Reader reader(block); reader.remaining() > 0; read_entry(reader, nullptr)) {
      ++entries;
    }
    if (removed + entries > max ||
        (min_id.has_value() && EntryId::from_row_name(name) >= *min_id)) {
      return CollectionRows::FilterDecision::kStop;
    }
    removed += entries;
    return CollectionRows::FilterDecision::kErase;
  });
  count -= removed;
  return removed;
}

void Stream::erase_filtered(const std::function<CollectionRows::FilterDecision(EntryId)>& filter) {
  using Decision = CollectionRows::FilterDecision;
  Decision decision = Decision::kKeep;
  std::string block;  // a copy, because `filter` may change the table
  std::vector<StreamEntry> kept;
  for (CollectionRows::Cursor row = blocks_.first();; row.next(), kept.clear()) {
    block = row.valid() ? row.value() : last_block_;
    const std::vector<StreamEntry> entries = decode(block);
    for (const StreamEntry& entry : entries) {
      if (decision != Decision::kStop) {
        decision = filter(entry.id);
      }
      if (decision != Decision::kErase) {
        kept.push_back(entry);
      }
    }
    if (kept.size() < entries.size()) {
      replace_block(row, kept);
      count -= entries.size() - kept.size();
    }
    if (decision == Decision::kStop || !row.valid()) {
      return;
    }
  }
}

void Stream::save_changes() {
  FixedBufferWriter<5 * kVarintBytesMax> writer;
  write_id(last_id, writer);
  write_id(max_deleted_id, writer);
  writer.varint(entries_added);
  std::string new_payload;
  new_payload.reserve(writer.view().size() + last_block_.size());
  new_payload.append(writer.view()).append(last_block_);
  if (new_payload != header_payload || call().context.view.revision() != saved_revision_) {
    header_payload = std::move(new_payload);
    save();
    saved_revision_ = call().context.view.revision();
  }
}

EntryId Stream::id_at_side(SequenceSide end) const {
  if (count == 0) {
    return kSmallestId;
  }
  if (end == SequenceSide::kLast) {
    if (last_block_.empty()) {
      return EntryId::from_row_name(blocks_.last().name());
    }
    return decode(last_block_).back().id;
  }
  const CollectionRows::Cursor row = blocks_.first();
  Reader reader(row.valid() ? row.value() : last_block_);
  return read_id(reader);
}

bool Stream::has_gaps_from(EntryId id) const {
  return count > 0 && max_deleted_id != kSmallestId && id <= max_deleted_id &&
         id_at_side(SequenceSide::kFirst) <= max_deleted_id;
}

uint64_t Stream::entries_added_until(EntryId id) const {
  if (entries_added == 0 || id == last_id || (count == 0 && id < last_id)) {
    return entries_added;
  }
  const EntryId first = id_at_side(SequenceSide::kFirst);
  if (id > last_id || id > first || max_deleted_id >= first) {
    return kUnknown;
  }
  return entries_added - count + (id == first ? 1 : 0);
}

void Stream::for_each(EntryId first, EntryId last, SequenceSide from,
                      const std::function<bool(const StreamEntry&)>& visit) const {
  const bool ascends = from == SequenceSide::kFirst;
  // Returns false if the iteration is over: the range ends in this block, or `visit` returned
  // false. `block` is a copy, because `visit` may change the table.
  const auto visit_block = [&](const std::string& block) {
    std::vector<StreamEntry> entries = decode(block);
    if (!ascends) {
      std::ranges::reverse(entries);
    }
    return std::ranges::all_of(entries, [&](const StreamEntry& entry) {
      const bool is_wanted = first <= entry.id && entry.id <= last;
      return (!is_wanted || visit(entry)) && (ascends ? entry.id < last : entry.id > first);
    });
  };
  CollectionRows::Cursor row = blocks_.at_or_after((ascends ? first : last).row_name());
  if (!ascends && !row.valid()) {
    if (!visit_block(last_block_)) {
      return;
    }
    row = blocks_.last();
  }
  for (; row.valid(); advance_cursor(row, from)) {
    if (!visit_block(std::string(row.value()))) {
      return;
    }
  }
  if (ascends) {
    visit_block(last_block_);
  }
}

size_t StreamEntry::reply_bytes() const {
  size_t bytes = kEmptyEntryReplyBytes;
  for (const std::string_view strings : {names, values}) {
    for (Reader reader(strings); reader.remaining() > 0;) {
      bytes += bulk_bytes(reader.bytes());
    }
  }
  return bytes;
}

std::optional<size_t> Stream::reply_bytes_of(EntryId id) const {
  const CollectionRows::Cursor row = blocks_.at_or_after(id.row_name());
  const std::vector<StreamEntry> entries = decode(row.valid() ? row.value() : last_block_);
  const auto entry = std::ranges::find(entries, id, &StreamEntry::id);
  if (entry == entries.end()) {
    return std::nullopt;
  }
  return entry->reply_bytes();
}

void Stream::write_entry(const StreamEntry& entry, size_t extra_elements) const {
  ReplyWriter& reply = call().reply;
  reply.array(2 + extra_elements);
  reply.bulk(entry.id.text());
  uint64_t pairs = 0;
  for (Reader names(entry.names); names.remaining() > 0; names.bytes()) {
    ++pairs;
  }
  reply.array(2 * pairs);
  for (Reader names(entry.names), values(entry.values); names.remaining() > 0;) {
    const std::string_view name = names.bytes();
    const std::string_view value = values.bytes();
    reply.bulk(name);
    reply.bulk(value);
    call().maybe_yield_for_bytes(name.size() + value.size());
  }
  call().maybe_yield(2);
}

bool Stream::write_entry(EntryId id) const {
  bool is_found = false;
  for_each(id, id, SequenceSide::kFirst, [&](const StreamEntry& entry) {
    write_entry(entry);
    return is_found = true;
  });
  return is_found;
}

void Stream::write_entries(EntryId first, EntryId last, uint64_t max, SequenceSide from) const {
  const ReplyWriter::Savepoint savepoint = call().reply.savepoint();
  uint64_t written = 0;
  for_each(first, last, from, [&](const StreamEntry& entry) {
    write_entry(entry);
    return ++written != max;
  });
  call().reply.insert_array_header(savepoint, written);
}

// ---- groups -------------------------------------------------------------------------------------

ConsumerGroup::ConsumerGroup(Stream& stream, std::string_view name)
    : consumers(stream.rows(make_row_tag("c", name))),
      pending(stream.rows(make_row_tag("p", name))),
      stream_(stream),
      name_(truncate_name(name)) {
  if (const std::optional<std::string_view> value = stream.groups.find(name_)) {
    Reader reader(*value);
    last_id = read_id(reader);
    entries_read = reader.varint() - 1;
    if (reader.remaining() > 0) {
      indexed_until_ = read_id(reader);
    }
    found_ = true;
  }
}

void ConsumerGroup::save() {
  require_name_length(name_);
  std::string value;
  Writer writer(value);
  write_id(last_id, writer);
  writer.varint(entries_read + 1);
  if (indexed_until_.has_value()) {
    write_id(*indexed_until_, writer);
  }
  stream_.groups.put(name_, value);
}

void ConsumerGroup::destroy() {
  for (const char* const tag : {"c", "p", "q"}) {
    stream_.rows(make_row_tag(tag, name_)).clear();
  }
  if (indexed_until_.has_value()) {
    idle_index().clear();
  }
  stream_.groups.erase(name_);
}

ConsumerTimes ConsumerGroup::times_of(std::string_view consumer) const {
  const std::optional<std::string_view> value = consumers.find(consumer);
  if (!value.has_value()) {
    return ConsumerTimes();
  }
  return ConsumerTimes::from_row_value(*value);
}

void ConsumerGroup::touch_consumer(std::string_view consumer, bool is_active) const {
  require_name_length(consumer);
  const int64_t now = stream_.call().now().millis();
  std::string value;
  Writer writer(value);
  writer.varint(static_cast<uint64_t>(now));
  writer.varint(static_cast<uint64_t>((is_active ? now : times_of(consumer).active_millis) + 1));
  if (consumers.put(consumer, value)) {
    stream_.call().notify(KeyspaceEventClass::kStream, "xgroup-createconsumer", stream_.key());
  }
}

void ConsumerGroup::note_empty_poll(std::string_view consumer) const {
  constexpr int64_t kIntervalMillis = 1'000;
  const Call& call = stream_.call();
  if (const int64_t seen = times_of(consumer).seen_millis;
      seen != ConsumerTimes::kNever && call.now().millis() - seen < kIntervalMillis) {
    return;
  }
  const bool was_saved = stream_.saved_revision_ == call.context.view.revision();
  const uint64_t bytes_before = stream_.bytes();
  touch_consumer(consumer, false);
  // If only the consumer's seen-time has changed, keep save_changes() from rewriting the stream's
  // key. A rewrite would wake all blocked consumers. They would find no entries, update their own
  // seen-times here, and so wake each other again.
  if (was_saved && stream_.bytes() == bytes_before) {
    stream_.saved_revision_ = call.context.view.revision();
  }
}

uint64_t ConsumerGroup::remove_consumer(std::string_view consumer) {
  using Decision = CollectionRows::FilterDecision;
  const CollectionRows consumer_pending = pending_of(consumer);
  const uint64_t count = consumer_pending.size();
  if (is_worth_a_scan(count, pending.size())) {
    pending.erase_filtered({}, [consumer](std::string_view, std::string_view value) {
      return Reader(value).bytes() == consumer ? Decision::kErase : Decision::kKeep;
    });
    // A search for each index row could exceed the budget. The next CLAIM rebuilds the index.
    if (indexed_until_.has_value() && count > 0) {
      idle_index().clear();
      indexed_until_ = kSmallestId;
      save();
    }
  } else {
    for (CollectionRows::Cursor at = consumer_pending.first(); at.valid(); at.next()) {
      if (indexed_until_.has_value()) {
        const EntryId id = EntryId::from_row_name(at.name());
        idle_index().erase(idle_index_row_name(id, find(id).value()));
      }
      pending.erase(at.name());
    }
  }
  consumer_pending.clear();
  consumers.erase(consumer);
  return count;
}

void ConsumerGroup::assign(EntryId id, const PendingEntry& entry) const {
  const std::string row = id.row_name();
  const std::optional<PendingEntry> old = find(id);
  if (!old.has_value() || old->consumer != entry.consumer) {
    if (old.has_value()) {
      pending_of(old->consumer).erase(row);
    }
    pending_of(entry.consumer).put(row, {});
  }
  std::string value;
  Writer writer(value);
  writer.bytes(entry.consumer);
  writer.varint(static_cast<uint64_t>(entry.delivered_millis));
  writer.varint(entry.deliveries);
  if (indexed_until_.has_value()) {
    const CollectionRows index = idle_index();
    if (old.has_value()) {
      index.erase(idle_index_row_name(id, *old));
    }
    const uint64_t revision = stream_.call().context.view.revision();
    index.put(idle_index_row_name(id, entry.delivered_millis, revision), {});
    writer.varint(revision);
  }
  pending.put(row, value);
}

bool ConsumerGroup::acknowledge(EntryId id) const {
  const std::optional<PendingEntry> old = find(id);
  if (old.has_value()) {
    pending.erase(id.row_name());
    pending_of(old->consumer).erase(id.row_name());
    if (indexed_until_.has_value()) {
      idle_index().erase(idle_index_row_name(id, *old));
    }
  }
  return old.has_value();
}

void ConsumerGroup::advance(EntryId id, bool is_first) {
  // Incrementing the group's entries-read counter is only correct if this step skips no deleted
  // entry; otherwise the counter must be recomputed.
  const auto may_skip_entries = [&] {
    return (is_first && last_id < stream_.id_at_side(SequenceSide::kFirst)) ||
           stream_.has_gaps_from(last_id);
  };
  if (entries_read != Stream::kUnknown && !may_skip_entries()) {
    ++entries_read;
  } else if (stream_.entries_added > 0) {
    entries_read = stream_.entries_added_until(id);
  }
  last_id = id;
}

bool ConsumerGroup::build_idle_index(const IncrementalWorkBudget& work) {
  if (indexed_until_ == kLargestId) {
    return true;
  }
  const CollectionRows index = idle_index();
  indexed_until_ = indexed_until_.value_or(kSmallestId);
  CollectionRows::Cursor at = pending.at_or_after(indexed_until_->row_name());
  for (; at.valid() && !work.is_exhausted(); at.next()) {
    const EntryId id = EntryId::from_row_name(at.name());
    index.put(idle_index_row_name(id, PendingEntry::from_row_value(at.value())), {});
    indexed_until_ = id;
  }
  if (!at.valid()) {
    indexed_until_ = kLargestId;
  }
  save();
  return !at.valid();
}

std::optional<PendingEntry> ConsumerGroup::find(EntryId id) const {
  const std::optional<std::string_view> value = pending.find(id.row_name());
  if (!value.has_value()) {
    return std::nullopt;
  }
  return PendingEntry::from_row_value(*value);
}

CollectionRows ConsumerGroup::pending_of(std::string_view consumer) const {
  return stream_.rows(make_row_tag(make_row_tag("q", name_), consumer));
}

CollectionRows ConsumerGroup::idle_index() const { return stream_.rows(make_row_tag("t", name_)); }

std::optional<uint64_t> ConsumerGroup::lag() const {
  if (stream_.count == 0 ||
      std::max(last_id, stream_.max_deleted_id) < stream_.id_at_side(SequenceSide::kFirst)) {
    return stream_.count;
  }
  const bool is_counter_valid = stream_.entries_added > 0 && entries_read != Stream::kUnknown &&
                                !stream_.has_gaps_from(last_id);
  const uint64_t read_count =
      is_counter_valid ? entries_read : stream_.entries_added_until(last_id);
  if (read_count == Stream::kUnknown) {
    return std::nullopt;
  }
  return stream_.entries_added - read_count;
}

PendingEntry PendingEntry::from_row_value(std::string_view value) {
  Reader reader(value);
  return {std::string(reader.bytes()), static_cast<int64_t>(reader.varint()), reader.varint(),
          reader.remaining() > 0 ? reader.varint() : 0};
}

ConsumerTimes ConsumerTimes::from_row_value(std::string_view value) {
  Reader reader(value);
  const auto seen = static_cast<int64_t>(reader.varint());
  return {seen, static_cast<int64_t>(reader.varint() - 1)};
}

std::string in_quotes(std::string_view name) {
  constexpr size_t kShownBytesMax = 256;
  return "'" + std::string(name.substr(0, std::min(name.find('\0'), kShownBytesMax))) + "'";
}

}  // namespace quorate::redis::ordered
