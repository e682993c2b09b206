// SPDX-License-Identifier: Apache-2.0
// Field tables: run-time reflection for structs that list their fields in fields() (rules.h). With
// it, code that handles every command and query need not be a template, and is compiled only once.
//
// A struct's fields() passes one "row" for each field to a visitor: the field's name, its rule, its
// address, and a constant table that describes its type. Functions that are not templates read
// these rows to parse arguments and print results (form.cc), to explain a violated limit
// (check.cc), and to decode a response in a client (clients/http/verbs.cc). So a struct costs the
// compiler one short function for reading and one for filling, regardless of the number of
// protocols.
//
// The rows are passed to a visitor one by one and are not stored, because fields() may pass a
// temporary value, and may list a field only if an earlier one has a certain value.
//
// Encoding (bytes.h) and the first check of limits (check.h) run for every command on every
// replica. They do not use the tables, so that the compiler can inline them.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <variant>

#include "verb/rules.h"

namespace quorate::verb {

enum class ValueKind : uint8_t {
  kText,
  kFlag,
  kNumber,  // an unsigned integer or an id
  kSigned,
  kEnum,
  kDuration,
  kStamp,
  kOptional,
  kList,
  kPairs,  // a list of name-value pairs; see NameValuePair
  kVariant,
  kStringEncoded,  // a struct that clients write as one string; see StringEncodedValue
  kStruct,
  kOpaque,  // a type that only the byte format supports, such as std::string
};

template <class T>
consteval ValueKind value_kind_of() {
  if constexpr (std::same_as<T, std::string_view>) {
    return ValueKind::kText;
  } else if constexpr (std::same_as<T, bool>) {
    return ValueKind::kFlag;
  } else if constexpr (NumberValue<T> || kIsId<T>) {
    return ValueKind::kNumber;
  } else if constexpr (std::same_as<T, int64_t>) {
    return ValueKind::kSigned;
  } else if constexpr (std::is_enum_v<T>) {
    return ValueKind::kEnum;
  } else if constexpr (std::same_as<T, Duration>) {
    return ValueKind::kDuration;
  } else if constexpr (std::same_as<T, Stamp>) {
    return ValueKind::kStamp;
  } else if constexpr (kIsOptional<T>) {
    return ValueKind::kOptional;
  } else if constexpr (kIsList<T>) {
    return NameValuePair<typename T::value_type> ? ValueKind::kPairs : ValueKind::kList;
  } else if constexpr (kIsVariant<T>) {
    return ValueKind::kVariant;
  } else if constexpr (StringEncodedValue<T>) {
    return ValueKind::kStringEncoded;
  } else {
    return StructWithFields<T> ? ValueKind::kStruct : ValueKind::kOpaque;
  }
}

// The rule for the items of a list.
[[nodiscard]] constexpr const Rule& item_rule_of(const Rule& list) {
  return list.item_rule == nullptr ? kAnyValue : *list.item_rule;
}

// ---- reading a struct ---------------------------------------------------------------------------

struct ConstTypeInfo;
class ConstVisitor;

// A read-only reference to a value of any type that a field can have.
struct ConstValueRef {
  const void* address;
  const ConstTypeInfo* type;

  // REQUIRES: T is the type of the value.
  template <class T>
  [[nodiscard]] const T& as() const {
    return *static_cast<const T*>(address);
  }
  // REQUIRES: the kind is kFlag, kNumber, kSigned or kEnum.
  [[nodiscard]] uint64_t number() const;
  // Returns true if the value equals a value-initialized object of its type. Must not be called on
  // a struct unless that struct is a direct field of another struct (see kComparableTypeOf).
  [[nodiscard]] bool is_default() const;
};

// The content of a list, an optional or a variant: `size` consecutive values.
struct ConstValueSpan {
  ConstValueRef first;
  size_t size;

  [[nodiscard]] ConstValueRef operator[](size_t at) const;
};

// Describes a type at run time, with the functions for reading a value of it. A function that does
// not apply to the type is null.
struct ConstTypeInfo {
  ValueKind kind;
  uint32_t bytes;                                     // sizeof
  std::span<const std::string_view> enum_names = {};  // the names of an enumeration's values

  // For a list, an optional or a variant: returns the values that it contains.
  ConstValueSpan (*items)(const void* container) = nullptr;
  // For lists: visits one default-constructed item, so that the documentation can show the fields
  // of an item.
  void (*visit_example)(ConstVisitor& visitor, const Rule& rule) = nullptr;

  // For structs.
  void (*fields)(const void* value, ConstVisitor& visitor) = nullptr;
  std::string (*to_text)(const void* value) = nullptr;
  std::pair<std::string_view, std::string_view> (*pair)(const void* value) = nullptr;
  FieldError (*error)(const void* value) = nullptr;
  bool (*is_null)(const void* value) = nullptr;
  bool (*is_default)(const void* value) = nullptr;
};

// A visitor that reads the fields of a struct. Pass it to the struct's fields() as `io`; visit() is
// then called for each field.
class ConstVisitor {
 public:
  template <class T>
  void operator()(std::string_view name, const T& value, const Rule& rule = kAnyValue);

  virtual void visit(std::string_view name, ConstValueRef value, const Rule& rule) = 0;

 protected:
  ~ConstVisitor() = default;
};

template <class T>
void visit_const_fields(const void* value, ConstVisitor& visitor) {
  T::fields(*static_cast<const T*>(value), visitor);
}

template <class T>
constexpr ConstTypeInfo make_const_type();
template <class T>
inline constexpr ConstTypeInfo kConstTypeOf = make_const_type<T>();

template <class T>
[[nodiscard]] ConstValueRef const_value_of(const T& value) {
  return {&value, &kConstTypeOf<T>};
}

namespace detail {

template <class... T>
ConstValueRef alternative_of(const std::variant<T...>& variant) {
  ConstValueRef active = {};
  ((std::holds_alternative<T>(variant) &&
    (active = {std::get_if<T>(&variant), &kConstTypeOf<T>}, true)) ||
   ...);
  return active;
}

template <class T>
ConstValueSpan items_of(const void* address) {
  const T& container = *static_cast<const T*>(address);
  if constexpr (kIsVariant<T>) {
    return {alternative_of(container), 1};
  } else if constexpr (kIsOptional<T>) {
    if (!container.has_value()) {
      return ConstValueSpan{};
    }
    return ConstValueSpan{const_value_of(*container), 1};
  } else {
    return {{container.data(), &kConstTypeOf<typename T::value_type>}, container.size()};
  }
}

template <class Item>
void visit_example(ConstVisitor& visitor, const Rule& rule) {
  visitor.visit({}, const_value_of(Item()), rule);
}

template <class T>
constexpr void add_struct_functions(ConstTypeInfo& type) {
  if constexpr (StructWithFields<T>) {
    type.fields = visit_const_fields<T>;
  }
  if constexpr (StringEncodedValue<T>) {
    type.to_text = [](const void* at) -> std::string {
      return text_of(*static_cast<const T*>(at));
    };
  }
  if constexpr (NameValuePair<T>) {
    type.pair = [](const void* at) -> std::pair<std::string_view, std::string_view> {
      return {static_cast<const T*>(at)->name, static_cast<const T*>(at)->value};
    };
  }
  if constexpr (HasError<T>) {
    type.error = [](const void* at) { return static_cast<const T*>(at)->error(); };
  }
  if constexpr (requires { requires std::same_as<decltype(T::is_null), bool>; }) {
    type.is_null = [](const void* at) { return static_cast<const T*>(at)->is_null; };
  }
}

// Like kConstTypeOf<T>, but with the is_default function filled in. Only structs that are fields of
// another struct need that function. Keeping it separate avoids compiling operator== for every
// request type and list item.
template <class T>
inline constexpr ConstTypeInfo kComparableTypeOf = [] {
  ConstTypeInfo type = kConstTypeOf<T>;
  type.is_default = [](const void* at) { return *static_cast<const T*>(at) == T(); };
  return type;
}();

}  // namespace detail

template <class T>
constexpr ConstTypeInfo make_const_type() {
  constexpr ValueKind kKind = value_kind_of<T>();
  ConstTypeInfo type = {.kind = kKind, .bytes = sizeof(T)};
  if constexpr (kKind == ValueKind::kEnum) {
    type.enum_names = kNamesOf<T>;
  } else if constexpr (kIsList<T> || kIsOptional<T> || kIsVariant<T>) {
    type.items = detail::items_of<T>;
    if constexpr (kKind == ValueKind::kList) {
      type.visit_example = detail::visit_example<typename T::value_type>;
    }
  } else if constexpr (kKind == ValueKind::kStruct || kKind == ValueKind::kStringEncoded) {
    detail::add_struct_functions<T>(type);
  }
  return type;
}

template <class T>
void ConstVisitor::operator()(std::string_view name, const T& value, const Rule& rule) {
  if constexpr (value_kind_of<T>() >= ValueKind::kStringEncoded && requires { value == T(); }) {
    visit(name, {&value, &detail::kComparableTypeOf<T>}, rule);
  } else {
    visit(name, {&value, &kConstTypeOf<T>}, rule);
  }
}

// ---- filling a struct ---------------------------------------------------------------------------

struct MutableTypeInfo;
class MutableVisitor;

// A writable reference to a value of any type that a client can send or receive.
struct MutableValueRef {
  void* address;
  const MutableTypeInfo* type;

  // REQUIRES: T is the type of the value.
  template <class T>
  [[nodiscard]] T& as() const {
    return *static_cast<T*>(address);
  }
  // These read and write the value as a number. REQUIRES: the kind is kFlag, kNumber or kEnum.
  // set_number() truncates a number that is too large for the type.
  [[nodiscard]] uint64_t number() const;
  void set_number(uint64_t number) const;
  // Appends a default item to a list, or gives an empty optional a value. Returns that item.
  [[nodiscard]] MutableValueRef add_item() const;
};

// Describes a type at run time, with the functions for filling a value of it. A function that does
// not apply to the type is null.
struct MutableTypeInfo {
  ValueKind kind;
  uint32_t bytes;                                     // sizeof
  std::span<const std::string_view> enum_names = {};  // the names of an enumeration's values

  // These members are set only for containers, such as lists and optionals.
  const MutableTypeInfo* item = nullptr;
  void* (*add_item)(void* container) = nullptr;
  void (*add_pair)(void* list, std::string_view name, std::string_view value) = nullptr;

  // For structs.
  void (*fields)(void* value, MutableVisitor& visitor) = nullptr;
  // Set if clients send this struct in a different form, T::Input (rules.h). Fills a T::Input
  // through the visitor, and converts it to T.
  void (*input_fields)(void* value, MutableVisitor& visitor) = nullptr;

  // For structs that clients write as one string (StringEncodedValue). If parse() fails, the value
  // is unchanged.
  Status (*parse)(std::string_view text, void* value) = nullptr;
  ConstValueRef (*view)(const void* value) = nullptr;
};

// A visitor that fills the fields of a struct. Pass it to the struct's fields() as `io`; visit() is
// then called for each field.
class MutableVisitor {
 public:
  template <class T>
  void operator()(std::string_view name, T& value, const Rule& rule = kAnyValue);

  virtual void visit(std::string_view name, MutableValueRef value, const Rule& rule) = 0;

 protected:
  ~MutableVisitor() = default;
};

template <class T>
void visit_mutable_fields(void* value, MutableVisitor& visitor) {
  T::fields(*static_cast<T*>(value), visitor);
}

template <class T>
constexpr MutableTypeInfo make_mutable_type();
template <class T>
inline constexpr MutableTypeInfo kMutableTypeOf = make_mutable_type<T>();

template <class T>
[[nodiscard]] MutableValueRef mutable_value_of(T& value) {
  return {&value, &kMutableTypeOf<T>};
}

namespace detail {

template <class T>
void* add_item(void* address) {
  T& container = *static_cast<T*>(address);
  if constexpr (kIsOptional<T>) {
    if (container.has_value()) {
      return &*container;
    }
    return &container.emplace();
  } else {
    return &container.emplace_back();
  }
}

template <class T>
void add_pair(void* list, std::string_view name, std::string_view value) {
  auto& pair = static_cast<T*>(list)->emplace_back();
  pair.name = name;
  pair.value = value;
}

template <class T>
void visit_input_fields(void* value, MutableVisitor& visitor) {
  typename T::Input input;
  T::Input::fields(input, visitor);
  *static_cast<T*>(value) = input.value();
}

template <class T>
Status parse_string_encoded(std::string_view text, void* value) {
  const Result<T> parsed = T::parse(text);
  if (parsed.ok()) {
    *static_cast<T*>(value) = *parsed;
  }
  return parsed.status();
}

}  // namespace detail

template <class T>
constexpr MutableTypeInfo make_mutable_type() {
  constexpr ValueKind kKind = value_kind_of<T>();
  static_assert(
      kKind != ValueKind::kSigned && kKind != ValueKind::kVariant && kKind != ValueKind::kOpaque,
      "the protocols cannot read a field of this type");
  MutableTypeInfo type = {.kind = kKind, .bytes = sizeof(T)};
  if constexpr (kKind == ValueKind::kEnum) {
    type.enum_names = kNamesOf<T>;
  } else if constexpr (kKind == ValueKind::kPairs) {
    type.add_pair = detail::add_pair<T>;
  } else if constexpr (kKind == ValueKind::kList || kKind == ValueKind::kOptional) {
    type.item = &kMutableTypeOf<typename T::value_type>;
    type.add_item = detail::add_item<T>;
  } else if constexpr (kKind == ValueKind::kStringEncoded) {
    type.parse = detail::parse_string_encoded<T>;
    type.view = [](const void* at) { return const_value_of(*static_cast<const T*>(at)); };
  } else if constexpr (kKind == ValueKind::kStruct) {
    type.fields = visit_mutable_fields<T>;
    // If T is itself named Input, T::Input names T (its injected class name). That case must not
    // count as having a separate input form.
    if constexpr (requires { requires !std::same_as<typename T::Input, T>; }) {
      type.input_fields = detail::visit_input_fields<T>;
    }
  }
  return type;
}

template <class T>
void MutableVisitor::operator()(std::string_view name, T& value, const Rule& rule) {
  visit(name, {&value, &kMutableTypeOf<T>}, rule);
}

}  // namespace quorate::verb
