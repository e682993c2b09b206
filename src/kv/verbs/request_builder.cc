// SPDX-License-Identifier: Apache-2.0
#include "kv/verbs/request_builder.h"

#include <algorithm>

namespace quorate::kv {
namespace {

constexpr Rule kTtl = {.text = "The TTL: 1500ms, 30s, 10m, 2h, 7d, or a number of seconds.",
                       .example = R"("30m")"};
constexpr Rule kIfPresent = {.text = "Only if the key exists."};
constexpr Rule kIfVersion = {.text = "Only if the key has this version. A new key has version 1."};
constexpr Rule kIfModified = {.text = "Only if the key was last modified at this revision."};
constexpr Rule kIfValue = {.text = "Only if the key has this value."};
constexpr Rule kRangePrefix = {.text = "Only keys with this prefix.", .example = R"("user:")"};
constexpr Rule kRangeStart = {.text = "The start of the range (inclusive)."};
constexpr Rule kRangeEnd = {.text = "The end of the range (exclusive)."};
constexpr Rule kAllKeys = {.text = "Delete every key."};

}  // namespace

bool is_bytes_field(std::string_view field) {
  return field == "key" || field == "value" || field == "if_value" || field == "prefix" ||
         field == "start" || field == "end" || field == "resume" || field == "lock";
}

bool is_scalar_field(std::string_view field) {
  return field == "equals" || field == "from" || field == "above" || field == "to" ||
         field == "below";
}

bool is_signed_field(std::string_view field) { return field == "by"; }

// ---- plain fields -------------------------------------------------------------------------------

void RequestBuilder::read_field(Field field, std::string_view& text) {
  // Fields with a minimum length are required. So are the value to store (even an empty one) and
  // the field to index.
  field.is_required =
      field.rule.min > 0 || &field.rule == &kNewValue || &field.rule == &CreateIndex::kField;
  if (!field.rule.internal) {
    text = source_.text(field).value_or(text);
  }
}

void RequestBuilder::read_field(Field field, uint64_t& number) {
  field.is_required = &field.rule == &SetRange::kOffset;
  if (field.rule.default_value != 0) {
    number = field.rule.default_value;
  }
  if (!field.rule.internal) {
    number = source_.number(field).value_or(number);
  }
}

void RequestBuilder::read_field(const Field& field, int64_t& number) {
  number = static_cast<int64_t>(source_.number(field).value_or(static_cast<uint64_t>(number)));
}

void RequestBuilder::read_field(const Field& field, bool& flag) {
  if (field.rule.internal) {
    return;
  }
  if (&field.rule == &kUnlessKeysOnly) {
    flag = !source_.flag({"keys_only", field.rule}).value_or(!flag);
  } else {
    flag = source_.flag(field).value_or(flag);
  }
}

void RequestBuilder::read_field(const Field& field, Duration& duration) {
  duration = source_.duration(field).value_or(duration);
}

void RequestBuilder::read_field(const Field& field, Touch::TtlCondition& when) {
  const auto& names = kNamesOf<Touch::TtlCondition>;
  const std::string_view word = source_.text(field).value_or("always");
  for (size_t at = 0; at < names.size(); ++at) {
    if (word == names[at]) {
      when = static_cast<Touch::TtlCondition>(at);
      return;
    }
  }
  refuse_if(true, "'when' must be always, nx, xx, gt or lt");
}

void RequestBuilder::read_field(Field field, std::vector<std::string_view>& keys) {
  field.is_required = true;
  source_.list(field, [&keys](FieldSource& item) {
    keys.push_back(item.text({"", kKeyName}).value_or(""));
  });
}

void RequestBuilder::read_field(Field field, std::vector<PutMany::Item>& items) {
  field.is_required = true;
  source_.list(field, [this, &items](FieldSource& item) {
    items.push_back(RequestBuilder(item, keyspace_, arena_).read<PutMany::Item>());
  });
}

// ---- parts that have another form for clients ---------------------------------------------------

void RequestBuilder::read_field(const Field& field, Expiration& expiration) {
  const std::optional<Duration> ttl = source_.duration({"ttl", kTtl});
  if (ttl) {
    expiration = Expiration::with_ttl(*ttl);
  }
  if (&field.rule == &kTtlOrKeep) {
    if (source_.flag({"keep_ttl", field.rule}).value_or(false)) {
      refuse_if(ttl.has_value(), "give either 'ttl' or 'keep_ttl', not both");
      expiration = Expiration::keep_ttl();
    }
  } else if (&field.rule == &kTtlOrPersist) {
    const bool persists = source_.flag({"persist", field.rule}).value_or(false);
    refuse_if(ttl.has_value() == persists, "give either 'ttl' or 'persist'");
  } else if (&field.rule == &kTtlOrTime) {
    if (const std::optional<uint64_t> end = source_.number({"expires_at_ms", field.rule})) {
      const bool is_valid_time = *end > 0 && *end <= Expiration::kUntilMicrosMax / 1'000;
      refuse_if(ttl.has_value() || !is_valid_time,
                "'expires_at_ms' must be a time from 1970 to 9999, and cannot be used with 'ttl'");
      expiration =
          Expiration::until(Stamp::from_millis(is_valid_time ? static_cast<int64_t>(*end) : 0));
    }
  }
}

void RequestBuilder::read_field(const Field& field, WriteCondition& condition) {
  using Kind = WriteCondition::Kind;
  const auto set = [&](const WriteCondition& given) {
    refuse_if(condition.kind != Kind::kNone, "give one condition only");
    condition = given;
  };
  if (&field.rule == &kIfAbsent && source_.flag({"if_absent", field.rule}).value_or(false)) {
    set({Kind::kAbsent});
  }
  if (source_.flag({"if_present", kIfPresent}).value_or(false)) {
    set({Kind::kPresent});
  }
  if (const auto version = source_.number({"if_version", kIfVersion})) {
    set({Kind::kVersion, *version});
  }
  if (const auto modified = source_.number({"if_modified", kIfModified})) {
    set({Kind::kModRevision, *modified});
  }
  if (const auto value = source_.text({"if_value", kIfValue})) {
    set({.kind = Kind::kValue, .value = *value});
  }
}

void RequestBuilder::read_field(const Field&, Range& range) {
  const auto prefix = source_.text({"prefix", kRangePrefix});
  const auto start = source_.text({"start", kRangeStart});
  const auto end = source_.text({"end", kRangeEnd});
  refuse_if(prefix && (start || end), "give 'prefix', or 'start' and 'end', not both");
  has_empty_end_ = end == "";
  if (prefix) {
    range = Range{*prefix, arena_.emplace_front(prefix_end(*prefix))};
  } else {
    range = Range{start.value_or(""), end.value_or("")};
  }
}

// Deleting every key requires the flag `all`, so that a forgotten or empty prefix cannot do it.
void RequestBuilder::read_extra_fields(DeleteRange& command) {
  const bool all = source_.flag({"all", kAllKeys}).value_or(false);
  refuse_if((command.range == Range()) != all,
            "give either a range ('prefix', 'start', 'end') or 'all' to delete every key");
  refuse_if(has_empty_end_, "'end' must not be empty; leave it out to delete up to the last key");
}

void RequestBuilder::read_extra_fields(Scan& query) {
  const std::string_view resume = source_.text({"resume"}).value_or("");
  if (!resume.empty()) {
    query.range = remaining_range(query.range, resume, query.backwards, arena_.emplace_front());
  }
}

void RequestBuilder::read_extra_fields(Find& query) {
  IndexValueRange values;
  RequestFieldReader input(source_);
  IndexValueRange::fields(values, input);
  const Result<IndexScanRange> bounds = bounds_of(values);
  source_.record_error(bounds.status());
  if (bounds.ok()) {
    query.begin = arena_.emplace_front(bounds->begin);
    query.end = arena_.emplace_front(bounds->end);
  }
}

void RequestBuilder::refuse_if(bool is_invalid, const char* text) {
  if (is_invalid) {
    source_.record_error(Status(Code::kInvalidArgument, text));
  }
}

}  // namespace quorate::kv
