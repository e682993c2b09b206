// SPDX-License-Identifier: Apache-2.0
// Encodes and decodes the commands, queries and answers of the key-value state machine. This file
// also has the checks that involve several fields, and computes the bounds of scans.
#include "kv/verbs/commands.h"

#include <algorithm>

#include "base/codec.h"
#include "base/format.h"
#include "base/limits.h"
#include "kv/verbs/index_key.h"
#include "kv/verbs/json_field.h"
#include "verb/bytes.h"
#include "verb/call.h"
#include "verb/verb_machine_base.h"

namespace quorate::kv {
namespace {

constexpr FieldError invalid(std::string_view text) { return {Code::kInvalidArgument, text}; }
constexpr FieldError too_large(std::string_view text) { return {Code::kTooLarge, text}; }

// True if `commands` is a valid sequence of encoded Redis commands, and `accepts` returns true for
// the arguments of each command.
template <class Accepts>
bool all_commands_satisfy(std::string_view commands, Accepts&& accepts) {
  Reader reader(commands);
  std::vector<std::string_view> words;
  while (redis::read_command(reader, words)) {
    if (!accepts(words)) {
      return false;
    }
  }
  return reader.done();
}

// Parses a JSON scalar, and encodes it as an index stores it (ordered.h). Returns an empty string
// if `value` is unset. `name` is the name of the field, for the error message.
Result<std::string> encode_index_value(const std::optional<std::string_view>& value,
                                       const char* name) {
  constexpr size_t kFramingBytes = 3;  // the type and the terminator of a text
  std::string bytes;
  if (value.has_value() && !append_ordered(parse_scalar(*value), bytes)) {
    return Status(
        Code::kInvalidArgument,
        str_format("'{}' must be text, a number, true, false or null, of at most {} bytes", name,
                   limits::kKvIndexedBytesMax - kFramingBytes));
  }
  return bytes;
}

}  // namespace

// ---- bytes --------------------------------------------------------------------------------------

uint8_t encode(const Command& command, std::string& out) {
  const RedisBatch* const batch = redis_batch_of(command);
  return std::max(write_verb<Command>(command, out), batch == nullptr ? uint8_t{0} : batch->level);
}
uint8_t encode(const Put& put, std::string& out) { return write_verb<Command>(put, out); }
uint8_t encode(const RedisBatch& batch, std::string& out) {
  return std::max(write_verb<Command>(batch, out), batch.level);
}
void encode(const Query& query, std::string& out) { (void)write_verb<Query>(query, out); }
void encode(const Get& get, std::string& out) { (void)write_verb<Query>(get, out); }

const RedisBatch* redis_batch_of(const Command& command) {
  const auto* const fenced = std::get_if<Fenced>(&command);
  if (fenced == nullptr) {
    return std::get_if<RedisBatch>(&command);
  }
  return std::get_if<RedisBatch>(&fenced->op);
}

void begin_fenced(const Fence& fence, std::string& out) {
  Writer(out).u8(position_of<Fenced, Command>());
  write_value(fence, out);
}

Result<Command> decode_command(std::string_view bytes) { return decode_verb<Command>(bytes); }
Result<Query> decode_query(std::string_view bytes) { return decode_verb<Query>(bytes); }

bool decode(std::string_view bytes, Put& put) {
  Reader reader(bytes);
  if (reader.u8() != position_of<Put, Command>()) {
    return false;
  }
  FieldDecoder(reader).decode_into(put);
  return reader.done() && LimitChecker::fits(put, kAnyValue);
}

bool decode_key(std::string_view bytes, KeyspaceId& keyspace, std::string_view& key) {
  Reader reader(bytes);
  if (reader.u8() != position_of<Put, Command>()) {
    return false;
  }
  keyspace = reader.id<KeyspaceId>();
  key = reader.bytes();
  return reader.ok() && key.size() <= limits::kKeyBytesMax;
}

void encode(const Answer& answer, std::string& out) { write_answer(answer, out); }

void encode(const PutResult& put_result, std::string& out) {
  FixedBufferWriter<64> numbers;
  numbers.u8(static_cast<uint8_t>(Code::kOk));
  numbers.u8(position_of<PutResult, Answer>());
  numbers.id(put_result.revision);
  numbers.varint(put_result.version);
  numbers.varint(put_result.value_bytes);
  numbers.move_to(out);
  write_value(put_result.previous, out);
}

Answer decode_answer(std::string_view bytes) { return read_answer<Answer>(bytes); }

// ---- limits -------------------------------------------------------------------------------------

FieldError Expiration::expiry_error() const {
  if (kind_ == Kind::kRelativeTtl) {
    if (micros_ <= 0 || micros_ > limits::kTtlMillisMax * 1'000) {
      return invalid("a TTL must be positive and at most a hundred years");
    }
    return FieldError();
  }
  if (micros_ < 0 || micros_ > kUntilMicrosMax) {
    return invalid("the expiry time must lie between the years 1970 and 9999");
  }
  return FieldError();
}

FieldError SetRange::error() const {
  if (offset > limits::kValueBytesMax || value.size() > limits::kValueBytesMax - offset) {
    return too_large("a value must have at most 8 MiB");
  }
  return FieldError();
}

// Only the total size is checked here. The arguments of each Redis command are checked when it
// runs.
FieldError RedisBatch::error() const {
  if (commands.size() + else_commands.size() + answer.size() > limits::kRequestBytesMax) {
    return too_large("the commands exceed the size limit of a request");
  }
  uint32_t previous_end = 0;
  for (const CommandRange& transaction : transactions) {
    if (transaction.begin < previous_end || transaction.end <= transaction.begin) {
      return invalid("the transactions of a pipeline must be in order, and must not be empty");
    }
    previous_end = transaction.end;
  }
  return FieldError();
}

Status RedisBatch::check_supported() const {
  if (level > state::kFormatLevel) {
    return Status(Code::kCorrupted, str_format("Redis commands of format level {}", level));
  }
  for (const std::string_view list : {commands, else_commands}) {
    if (const std::optional<std::string> name = redis::first_unknown_command(list, level)) {
      return Status(Code::kCorrupted,
                    str_format("there is no Redis command {} at format level {}", *name, level));
    }
  }
  return Status::success();
}

bool RedisBatch::may_grow() const {
  const auto cannot_grow = [](redis::Arguments words) {
    std::string error;
    const redis::Command* const command = redis::find_command(words, error);
    return command == nullptr || !redis::may_grow_state(*command);
  };
  return !(is_speculative && growth != GrowthPolicy::kAny) &&
         (!all_commands_satisfy(commands, cannot_grow) ||
          !all_commands_satisfy(else_commands, cannot_grow));
}

bool RedisBatch::uses_reserve() const {
  const auto needs_no_reserve = [](redis::Arguments words) {
    std::string error;
    const redis::Command* const command = redis::find_command(words, error);
    return command == nullptr || !command->keys.uses_memory_reserve;
  };
  return !all_commands_satisfy(commands, needs_no_reserve) ||
         !all_commands_satisfy(else_commands, needs_no_reserve);
}

FieldError Txn::error() const {
  const size_t size = compares.size() + then.size() + otherwise.size();
  if (size == 0) {
    return invalid("the batch must not be empty");
  }
  if (size > limits::kBatchItemsMax) {
    return too_large("the batch has too many items");
  }
  for (const auto* ops : {&then, &otherwise}) {
    const auto is_in_other_keyspace = [this](const Op& op) {
      return std::visit([](const auto& verb) { return verb.keyspace; }, op) != keyspace;
    };
    if (std::any_of(ops->begin(), ops->end(), is_in_other_keyspace)) {
      return invalid("all operations of a transaction must use its keyspace");
    }
  }
  return {};
}

FieldError RateLimit::error() const {
  if (period <= Duration()) {
    return invalid("the period must be positive and at most a hundred years");
  }
  if (cost > burst) {
    return invalid("'cost' must not be larger than 'burst'");
  }
  return FieldError();
}

FieldError CreateIndex::error() const {
  if (!check_path(path).ok()) {
    return invalid("'field' must be field names separated by dots");
  }
  return FieldError();
}

Stamp Expiration::expiry_time(Stamp at, Stamp current) const {
  switch (kind_) {
    case Kind::kForever: return Stamp::never();
    case Kind::kKeep: return current;
    case Kind::kUntil: return Stamp::from_micros(micros_);
    case Kind::kRelativeTtl: break;
  }
  const int64_t max = Stamp::never().micros() - 1 - micros_;
  return Stamp::from_micros(std::min(at.micros(), max) + micros_);
}

// ---- ranges -------------------------------------------------------------------------------------

Result<IndexScanRange> bounds_of(const IndexValueRange& range) {
  const Result<std::string> equals = encode_index_value(range.equals, "equals");
  const Result<std::string> from = encode_index_value(range.from, "from");
  const Result<std::string> above = encode_index_value(range.above, "above");
  const Result<std::string> to = encode_index_value(range.to, "to");
  const Result<std::string> below = encode_index_value(range.below, "below");
  for (const auto* bound : {&equals, &from, &above, &to, &below}) {
    RETURN_IF_ERROR(*bound);
  }
  const std::string& begin = from->empty() ? *above : *from;
  const std::string& end = to->empty() ? *below : *to;
  const bool is_range = !begin.empty() || !end.empty();
  if ((!equals->empty() && is_range) || (!from->empty() && !above->empty()) ||
      (!to->empty() && !below->empty())) {
    return Status(Code::kInvalidArgument,
                  "give 'equals', or at most one lower bound ('from' or 'above') and one upper "
                  "bound ('to' or 'below')");
  }
  if (!equals->empty()) {
    return IndexScanRange{*equals, prefix_end(*equals)};
  }
  if (!begin.empty() && !end.empty() && type_lower_bound(begin) != type_lower_bound(end)) {
    return Status(Code::kInvalidArgument, "both ends of the range must have the same type");
  }
  IndexScanRange bounds;
  if (!begin.empty()) {
    bounds.begin = from->empty() ? prefix_end(*above) : *from;
    bounds.end = type_upper_bound(begin);
  }
  if (!end.empty()) {
    bounds.end = to->empty() ? *below : prefix_end(*to);
    if (begin.empty()) {
      bounds.begin = type_lower_bound(end);
    }
  }
  return bounds;
}

Range remaining_range(const Range& range, std::string_view last, bool backwards,
                      std::string& storage) {
  storage = last;
  if (backwards) {
    return {range.begin, storage};
  }
  storage.push_back('\0');  // the smallest key after `last`
  return {storage, range.end};
}

std::string prefix_end(std::string_view prefix) {
  std::string end(prefix);
  while (!end.empty() && static_cast<uint8_t>(end.back()) == 0xff) {
    end.pop_back();
  }
  if (!end.empty()) {
    end.back() = static_cast<char>(static_cast<uint8_t>(end.back()) + 1);
  }
  return end;
}

}  // namespace quorate::kv
