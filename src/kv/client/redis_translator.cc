// SPDX-License-Identifier: Apache-2.0
#include "kv/client/redis_translator.h"

#include <algorithm>
#include <deque>
#include <initializer_list>

#include "redis/call.h"
#include "redis/wire/reply_element.h"

namespace quorate::kv {
namespace {

// Builds one Redis command, and owns the text of its numeric arguments.
class CommandBuilder {
 public:
  CommandBuilder(std::initializer_list<std::string_view> words) : words_(words) {}

  CommandBuilder& word(std::string_view word, bool is_wanted = true) {
    if (is_wanted) {
      words_.push_back(word);
    }
    return *this;
  }
  CommandBuilder& number(std::integral auto number) {
    return word(number_strings_.emplace_back(std::to_string(number)));
  }
  CommandBuilder& expiration(const Expiration& expiration) {
    // Redis commands take times in milliseconds. Round up, so that the key does not expire early.
    const int64_t millis = std::max<int64_t>((expiration.micros() + 999) / 1'000, 1);
    switch (expiration.kind()) {
      case Expiration::Kind::kForever: break;
      case Expiration::Kind::kKeep: return word("keepttl");
      case Expiration::Kind::kRelativeTtl: return word("px").number(millis);
      case Expiration::Kind::kUntil: return word("pxat").number(millis);
    }
    return *this;
  }
  CommandBuilder& condition(const WriteCondition& condition) {
    switch (condition.kind) {
      case WriteCondition::Kind::kNone: break;
      case WriteCondition::Kind::kAbsent: return word("nx");
      case WriteCondition::Kind::kPresent: return word("xx");
      case WriteCondition::Kind::kVersion: return word("ifversion").number(condition.number);
      case WriteCondition::Kind::kModRevision: return word("ifrevision").number(condition.number);
      case WriteCondition::Kind::kValue: return word("ifvalue").word(condition.value);
    }
    return *this;
  }
  void append_to(std::string& commands) const { redis::append_command(words_, commands); }

 private:
  std::vector<std::string_view> words_;
  std::deque<std::string> number_strings_;
};

void append_redis_command(const Get& op, std::string& out) {
  CommandBuilder{"_kv.get", op.key}.word("novalue", !op.with_value).append_to(out);
}

void append_redis_command(const Put& op, std::string& out) {
  CommandBuilder{"_kv.put", op.key, op.value}
      .expiration(op.expiration)
      .condition(op.condition)
      .word("get", op.with_previous)
      .append_to(out);
}

void append_redis_command(const Delete& op, std::string& out) {
  CommandBuilder{"_kv.del", op.key}
      .condition(op.condition)
      .word("get", op.with_previous)
      .append_to(out);
}

void append_redis_command(const Touch& op, std::string& out) {
  // The condition argument of the internal Redis command _KV.TOUCH, indexed by Touch::TtlCondition.
  constexpr std::string_view kTtlConditionNames[] = {"always", "nx", "xx", "gt", "lt"};
  CommandBuilder{"_kv.touch", op.key, kTtlConditionNames[static_cast<size_t>(op.when)]}
      .expiration(op.expiration)
      .append_to(out);
}

void append_redis_command(const Increment& op, std::string& out) {
  CommandBuilder{"_kv.incr", op.key}.number(op.delta).expiration(op.expiration).append_to(out);
}

void append_redis_command(const Append& op, std::string& out) {
  CommandBuilder{"_kv.append", op.key, op.value}.append_to(out);
}

void append_redis_command(const SetRange& op, std::string& out) {
  CommandBuilder{"_kv.setrange", op.key}.number(op.offset).word(op.value).append_to(out);
}

// Reads the values of a RESP2 map one after the other, and skips their names. A missing value is
// returned as zero or empty.
class RespMapReader {
 public:
  explicit RespMapReader(std::string_view reply) : rest_(reply) { (void)next_element(); }

  int64_t integer() { return next_value().number; }
  uint64_t unsigned_integer() { return static_cast<uint64_t>(integer()); }
  Revision revision() { return Revision(unsigned_integer()); }
  Stamp stamp() { return Stamp::from_micros(integer()); }
  // Reads a key's value and metadata from the next map entries. The order of the fields must match
  // write_internal_item() in redis/plain/kv.cc.
  Item item() {
    return {.value = next_value().text,
            .version = unsigned_integer(),
            .created = revision(),
            .modified = revision(),
            .expires = stamp(),
            .value_bytes = unsigned_integer(),
            .type = static_cast<redis::Type>(unsigned_integer()),
            .count = unsigned_integer()};
  }
  // Reads a value that is either null or a nested map with the fields of a key.
  Item nested_item() { return next_value().kind == '*' ? item() : Item(); }

 private:
  redis::ReplyElement next_element() {
    redis::ReplyElement element;
    return redis::consume_element(rest_, element) ? element : redis::ReplyElement();
  }
  redis::ReplyElement next_value() {
    (void)next_element();  // the name
    return next_element();
  }

  std::string_view rest_;
};

}  // namespace

// ---- from a request to a RedisBatch -------------------------------------------------------------

RedisTranslator::RedisTranslator(const TranslatedRequest& request) {
  std::visit(
      [this](const auto& verb) {
        batch_.keyspace = parent_keyspace(verb.keyspace);
        batch_.db = db_of(verb.keyspace);
        add(verb);
      },
      request);
  // A request on several keys becomes several Redis commands, so it needs a transaction. A request
  // on one key is already atomic, and a transaction would add a confusing "rollback" to its errors.
  if (decoder_.shape_ != ReplyDecoder::RequestShape::kOneKey) {
    batch_.kind = RedisBatch::Kind::kAtomic;
  }
  batch_.commands = then_commands_;
  batch_.else_commands = else_commands_;
}

void RedisTranslator::add(const Txn::Op& op) {
  decoder_.then_kinds_.push_back(append(op, then_commands_));
}

void RedisTranslator::add(const Txn& txn) {
  decoder_.shape_ = ReplyDecoder::RequestShape::kTxn;
  batch_.compares = txn.compares;
  for (const Txn::Op& op : txn.then) {
    add(op);
  }
  for (const Txn::Op& op : txn.otherwise) {
    decoder_.else_kinds_.push_back(append(op, else_commands_));
  }
}

// Generates one Redis command per key, not a single command for all keys. The state machine limits
// how much work a request may do, and can check that limit only between commands.
void RedisTranslator::add(const DeleteMany& request) {
  decoder_.shape_ = ReplyDecoder::RequestShape::kDeleteMany;
  for (const std::string_view key : request.keys) {
    redis::append_command(std::array<std::string_view, 2>{"del", key}, then_commands_);
  }
}

void RedisTranslator::add(const TouchMany& request) {
  decoder_.shape_ = ReplyDecoder::RequestShape::kTouchMany;
  for (const std::string_view key : request.keys) {
    append_redis_command(Touch{.key = key, .expiration = request.expiration}, then_commands_);
  }
}

RedisTranslator::ReplyDecoder::ResultKind RedisTranslator::append(const Txn::Op& op,
                                                                  std::string& commands) {
  const auto append_one = [&commands]<class V>(const V& verb) {
    append_redis_command(verb, commands);
    using T = typename V::Answer;
    if constexpr (std::is_same_v<T, GetResult>) {
      return ReplyDecoder::ResultKind::kGet;
    } else if constexpr (std::is_same_v<T, PutResult>) {
      return ReplyDecoder::ResultKind::kPut;
    } else if constexpr (std::is_same_v<T, DeleteResult>) {
      return ReplyDecoder::ResultKind::kDelete;
    } else if constexpr (std::is_same_v<T, TouchResult>) {
      return ReplyDecoder::ResultKind::kTouch;
    } else {
      return ReplyDecoder::ResultKind::kIncrement;
    }
  };
  return std::visit(append_one, op);
}

// ---- from replies to an answer ------------------------------------------------------------------

TranslatedResult RedisTranslator::ReplyDecoder::decode(const RedisBatchResult& result) const {
  std::vector<std::string_view> replies;
  std::string_view rest = result.replies;
  for (const uint64_t size : result.reply_sizes) {
    replies.push_back(rest.substr(0, size));
    rest.remove_prefix(replies.back().size());
  }
  if (shape_ == RequestShape::kDeleteMany) {
    return DeleteResult{.count = static_cast<uint64_t>(std::ranges::count(replies, ":1\r\n")),
                        .revision = result.revision};
  }
  if (shape_ == RequestShape::kTouchMany) {
    TouchResult sum;
    for (const std::string_view reply : replies) {
      const TxnOpResult answer = decode_reply(ResultKind::kTouch, reply);
      if (const auto* const touched =
              std::get_if<TouchResult>(&answer)) {  // else the key is missing
        sum = {sum.count + touched->count, touched->expires};
      }
    }
    return sum;
  }
  const std::vector<ResultKind>& kinds = result.conditions_met ? then_kinds_ : else_kinds_;
  if (replies.size() != kinds.size()) {
    return Status(Code::kCorrupted, "the number of replies differs from the number of commands");
  }
  TxnResult txn_result{.conditions_met = result.conditions_met, .revision = result.revision};
  for (size_t at = 0; at < kinds.size(); ++at) {
    txn_result.answers.push_back(decode_reply(kinds[at], replies[at]));
  }
  if (shape_ == RequestShape::kTxn) {
    return txn_result;
  }
  return std::visit([](const auto& answer) { return TranslatedResult(answer); },
                    txn_result.answers.front());
}

// Each call on `map` consumes the next value of the reply. Several calls in one braced list are
// safe, because C++ evaluates them from left to right.
TxnOpResult RedisTranslator::ReplyDecoder::decode_reply(ResultKind kind, std::string_view reply) {
  if (reply.starts_with('-')) {
    return redis::parse_error(reply.substr(1, reply.find('\r') - 1));
  }
  RespMapReader map(reply);
  switch (kind) {
    case ResultKind::kGet: return GetResult{map.item()};
    case ResultKind::kPut: {
      const uint64_t version = map.unsigned_integer();
      return PutResult{map.revision(), version, map.unsigned_integer(), map.nested_item()};
    }
    case ResultKind::kDelete:
      return DeleteResult{map.unsigned_integer(), map.revision(), false, map.nested_item()};
    case ResultKind::kTouch: return TouchResult{map.unsigned_integer(), map.stamp()};
    case ResultKind::kIncrement: break;
  }
  const int64_t value = map.integer();
  const uint64_t version = map.unsigned_integer();
  return IncrementResult{value, map.revision(), version};
}

}  // namespace quorate::kv
