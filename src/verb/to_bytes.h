// SPDX-License-Identifier: Apache-2.0
// ToBytes: the writing half of bytes.h, which describes the format.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>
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

// The lowest version of a verb that has room for all fields that are set.
class VersionOf {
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
  // The alternatives of a variant have versions of their own.
  template <class T>
  void descend(const T& value) {
    if constexpr (FieldsValue<T>) {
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
    VersionOf finder;
    T::fields(value, finder);
    return finder.version;
  }
  return 0;
}

class ToBytes {
 public:
  // `words`: here go those of the refusals among the fields; null: they stay with them.
  explicit ToBytes(std::string& out, std::string* words = nullptr, uint8_t version = 0)
      : writer_(out), words_(words), version_(version) {}

  template <class T>
  [[gnu::always_inline]] void operator()(std::string_view, const T& value,
                                         const Rule& rule = kAnyValue) {
    if (rule.since <= version_ && !rule.is_local) {
      put(value);
    }
  }

  // The tag of a verb and its fields, as one alternative of the variant.
  template <class Variant, class T>
  void alternative(const T& value) {
    static_assert(std::variant_size_v<Variant> <= verb_tag::kPositionMask);
    const uint8_t before = std::exchange(version_, version_of(value));
    level_ = std::max(level_, verb_of<T>().levels[version_]);
    constexpr size_t kPosition = position_of<T, Variant>() + kFirstTag<Variant>;
    writer_.u8(static_cast<uint8_t>(version_ << verb_tag::kPositionBits | kPosition));
    T::fields(value, *this);
    version_ = before;
  }

  // The format level that a release must know to read all that was written.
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
      writer_.varint(static_cast<uint64_t>(value.micros()));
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
      std::visit([this](const auto& chosen) { put_chosen<T>(chosen); }, value);
    } else {
      T::fields(value, *this);
    }
  }

  template <class Variant, class T>
  void put_chosen(const T& chosen) {
    if constexpr (std::same_as<T, Status>) {
      ASSERT(!chosen.ok(), "success is one of the other kinds");
      encode_status(words_ != nullptr ? chosen.saying({}) : chosen, writer_.out());
      if (words_ != nullptr) {
        Writer(*words_).bytes(chosen.message());
      }
    } else {
      if constexpr (kIsAlternative<Status, Variant>) {
        encode_status(Status(), writer_.out());
      }
      alternative<Variant>(chosen);
    }
  }

  Writer writer_;
  std::string* words_;
  uint8_t version_;
  uint8_t level_ = 0;
};

// The fields of a record, with those that were appended to it, up to the last one that is set.
class RecordToBytes {
 public:
  template <class Record>
  RecordToBytes(const Record& record, std::string& out) : to_(out) {
    Appended appended;
    Record::fields(record, appended);
    left_ = appended.used;
  }

  template <class T>
  [[gnu::always_inline]] void operator()(std::string_view name, const T& value,
                                         const Rule& rule = kAnyValue) {
    if (rule.since == 0) {
      to_(name, value);
    } else if (left_ > 0) {
      to_(name, value);
      --left_;
    }
  }

 private:
  struct Appended {
    template <class T>
    [[gnu::always_inline]] void operator()(std::string_view, const T& value,
                                           const Rule& rule = kAnyValue) {
      if (rule.since > 0) {
        ++count;
        used = value == T() ? used : count;
      }
    }
    size_t count = 0;
    size_t used = 0;
  };

  ToBytes to_;
  size_t left_ = 0;
};

}  // namespace quorate::verb
