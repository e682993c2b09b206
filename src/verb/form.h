// SPDX-License-Identifier: Apache-2.0
// Form: the interface between verbs (the services' commands and queries) and protocols. A protocol
// implements FieldSource and FieldSink once for all services, and a service only declares its
// fields, so neither depends on the other.
//
//   request  --> FieldSource --> RequestFieldReader --> the fields of a verb
//   response <-- FieldSink   <-- AnyAnswerRef       <-- the fields of an answer
//
// The implementations are JSON and query strings (http), the arguments and replies of Redis
// commands (resp/protocol), and the schema recorder (schema.h), a source that only notes which
// fields are requested from it.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/function.h"
#include "base/status.h"
#include "verb/check.h"
#include "verb/field_table.h"
#include "verb/rules.h"

namespace quorate::verb {

// Describes the field that is being read from a request or written to a response.
struct Field {
  std::string_view name;  // empty for an item of a list
  const Rule& rule = kAnyValue;
  bool is_required = false;
  bool is_optional = false;  // a std::optional: if it is omitted, a setting stays unchanged
  std::span<const std::string_view> choices = {};
};

// FieldSource: a request, from which the fields of a verb are read. The strings that it returns are
// valid as long as the source exists.
class FieldSource {
 public:
  using PairVisitor = UniqueFunction<void(std::string_view name, std::string_view value)>;

  virtual ~FieldSource() = default;
  // These read one field. They return nothing if the field is missing or invalid; if it is invalid,
  // they also record the error with record_error().
  virtual std::optional<std::string_view> text(const Field& field) = 0;
  virtual std::optional<uint64_t> number(const Field& field) = 0;
  virtual std::optional<Duration> duration(const Field& field) = 0;
  virtual std::optional<bool> flag(const Field& field) = 0;
  // Reads a list: calls `visit_item` once per item, with a FieldSource for that item. From that
  // source, read the fields of a struct by name, and any other value as a single field with an
  // empty name.
  virtual void list(const Field& field, UniqueFunction<void(FieldSource&)> visit_item) = 0;
  virtual void pairs(const Field& field, PairVisitor visit_pair) = 0;
  // Call this after reading all fields. Returns the first error, if any. An unknown field, that is,
  // one that the client sent but that was never read, is an error too.
  [[nodiscard]] virtual Status finish() = 0;

  // Records an error for finish(). Only the first one is kept.
  void record_error(Status status) {
    if (first_error_.ok()) {
      first_error_ = std::move(status);
    }
  }

 protected:
  [[nodiscard]] const Status& first_error() const { return first_error_; }

 private:
  Status first_error_;
};

// FieldSink: encodes the fields of a result as a response in one protocol, such as JSON or RESP.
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
  // Begins a list of name-value pairs. The caller then calls text() once for each pair.
  virtual void begin_pairs(const Field& field, size_t size) = 0;
  virtual void end_pairs() = 0;
  // Only the key-value API's JSON responses contain signed numbers and nulls, so other sinks need
  // not implement these.
  virtual void signed_number(const Field&, int64_t) {
    ASSERT(false, "this sink does not support signed numbers");
  }
  virtual void null(const Field&) { ASSERT(false, "this sink does not support null"); }
  // Returns true if fields with Rule::omit_default should be left out when they have their default
  // value.
  [[nodiscard]] virtual bool omits_defaults() const { return true; }
  // If this is true, an empty list is written with one default item, to document its fields.
  [[nodiscard]] virtual bool is_example() const { return false; }
};

// Ignores all fields. It is the base of sinks that need only a few fields of an answer.
class NullFieldSink : public FieldSink {
 public:
  void text(const Field&, std::string_view) override {}
  void number(const Field&, uint64_t) override {}
  void duration(const Field&, Duration) override {}
  void stamp(const Field&, Stamp) override {}
  void flag(const Field&, bool) override {}
  void begin_list(const Field&, size_t) override {}
  void end_list() override {}
  void begin_object(const Field&) override {}
  void end_object() override {}
  void begin_pairs(const Field&, size_t) override {}
  void end_pairs() override {}
  [[nodiscard]] bool omits_defaults() const override { return false; }
};

// Fills the fields of a request struct from client input, such as a JSON body. It
// reports errors to the source, so call FieldSource::finish() afterwards. REQUIRES: the struct's
// list fields are empty.
class RequestFieldReader final : public MutableVisitor {
 public:
  explicit RequestFieldReader(FieldSource& source) : source_(source) {}

  void visit(std::string_view name, MutableValueRef value, const Rule& rule) override;

 private:
  void read_text(const Field& field, MutableValueRef value, const MutableTypeInfo& type);
  void read_number(const Field& field, MutableValueRef value);
  void read_list(const Field& field, MutableValueRef value, const MutableTypeInfo& type);
  [[nodiscard]] std::optional<size_t> parse_choice(const Field& field, std::string_view word);

  FieldSource& source_;
};

// A reference to an answer of any type. The answer must outlive it.
class AnyAnswerRef {
 public:
  template <class Answer>
  explicit AnyAnswerRef(const Answer& answer) : answer_(&answer) {
    if constexpr (requires { answer.client_form(); }) {
      fields_ = visit_client_form<Answer>;
    } else {
      fields_ = visit_const_fields<Answer>;
    }
  }

  // Writes the fields, without an enclosing object.
  void print(FieldSink& sink) const;

 private:
  template <class Answer>
  static void visit_client_form(const void* answer, ConstVisitor& visitor) {
    const auto client_form = static_cast<const Answer*>(answer)->client_form();
    decltype(client_form)::fields(client_form, visitor);
  }

  const void* answer_;
  void (*fields_)(const void* answer, ConstVisitor& visitor);
};

}  // namespace quorate::verb
