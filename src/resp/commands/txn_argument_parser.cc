// SPDX-License-Identifier: Apache-2.0
#include "resp/commands/txn_argument_parser.h"

#include "base/format.h"
#include "base/text.h"

namespace quorate::resp {
namespace {

bool parse_property(std::string_view word, kv::Compare::Property& property) {
  using Property = kv::Compare::Property;
  if (equals_ignore_case(word, "created")) {
    property = Property::kCreated;
  } else if (equals_ignore_case(word, "revision")) {
    property = Property::kModified;
  } else if (equals_ignore_case(word, "value")) {
    property = Property::kValue;
  } else {
    property = Property::kVersion;
  }
  return property != Property::kVersion || equals_ignore_case(word, "version");
}

bool parse_relation(std::string_view word, kv::Compare::Relation& relation) {
  using Relation = kv::Compare::Relation;
  if (word == "!=") {
    relation = Relation::kNotEqual;
  } else if (word == "<") {
    relation = Relation::kLess;
  } else if (word == ">") {
    relation = Relation::kGreater;
  } else {
    relation = Relation::kEqual;
  }
  return relation != Relation::kEqual || word == "=";
}

// Parses one condition of KV.TXN, in either of these forms:
//   IF key EXISTS|ABSENT
//   IF key VERSION|CREATED|REVISION|VALUE =|!=|<|> operand
std::string read_compare(Arguments words, size_t& at, kv::Compare& compare) {
  if (at + 2 >= words.size()) {
    return kSyntaxError;
  }
  compare.key = words[at + 1];
  const std::string_view property = words[at + 2];
  if (equals_ignore_case(property, "exists") || equals_ignore_case(property, "absent")) {
    compare.relation = equals_ignore_case(property, "absent") ? kv::Compare::Relation::kEqual
                                                              : kv::Compare::Relation::kNotEqual;
    at += 3;
    return {};
  }
  if (at + 4 >= words.size() || !parse_property(property, compare.property) ||
      !parse_relation(words[at + 3], compare.relation)) {
    return kSyntaxError;
  }
  const std::string_view operand = words[at + 4];
  at += 5;
  if (compare.property == kv::Compare::Property::kValue) {
    compare.value = operand;
    return {};
  }
  if (parse_whole_number(operand, compare.number)) {
    return {};
  }
  return kNotAnInteger;
}

}  // namespace

std::string TxnArgumentParser::parse(Arguments arguments) {
  words_.assign(arguments.begin(), arguments.end());
  const std::vector<std::string_view> words(words_.begin(), words_.end());
  std::string error = words.empty() ? kSyntaxError : "";
  for (size_t at = 0; at < words.size() && error.empty();) {
    if (equals_ignore_case(words[at], "then") || equals_ignore_case(words[at], "else")) {
      error = read_command(words, at);
    } else if (!equals_ignore_case(words[at], "if")) {
      error = kSyntaxError;
    } else if (error = read_compare(words, at, compares_.emplace_back()); error.empty()) {
      steps_.push_back({redis::find_command("get"), {"get", compares_.back().key}});
    }
  }
  redis::KeyUses uses;
  for (const TxnCommand& step : steps_) {
    step.command->add_keys(step.arguments, uses);
  }
  for (const redis::KeyUse& use : uses) {
    if (error.empty()) {
      error = std::string(redis::key_error(use.key));
    }
  }
  return error;
}

// Parses "THEN n command" or "ELSE n command" at position `at`, and advances `at`. n is the number
// of words in the command.
std::string TxnArgumentParser::read_command(Arguments words, size_t& at) {
  uint64_t count = 0;
  if (at + 1 >= words.size() || !parse_whole_number(words[at + 1], count)) {
    return kNotAnInteger;
  }
  if (count == 0 || count > words.size() - at - 2) {
    return kSyntaxError;
  }
  const Arguments arguments = words.subspan(at + 2, static_cast<size_t>(count));
  std::string error;
  const redis::Command* const command = redis::find_command(arguments, error);
  if (command == nullptr) {
    return error;
  }
  if ((command->flags & (kInternal | kAllKeys | kRunsInEveryGroup | kSelectsDb)) != 0) {
    return str_format("ERR '{}' is not allowed in a transaction", lower_case(arguments[0]));
  }
  redis::append_command(arguments,
                        equals_ignore_case(words[at], "then") ? then_commands_ : else_commands_);
  steps_.push_back({command, {arguments.begin(), arguments.end()}});
  is_speculative_ = is_speculative_ || (command->flags & kSpeculative) != 0;
  at += 2 + arguments.size();
  return {};
}

kv::RedisBatch TxnArgumentParser::to_batch() const {
  return {.is_speculative = is_speculative_,
          .kind = kv::RedisBatch::Kind::kAtomic,
          .commands = then_commands_,
          .compares = compares_,
          .else_commands = else_commands_};
}

void TxnArgumentParser::write_reply(const kv::RedisBatchResult& result, ReplyWriter& reply) {
  reply.array(3);
  reply.integer(result.conditions_met ? 1 : 0);
  reply.integer(static_cast<int64_t>(result.revision.value()));
  reply.array(result.reply_sizes.size());
  reply.out().append(result.replies);
}

}  // namespace quorate::resp
