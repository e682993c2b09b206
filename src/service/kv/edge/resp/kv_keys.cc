// SPDX-License-Identifier: Apache-2.0
// KV commands on named keys: what SET, GET, DEL and INCR do, with versions, revisions and every
// condition; and batches whose keys may live in several groups.
#include "base/limits.h"
#include "base/text.h"
#include "service/kv/edge/resp/kv_families.h"
#include "service/kv/edge/resp/kv_words.h"

namespace quorate::edge::resp {
namespace {

namespace kv = service::kv;

// ---- replies ------------------------------------------------------------------------------------

// Returns null if the operation was refused, after writing the error.
template <class T>
const T* answer_of(const ReplyInput& input, Reply& reply) {
  const auto* const fields = std::get_if<T>(&input.answers[0]);
  if (fields == nullptr) {
    write_refusal(std::get<Status>(input.answers[0]), reply);
  }
  return fields;
}

// writer.argument is 1 if the client wants the previous value.
void write_previous_item(const ReplyInput& input, const kv::Item& previous, Reply& reply) {
  if (input.writer.argument != 0) {
    reply.bulk("previous");
    previous.found() ? reply.bulk(previous.value) : reply.null();
  }
}

void write_put_result(const ReplyInput& input, Reply& reply) {
  if (const auto* const written = answer_of<kv::Written>(input, reply)) {
    reply.map(input.writer.argument != 0 ? 3 : 2);
    reply.field("version", written->version);
    reply.field("revision", written->revision.value());
    write_previous_item(input, written->previous, reply);
  }
}

void write_delete_result(const ReplyInput& input, Reply& reply) {
  if (const auto* const removed = answer_of<kv::Removed>(input, reply)) {
    reply.map(input.writer.argument != 0 ? 3 : 2);
    reply.field("count", removed->count);
    reply.field("revision", removed->revision.value());
    write_previous_item(input, removed->previous, reply);
  }
}

void write_increment_result(const ReplyInput& input, Reply& reply) {
  if (const auto* const counted = answer_of<kv::Counted>(input, reply)) {
    reply.map(3);
    reply.field("value", counted->value);
    reply.field("version", counted->version);
    reply.field("revision", counted->revision.value());
  }
}

// writer.argument is 1 if the client wants the value.
void write_op_answer(const kv::OpAnswer& answer, const ReplyInput& input, Reply& reply) {
  const auto* const found = std::get_if<kv::Found>(&answer);
  if (found != nullptr) {
    kv::Item item = found->item;
    item.key = {};  // the question named it
    write_item(item, input.writer.argument != 0, reply, 1);
    reply.bulk("staleness_ms");
    write_staleness(input.staleness, reply);
  } else if (const Status& status = std::get<Status>(answer); kv::is_of_condition(status)) {
    reply.null();
  } else {
    write_refusal(status, reply);
  }
}

void write_get_result(const ReplyInput& input, Reply& reply) {
  write_op_answer(input.answers[0], input, reply);
}

void write_get_many_result(const ReplyInput& input, Reply& reply) {
  reply.array(input.answers.size());
  for (const kv::OpAnswer& answer : input.answers) {
    write_op_answer(answer, input, reply);
  }
}

// writer.argument is the number of keys in the command. Without an error, all were stored.
void write_put_count(const ReplyInput& input, Reply& reply) {
  reply.integer(input.writer.argument);
}

void write_removed_count(const ReplyInput& input, Reply& reply) {
  if (const auto* const removed = answer_of<kv::Removed>(input, reply)) {
    reply.integer(static_cast<int64_t>(removed->count));
  }
}

void write_touched_count(const ReplyInput& input, Reply& reply) {
  if (const auto* const touched = answer_of<kv::Touched>(input, reply)) {
    reply.integer(static_cast<int64_t>(touched->count));
  }
}

// ---- one key ------------------------------------------------------------------------------------

constexpr uint32_t kAnyCondition = KvWords::kAbsent | KvWords::kCondition;

// KV.PUT key value [options]
std::string build_kv_put(Arguments arguments, Operations& operations) {
  KvWords words;
  std::string error =
      words.read(arguments, 3, KvWords::kLifetime | kAnyCondition | KvWords::kPrevious);
  operations.ops.emplace_back(kv::Put{.key = arguments[1],
                                      .value = arguments[2],
                                      .lifetime = words.lifetime,
                                      .condition = words.condition,
                                      .with_previous = words.with_previous});
  operations.writer = {write_put_result, words.with_previous ? 1 : 0};
  return error;
}

// KV.GET key [NOVALUE]
std::string build_kv_get(Arguments arguments, Operations& operations) {
  KvWords words;
  std::string error = words.read(arguments, 2, KvWords::kBare);
  operations.ops.emplace_back(kv::Get{.key = arguments[1], .with_value = !words.is_bare});
  operations.writer = {write_get_result, words.is_bare ? 0 : 1};
  return error;
}

// KV.DEL key [options]
std::string build_kv_delete(Arguments arguments, Operations& operations) {
  KvWords words;
  std::string error = words.read(arguments, 2, KvWords::kCondition | KvWords::kPrevious);
  operations.ops.emplace_back(kv::Delete{
      .key = arguments[1], .condition = words.condition, .with_previous = words.with_previous});
  operations.writer = {write_delete_result, words.with_previous ? 1 : 0};
  return error;
}

// KV.INCR key number [options]
std::string build_kv_increment(Arguments arguments, Operations& operations) {
  kv::Increment command{.key = arguments[1]};
  if (!parse_integer(arguments[2], command.delta)) {
    return kNotAnInteger;
  }
  KvWords words;
  std::string error = words.read(arguments, 3, KvWords::kLifetime);
  if (arguments.size() > 3) {
    command.lifetime = words.lifetime;
  }
  operations.ops.emplace_back(command);
  operations.writer.write = write_increment_result;
  return error;
}

// ---- many keys ----------------------------------------------------------------------------------

// KV.MPUT count key value [key value ...] [options]
std::string build_put_many(Arguments arguments, Operations& operations) {
  uint64_t count = 0;
  if (!read_whole(arguments[1], count) || count == 0) {
    return kNotAnInteger;
  }
  if (count > (arguments.size() - 2) / 2) {
    return kSyntaxError;
  }
  const size_t end = 2 + static_cast<size_t>(count) * 2;
  KvWords words;
  std::string error = words.read(arguments, end, KvWords::kLifetime | KvWords::kAbsent);
  for (size_t at = 2; at < end; at += 2) {
    operations.ops.emplace_back(kv::Put{.key = arguments[at],
                                        .value = arguments[at + 1],
                                        .lifetime = words.lifetime,
                                        .condition = words.condition});
  }
  operations.writer = {write_put_count, static_cast<int64_t>(count)};
  return error;
}

// KV.MGET key [key ...]
std::string build_get_many(Arguments arguments, Operations& operations) {
  for (const std::string_view key : arguments.subspan(1)) {
    operations.ops.emplace_back(kv::Get{.key = key});
  }
  operations.writer = {write_get_many_result, 1};
  return {};
}

// KV.MDEL key [key ...]
std::string build_delete_many(Arguments arguments, Operations& operations) {
  for (const std::string_view key : arguments.subspan(1)) {
    operations.ops.emplace_back(kv::Delete{.key = key});
  }
  operations.writer.write = write_removed_count;
  return {};
}

// KV.MTOUCH milliseconds|PERSIST key [key ...]
std::string build_touch_many(Arguments arguments, Operations& operations) {
  kv::Lifetime lifetime;
  uint64_t millis = 0;
  if (!is_word(arguments[1], "persist")) {
    if (!read_whole(arguments[1], millis) || millis == 0 || millis > limits::kTtlMillisMax) {
      return kNotAnInteger;
    }
    lifetime = kv::Lifetime::lasting(Duration::millis(static_cast<int64_t>(millis)));
  }
  for (const std::string_view key : arguments.subspan(2)) {
    operations.ops.emplace_back(kv::Touch{.key = key, .lifetime = lifetime});
  }
  operations.writer.write = write_touched_count;
  return {};
}

// ---- keyspaces ----------------------------------------------------------------------------------

// KV.USE keyspace
void start_use(Client& client, Arguments arguments, Ticket ticket) {
  client.use(std::string(arguments[1]), [place = place_of(client, ticket)](const Status& status) {
    place.finish([&](Reply& reply) { status.ok() ? reply.ok() : write_refusal(status, reply); });
  });
}

constexpr std::string_view kGroup = "kv";
constexpr std::string_view kSince = "0.1.0";
constexpr uint32_t kManyKeys = kSpread | kNoMulti;

constexpr Row kKvCommands[] = {
    {"kv.put", -3, kStoreFast | kNoMulti, 1, 1, 1, kGroup, kSince,
     "Sets a key: EX PX EXAT PXAT KEEPTTL, one of NX XX IFVERSION IFREVISION IFVALUE, GET.",
     build_kv_put},
    {"kv.get", -2, kLookFast | kNoMulti, 1, 1, 1, kGroup, kSince,
     "Returns a key with its version and revisions: NOVALUE.", build_kv_get},
    {"kv.del", -2, kWrite | kFast | kNoMulti, 1, 1, 1, kGroup, kSince,
     "Deletes a key: one of XX IFVERSION IFREVISION IFVALUE, GET.", build_kv_delete},
    {"kv.incr", -3, kStoreFast | kNoMulti, 1, 1, 1, kGroup, kSince,
     "Adds to an integer, and tells its version: EX PX EXAT PXAT.", build_kv_increment},
    {"kv.mput", -4, kWrite | kDenyOom | kManyKeys, 0, 0, 0, kGroup, kSince,
     "Sets so many keys, in whatever groups: count key value ..., EX PX EXAT PXAT, NX.",
     build_put_many},
    {"kv.mget", -2, kReadOnly | kManyKeys, 1, -1, 1, kGroup, kSince,
     "Returns keys of any groups, each as KV.GET does.", build_get_many},
    {"kv.mdel", -2, kWrite | kManyKeys, 1, -1, 1, kGroup, kSince,
     "Deletes keys of whatever groups.", build_delete_many},
    {"kv.mtouch", -3, kWrite | kManyKeys, 2, -1, 1, kGroup, kSince,
     "Lets keys of whatever groups end after milliseconds, or never: PERSIST.", build_touch_many},
    {"kv.use", 2, kLoading | kStale | kNoScript, 0, 0, 0, kGroup, kSince,
     "From now on this connection means the keys of that keyspace.", start_use},
};

}  // namespace

std::span<const Row> kv_rows() { return kKvCommands; }

}  // namespace quorate::edge::resp
