// SPDX-License-Identifier: Apache-2.0
// Bytes: the byte format of verbs, answers and records that are declared by fields() (rules.h).
//
//   text, list       length or count as a varint, then the bytes or items
//   number, id       varint; with a sign: 0, -1, 1, -2 ... are 0, 1, 2, 3 ...
//   duration         microseconds, varint
//   stamp            u64
//   flag, enum       u8
//   optional         flag, then the value if it is there
//   struct           its fields in order
//   variant          tag u8, then the fields of the alternative
//   tag              version of the verb (2 bits) | position in the variant (6 bits)
//   answer           status (registry.h), and of a success the variant; also as a field
//
// The words of a refusal that is a field stand at the begin of the whole answer, where they can be
// cut off: what is kept for a retry is the same in every release.
//
// Fields may depend on those before them: fields() reads `self.kind`, which is there by then.
//
// The writer chooses the lowest version that carries the value, so that older releases understand
// whatever does not use a new field. Decoded texts are views of the bytes that were given.
//
// A record has no tag, and grows at its end. A field that was appended after a release has a
// Rule::since, and the bytes end with the last such field that is not zero or empty. So a release
// reads the records of older ones, and writes the same bytes as they do until a command of its own
// format level sets the field: replicas of both releases have the same digest. Structs inside a
// record do not grow; the record itself names a new field of theirs at its end.
#pragma once

#include <algorithm>
#include <array>
#include <memory>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <variant>

#include "base/assert.h"
#include "base/codec.h"
#include "state/registry.h"
#include "verb/rules.h"
#include "verb/to_bytes.h"  // IWYU pragma: export

namespace quorate::verb {

class FromBytes {
 public:
  // `words`: of the refusals among the fields, as words_of() gives them.
  explicit FromBytes(Reader& reader, std::string_view words = {}, uint8_t version = 0)
      : reader_(reader), words_(words), version_(version) {}

  template <class T>
  [[gnu::always_inline]] void operator()(std::string_view, T& value, const Rule& rule = kAnyValue) {
    if (rule.since <= version_ && !rule.is_local) {
      decode_into(value);
    }
  }

  template <class T>
  [[gnu::always_inline]] void decode_into(T& value) {
    if constexpr (std::same_as<T, std::string_view> || std::same_as<T, std::string>) {
      value = reader_.bytes();
    } else if constexpr (std::same_as<T, bool>) {
      value = reader_.boolean();
    } else if constexpr (std::is_enum_v<T>) {
      take_enum(value);
    } else if constexpr (NumberValue<T>) {
      const uint64_t number = reader_.varint();
      value = static_cast<T>(value_within(number, static_cast<T>(-1)));
    } else if constexpr (std::signed_integral<T>) {
      const uint64_t bits = reader_.varint();
      value = static_cast<T>(bits >> 1 ^ ((bits & 1) != 0 ? ~uint64_t{0} : 0));
    } else if constexpr (kIsId<T>) {
      value = reader_.id<T>();
    } else if constexpr (std::same_as<T, Duration>) {
      value = Duration::micros(static_cast<int64_t>(value_within(reader_.varint(), kMicrosMax)));
    } else if constexpr (std::same_as<T, Stamp>) {
      value = reader_.stamp();
    } else if constexpr (kIsOptional<T>) {
      if (reader_.boolean()) {
        decode_into(value.emplace());
      }
    } else if constexpr (kIsList<T>) {
      take_list(value);
    } else if constexpr (kIsVariant<T>) {
      if constexpr (kIsAlternative<Status, T>) {
        if (Status status = decode_status(reader_); !status.ok()) {
          value = with_words(std::move(status));
          return;
        }
      }
      take_variant(value);
    } else {
      T::fields(value, *this);
    }
  }

  // The tag and the fields of one alternative.
  template <class Variant>
  void take_variant(Variant& variant) {
    const uint8_t tag = reader_.u8();
    const uint8_t before = std::exchange(version_, tag >> verb_tag::kPositionBits);
    take_alternative(variant, tag & verb_tag::kPositionMask,
                     std::make_index_sequence<std::variant_size_v<Variant>>());
    version_ = before;
  }

 private:
  static constexpr uint64_t kMicrosMax = INT64_MAX / 1'000;

  [[nodiscard]] Status with_words(Status refusal) {
    const std::string_view words = words_.bytes();
    return words.empty() ? std::move(refusal) : refusal.saying(std::string(words));
  }

  [[nodiscard]] uint64_t value_within(uint64_t value, uint64_t max) {
    return value > max ? reader_.fail() : value;
  }

  template <class T>
  void take_enum(T& value) {
    static_assert(!kNamesOf<T>.empty(), "an enumeration needs its names (kNamesOf)");
    const uint64_t number = value_within(reader_.u8(), kNamesOf<T>.size() - 1);
    value = static_cast<T>(kNamesOf<T>[number].empty() ? reader_.fail() : number);
  }

  // An item may take one byte and become a whole struct, so a list is not sized by its count.
  template <class T>
  void take_list(std::vector<T>& list) {
    for (uint64_t left = reader_.count(1); left > 0 && reader_.ok(); --left) {
      decode_into(list.emplace_back());
    }
  }

  template <class Variant, size_t... kAt>
  void take_alternative(Variant& variant, size_t position, std::index_sequence<kAt...>) {
    const bool is_known = ((position == kAt + kFirstTag<Variant> &&
                            (take_chosen(variant.template emplace<kAt>()), true)) ||
                           ...);
    if (!is_known) {
      reader_.fail();
    }
  }

  template <class T>
  void take_chosen(T& value) {
    if constexpr (std::same_as<T, Status>) {
      reader_.fail();  // a refusal opens an answer in a form of its own
    } else {
      version_ > verb_of<T>().version ? static_cast<void>(reader_.fail()) : T::fields(value, *this);
    }
  }

  Reader& reader_;
  Reader words_;
  uint8_t version_;
};

// The fields of a record, with those that were appended to it.
class RecordFromBytes {
 public:
  explicit RecordFromBytes(Reader& reader) : reader_(reader), from_(reader) {}

  template <class T>
  [[gnu::always_inline]] void operator()(std::string_view, T& value, const Rule& rule = kAnyValue) {
    if (rule.since == 0) {
      from_.decode_into(value);
    } else if (reader_.left() > 0) {
      from_.decode_into(value);
      ends_unset_ = value == T();
    }
  }

  // Each record has one form only.
  [[nodiscard]] bool done() const { return reader_.done() && !ends_unset_; }

 private:
  Reader& reader_;
  FromBytes from_;
  bool ends_unset_ = false;
};

// Appends a verb as an alternative of the service's commands or queries; returns its format level.
template <class Variant, class T>
uint8_t write_verb(const T& verb, std::string& out) {
  ToBytes to(out);
  if constexpr (std::same_as<Variant, T>) {
    std::visit([&to](const auto& chosen) { to.alternative<Variant>(chosen); }, verb);
  } else {
    to.alternative<Variant>(verb);
  }
  return to.level();
}

// The format level of a verb, by its tag: which version of which alternative it is.
template <class... V>
[[nodiscard]] uint8_t level_of_tag(uint8_t tag, std::type_identity<std::variant<V...>>) {
  constexpr std::array<std::array<uint8_t, 4>, sizeof...(V)> kLevels = {verb_of<V>().levels...};
  const size_t position = (tag & verb_tag::kPositionMask) - kFirstTag<std::variant<V...>>;
  ASSERT(position < kLevels.size());
  return kLevels[position][tag >> verb_tag::kPositionBits];
}

// Appends any value: a record, or a verb without its tag. read_value() reads it.
template <class T>
void write_value(const T& value, std::string& out) {
  if constexpr (FieldsValue<T>) {
    RecordToBytes to(value, out);
    T::fields(value, to);
  } else {
    ToBytes to(out);
    to("", value);
  }
}

// False if the bytes are not exactly one T.
template <class T>
[[nodiscard]] bool read_value(std::string_view bytes, T& value) {
  Reader reader(bytes);
  if constexpr (FieldsValue<T>) {
    RecordFromBytes from(reader);
    T::fields(value, from);
    return from.done();
  } else {
    FromBytes(reader).decode_into(value);
    return reader.done();
  }
}

template <class Record>
[[nodiscard]] std::string encoded(const Record& record) {
  std::string bytes;
  write_value(record, bytes);
  return bytes;
}

// REQUIRES: encoded() made the bytes.
template <class Record>
[[nodiscard]] Record parsed(std::string_view bytes) {
  Record record;
  const bool is_whole = read_value(bytes, record);
  ASSERT(is_whole);
  return record;
}

// A verb or record with its own copy of the texts that it views. The bytes of the copy have the
// fields of all versions.
template <class V>
class OwnedVerb {
 public:
  explicit OwnedVerb(const V& verb) : bytes_(std::make_unique<std::string>()) {
    ToBytes to(*bytes_, nullptr, kEveryVersion);
    to("", verb);
    Reader reader(*bytes_);
    FromBytes(reader, {}, kEveryVersion).decode_into(verb_);
    ASSERT(reader.done());
  }
  V& operator*() { return verb_; }
  V* operator->() { return &verb_; }
  const V& operator*() const { return verb_; }
  const V* operator->() const { return &verb_; }

 private:
  std::unique_ptr<std::string> bytes_;
  V verb_ = {};
};

// An alternative may be a refusal that says more than a Status: refusal() makes the Status that
// opens its bytes. Groups and clients then treat it like any other refusal.
template <class T>
[[nodiscard]] Status refusal_of(const T& chosen) {
  if constexpr (requires { chosen.refusal(); }) {
    return chosen.refusal();
  } else {
    return Status();
  }
}

inline void put_words_first(std::string_view words, size_t begin, std::string& out) {
  ASSERT(code_of(std::string_view(out).substr(begin)) == Code::kOk, "a refusal has its own words");
  std::string opening;
  encode_ok(words, opening);
  out.replace(begin, 1, opening);
}

// `answer` is a variant with Status, a refusal, among its alternatives.
template <class Answer>
void write_answer(const Answer& answer, std::string& out) {
  if (const Status* const refusal = std::get_if<Status>(&answer)) {
    ASSERT(!refusal->ok(), "success is one of the other kinds");
    encode_status(*refusal, out);
    return;
  }
  std::visit(
      [&out](const auto& chosen) {
        if constexpr (!std::same_as<std::decay_t<decltype(chosen)>, Status>) {
          const size_t begin = out.size();
          encode_status(refusal_of(chosen), out);
          std::string words;
          ToBytes to(out, &words);
          to.alternative<Answer>(chosen);
          if (!words.empty()) {
            put_words_first(words, begin, out);
          }
        }
      },
      answer);
}

// The answer, a refusal if that is what the bytes say, or kCorrupted if they are no answer.
template <class Answer>
[[nodiscard]] Answer read_answer(std::string_view bytes) {
  Reader reader(bytes);
  Status status = decode_status(reader);
  if (!status.ok() && (status.code() == Code::kCorrupted || reader.done())) {
    return status;
  }
  Answer answer;
  FromBytes(reader, words_of(bytes)).take_variant(answer);
  const auto code_of = [](const auto& chosen) { return refusal_of(chosen).code(); };
  if (!reader.done() || std::visit(code_of, answer) != status.code()) {
    return Status(Code::kCorrupted, "the bytes of an answer do not decode");
  }
  return answer;
}

}  // namespace quorate::verb
