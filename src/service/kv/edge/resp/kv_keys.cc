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

// ---- tellers ------------------------------------------------------------------------------------

// Null if it was refused, which was then told.
template <class T>
const T* answer_of(const Told& told, Reply& reply) {
  const auto* const fields = std::get_if<T>(&told.answers[0]);
  if (fields == nullptr) {
    tell_refusal(std::get<Status>(told.answers[0]), reply);
  }
  return fields;
}

// form.first: what was there before is wanted too.
void tell_previous_item(const Told& told, const kv::Item& previous, Reply& reply) {
  if (told.form.first != 0) {
    reply.bulk("previous");
    previous.found() ? reply.bulk(previous.value) : reply.null();
  }
}

void tell_written(const Told& told, Reply& reply) {
  if (const auto* const written = answer_of<kv::Written>(told, reply)) {
    reply.map(told.form.first != 0 ? 3 : 2);
    reply.field("version", written->version);
    reply.field("revision", written->revision.value());
    tell_previous_item(told, written->previous, reply);
  }
}

void tell_removed(const Told& told, Reply& reply) {
  if (const auto* const removed = answer_of<kv::Removed>(told, reply)) {
    reply.map(told.form.first != 0 ? 3 : 2);
    reply.field("count", removed->count);
    reply.field("revision", removed->revision.value());
    tell_previous_item(told, removed->previous, reply);
  }
}

void tell_counted(const Told& told, Reply& reply) {
  if (const auto* const counted = answer_of<kv::Counted>(told, reply)) {
    reply.map(3);
    reply.field("value", counted->value);
    reply.field("version", counted->version);
    reply.field("revision", counted->revision.value());
  }
}

// form.first: with its value.
void tell_op_answer(const kv::OpAnswer& answer, const Told& told, Reply& reply) {
  const auto* const found = std::get_if<kv::Found>(&answer);
  if (found != nullptr) {
    kv::Item item = found->item;
    item.key = {};  // the question named it
    tell_item(item, told.form.first != 0, reply, 1);
    reply.bulk("staleness_ms");
    tell_staleness(told.staleness, reply);
  } else if (const Status& status = std::get<Status>(answer); kv::is_of_condition(status)) {
    reply.null();
  } else {
    tell_refusal(status, reply);
  }
}

void tell_found(const Told& told, Reply& reply) { tell_op_answer(told.answers[0], told, reply); }

void tell_all_found(const Told& told, Reply& reply) {
  reply.array(told.answers.size());
  for (const kv::OpAnswer& answer : told.answers) {
    tell_op_answer(answer, told, reply);
  }
}

// form.first: how many were to be put; all of them were.
void tell_stored(const Told& told, Reply& reply) { reply.integer(told.form.first); }

void tell_how_many_removed(const Told& told, Reply& reply) {
  if (const auto* const removed = answer_of<kv::Removed>(told, reply)) {
    reply.integer(static_cast<int64_t>(removed->count));
  }
}

void tell_how_many_touched(const Told& told, Reply& reply) {
  if (const auto* const touched = answer_of<kv::Touched>(told, reply)) {
    reply.integer(static_cast<int64_t>(touched->count));
  }
}

// ---- one key ------------------------------------------------------------------------------------

constexpr uint32_t kAnyCondition = KvWords::kAbsent | KvWords::kCondition;

// KV.PUT key value [options]
std::string build_kv_put(Arguments arguments, Task& task) {
  KvWords words;
  std::string error =
      words.read(arguments, 3, KvWords::kLifetime | kAnyCondition | KvWords::kPrevious);
  task.ops.emplace_back(kv::Put{.key = arguments[1],
                                .value = arguments[2],
                                .lifetime = words.lifetime,
                                .condition = words.condition,
                                .with_previous = words.with_previous});
  task.form = {tell_written, words.with_previous ? 1 : 0};
  return error;
}

// KV.GET key [NOVALUE]
std::string build_kv_get(Arguments arguments, Task& task) {
  KvWords words;
  std::string error = words.read(arguments, 2, KvWords::kBare);
  task.ops.emplace_back(kv::Get{.key = arguments[1], .with_value = !words.is_bare});
  task.form = {tell_found, words.is_bare ? 0 : 1};
  return error;
}

// KV.DEL key [options]
std::string build_kv_delete(Arguments arguments, Task& task) {
  KvWords words;
  std::string error = words.read(arguments, 2, KvWords::kCondition | KvWords::kPrevious);
  task.ops.emplace_back(kv::Delete{
      .key = arguments[1], .condition = words.condition, .with_previous = words.with_previous});
  task.form = {tell_removed, words.with_previous ? 1 : 0};
  return error;
}

// KV.INCR key number [options]
std::string build_kv_increment(Arguments arguments, Task& task) {
  kv::Increment command{.key = arguments[1]};
  if (!parse_integer(arguments[2], command.delta)) {
    return kNotAnInteger;
  }
  KvWords words;
  std::string error = words.read(arguments, 3, KvWords::kLifetime);
  if (arguments.size() > 3) {
    command.lifetime = words.lifetime;
  }
  task.ops.emplace_back(command);
  task.form.tell = tell_counted;
  return error;
}

// ---- many keys ----------------------------------------------------------------------------------

// KV.MPUT count key value [key value ...] [options]
std::string build_put_many(Arguments arguments, Task& task) {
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
    task.ops.emplace_back(kv::Put{.key = arguments[at],
                                  .value = arguments[at + 1],
                                  .lifetime = words.lifetime,
                                  .condition = words.condition});
  }
  task.form = {tell_stored, static_cast<int64_t>(count)};
  return error;
}

// KV.MGET key [key ...]
std::string build_get_many(Arguments arguments, Task& task) {
  for (const std::string_view key : arguments.subspan(1)) {
    task.ops.emplace_back(kv::Get{.key = key});
  }
  task.form = {tell_all_found, 1};
  return {};
}

// KV.MDEL key [key ...]
std::string build_delete_many(Arguments arguments, Task& task) {
  for (const std::string_view key : arguments.subspan(1)) {
    task.ops.emplace_back(kv::Delete{.key = key});
  }
  task.form.tell = tell_how_many_removed;
  return {};
}

// KV.MTOUCH milliseconds|PERSIST key [key ...]
std::string build_touch_many(Arguments arguments, Task& task) {
  kv::Lifetime lifetime;
  uint64_t millis = 0;
  if (!is_word(arguments[1], "persist")) {
    if (!read_whole(arguments[1], millis) || millis == 0 || millis > limits::kTtlMillisMax) {
      return kNotAnInteger;
    }
    lifetime = kv::Lifetime::lasting(Duration::millis(static_cast<int64_t>(millis)));
  }
  for (const std::string_view key : arguments.subspan(2)) {
    task.ops.emplace_back(kv::Touch{.key = key, .lifetime = lifetime});
  }
  task.form.tell = tell_how_many_touched;
  return {};
}

// ---- keyspaces ----------------------------------------------------------------------------------

// KV.USE keyspace
void start_use(Client& client, Arguments arguments, Ticket ticket) {
  client.use(std::string(arguments[1]), [place = place_of(client, ticket)](const Status& status) {
    place.finish([&](Reply& reply) { status.ok() ? reply.ok() : tell_refusal(status, reply); });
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
