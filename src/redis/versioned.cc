// SPDX-License-Identifier: Apache-2.0
#include "redis/versioned.h"

#include <algorithm>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "redis/call.h"
#include "state/decimal.h"

namespace quorate::redis {
namespace {

struct TtlOption {
  std::string_view word;
  RequestedTtl::Kind kind;
  int64_t unit_millis;
};
constexpr TtlOption kTtlOptions[] = {{"ex", RequestedTtl::Kind::kRelative, 1'000},
                                     {"px", RequestedTtl::Kind::kRelative, 1},
                                     {"exat", RequestedTtl::Kind::kAbsolute, 1'000},
                                     {"pxat", RequestedTtl::Kind::kAbsolute, 1}};

// Parses the options of a KV.* command. If they have both an invalid number and a syntax error, the
// syntax error is reported, even if it comes later. SET does the same.
class KvOptionParser {
 public:
  KvOptionParser(Arguments arguments, uint32_t accepted_options, KvCommandOptions& options)
      : arguments_(arguments), accepted_options_(accepted_options), options_(options) {}

  std::string parse(size_t at) {
    while (at < arguments_.size()) {
      if (parse_flag(arguments_[at])) {
        at += 1;
      } else if (at + 1 < arguments_.size() && parse_pair(arguments_[at], arguments_[at + 1])) {
        at += 2;
      } else {
        return kSyntaxError;
      }
    }
    return number_error_;
  }

 private:
  // A command takes at most one TTL and one condition.
  [[nodiscard]] bool accepts_ttl() const {
    return (accepted_options_ & KvCommandOptions::kTtl) != 0 &&
           options_.ttl.kind == RequestedTtl::Kind::kNone;
  }
  [[nodiscard]] bool accepts_condition(uint32_t option) const {
    return (accepted_options_ & option) != 0 &&
           options_.condition.kind == WriteCondition::Kind::kNone;
  }

  bool parse_flag(std::string_view word) {
    if (equals_ignore_case(word, "nx") && accepts_condition(KvCommandOptions::kIfAbsent)) {
      options_.condition = {WriteCondition::Kind::kAbsent};
    } else if (equals_ignore_case(word, "xx") && accepts_condition(KvCommandOptions::kIfMatches)) {
      options_.condition = {WriteCondition::Kind::kPresent};
    } else if (equals_ignore_case(word, "keepttl") && accepts_ttl()) {
      options_.ttl = {RequestedTtl::Kind::kKeep};
    } else if (equals_ignore_case(word, "get") &&
               (accepted_options_ & KvCommandOptions::kReturnPrevious) != 0) {
      options_.with_previous = true;
    } else if (equals_ignore_case(word, "novalue") &&
               (accepted_options_ & KvCommandOptions::kNoValue) != 0) {
      options_.with_value = false;
    } else {
      return false;
    }
    return true;
  }

  bool parse_pair(std::string_view word, std::string_view operand) {
    for (const TtlOption& option : kTtlOptions) {
      if (equals_ignore_case(word, option.word) && accepts_ttl()) {
        parse_ttl(option, operand);
        return true;
      }
    }
    if (!accepts_condition(KvCommandOptions::kIfMatches)) {
      return false;
    }
    if (equals_ignore_case(word, "ifvalue")) {
      options_.condition = {.kind = WriteCondition::Kind::kValue, .value = operand};
      return true;
    }
    if (equals_ignore_case(word, "ifversion")) {
      options_.condition = {WriteCondition::Kind::kVersion};
    } else if (equals_ignore_case(word, "ifrevision")) {
      options_.condition = {WriteCondition::Kind::kModRevision};
    } else {
      return false;
    }
    if (!parse_whole_number(operand, options_.condition.number)) {
      number_error_ = kNotAnInteger;
    }
    return true;
  }

  void parse_ttl(const TtlOption& option, std::string_view operand) {
    const int64_t millis_max =
        option.kind == RequestedTtl::Kind::kRelative ? limits::kTtlMillisMax : kExpiryMillisMax;
    options_.ttl.kind = option.kind;
    int64_t number = 0;
    if (!state::parse_int64(operand, number)) {
      number_error_ = kNotAnInteger;
    } else if (number <= 0 || number > millis_max / option.unit_millis) {
      number_error_ =
          str_format("ERR invalid expire time in '{}' command", lower_case(arguments_[0]));
    } else {
      options_.ttl.millis = number * option.unit_millis;
    }
  }

  const Arguments arguments_;
  const uint32_t accepted_options_;
  KvCommandOptions& options_;
  std::string number_error_;
};

}  // namespace

Status WriteCondition::check(const KeyEntry& key) const {
  const auto require = [&key](bool condition, const char* mismatch) {
    if (condition) {
      return Status::success();
    }
    return Status(Code::kPreconditionFailed, key.found ? mismatch : "the key does not exist");
  };
  switch (kind) {
    case Kind::kNone: break;
    case Kind::kAbsent:
      return key.found ? Status(Code::kAlreadyExists, "the key exists") : Status();
    case Kind::kPresent: return key.found ? Status() : Status(Reason::kNoSuchKey);
    case Kind::kVersion: return require(key.version == number, "the key has another version");
    case Kind::kModRevision:
      return require(key.mod_revision == number, "the key was changed at another revision");
    case Kind::kValue:
      return require(key.found && key.type == Type::kString && key.value == value,
                     "the key has another value");
  }
  return Status::success();
}

Stamp RequestedTtl::expiry(Stamp now, Stamp current) const {
  switch (kind) {
    case Kind::kNone: break;
    case Kind::kKeep: return current;
    case Kind::kRelative: return now + Duration::millis(millis);
    case Kind::kAbsolute: return Stamp::from_millis(millis);
  }
  return Stamp::never();
}

std::string parse_kv_options(Arguments arguments, size_t at, uint32_t accepted_options,
                             KvCommandOptions& options) {
  return KvOptionParser(arguments, accepted_options, options).parse(at);
}

std::string parse_kv_mput(Arguments arguments, Arguments& pairs, KvCommandOptions& options) {
  uint64_t count = 0;
  if (!parse_whole_number(arguments[1], count) || count == 0) {
    return kNotAnInteger;
  }
  if (count > (arguments.size() - 2) / 2) {
    return kSyntaxError;
  }
  pairs = arguments.subspan(2, static_cast<size_t>(count) * 2);
  return parse_kv_options(arguments, 2 + pairs.size(),
                          KvCommandOptions::kTtl | KvCommandOptions::kIfAbsent, options);
}

std::string parse_kv_mtouch(Arguments arguments, RequestedTtl& ttl) {
  if (equals_ignore_case(arguments[1], "persist")) {
    ttl = {};
    return {};
  }
  ttl.kind = RequestedTtl::Kind::kRelative;
  if (!parse_whole_number(arguments[1], ttl.millis) || ttl.millis <= 0 ||
      ttl.millis > limits::kTtlMillisMax) {
    return kNotAnInteger;
  }
  return {};
}

std::string check_kv_keys(const KeyUses& uses) {
  if (uses.size() > limits::kBatchItemsMax) {
    return str_format("TOOLARGE a command takes at most {} keys", limits::kBatchItemsMax);
  }
  for (const KeyUse& use : uses) {
    if (const std::string_view error = key_error(use.key); !error.empty()) {
      return std::string(error);
    }
  }
  return {};
}

void write_kv_item(std::string_view name, const KeyEntry& key, bool with_value, size_t extra_pairs,
                   ReplyWriter& reply) {
  const bool is_collection = key.type != Type::kString;
  const bool with_type = with_value || is_collection;
  reply.map((name.empty() ? 0 : 1) + (with_type ? 2 : 0) + 4 + extra_pairs);
  if (!name.empty()) {
    reply.field("key", name);
  }
  if (is_collection) {
    reply.field("count", key.count);
  } else if (with_value) {
    reply.field("value", key.value);
  }
  if (with_type) {
    reply.field("type", name_of(key.type));
  }
  reply.field("version", key.version);
  reply.field("revision", key.mod_revision);
  reply.field("created", key.create_revision);
  reply.field("expires", key.expires == Stamp::never() ? -1 : key.expires.millis());
}

void write_kv_get_reply(const KeyEntry& key, bool with_value, int64_t staleness_millis,
                        ReplyWriter& reply) {
  if (!key.found) {
    return reply.null();
  }
  write_kv_item({}, key, with_value, 1, reply);
  reply.field("staleness_ms", staleness_millis);
}

}  // namespace quorate::redis
