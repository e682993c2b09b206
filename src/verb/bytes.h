// SPDX-License-Identifier: Apache-2.0
// Bytes: the binary encoding of requests ("verbs"), responses ("answers") and stored records. Each
// of these types lists its fields in a function fields() (rules.h).
//
//   text, list       length or count as a varint, then the bytes or items
//   number, id       varint; zigzag if signed: 0, -1, 1, -2 ... become 0, 1, 2, 3 ...
//   duration         microseconds, varint; a negative duration is written as zero
//   stamp            u64
//   flag, enum       u8
//   optional         flag, then the value if it is there
//   struct           its fields in order
//   variant          tag u8, then the fields of the alternative
//   tag              version of the verb (2 bits) | position in the variant (6 bits)
//   answer           status (registry.h), then the variant if the status is ok; an answer that
//                    is nested as a field has the same layout
//
// If a field of an answer holds an error, the error's message is stored at the start of the whole
// answer and not in the field. This makes the message easy to strip before the answer is stored for
// retries, so that the stored bytes do not depend on a release's wording.
//
// A field may depend on earlier ones: fields() may read `self.kind`, which is already decoded.
//
// The writer chooses the lowest version that can hold the value, so older releases understand every
// verb that uses no new field. Decoded strings are views of the input bytes.
//
// A stored record has no tag, and new fields may only be appended to it. A field that was added
// after the format freeze has a Rule::since, and the encoding ends after the last such field that
// is not zero or empty. So a newer release can read the records of older releases. Old and new
// releases also write identical bytes, until a command that requires the newer release sets the new
// field. This keeps the replicas' digests equal during a rolling upgrade. A struct nested in a
// record must not get new fields; declare them at the end of the record instead.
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

namespace quorate::verb {

namespace verb_tag {
inline constexpr unsigned kPositionBits = 6;
inline constexpr uint8_t kPositionMask = (1u << kPositionBits) - 1;
}  // namespace verb_tag
inline constexpr uint8_t kEveryVersion = UINT8_MAX;

// The decoder refuses a negative duration, and a replica halts at a command that it cannot decode.
[[nodiscard]] inline uint64_t encoded_micros(Duration duration) {
  return static_cast<uint64_t>(std::max<int64_t>(duration.micros(), 0));
}

// True if the decoder would read the value as T().
template <class T>
[[nodiscard]] bool is_encoded_as_default(const T& value) {
  if constexpr (std::same_as<T, Duration>) {
    return encoded_micros(value) == 0;
  } else {
    return value == T();
  }
}

// Finds the oldest encoding version that can hold a command or query, so that older releases can
// read it whenever possible. Newer fields do not count if they have their default values.
class MinVersionFinder {
 public:
  template <class T>
  void operator()(std::string_view, const T& value, const Rule& rule = kAnyValue) {
    if (rule.since > version && value != T()) {
      version = rule.since;
    }
    descend(value);
  }
  uint8_t version = 0;

 private:
  // Visits nested structs, lists and optionals. It does not enter a variant, because each
  // alternative is encoded with a version of its own.
  template <class T>
  void descend(const T& value) {
    if constexpr (StructWithFields<T>) {
      T::fields(value, *this);
    } else if constexpr (kIsList<T>) {
      for (const auto& item : value) {
        descend(item);
      }
    } else if constexpr (kIsOptional<T>) {
      if (value.has_value()) {
        descend(*value);
      }
    }
  }
};

template <class T>
[[nodiscard]] uint8_t version_of(const T& value) {
  if constexpr (verb_of<T>().version != 0) {
    MinVersionFinder finder;
    T::fields(value, finder);
    return finder.version;
  }
  return 0;
}

class FieldEncoder {
 public:
  // `messages` says where the message goes when a field holds an error. If `messages` is null, the
  // message is written to `out` as part of the field. If not, the message is appended to
  // `*messages`.
  explicit FieldEncoder(std::string& out, std::string* messages = nullptr, uint8_t version = 0)
      : writer_(out), messages_(messages), version_(version) {}

  template <class T>
  [[gnu::always_inline]] void operator()(std::string_view, const T& value,
                                         const Rule& rule = kAnyValue) {
    if (rule.since <= version_ && !rule.is_local) {
      put(value);
    }
  }

  // Writes the tag and the fields of one alternative of the variant.
  template <class Variant, class T>
  void put_alternative(const T& value) {
    static_assert(std::variant_size_v<Variant> <= verb_tag::kPositionMask);
    const uint8_t outer_version = std::exchange(version_, version_of(value));
    level_ = std::max(level_, verb_of<T>().levels[version_]);
    constexpr size_t kPosition = position_of<T, Variant>() + kFirstTag<Variant>;
    writer_.u8(static_cast<uint8_t>(version_ << verb_tag::kPositionBits | kPosition));
    T::fields(value, *this);
    version_ = outer_version;
  }

  // Returns the format level that a release must support to read everything that was written.
  [[nodiscard]] uint8_t level() const { return level_; }

 private:
  template <class T>
  [[gnu::always_inline]] void put(const T& value) {
    if constexpr (std::same_as<T, std::string_view> || std::same_as<T, std::string>) {
      writer_.bytes(value);
    } else if constexpr (std::same_as<T, bool>) {
      writer_.boolean(value);
    } else if constexpr (std::is_enum_v<T>) {
      writer_.u8(static_cast<uint8_t>(value));
    } else if constexpr (NumberValue<T>) {
      writer_.varint(value);
    } else if constexpr (std::signed_integral<T>) {
      const auto bits = static_cast<uint64_t>(value);
      writer_.varint(bits << 1 ^ (value < 0 ? ~uint64_t{0} : 0));
    } else if constexpr (kIsId<T>) {
      writer_.id(value);
    } else if constexpr (std::same_as<T, Duration>) {
      writer_.varint(encoded_micros(value));
    } else if constexpr (std::same_as<T, Stamp>) {
      writer_.stamp(value);
    } else if constexpr (kIsOptional<T>) {
      writer_.boolean(value.has_value());
      if (value.has_value()) {
        put(*value);
      }
    } else if constexpr (kIsList<T>) {
      writer_.varint(value.size());
      for (const auto& item : value) {
        put(item);
      }
    } else if constexpr (kIsVariant<T>) {
      std::visit([this](const auto& active) { this->put_active_alternative<T>(active); }, value);
    } else {
      T::fields(value, *this);
    }
  }

  template <class Variant, class T>
  void put_active_alternative(const T& active) {
    if constexpr (std::same_as<T, Status>) {
      ASSERT(!active.ok(), "a Status in a result must be an error");
      encode_status(messages_ != nullptr ? active.with_message({}) : active, writer_.out());
      if (messages_ != nullptr) {
        Writer(*messages_).bytes(active.message());
      }
    } else {
      if constexpr (kIsAlternative<Status, Variant>) {
        encode_status(Status(), writer_.out());
      }
      put_alternative<Variant>(active);
    }
  }

  Writer writer_;
  std::string* messages_;
  uint8_t version_;
  uint8_t level_ = 0;
};

// Writes the fields of a stored record. Fields that were added in later releases (Rule::since) are
// written only up to the last one that has a non-default value.
class RecordEncoder {
 public:
  template <class Record>
  RecordEncoder(const Record& record, std::string& out) : encoder_(out) {
    AppendedFieldCounter appended;
    Record::fields(record, appended);
    appended_fields_left_ = appended.needed_count;
  }

  template <class T>
  [[gnu::always_inline]] void operator()(std::string_view name, const T& value,
                                         const Rule& rule = kAnyValue) {
    if (rule.since == 0) {
      encoder_(name, value);
    } else if (appended_fields_left_ > 0) {
      encoder_(name, value);
      --appended_fields_left_;
    }
  }

 private:
  struct AppendedFieldCounter {
    template <class T>
    [[gnu::always_inline]] void operator()(std::string_view, const T& value,
                                           const Rule& rule = kAnyValue) {
      if (rule.since > 0) {
        ++count;
        if (!is_encoded_as_default(value)) {
          needed_count = count;
        }
      }
    }
    size_t count = 0;
    size_t needed_count = 0;
  };

  FieldEncoder encoder_;
  size_t appended_fields_left_ = 0;
};

class FieldDecoder {
 public:
  // If fields of a response hold errors, their messages are encoded at the start of the response,
  // where they are easy to strip. Pass those messages as `messages`; see error_messages_of().
  explicit FieldDecoder(Reader& reader, std::string_view messages = {}, uint8_t version = 0)
      : reader_(reader), messages_(messages), version_(version) {}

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
      read_enum_field(value);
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
      read_list(value);
    } else if constexpr (kIsVariant<T>) {
      if constexpr (kIsAlternative<Status, T>) {
        if (Status status = decode_status(reader_); !status.ok()) {
          value = with_error_message(std::move(status));
          return;
        }
      }
      read_variant(value);
    } else {
      T::fields(value, *this);
    }
  }

  // Reads a variant: the tag byte that selects the alternative, and then that alternative's fields.
  template <class Variant>
  void read_variant(Variant& variant) {
    const uint8_t tag = reader_.u8();
    const uint8_t outer_version = std::exchange(version_, tag >> verb_tag::kPositionBits);
    read_alternative(variant, tag & verb_tag::kPositionMask,
                     std::make_index_sequence<std::variant_size_v<Variant>>());
    version_ = outer_version;
  }

 private:
  static constexpr uint64_t kMicrosMax = INT64_MAX / 1'000;

  [[nodiscard]] Status with_error_message(Status refusal) {
    const std::string_view message = messages_.bytes();
    if (message.empty()) {
      return refusal;
    }
    return refusal.with_message(std::string(message));
  }

  [[nodiscard]] uint64_t value_within(uint64_t value, uint64_t max) {
    if (value > max) {
      return reader_.fail();
    }
    return value;
  }

  template <class T>
  void read_enum_field(T& value) {
    static_assert(!kNamesOf<T>.empty(), "an enumeration needs its names (kNamesOf)");
    const uint64_t number = value_within(reader_.u8(), kNamesOf<T>.size() - 1);
    value = static_cast<T>(kNamesOf<T>[number].empty() ? reader_.fail() : number);
  }

  // Reads a list without reserving memory for its declared length. One byte of input can decode to
  // a large struct, so a forged length could otherwise cause a huge allocation.
  template <class T>
  void read_list(std::vector<T>& list) {
    for (uint64_t left = reader_.count(1); left > 0 && reader_.ok(); --left) {
      decode_into(list.emplace_back());
    }
  }

  template <class Variant, size_t... kIndexes>
  void read_alternative(Variant& variant, size_t position, std::index_sequence<kIndexes...>) {
    const bool is_known =
        ((position == kIndexes + kFirstTag<Variant> &&
          (read_active_alternative(variant.template emplace<kIndexes>()), true)) ||
         ...);
    if (!is_known) {
      reader_.fail();
    }
  }

  template <class T>
  void read_active_alternative(T& value) {
    if constexpr (std::same_as<T, Status>) {
      reader_.fail();  // an error is encoded as a status, never with a tag
    } else {
      if (version_ > verb_of<T>().version) {
        reader_.fail();
      } else {
        T::fields(value, *this);
      }
    }
  }

  Reader& reader_;
  Reader messages_;
  uint8_t version_;
};

// Reads the fields of a stored record. A record may end before the fields that newer releases have
// added (Rule::since); those fields are then left unchanged.
class RecordDecoder {
 public:
  explicit RecordDecoder(Reader& reader) : reader_(reader), decoder_(reader) {}

  template <class T>
  [[gnu::always_inline]] void operator()(std::string_view, T& value, const Rule& rule = kAnyValue) {
    if (rule.since == 0) {
      decoder_.decode_into(value);
    } else if (reader_.remaining() > 0) {
      decoder_.decode_into(value);
      ends_with_default_ = value == T();
    }
  }

  // Returns true if all input was consumed and was the canonical encoding of a record. The writer
  // omits optional trailing fields (Rule::since) whose value is the default. So if the input ends
  // with such a default value (ends_with_default_), it is not canonical and is rejected.
  [[nodiscard]] bool done() const { return reader_.done() && !ends_with_default_; }

 private:
  Reader& reader_;
  FieldDecoder decoder_;
  bool ends_with_default_ = false;
};

// Appends the encoding of a command or query, and returns the format level (the cluster-wide data
// format version) needed to decode it. `Variant` is the std::variant of the service's commands or
// queries. `verb` may be that variant or one of its alternatives.
template <class Variant, class T>
uint8_t write_verb(const T& verb, std::string& out) {
  FieldEncoder encoder(out);
  if constexpr (std::same_as<Variant, T>) {
    std::visit([&encoder](const auto& active) { encoder.put_alternative<Variant>(active); }, verb);
  } else {
    encoder.put_alternative<Variant>(verb);
  }
  return encoder.level();
}

// Returns the format level (the cluster-wide data format version) needed to decode a command or
// query. `tag` is the request's first byte, which holds its type and its encoding version.
template <class... V>
[[nodiscard]] uint8_t level_of_tag(uint8_t tag, std::type_identity<std::variant<V...>>) {
  constexpr std::array<std::array<uint8_t, 4>, sizeof...(V)> kLevels = {verb_of<V>().levels...};
  const size_t position = (tag & verb_tag::kPositionMask) - kFirstTag<std::variant<V...>>;
  ASSERT(position < kLevels.size());
  return kLevels[position][tag >> verb_tag::kPositionBits];
}

// Appends the encoding of a value, such as a record. Unlike write_verb(), it writes no byte that
// identifies a struct's type. read_value() reverses this function.
template <class T>
void write_value(const T& value, std::string& out) {
  if constexpr (StructWithFields<T>) {
    RecordEncoder encoder(value, out);
    T::fields(value, encoder);
  } else {
    FieldEncoder encoder(out);
    encoder("", value);
  }
}

// Decodes a T. Returns false if the bytes are malformed, or if any are left over.
template <class T>
[[nodiscard]] bool read_value(std::string_view bytes, T& value) {
  Reader reader(bytes);
  if constexpr (StructWithFields<T>) {
    RecordDecoder decoder(reader);
    T::fields(value, decoder);
    return decoder.done();
  } else {
    FieldDecoder(reader).decode_into(value);
    return reader.done();
  }
}

template <class Record>
[[nodiscard]] std::string encode_record(const Record& record) {
  std::string bytes;
  write_value(record, bytes);
  return bytes;
}

// Decodes a record. REQUIRES: the bytes were produced by encode_record(); anything else aborts.
template <class Record>
[[nodiscard]] Record decode_record(std::string_view bytes) {
  Record record;
  const bool is_complete = read_value(bytes, record);
  ASSERT(is_complete);
  return record;
}

// A deep copy of a request struct (verb) or record, whose string views stay valid after the
// original is gone. The copy is made by encoding all fields, whatever their version, into an owned
// buffer and decoding them again.
template <class V>
class OwnedVerb {
 public:
  explicit OwnedVerb(const V& verb) : bytes_(std::make_unique<std::string>()) {
    FieldEncoder encoder(*bytes_, nullptr, kEveryVersion);
    encoder("", verb);
    Reader reader(*bytes_);
    FieldDecoder(reader, {}, kEveryVersion).decode_into(verb_);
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

// Some response structs describe a failure in detail. Such a struct has a method client_error(),
// which returns the failure as a plain Status. This function returns that Status, or success for
// any other struct. The Status is encoded first, so groups and clients see an ordinary failure.
template <class T>
[[nodiscard]] Status refusal_of(const T& active) {
  if constexpr (requires { active.client_error(); }) {
    return active.client_error();
  } else {
    return Status();
  }
}

// A successful response may contain errors in its fields, and their messages (`messages`) are
// stored at its start; see encode_ok(). This inserts them into the response at offset `begin` of
// `out`.
inline void prepend_error_messages(std::string_view messages, size_t begin, std::string& out) {
  ASSERT(code_of(std::string_view(out).substr(begin)) == Code::kOk,
         "only a successful result may contain nested errors");
  std::string prefix;
  encode_ok(messages, prefix);
  out.replace(begin, 1, prefix);
}

// Appends the encoding of a result. `Answer` is a variant of a service's result types and, for
// errors, Status.
template <class Answer>
void write_answer(const Answer& answer, std::string& out) {
  if (const Status* const refusal = std::get_if<Status>(&answer)) {
    ASSERT(!refusal->ok(), "a Status in a result must be an error");
    encode_status(*refusal, out);
    return;
  }
  std::visit(
      [&out](const auto& active) {
        if constexpr (!std::same_as<std::decay_t<decltype(active)>, Status>) {
          const size_t begin = out.size();
          encode_status(refusal_of(active), out);
          std::string messages;
          FieldEncoder encoder(out, &messages);
          encoder.put_alternative<Answer>(active);
          if (!messages.empty()) {
            prepend_error_messages(messages, begin, out);
          }
        }
      },
      answer);
}

// Decodes an answer, which may itself be an error. Returns kCorrupted if the bytes are invalid.
template <class Answer>
[[nodiscard]] Answer read_answer(std::string_view bytes) {
  Reader reader(bytes);
  Status status = decode_status(reader);
  if (!status.ok() && (status.code() == Code::kCorrupted || reader.done())) {
    return status;
  }
  Answer answer;
  FieldDecoder(reader, error_messages_of(bytes)).read_variant(answer);
  const auto code_of = [](const auto& active) { return refusal_of(active).code(); };
  if (!reader.done() || std::visit(code_of, answer) != status.code()) {
    return Status(Code::kCorrupted, "cannot decode the response");
  }
  return answer;
}

}  // namespace quorate::verb
