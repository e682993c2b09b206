// SPDX-License-Identifier: Apache-2.0
#include "verb/field_table.h"

#include <cstring>

#include "base/assert.h"

namespace quorate::verb {
namespace {

// The value may be an id or an enumeration, which the aliasing rules forbid reading through an
// integer pointer. So its bytes are copied.
template <class Integer>
uint64_t load_integer(const void* address) {
  Integer integer;
  std::memcpy(&integer, address, sizeof(integer));
  return integer;
}

template <class Integer>
void store_integer(uint64_t number, void* address) {
  const auto integer = static_cast<Integer>(number);
  std::memcpy(address, &integer, sizeof(integer));
}

uint64_t load_number(const void* address, uint32_t bytes) {
  switch (bytes) {
    case 8: return load_integer<uint64_t>(address);
    case 4: return load_integer<uint32_t>(address);
    case 2: return load_integer<uint16_t>(address);
    default: return load_integer<uint8_t>(address);
  }
}

}  // namespace

uint64_t ConstValueRef::number() const { return load_number(address, type->bytes); }

bool ConstValueRef::is_default() const {
  switch (type->kind) {
    case ValueKind::kText: return as<std::string_view>().empty();
    case ValueKind::kFlag:
    case ValueKind::kNumber:
    case ValueKind::kSigned:
    case ValueKind::kEnum: return number() == 0;
    case ValueKind::kDuration: return as<Duration>() == Duration();
    case ValueKind::kStamp: return as<Stamp>() == Stamp();
    case ValueKind::kOptional:
    case ValueKind::kList:
    case ValueKind::kPairs: return type->items(address).size == 0;
    case ValueKind::kVariant:
    case ValueKind::kStringEncoded:
    case ValueKind::kStruct:
    case ValueKind::kOpaque: break;
  }
  ASSERT(type->is_default != nullptr, "the type of this field needs operator==");
  return type->is_default(address);
}

ConstValueRef ConstValueSpan::operator[](size_t at) const {
  return {static_cast<const char*>(first.address) + at * first.type->bytes, first.type};
}

uint64_t MutableValueRef::number() const { return load_number(address, type->bytes); }

void MutableValueRef::set_number(uint64_t number) const {
  switch (type->bytes) {
    case 8: return store_integer<uint64_t>(number, address);
    case 4: return store_integer<uint32_t>(number, address);
    case 2: return store_integer<uint16_t>(number, address);
    default: return store_integer<uint8_t>(number, address);
  }
}

MutableValueRef MutableValueRef::add_item() const { return {type->add_item(address), type->item}; }

}  // namespace quorate::verb
