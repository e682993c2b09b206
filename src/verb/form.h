// SPDX-License-Identifier: Apache-2.0
// Form: where verbs and protocols meet. A service compiles each verb once against the two
// interfaces below, and a protocol implements them once for all services, so that neither knows the
// other.
//
//   request  --> FieldSource --> FieldInput  --> the fields of a verb
//   response <-- FieldSink   <-- FieldOutput <-- the fields of an answer
//
// Implementations: JSON and query strings (http), words of Redis clients
// (resp/protocol), and the schema, which is a source that records what it is asked for.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/function.h"
#include "base/status.h"
#include "verb/check.h"
#include "verb/rules.h"

namespace quorate::verb {

struct Field {
  std::string_view name;  // empty: an item of a list
  const Rule& rule = kAnyValue;
  bool is_required = false;
  bool is_optional = false;  // without it something stays as it is
  std::span<const std::string_view> choices = {};
};

// FieldSource: a request, from which the fields of a verb are read. The texts that it returns are
// valid as long as it is.
class FieldSource {
 public:
  using Pairs = UniqueFunction<void(std::string_view name, std::string_view value)>;

  virtual ~FieldSource() = default;
  // Nothing: the field was not given, or note() was called with what is wrong with it.
  virtual std::optional<std::string_view> text(const Field& field) = 0;
  virtual std::optional<uint64_t> number(const Field& field) = 0;
  virtual std::optional<Duration> duration(const Field& field) = 0;
  virtual std::optional<bool> flag(const Field& field) = 0;
  // Calls each(item) for every item. The fields of an item that is a struct are asked by their
  // names, any other item by a field without a name.
  virtual void list(const Field& field, UniqueFunction<void(FieldSource&)> each) = 0;
  virtual void pairs(const Field& field, Pairs each) = 0;
  // The first thing that was wrong, or a field that was given and never read.
  [[nodiscard]] virtual Status finish() = 0;

  void note(Status status) {
    if (wrong_.ok()) {
      wrong_ = std::move(status);
    }
  }

 protected:
  [[nodiscard]] const Status& noted() const { return wrong_; }

 private:
  Status wrong_;
};

// FieldSink: a response, to which the fields of an answer are written.
class FieldSink {
 public:
  virtual ~FieldSink() = default;
  virtual void text(const Field& field, std::string_view value) = 0;
  virtual void number(const Field& field, uint64_t value) = 0;
  virtual void duration(const Field& field, Duration value) = 0;
  virtual void stamp(const Field& field, Stamp value) = 0;
  virtual void flag(const Field& field, bool value) = 0;
  virtual void begin_list(const Field& field, size_t size) = 0;
  virtual void end_list() = 0;
  virtual void begin_object(const Field& field) = 0;
  virtual void end_object() = 0;
  // A text follows for each pair.
  virtual void begin_pairs(const Field& field, size_t size) = 0;
  virtual void end_pairs() = 0;
  // Only the responses of keys have these two, and only JSON shows those.
  virtual void signed_number(const Field&, int64_t) { ASSERT(false, "this sink has no sign"); }
  virtual void null(const Field&) { ASSERT(false, "this sink has no null"); }
  // Rule::omit_default leaves fields out.
  [[nodiscard]] virtual bool omits() const { return true; }
  // A list without items shows what an item would look like.
  [[nodiscard]] virtual bool is_example() const { return false; }
};

// The visitor that fills a verb from a source.
class FieldInput {
 public:
  explicit FieldInput(FieldSource& source) : source_(source) {}

  template <class T>
  void operator()(std::string_view name, T& value, const Rule& rule = kAnyValue) {
    if constexpr (requires { T::fields(value, *this); } && !WordValue<T>) {
      static_assert(!kIsList<T>);
      T::fields(value, *this);
    } else if (!rule.internal) {
      if constexpr (std::same_as<T, Duration>) {
        value = rule.preset == 0 ? value : Duration::millis(static_cast<int64_t>(rule.preset));
      }
      (void)read_field({.name = name, .rule = rule, .is_required = !Fits::fits(value, rule)},
                       value);
    }
  }

 private:
  // False if it was not given.
  template <class T>
  bool read_field(Field field, T& value) {
    if constexpr (kIsOptional<T>) {
      field.is_optional = true;
      typename T::value_type inner = {};
      if (read_field(field, inner)) {
        value = inner;
        return true;
      }
      return false;
    } else if constexpr (std::same_as<T, std::string_view>) {
      return store(source_.text(field), value);
    } else if constexpr (std::same_as<T, bool>) {
      return store(source_.flag(field), value);
    } else if constexpr (std::same_as<T, Duration>) {
      return store(source_.duration(field), value);
    } else if constexpr (NumberValue<T> || kIsId<T>) {
      return take_number(field, value);
    } else if constexpr (std::is_enum_v<T>) {
      return take_enum(field, value);
    } else if constexpr (WordValue<T>) {
      return take_word(field, value);
    } else {
      static_assert(kIsList<T>, "a verb has no such fields");
      return take_list(field, value);
    }
  }

  template <class Given, class T>
  static bool store(const std::optional<Given>& given, T& value) {
    value = given.has_value() ? *given : value;
    return given.has_value();
  }

  template <class T>
  bool take_number(const Field& field, T& value) {
    const std::optional<uint64_t> number = source_.number(field);
    if (!number.has_value()) {
      return false;
    }
    if constexpr (kIsId<T>) {
      value = T(static_cast<typename T::rep>(*number));
    } else {
      value = static_cast<T>(*number);
    }
    check_number(field, *number, size_of(value));
    return true;
  }

  template <class T>
  bool take_enum(Field field, T& value) {
    field.choices = kNamesOf<T>;
    const std::optional<std::string_view> text = source_.text(field);
    if (!text.has_value()) {
      return false;
    }
    if (const std::optional<size_t> at = choose(field, *text)) {
      value = static_cast<T>(*at);
    }
    return true;
  }

  template <class T>
  bool take_word(const Field& field, T& value) {
    const std::optional<std::string_view> text = source_.text(field);
    if (text.has_value()) {
      const Result<T> parsed = T::parse(*text);
      if (parsed.ok()) {
        value = *parsed;
      } else {
        source_.note(parsed.status());
      }
    }
    return text.has_value();
  }

  template <class T>
  bool take_list(const Field& field, std::vector<T>& list) {
    if constexpr (PairValue<T>) {
      source_.pairs(field, [&list](std::string_view name, std::string_view value) {
        list.push_back({name, value});
      });
    } else {
      source_.list(field, [&list, &field](FieldSource& item) {
        FieldInput input(item);
        T& value = list.emplace_back();
        if constexpr (requires { typename T::Input; }) {
          typename T::Input given;
          T::Input::fields(given, input);
          value = given.value();
        } else if constexpr (requires { T::fields(value, input); } && !WordValue<T>) {
          T::fields(value, input);
        } else {
          input("", value, field.rule.each == nullptr ? kAnyValue : *field.rule.each);
        }
      });
    }
    return !list.empty();
  }

  // Both note at the source what is wrong. `stored` is the number as the type of the field holds
  // it.
  void check_number(const Field& field, uint64_t given, uint64_t stored);
  [[nodiscard]] std::optional<size_t> choose(const Field& field, std::string_view word);

  FieldSource& source_;
};

// The visitor that shows an answer.
class FieldOutput {
 public:
  explicit FieldOutput(FieldSink& sink) : sink_(sink) {}

  template <class T>
  void operator()(std::string_view name, const T& value, const Rule& rule = kAnyValue) {
    if constexpr (requires { T::fields(value, *this); } && !WordValue<T>) {
      if (name.empty()) {
        return T::fields(value, *this);
      }
    }
    if (!rule.internal && !(rule.omit_default && sink_.omits() && value == T())) {
      put({.name = name, .rule = rule}, value);
    }
  }

 private:
  template <class T>
  void put(const Field& field, const T& value) {
    if constexpr (kIsOptional<T>) {
      if (value.has_value()) {
        put(field, *value);
      }
    } else if constexpr (std::same_as<T, std::string_view>) {
      sink_.text(field, value);
    } else if constexpr (std::same_as<T, bool>) {
      sink_.flag(field, value);
    } else if constexpr (std::same_as<T, Duration>) {
      sink_.duration(field, value);
    } else if constexpr (std::same_as<T, Stamp>) {
      sink_.stamp(field, value);
    } else if constexpr (std::same_as<T, int64_t>) {
      sink_.signed_number(field, value);
    } else if constexpr (NumberValue<T> || kIsId<T>) {
      sink_.number(field, size_of(value));
    } else if constexpr (std::is_enum_v<T>) {
      sink_.text(field, kNamesOf<T>[static_cast<size_t>(value)]);
    } else if constexpr (WordValue<T>) {
      sink_.text(field, text_of(value));
    } else if constexpr (kIsList<T>) {
      put_list(field, value);
    } else {
      if constexpr (requires { value.is_null; }) {
        if (value.is_null) {
          return sink_.null(field);
        }
      }
      sink_.begin_object(field);
      T::fields(value, *this);
      sink_.end_object();
    }
  }

  template <class List>
  void put_list(const Field& field, const List& list) {
    using Item = std::remove_cv_t<typename List::value_type>;
    if constexpr (PairValue<Item>) {
      sink_.begin_pairs(field, list.size());
      for (const auto& pair : list) {
        sink_.text({.name = pair.name}, pair.value);
      }
      sink_.end_pairs();
    } else {
      const bool shows_item = list.empty() && sink_.is_example();
      const Field item{.name = "",
                       .rule = field.rule.each == nullptr ? kAnyValue : *field.rule.each};
      sink_.begin_list(field, shows_item ? 1 : list.size());
      for (const auto& each : list) {
        put(item, each);
      }
      if (shows_item) {
        put(item, Item());
      }
      sink_.end_list();
    }
  }

  FieldSink& sink_;
};

// An answer of any type, for as long as the answer itself.
class Printable {
 public:
  template <class Answer>
  explicit Printable(const Answer& answer)
      : answer_(&answer), print_([](const void* that, FieldSink& sink) {
          const Answer& shown = *static_cast<const Answer*>(that);
          FieldOutput output(sink);
          if constexpr (requires { shown.shown(); }) {
            const auto form = shown.shown();
            std::decay_t<decltype(form)>::fields(form, output);
          } else {
            Answer::fields(shown, output);
          }
        }) {}

  // The fields, without an object around them.
  void print(FieldSink& sink) const { print_(answer_, sink); }

 private:
  const void* answer_;
  void (*print_)(const void* answer, FieldSink& sink);
};

}  // namespace quorate::verb
