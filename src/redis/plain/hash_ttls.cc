// SPDX-License-Identifier: Apache-2.0
// Implements the commands for the TTLs of hash fields, such as HEXPIRE. It also has HGETEX, HSETEX
// and HGETDEL, which share the syntax "FIELDS count field ...".
#include <algorithm>
#include <array>

#include "base/format.h"
#include "base/text.h"
#include "redis/families.h"
#include "redis/plain/hash.h"

namespace quorate::redis::plain {
namespace {

// The latest expiry time that Redis accepts for a field. It lies in the year 4199.
constexpr int64_t kFieldExpiryMillisMax = (int64_t{1} << 46) - 1;

// The result codes that HEXPIRE, HTTL and similar commands return for each field.
constexpr int64_t kNoSuchField = -2;
constexpr int64_t kFieldHasNoTtl = -1;
constexpr int64_t kConditionNotMet = 0;
constexpr int64_t kTtlChanged = 1;
constexpr int64_t kFieldDeleted = 2;

// ---- arguments ----------------------------------------------------------------------------------

Stamp parse_field_expiry(const Call& call, size_t at, ExpiryFormat format) {
  const int64_t number = call.integer(at);
  Call::require(number >= 0, "ERR invalid expire time, must be >= 0");
  if (is_absolute(format)) {
    call.require_accurate_clock();
  }
  const int64_t base = is_absolute(format) ? 0 : call.now().millis();
  if (number > (kFieldExpiryMillisMax - base) / millis_per_unit(format)) {
    Call::fail(str_format("ERR invalid expire time in '{}' command", call.command.name));
  }
  return Stamp::from_millis(base + number * millis_per_unit(format));
}

// Fails with an error that quotes `word`. As in Redis, the quote is cut at the first zero byte, and
// has no trailing line breaks.
[[noreturn]] void fail_unknown_argument(std::string_view word) {
  word = word.substr(0, std::min<size_t>(word.find('\0'), 128));
  word = trim_end(word, "\r\n");
  Call::fail("ERR unknown argument: " + std::string(word));
}

uint64_t parse_field_count(const Call& call, size_t at, std::string_view error) {
  const int64_t count = call.integer(at, error);
  Call::require(count > 0, error);
  return static_cast<uint64_t>(count);
}

// Parses "FIELDS count field ..." for a command that takes nothing else after the key, and returns
// the fields.
Arguments parse_field_list(const Call& call) {
  Call::require(call.is_keyword(2, "fields"),
                "ERR Mandatory argument FIELDS is missing or not at the right position");
  Call::require(parse_field_count(call, 3, "ERR Number of fields must be a positive integer") ==
                    call.size() - 4,
                "ERR The `numfields` parameter must match the number of arguments");
  return call.arguments.subspan(4);
}

// Parses the arguments "FIELDS count field ..." for commands that allow other options before or
// after them.
struct FieldListParser {
  // Reads the list that begins at `at`, and returns the position of its last word.
  size_t read(const Call& call, size_t at, size_t words_per_field, std::string_view count_error) {
    Call::require(words.empty(), "ERR FIELDS keyword specified multiple times");
    Call::require(at + 1 < call.size(), count_error);
    const uint64_t count = parse_field_count(call, at + 1, count_error);
    Call::require(count <= (call.size() - at - 2) / words_per_field,
                  "ERR wrong number of arguments");
    words = call.arguments.subspan(at + 2, count * words_per_field);
    return at + 1 + words.size();
  }

  Arguments words = {};
};

// The arguments of HGETEX and HSETEX.
struct FieldExpiryOptions : FieldListParser {
  FieldExpiryOptions(const Call& call, bool is_hsetex) {
    constexpr std::array<std::string_view, 4> kExpiryKeywords = {"ex", "px", "exat", "pxat"};
    for (size_t at = 2; at < call.size(); ++at) {
      const auto expiry_keyword = std::ranges::find_if(
          kExpiryKeywords, [&](auto keyword) { return call.is_keyword(at, keyword); });
      if (call.is_keyword(at, "fields")) {
        at = read(call, at, is_hsetex ? 2 : 1, "ERR invalid number of fields");
      } else if (is_hsetex && (call.is_keyword(at, "fnx") || call.is_keyword(at, "fxx"))) {
        Call::require(!must_exist.has_value(),
                      "ERR Only one of FXX or FNX arguments can be specified");
        must_exist = call.is_keyword(at, "fxx");
      } else if (expiry_keyword == kExpiryKeywords.end() &&
                 !call.is_keyword(at, is_hsetex ? "keepttl" : "persist")) {
        fail_unknown_argument(call[at]);
      } else if (expiry.has_value() || is_keep_or_persist) {
        Call::fail(str_format("ERR Only one of EX, PX, EXAT, PXAT or {} arguments can be specified",
                              is_hsetex ? "KEEPTTL" : "PERSIST"));
      } else if (expiry_keyword == kExpiryKeywords.end()) {
        is_keep_or_persist = true;
      } else {
        Call::require(++at < call.size(), "ERR missing expire time");
        expiry = parse_field_expiry(
            call, at, static_cast<ExpiryFormat>(expiry_keyword - kExpiryKeywords.begin()));
      }
    }
    Call::require(!words.empty(), "ERR missing FIELDS argument");
  }

  std::optional<Stamp> expiry;
  bool is_keep_or_persist = false;  // KEEPTTL or PERSIST
  std::optional<bool> must_exist;
};

// ---- changes ------------------------------------------------------------------------------------

// Sets the same expiry time on several fields of a hash, and then saves the hash and sends the
// keyspace notification. A time in the past deletes the fields, and never() removes their TTLs.
class FieldExpiryUpdater {
 public:
  FieldExpiryUpdater(Call& call, Hash& hash, Stamp expiry)
      : call_(call), hash_(hash), expiry_(expiry) {}

  // REQUIRES: the field exists.
  int64_t apply(std::string_view field) {
    if (expiry_ == Stamp::never() && hash_.expiry_of(field) == Stamp::never()) {
      return kFieldHasNoTtl;
    }
    has_changed_ = true;
    if (expiry_ <= call_.now()) {
      hash_.erase(field);
      return kFieldDeleted;
    }
    hash_.set_expiry(field, expiry_);
    return kTtlChanged;
  }

  void save() {
    if (!has_changed_) {
      return;
    }
    const char* event = "hexpire";
    if (expiry_ == Stamp::never()) {
      event = "hpersist";
    } else if (expiry_ <= call_.now()) {
      event = "hdel";
    }
    save_and_notify_change(call_, hash_, KeyspaceEventClass::kHash, event);
  }

 private:
  Call& call_;
  Hash& hash_;
  const Stamp expiry_;
  bool has_changed_ = false;
};

// ---- commands -----------------------------------------------------------------------------------

template <ExpiryFormat kFormat>
void hexpire(Call& call) {
  Hash hash(call, call[1]);
  const Stamp expiry = parse_field_expiry(call, 2, kFormat);
  FieldListParser fields;
  std::string condition;
  for (size_t at = 3; at < call.size(); ++at) {
    if (call.is_keyword(at, "fields")) {
      Call::require(!fields.words.empty() || at + 2 < call.size(),
                    "ERR FIELDS requires at least numfields and one field argument");
      at = fields.read(call, at, 1, "ERR Parameter `numFields` should be greater than 0");
    } else if (call.is_keyword(at, "nx") || call.is_keyword(at, "xx") ||
               call.is_keyword(at, "gt") || call.is_keyword(at, "lt")) {
      Call::require(condition.empty() || call.is_keyword(at, condition),
                    "ERR Multiple condition flags specified");
      condition = lower_case(call[at]);
    } else {
      fail_unknown_argument(call[at]);
    }
  }
  Call::require(!fields.words.empty(), "ERR missing FIELDS argument");
  FieldExpiryUpdater updater(call, hash, expiry);
  call.reply.array(fields.words.size());
  for (const std::string_view field : fields.words) {
    const Stamp old_expiry = hash.expiry_of(field);
    const bool is_refused = condition == (old_expiry == Stamp::never() ? "xx" : "nx") ||
                            (condition == "gt" && expiry <= old_expiry) ||
                            (condition == "lt" && expiry >= old_expiry);
    if (!hash.find(field).has_value()) {
      call.reply.integer(kNoSuchField);
    } else if (is_refused) {
      call.reply.integer(kConditionNotMet);
    } else {
      call.reply.integer(updater.apply(field));
    }
  }
  updater.save();
}

void hpersist(Call& call) {
  Hash hash(call, call[1]);
  const Arguments fields = parse_field_list(call);
  FieldExpiryUpdater updater(call, hash, Stamp::never());
  call.reply.array(fields.size());
  for (const std::string_view field : fields) {
    call.reply.integer(hash.find(field).has_value() ? updater.apply(field) : kNoSuchField);
  }
  updater.save();
}

// Implements HTTL, HPTTL, HEXPIRETIME and HPEXPIRETIME. Results in seconds are rounded up, unlike
// the result of the TTL command.
template <ExpiryFormat kFormat>
void httl(Call& call) {
  Hash hash(call, call[1]);
  const Arguments fields = parse_field_list(call);
  const int64_t base = is_absolute(kFormat) ? 0 : call.now().millis();
  call.reply.array(fields.size());
  for (const std::string_view field : fields) {
    const Stamp expiry = hash.expiry_of(field);
    if (!hash.find(field).has_value()) {
      call.reply.integer(kNoSuchField);
    } else if (expiry == Stamp::never()) {
      call.reply.integer(kFieldHasNoTtl);
    } else {
      call.reply.integer((expiry.millis() - base + millis_per_unit(kFormat) - 1) /
                         millis_per_unit(kFormat));
    }
  }
}

void get_and_expire(Call& call, Hash& hash, Arguments fields, std::optional<Stamp> expiry) {
  FieldExpiryUpdater updater(call, hash, expiry.value_or(Stamp::never()));
  call.reply.array(fields.size());
  for (const std::string_view field : fields) {
    const OptionalValue value = hash.find(field);
    write_value(call.reply, value);
    if (value.has_value() && expiry.has_value()) {
      updater.apply(field);
    }
  }
  updater.save();
}

void hgetdel(Call& call) {
  Hash hash(call, call[1]);
  get_and_expire(call, hash, parse_field_list(call), Stamp());
}

void hgetex(Call& call) {
  Hash hash(call, call[1]);
  const FieldExpiryOptions options(call, false);
  get_and_expire(call, hash, options.words,
                 options.is_keep_or_persist ? Stamp::never() : options.expiry);
}

void hsetex(Call& call) {
  const FieldExpiryOptions options(call, true);
  const Arguments pairs = options.words;
  Hash hash(call, call[1]);
  for (size_t at = 0; options.must_exist.has_value() && at < pairs.size(); at += 2) {
    if (hash.find(pairs[at]).has_value() != *options.must_exist) {
      return call.reply.integer(0);
    }
  }
  for (size_t at = 0; at < pairs.size(); at += 2) {
    hash.put(
        pairs[at], pairs[at + 1],
        options.is_keep_or_persist ? Hash::FieldTtlPolicy::kKeep : Hash::FieldTtlPolicy::kRemove);
  }
  save_and_notify_change(call, hash, KeyspaceEventClass::kHash, "hset");
  if (options.expiry.has_value()) {
    FieldExpiryUpdater updater(call, hash, *options.expiry);
    for (size_t at = 0; at < pairs.size(); at += 2) {
      if (hash.find(pairs[at]).has_value()) {  // a repeated field may have been deleted already
        updater.apply(pairs[at]);
      }
    }
    updater.save();
  }
  call.reply.integer(1);
}

// The internal command `_hexpired key`, which the leader proposes when fields have expired.
void hexpired(Call& call) {
  Hash hash(call, call[1]);
  if (hash.remove_expired()) {
    save_and_notify_change(call, hash, KeyspaceEventClass::kHash, "hexpired");
  }
  call.reply.ok();
}

// Like EXPIRE, HEXPIRE and its variants are still accepted at the memory limit. Storing a TTL takes
// a little memory, but frees more later.
constexpr KeyPositions kOneKeyUsingMemoryReserve = kOneKey.using_memory_reserve();

constexpr Command kHashTtlCommands[] = {
    {"hexpire", -6, kWriteDenyOomFast | kBlindWrite, kOneKeyUsingMemoryReserve, "hash", "7.4.0",
     kLevel1, "Sets the TTL of hash fields in seconds.", hexpire<ExpiryFormat::kEx>},
    {"hpexpire", -6, kWriteDenyOomFast | kBlindWrite, kOneKeyUsingMemoryReserve, "hash", "7.4.0",
     kLevel1, "Sets the TTL of hash fields in milliseconds.", hexpire<ExpiryFormat::kPx>},
    {"hexpireat", -6, kWriteDenyOomFast | kBlindWrite, kOneKeyUsingMemoryReserve, "hash", "7.4.0",
     kLevel1, "Sets the expiry time of hash fields, as a Unix time in seconds.",
     hexpire<ExpiryFormat::kExAt>},
    {"hpexpireat", -6, kWriteDenyOomFast | kBlindWrite, kOneKeyUsingMemoryReserve, "hash", "7.4.0",
     kLevel1, "Sets the expiry time of hash fields, as a Unix time in milliseconds.",
     hexpire<ExpiryFormat::kPxAt>},
    {"hpersist", -5, kWrite | kFast | kBlindWrite, kOneKey, "hash", "7.4.0", kLevel1,
     "Removes the TTLs of fields.", hpersist},
    {"httl", -5, kReadFast, kOneKey, "hash", "7.4.0", kLevel1,
     "Returns the TTLs of fields in seconds.", httl<ExpiryFormat::kEx>},
    {"hpttl", -5, kReadFast, kOneKey, "hash", "7.4.0", kLevel1,
     "Returns the TTLs of fields in milliseconds.", httl<ExpiryFormat::kPx>},
    {"hexpiretime", -5, kReadFast, kOneKey, "hash", "7.4.0", kLevel1,
     "Returns the expiry times of hash fields, as Unix times in seconds.",
     httl<ExpiryFormat::kExAt>},
    {"hpexpiretime", -5, kReadFast, kOneKey, "hash", "7.4.0", kLevel1,
     "Returns the expiry times of hash fields, as Unix times in milliseconds.",
     httl<ExpiryFormat::kPxAt>},
    {"hgetdel", -5, kWrite | kFast, kOneKey, "hash", "8.0.0", kLevel1,
     "Returns the values of fields, and deletes the fields.", hgetdel},
    {"hgetex", -5, kWrite | kFast, kOneKeyUsingMemoryReserve, "hash", "8.0.0", kLevel1,
     "Returns the values of fields, and sets or removes their TTLs.", hgetex},
    {"hsetex", -6, kWriteDenyOomFast | kBlindWrite, kOneKey, "hash", "8.0.0", kLevel1,
     "Sets fields of a hash, optionally with a condition and a TTL.", hsetex},
    {kExpireFieldsCommand, 2, kInternal | kWrite, kOneKey, "hash", "", kLevel1, "", hexpired},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::hash_ttl_commands() {
  return plain::kHashTtlCommands;
}
