// SPDX-License-Identifier: Apache-2.0
// Hashes: each is a single value whose bytes show that it is a hash (service/kv/hash_value.h).
// So expiry, copies, watches, quotas, backups and conditions work as for any other value. A change
// of a field is decided here and rewrites the whole value.
#include <charconv>

#include "base/assert.h"
#include "base/glob.h"
#include "base/limits.h"
#include "base/prng.h"
#include "service/kv/state.h"
#include "state/decimal.h"

namespace quorate::service::kv {
namespace {

bool is_other_kind(const Item& item) { return item.found() && !is_hash(item.value); }

std::vector<HashField> pairs_of(const std::vector<std::string_view>& words) {
  std::vector<HashField> fields;
  fields.reserve(words.size() / 2);
  for (size_t at = 0; at + 1 < words.size(); at += 2) {
    fields.push_back({words[at], words[at + 1]});
  }
  return fields;
}

using Entries = std::vector<Hashed::Entry>;

Entries all_entries(HashReader reader) {
  Entries entries;
  entries.reserve(reader.size());
  for (HashField field; reader.next(field);) {
    entries.push_back({field.name, field.value, true});
  }
  return entries;
}

// See HashRead::count.
Entries choose(Entries entries, const HashRead& query) {
  Prng prng(query.chance);
  if (!query.with_values) {
    for (Hashed::Entry& entry : entries) {
      entry.value = {};
    }
  }
  if (query.count < 0) {
    Entries chosen;
    for (int64_t left = entries.empty() ? 0 : query.count; left < 0; ++left) {
      chosen.push_back(entries[prng.below(entries.size())]);
    }
    return chosen;
  }
  const auto wanted = static_cast<uint64_t>(query.count);
  for (size_t at = 0; at < wanted && wanted < entries.size(); ++at) {
    std::swap(entries[at], entries[at + prng.below(entries.size() - at)]);
  }
  entries.resize(std::min<uint64_t>(wanted, entries.size()));
  return entries;
}

// The views of the answer point into the image.
OpAnswer read(const HashRead& query, std::string_view image) {
  Hashed hashed;
  HashReader reader(image);
  hashed.number = static_cast<int64_t>(reader.size());
  switch (query.verb) {
    case HashRead::Verb::kFields:
      for (const auto& value : find_hash_fields(image, query.words)) {
        hashed.entries.push_back({.value = value.value_or(""), .is_there = value.has_value()});
      }
      break;
    case HashRead::Verb::kAll: hashed.entries = all_entries(reader); break;
    case HashRead::Verb::kRandom: hashed.entries = choose(all_entries(reader), query); break;
    case HashRead::Verb::kMatching:
      hashed.entries = all_entries(reader);
      std::erase_if(hashed.entries, [glob = Glob(query.words[0])](const Hashed::Entry& entry) {
        return !glob.matches(entry.name);
      });
      break;
    case HashRead::Verb::kCount: break;
  }
  if (hashed.bytes() > limits::kKvHashBytesMax + hashed.entries.size() * Hashed::kEntryBytes) {
    return Status(Code::kTooLarge, "the response would be too large; ask for fewer fields");
  }
  return hashed;
}

}  // namespace

// For commands that only work on strings.
Status State::look_no_hash(Spot& spot, Stamp at) {
  look(spot, at);
  return is_hash(spot.item.value) ? wrong_kind() : Status();
}

// A value that grew byte by byte may look like a hash by now, which was not checked before.
Answer State::write_grown(Spot& spot, Stamp at) {
  if (is_hash(scratch_)) {
    return Status(Code::kInvalidArgument, "the value begins as the image of a hash, and is none");
  }
  RETURN_IF_ERROR(check_write(spot, scratch_, at));
  return write(spot, scratch_, spot.item.expires);
}

Answer State::run(const HashWrite& command, const Moment& moment) {
  using Verb = HashWrite::Verb;
  Spot spot(command.keyspace, command.key);
  look(spot, moment.at);
  if (is_other_kind(spot.item)) {
    return wrong_kind();
  }
  switch (command.verb) {
    case Verb::kPut: return put_fields(spot, pairs_of(command.words), moment.at);
    case Verb::kPutIfAbsent:
      return find_hash_field(spot.item.value, command.words[0]).has_value()
                 ? Answer(Hashed{})
                 : put_fields(spot, pairs_of(command.words), moment.at);
    case Verb::kDelete: return erase_fields(spot, command.words, moment.at);
    case Verb::kAdd: return add_whole(spot, command, moment.at);
    case Verb::kAddDecimal: return add_decimal(spot, command, moment.at);
  }
  return wrong_kind();
}

Answer State::put_fields(Spot& spot, const std::vector<HashField>& fields, Stamp at) {
  const size_t added = put_hash_fields(spot.item.value, fields, scratch_);
  if (scratch_.size() > limits::kKvHashBytesMax) {
    return Status(Code::kTooLarge, "the hash would be over its limit");
  }
  RETURN_IF_ERROR(check_write(spot, scratch_, at));
  const Written written = write(spot, scratch_, spot.item.expires);
  return Hashed{.number = static_cast<int64_t>(added), .revision = written.revision};
}

Answer State::erase_fields(Spot& spot, const std::vector<std::string_view>& names, Stamp at) {
  const size_t erased = erase_hash_fields(spot.item.value, names, scratch_);
  if (erased == 0) {
    return Hashed{};
  }
  if (scratch_.empty()) {
    remove(spot, Change::Kind::kDelete);
  } else {
    RETURN_IF_ERROR(check_write(spot, scratch_, at));
    write(spot, scratch_, spot.item.expires);
  }
  return Hashed{.number = static_cast<int64_t>(erased), .revision = revision_};
}

Answer State::add_whole(Spot& spot, const HashWrite& command, Stamp at) {
  const std::string_view name = command.words[0];
  const std::optional<std::string_view> before = find_hash_field(spot.item.value, name);
  int64_t value = 0;
  int64_t delta = 0;
  const bool is_number = parse_whole(command.words[1], delta);
  ASSERT(is_number, "check() has read it");
  if (before.has_value() && !parse_whole(*before, value)) {
    return Status(Code::kPreconditionFailed, "hash value is not an integer");
  }
  if (__builtin_add_overflow(value, delta, &value)) {
    return Status(Code::kPreconditionFailed, "increment or decrement would overflow");
  }
  char text[24];
  const auto end = std::to_chars(text, text + sizeof(text), value).ptr;
  Answer answer =
      put_fields(spot, {{name, std::string_view(text, static_cast<size_t>(end - text))}}, at);
  if (auto* const hashed = std::get_if<Hashed>(&answer)) {
    hashed->number = value;
  }
  return answer;
}

Answer State::add_decimal(Spot& spot, const HashWrite& command, Stamp at) {
  const std::string_view name = command.words[0];
  const std::optional<std::string_view> before = find_hash_field(spot.item.value, name);
  Decimal value;
  Decimal delta;
  const bool is_number = Decimal::parse(command.words[1], delta);
  ASSERT(is_number, "check() has read it");
  if (before.has_value() && !Decimal::parse(*before, value)) {
    return Status(Code::kPreconditionFailed, "hash value is not a float");
  }
  if (!value.add(delta)) {
    return Status(Code::kPreconditionFailed, "increment would produce NaN or Infinity");
  }
  const std::string_view text = kept_.emplace_back(value.text());
  Answer answer = put_fields(spot, {{name, text}}, at);
  if (auto* const hashed = std::get_if<Hashed>(&answer)) {
    hashed->entries.push_back({.value = text});
  }
  return answer;
}

OpAnswer State::read_hash(const HashRead& query, Stamp now) const {
  const KeyRecord record = find_key(query.keyspace, query.key, now);
  if (record.is_packed || is_other_kind(record.item)) {
    return wrong_kind();
  }
  return kv::read(query, record.item.value);
}

Answer State::answer(const HashRead& query, Stamp now) const {
  OpAnswer answer = read_hash(query, now);
  if (auto* const hashed = std::get_if<Hashed>(&answer)) {
    return std::move(*hashed);
  }
  return std::get<Status>(std::move(answer));
}

// This read may come between the writes of a transaction, which move records of the table.
Answer State::run(const HashRead& query, const Moment& moment) {
  Answer answer = this->answer(query, moment.at);
  if (auto* const hashed = std::get_if<Hashed>(&answer)) {
    const size_t bytes = hashed->bytes();
    RETURN_IF_ERROR(take_room(bytes));
    std::string& kept = kept_.emplace_back();
    kept.reserve(bytes);
    for (Hashed::Entry& entry : hashed->entries) {
      for (std::string_view* const part : {&entry.name, &entry.value}) {
        kept.append(*part);
        *part = std::string_view(kept).substr(kept.size() - part->size());
      }
    }
  }
  return answer;
}

}  // namespace quorate::service::kv
