// SPDX-License-Identifier: Apache-2.0
#include "redis/plain/hash.h"

#include "base/codec.h"

namespace quorate::redis::plain {
namespace {

// The limits of a small hash, which is stored in a single value. Each change rewrites that whole
// value, so a larger hash is converted to one table record (a row) per field.
constexpr uint64_t kSmallFieldsMax = 128;
constexpr size_t kSmallBytesMax = 4 * 1024;

}  // namespace

Hash::Hash(Call& call, std::string_view name)
    : Collection(call, name, Type::kHash), in_(&call), is_small_(count == 0 || !fields.empty()) {}

Hash::Field Hash::locate(std::string_view name) const {
  in_->maybe_yield(1 + count / 16);
  for (Reader reader(fields); reader.ok() && reader.left() > 0;) {
    const size_t left = reader.left();
    const bool is_wanted = reader.bytes() == name;
    const std::string_view value = reader.bytes();
    if (is_wanted) {
      return {value, fields.size() - left, left - reader.left()};
    }
  }
  return {{}, fields.size(), 0};
}

Value Hash::find(std::string_view name) {
  const Value value = is_small_ ? locate(name).value : rows(kMemberTag).find(member_row(name));
  in_->maybe_yield_for(value.value_or("").size());
  return value;
}

bool Hash::put(std::string_view name, std::string_view value) {
  if (is_small_) {
    const Field old = locate(name);
    const bool is_new = !old.value.has_value();
    std::string pair;
    Writer writer(pair);
    writer.bytes(name.substr(0, kSmallBytesMax));
    writer.bytes(value.substr(0, kSmallBytesMax));
    if (count + is_new <= kSmallFieldsMax &&
        fields.size() - old.size + pair.size() <= kSmallBytesMax) {
      fields.replace(old.offset, old.size, pair);
      count += is_new;
      return is_new;
    }
    for_each([this](auto field, auto its) { rows(kMemberTag).put(member_row(field), its); });
    fields.clear();
    is_small_ = false;
  }
  const bool is_new = rows(kMemberTag).put(member_row(name), value);
  count += is_new;
  return is_new;
}

bool Hash::erase(std::string_view name) {
  bool was_found = false;
  if (is_small_) {
    const Field old = locate(name);
    was_found = old.value.has_value();
    fields.erase(old.offset, old.size);
  } else {
    was_found = rows(kMemberTag).erase(member_row(name));
  }
  count -= was_found;
  return was_found;
}

void Hash::for_each(const WriteMember& visit) {
  if (!is_small_) {
    for (Rows::Cursor at = rows(kMemberTag).first(); at.valid(); at.next()) {
      visit(member_of(at.name()), at.value());
    }
    return;
  }
  in_->maybe_yield(count / 2);
  for (Reader reader(fields); reader.ok() && reader.left() > 0;) {
    const std::string_view name = reader.bytes();
    visit(name, reader.bytes());
  }
}

void Hash::visit_at(uint64_t rank, const WriteMember& visit) {
  if (!is_small_) {
    const Rows::Cursor at = rows(kMemberTag).at_rank(rank);
    return visit(member_of(at.name()), at.value());
  }
  in_->maybe_yield(1 + rank / 16);
  Reader reader(fields);
  for (uint64_t skipped = 0; skipped < 2 * rank; ++skipped) {
    reader.bytes();
  }
  const std::string_view name = reader.bytes();
  visit(name, reader.bytes());
}

}  // namespace quorate::redis::plain
