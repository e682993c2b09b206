// SPDX-License-Identifier: Apache-2.0
// The commands on keys with any type of value: existence and expiry.
#include "service/kv/edge/resp/command.h"
#include "service/kv/edge/resp/expiry.h"
#include "service/kv/edge/resp/families.h"
#include "service/kv/edge/resp/help.h"
#include "service/kv/hash_value.h"

namespace quorate::edge::resp {
namespace {

namespace kv = service::kv;

constexpr int64_t kNoSuchKey = -2;
constexpr int64_t kNoEnd = -1;

// ---- tellers ------------------------------------------------------------------------------------

// Writes how many of the operations found their key.
void tell_how_many(const Told& told, Reply& reply) {
  int64_t count = 0;
  for (const kv::OpAnswer& answer : told.answers) {
    if (const auto* removed = std::get_if<kv::Removed>(&answer)) {
      count += static_cast<int64_t>(removed->count);
    } else if (std::holds_alternative<kv::Found>(answer)) {
      ++count;
    } else if (const Status& status = std::get<Status>(answer); !kv::is_of_condition(status)) {
      tell_failure(status, reply);
      return;
    }
  }
  reply.integer(count);
}

void tell_touched(const Told& told, Reply& reply) {
  if (const auto* touched = std::get_if<kv::Touched>(&told.answers[0])) {
    reply.integer(static_cast<int64_t>(touched->count));
  } else if (const Status& status = std::get<Status>(told.answers[0]);
             kv::is_of_condition(status)) {
    reply.integer(0);
  } else {
    tell_failure(status, reply);
  }
}

// Returns null if the operation was refused, unless the key was just missing; the error is in
// `reply` then.
const kv::Item* found_item(const Told& told, Reply& reply) {
  static const kv::Item kNone;
  if (const auto* found = std::get_if<kv::Found>(&told.answers[0])) {
    return &found->item;
  }
  const Status& status = std::get<Status>(told.answers[0]);
  if (status.code() == Code::kNotFound) {
    return &kNone;
  }
  tell_failure(status, reply);
  return nullptr;
}

// form.first is the unit, form.second the base.
void tell_end(const Told& told, Reply& reply) {
  const kv::Item* const item = found_item(told, reply);
  if (item == nullptr) {
    return;
  }
  if (!item->found() || item->expires == Stamp::never()) {
    reply.integer(item->found() ? kNoEnd : kNoSuchKey);
    return;
  }
  const bool from_now = told.form.second == static_cast<int64_t>(TimeBase::kFromNow);
  const int64_t micros = item->expires.micros() - (from_now ? told.now.micros() : 0);
  const int64_t millis = micros <= 0 ? 0 : micros / 1'000;
  const bool in_seconds = told.form.first == static_cast<int64_t>(TimeUnit::kSeconds);
  reply.integer(in_seconds ? (millis + 500) / 1'000 : millis);
}

// The answer to reading the number of fields shows the type, because only a hash has fields.
void tell_type(const Told& told, Reply& reply) {
  if (const auto* hashed = std::get_if<kv::Hashed>(&told.answers[0])) {
    reply.simple(hashed->number > 0 ? "hash" : "none");
  } else if (const Status& status = std::get<Status>(told.answers[0]);
             status.message() == kv::kWrongKind) {
    reply.simple("string");
  } else {
    tell_failure(status, reply);
  }
}

// Redis stores a hash as a list up to so many fields of so many bytes.
std::string_view hash_encoding(std::string_view image) {
  constexpr size_t kListFieldsMax = 128;
  constexpr size_t kListBytesMax = 64;
  service::HashReader reader(image);
  bool is_list = reader.size() <= kListFieldsMax;
  for (service::HashField field; is_list && reader.next(field);) {
    is_list = field.name.size() <= kListBytesMax && field.value.size() <= kListBytesMax;
  }
  return is_list ? "listpack" : "hashtable";
}

// The encoding that Redis would use; clients that ask expect "int" for a counter.
void tell_encoding(const Told& told, Reply& reply) {
  const kv::Item* const item = found_item(told, reply);
  if (item == nullptr) {
    return;
  }
  constexpr size_t kEmbeddedBytesMax = 44;
  int64_t number = 0;
  if (!item->found()) {
    reply.null();
  } else if (service::is_hash(item->value)) {
    reply.bulk(hash_encoding(item->value));
  } else if (parse_integer(item->value, number)) {
    reply.bulk("int");
  } else {
    reply.bulk(item->value.size() <= kEmbeddedBytesMax ? "embstr" : "raw");
  }
}

void tell_reference_count(const Told& told, Reply& reply) {
  if (const kv::Item* const item = found_item(told, reply)) {
    item->found() ? reply.integer(1) : reply.null();
  }
}

// The overhead of the table is 32 bytes at most; form.first has the size of the key.
void tell_memory(const Told& told, Reply& reply) {
  constexpr int64_t kOverheadBytes = 32;
  if (const kv::Item* const item = found_item(told, reply)) {
    item->found()
        ? reply.integer(static_cast<int64_t>(item->value_bytes) + told.form.first + kOverheadBytes)
        : reply.null();
  }
}

// If form.first is set, the answer is an integer, for RENAMENX and COPY; otherwise OK.
void tell_copied(const Told& told, Reply& reply) {
  const Status* const status = std::get_if<Status>(&told.answers[0]);
  const bool by_number = told.form.first != 0;
  const bool is_copy = told.form.second != 0;
  if (status == nullptr) {
    by_number ? reply.integer(1) : reply.ok();
  } else if (!kv::is_of_condition(*status)) {
    tell_failure(*status, reply);
  } else if (status->code() == Code::kAlreadyExists || is_copy) {
    reply.integer(0);
  } else {
    reply.error("ERR no such key");
  }
}

// ---- builders -----------------------------------------------------------------------------------

std::string build_delete(Arguments arguments, Task& task) {
  for (const std::string_view key : arguments.subspan(1)) {
    task.ops.emplace_back(kv::Delete{.key = key});
  }
  task.form.tell = tell_how_many;
  return {};
}

std::string build_exists(Arguments arguments, Task& task) {
  for (const std::string_view key : arguments.subspan(1)) {
    task.ops.emplace_back(kv::Get{.key = key, .with_value = false});
  }
  task.form.tell = tell_how_many;
  return {};
}

constexpr char kNxAndOthers[] =
    "ERR NX and XX, GT or LT options at the same time are not compatible";
constexpr char kGtAndLt[] = "ERR GT and LT options at the same time are not compatible";

std::string parse_when(Arguments words, kv::Touch::When& when) {
  bool nx = false;
  bool xx = false;
  bool gt = false;
  bool lt = false;
  for (const std::string_view word : words) {
    if (is_word(word, "nx")) {
      nx = true;
    } else if (is_word(word, "xx")) {
      xx = true;
    } else if (is_word(word, "gt")) {
      gt = true;
    } else if (is_word(word, "lt")) {
      lt = true;
    } else {
      return "ERR Unsupported option " + std::string(word);
    }
  }
  if (nx && (xx || gt || lt)) {
    return kNxAndOthers;
  }
  if (gt && lt) {
    return kGtAndLt;
  }
  using When = kv::Touch::When;
  // A key without a TTL counts as one with the latest possible expiry: GT never holds for it.
  when = nx   ? When::kIfForever
         : gt ? When::kIfLater
         : lt ? (xx ? When::kIfEndingSooner : When::kIfSooner)
         : xx ? When::kIfEnding
              : When::kAlways;
  return {};
}

std::string build_touch(Arguments arguments, Task& task, TimeForm form) {
  kv::Touch touch{.key = arguments[1]};
  if (std::string error = parse_when(arguments.subspan(3), touch.when); !error.empty()) {
    return error;
  }
  int64_t number = 0;
  if (!parse_integer(arguments[2], number)) {
    return kNotAnInteger;
  }
  if (!lifetime_of(number, form, touch.lifetime)) {
    return invalid_expire_time(lower_case(arguments[0]));
  }
  task.ops.emplace_back(touch);
  task.form.tell = tell_touched;
  return {};
}

template <TimeUnit unit, TimeBase base>
std::string build_expire(Arguments arguments, Task& task) {
  return build_touch(arguments, task, {unit, base});
}

std::string build_persist(Arguments arguments, Task& task) {
  task.ops.emplace_back(kv::Touch{.key = arguments[1]});
  task.form.tell = tell_touched;
  return {};
}

std::string build_rename(Arguments arguments, Task& task) {
  task.ops.emplace_back(kv::Copy{.key = arguments[1], .target = arguments[2], .moves = true});
  task.form.tell = tell_copied;
  return {};
}

std::string build_renamenx(Arguments arguments, Task& task) {
  task.ops.emplace_back(
      kv::Copy{.key = arguments[1], .target = arguments[2], .moves = true, .if_absent = true});
  task.form.tell = tell_copied;
  task.form.first = 1;
  return {};
}

std::string build_copy(Arguments arguments, Task& task) {
  kv::Copy copy{.key = arguments[1], .target = arguments[2], .if_absent = true};
  for (size_t at = 3; at < arguments.size(); ++at) {
    int64_t database = 0;
    if (is_word(arguments[at], "replace")) {
      copy.if_absent = false;
    } else if (is_word(arguments[at], "db") && at + 1 < arguments.size()) {
      if (!parse_integer(arguments[++at], database)) {
        return kNotAnInteger;
      }
      if (database != 0) {
        return "ERR DB index is out of range";
      }
    } else {
      return kSyntaxError;
    }
  }
  if (copy.key == copy.target) {
    return "ERR source and destination objects are the same";
  }
  task.ops.emplace_back(copy);
  task.form = {tell_copied, 1, 1};
  return {};
}

void look_at(std::string_view key, bool with_value, Form::Tell tell, Task& task) {
  task.ops.emplace_back(kv::Get{.key = key, .with_value = with_value});
  task.form.tell = tell;
}

template <TimeUnit unit, TimeBase base>
std::string build_end(Arguments arguments, Task& task) {
  look_at(arguments[1], false, tell_end, task);
  task.form.first = static_cast<int64_t>(unit);
  task.form.second = static_cast<int64_t>(base);
  return {};
}

std::string build_type(Arguments arguments, Task& task) {
  task.ops.emplace_back(
      kv::HashRead{.key = arguments[1], .verb = kv::HashRead::Verb::kCount, .words = {}});
  task.form.tell = tell_type;
  return {};
}

std::string build_encoding(Arguments arguments, Task& task) {
  look_at(arguments[2], true, tell_encoding, task);
  return {};
}

std::string build_reference_count(Arguments arguments, Task& task) {
  look_at(arguments[2], false, tell_reference_count, task);
  return {};
}

std::string build_frequency(Arguments, Task&) {
  return "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note "
         "that when switching between policies at runtime LRU and LFU data will take some time to "
         "adjust.";
}

std::string build_idle_time(Arguments, Task&) {
  return "ERR the time of the last access is not kept, for a read changes nothing here";
}

std::string build_memory_usage(Arguments arguments, Task& task) {
  int64_t samples = 0;
  const bool is_plain = arguments.size() == 3;
  const bool has_samples = arguments.size() == 5 && is_word(arguments[3], "samples");
  if (!is_plain && !has_samples) {
    return kSyntaxError;
  }
  if (has_samples && !parse_integer(arguments[4], samples)) {
    return kNotAnInteger;
  }
  if (samples < 0) {
    return kSyntaxError;
  }
  look_at(arguments[2], false, tell_memory, task);
  task.form.first = static_cast<int64_t>(arguments[2].size());
  return {};
}

constexpr auto kSec = TimeUnit::kSeconds;
constexpr auto kMs = TimeUnit::kMillis;
constexpr auto kNow = TimeBase::kFromNow;
constexpr auto kEpoch = TimeBase::kSinceEpoch;
constexpr uint32_t kChangeFast = kWrite | kFast;

constexpr Row kObjectRows[] = {
    {"encoding", 3, kReadOnly, 2, 2, 1, "generic", "2.2.3", "How Redis would keep the value.",
     build_encoding},
    {"refcount", 3, kReadOnly, 2, 2, 1, "generic", "2.2.3", "Always one.", build_reference_count},
    {"freq", 3, kReadOnly, 2, 2, 1, "generic", "4.0.0", "Not kept: an error.", build_frequency},
    {"idletime", 3, kReadOnly, 2, 2, 1, "generic", "2.2.3", "Not kept: an error.", build_idle_time},
    {"help", 2, kLoading | kStale, 0, 0, 0, "generic", "6.2.0", "Lists the subcommands.", run_help},
};

constexpr Row kMemoryRows[] = {
    {"usage", -3, kReadOnly, 2, 2, 1, "server", "4.0.0", "About how many bytes a key takes.",
     build_memory_usage},
    {"help", 2, kLoading | kStale, 0, 0, 0, "server", "4.0.0", "Lists the subcommands.", run_help},
};

constexpr Row kKeyCommands[] = {
    {"del", -2, kWrite, 1, -1, 1, "generic", "1.0.0", "Deletes keys.", build_delete},
    {"unlink", -2, kChangeFast, 1, -1, 1, "generic", "4.0.0", "Deletes keys.", build_delete},
    {"exists", -2, kLookFast, 1, -1, 1, "generic", "1.0.0", "Counts the keys that exist.",
     build_exists},
    {"touch", -2, kLookFast, 1, -1, 1, "generic", "3.2.1", "Counts the keys that exist.",
     build_exists},
    {"expire", -3, kChangeFast, 1, 1, 1, "generic", "1.0.0", "Lets a key end after seconds.",
     build_expire<kSec, kNow>},
    {"pexpire", -3, kChangeFast, 1, 1, 1, "generic", "2.6.0", "Lets a key end after milliseconds.",
     build_expire<kMs, kNow>},
    {"expireat", -3, kChangeFast, 1, 1, 1, "generic", "1.2.0", "Lets a key end at a Unix second.",
     build_expire<kSec, kEpoch>},
    {"pexpireat", -3, kChangeFast, 1, 1, 1, "generic", "2.6.0",
     "Lets a key end at a Unix millisecond.", build_expire<kMs, kEpoch>},
    {"ttl", 2, kLookFast, 1, 1, 1, "generic", "1.0.0", "Seconds until a key ends.",
     build_end<kSec, kNow>},
    {"pttl", 2, kLookFast, 1, 1, 1, "generic", "2.6.0", "Milliseconds until a key ends.",
     build_end<kMs, kNow>},
    {"expiretime", 2, kLookFast, 1, 1, 1, "generic", "7.0.0", "The Unix second a key ends at.",
     build_end<kSec, kEpoch>},
    {"pexpiretime", 2, kLookFast, 1, 1, 1, "generic", "7.0.0",
     "The Unix millisecond a key ends at.", build_end<kMs, kEpoch>},
    {"persist", 2, kChangeFast, 1, 1, 1, "generic", "2.2.0", "Lets a key live for ever.",
     build_persist},
    {"rename", 3, kWrite, 1, 2, 1, "generic", "1.0.0", "Gives a key another name.", build_rename},
    {"renamenx", 3, kChangeFast, 1, 2, 1, "generic", "1.0.0",
     "Gives a key another name that is not taken.", build_renamenx},
    {"copy", -3, kWrite, 1, 2, 1, "generic", "6.2.0", "Copies a key with its end.", build_copy},
    {"type", 2, kLookFast, 1, 1, 1, "generic", "1.0.0", "What a key holds.", build_type},
    {"object", -2, kReadOnly, 0, 0, 0, "generic", "2.2.3", "What is known about a key.",
     kObjectRows},
    {"memory", -2, kReadOnly, 0, 0, 0, "server", "4.0.0", "What memory holds.", kMemoryRows},
};

}  // namespace

std::span<const Row> key_rows() { return kKeyCommands; }

}  // namespace quorate::edge::resp
