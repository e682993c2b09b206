// SPDX-License-Identifier: Apache-2.0
#include "redis/ordered/stream.h"

#include <algorithm>
#include <utility>

#include "base/limits.h"

namespace quorate::redis::ordered {
namespace {

// Redis reads the parts of an id with strtoull(), which skips blanks and a plus sign.
bool read_id_part(std::string_view text, uint64_t& number) {
  text.remove_prefix(std::min(text.find_first_not_of(" \t\n\v\f\r"), text.size()));
  return read_whole(text.substr(text.starts_with('+') ? 1 : 0), number);
}

EntryId read_id(Reader& reader) { return {reader.varint(), reader.varint()}; }

void write_id(EntryId id, Writer& writer) {
  writer.varint(id.millis);
  writer.varint(id.sequence);
}

// Truncates an overlong name so that it is still too long, and matches no group or consumer.
std::string_view shortened(std::string_view name) {
  return name.substr(0, limits::kKeyBytesMax + 1);
}

void require_short(std::string_view name) {
  static_assert(limits::kKeyBytesMax == 4096);
  Call::require(name.size() <= limits::kKeyBytesMax,
                "TOOLARGE the name of a group or a consumer is over 4096 bytes");
}

std::string tag_with(std::string tag, std::string_view name) {
  Writer(tag).bytes(shortened(name));
  return tag;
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
  return is_id ? std::optional(id) : std::nullopt;
}

EntryId EntryId::of_row(std::string_view name) {
  return {read_big_endian(name), read_big_endian(name.substr(sizeof(uint64_t)))};
}

std::string EntryId::text() const {
  return std::to_string(millis) + '-' + std::to_string(sequence);
}

std::string EntryId::row() const {
  std::string name;
  append_big_endian(millis, name);
  append_big_endian(sequence, name);
  return name;
}

EntryId id_of(std::string_view text, uint64_t sequence) {
  const std::optional<EntryId> id = EntryId::parse(text, sequence);
  Call::require(id.has_value(), "ERR Invalid stream ID specified as stream command argument");
  return *id;
}

EntryId id_or_bound_of(std::string_view text, uint64_t sequence) {
  return text == "-" ? kLeastId : text == "+" ? kGreatestId : id_of(text, sequence);
}

EntryId bound_of(std::string_view text, End side) {
  const uint64_t sequence = side == End::kFirst ? 0 : UINT64_MAX;
  if (!text.starts_with('(')) {
    return id_or_bound_of(text, sequence);
  }
  const EntryId id = id_of(text.substr(1), sequence);
  if (side == End::kFirst) {
    Call::require(id != kGreatestId, "ERR invalid start ID for the interval");
    return id.next();
  }
  Call::require(id != kLeastId, "ERR invalid end ID for the interval");
  return id.previous();
}

// ---- streams ------------------------------------------------------------------------------------

Stream::Stream(Call& call, std::string_view key)
    : Collection(call, key, Type::kStream),
      call_(call),
      saved_revision_(call.session.view.revision()) {
  if (found()) {
    Reader reader(fields);
    last_id = read_id(reader);
    greatest_deleted_id = read_id(reader);
    added = reader.varint();
  }
}

void Stream::add(EntryId id, Arguments words) {
  std::string value;
  append_command(words, value);
  entries.put(id.row(), value);
  last_id = id;
  ++added;
  ++count;
}

void Stream::save_changes() {
  std::string now;
  Writer writer(now);
  write_id(last_id, writer);
  write_id(greatest_deleted_id, writer);
  writer.varint(added);
  if (now != fields || call_.session.view.revision() != saved_revision_) {
    fields = std::move(now);
    save();
    saved_revision_ = call_.session.view.revision();
  }
}

EntryId Stream::id_at(End end) const {
  const Rows::Cursor at = at_end(entries, end);
  return at.valid() ? EntryId::of_row(at.name()) : kLeastId;
}

bool Stream::has_holes_from(EntryId id) const {
  return count > 0 && greatest_deleted_id != kLeastId && id <= greatest_deleted_id &&
         id_at(End::kFirst) <= greatest_deleted_id;
}

uint64_t Stream::added_until(EntryId id) const {
  if (added == 0 || id == last_id || (count == 0 && id < last_id)) {
    return added;
  }
  const EntryId first = id_at(End::kFirst);
  if (id > last_id || id > first || greatest_deleted_id >= first) {
    return kUnknown;
  }
  return added - count + (id == first ? 1 : 0);
}

void Stream::write_entry(std::string_view name, std::string_view value) const {
  call_.reply.array(2);
  call_.reply.bulk(EntryId::of_row(name).text());
  Reader reader(value);
  const uint64_t words = reader.count(1);
  call_.reply.array(words);
  for (uint64_t word = 0; word < words; ++word) {
    call_.reply.bulk(reader.bytes());
  }
  call_.maybe_yield(words / 2 + value.size() / 256);
}

void Stream::write_entries(EntryId first, EntryId last, uint64_t max, End from) const {
  const Reply::Mark mark = call_.reply.mark();
  const std::string begin = first.row();
  const std::string end = last.row() + '\0';
  uint64_t written = 0;
  for (Rows::Cursor at = from == End::kFirst ? entries.at_or_after(begin) : entries.before(end);
       at.valid() && at.name() >= begin && at.name() < end; step(at, from)) {
    write_entry(at.name(), at.value());
    if (++written == max) {
      break;
    }
  }
  call_.reply.array_since(mark, written);
}

// ---- groups -------------------------------------------------------------------------------------

Group::Group(Stream& stream, std::string_view name)
    : consumers(stream.rows(tag_with("c", name))),
      pending(stream.rows(tag_with("p", name))),
      stream_(stream),
      name_(shortened(name)) {
  if (const std::optional<std::string_view> value = stream.groups.find(name_)) {
    Reader reader(*value);
    last_id = read_id(reader);
    read = reader.varint() - 1;
    found_ = true;
  }
}

void Group::save() {
  require_short(name_);
  std::string value;
  Writer writer(value);
  write_id(last_id, writer);
  writer.varint(read + 1);
  stream_.groups.put(name_, value);
}

void Group::destroy() {
  for (const char* const tag : {"c", "p", "q"}) {
    const Rows rows = stream_.rows(tag_with(tag, name_));
    for (Rows::Cursor at = rows.first(); at.valid(); at.next()) {
      rows.erase(at.name());
    }
  }
  stream_.groups.erase(name_);
}

void Group::see(std::string_view consumer) const {
  require_short(consumer);
  std::string value;
  Writer(value).varint(static_cast<uint64_t>(stream_.call_.now().millis()));
  if (consumers.put(consumer, value)) {
    stream_.call_.notify(Event::kStream, "xgroup-createconsumer", stream_.key());
  }
}

uint64_t Group::remove(std::string_view consumer) const {
  uint64_t count = 0;
  for (Rows::Cursor at = pending_of(consumer).first(); at.valid(); at.next()) {
    count += acknowledge(EntryId::of_row(at.name())) ? 1 : 0;
  }
  consumers.erase(consumer);
  return count;
}

void Group::assign(EntryId id, const Pending& to) const {
  const std::string row = id.row();
  if (const std::optional<Pending> old = find(id);
      !old.has_value() || old->consumer != to.consumer) {
    if (old.has_value()) {
      pending_of(old->consumer).erase(row);
    }
    pending_of(to.consumer).put(row, {});
  }
  std::string value;
  Writer writer(value);
  writer.bytes(to.consumer);
  writer.varint(static_cast<uint64_t>(to.delivered_millis));
  writer.varint(to.deliveries);
  pending.put(row, value);
}

bool Group::acknowledge(EntryId id) const {
  const std::optional<Pending> old = find(id);
  if (old.has_value()) {
    pending.erase(id.row());
    pending_of(old->consumer).erase(id.row());
  }
  return old.has_value();
}

void Group::advance(EntryId id) {
  if (read != Stream::kUnknown && !stream_.has_holes_from(id)) {
    ++read;
  } else if (stream_.added > 0) {
    read = stream_.added_until(id);
  }
  last_id = id;
}

std::optional<Pending> Group::find(EntryId id) const {
  const std::optional<std::string_view> value = pending.find(id.row());
  if (!value.has_value()) {
    return std::nullopt;
  }
  Reader reader(*value);
  return Pending{std::string(reader.bytes()), static_cast<int64_t>(reader.varint()),
                 reader.varint()};
}

Rows Group::pending_of(std::string_view consumer) const {
  return stream_.rows(tag_with(tag_with("q", name_), consumer));
}

std::optional<uint64_t> Group::lag() const {
  const bool is_counted =
      stream_.added > 0 && read != Stream::kUnknown && !stream_.has_holes_from(last_id);
  const uint64_t done = is_counted ? read : stream_.added_until(last_id);
  return done == Stream::kUnknown ? std::nullopt : std::optional(stream_.added - done);
}

int64_t Group::seen_millis(std::string_view value) {
  return static_cast<int64_t>(Reader(value).varint());
}

std::string in_quotes(std::string_view name) {
  constexpr size_t kShownBytesMax = 256;
  return "'" + std::string(name.substr(0, std::min(name.find('\0'), kShownBytesMax))) + "'";
}

}  // namespace quorate::redis::ordered
