// SPDX-License-Identifier: Apache-2.0
// Implements keyless commands such as PING, SELECT and TIME for use in transactions and scripts,
// and the internal commands that read and change the settings of a keyspace.
#include <algorithm>

#include "base/format.h"
#include "redis/collection.h"
#include "redis/families.h"
#include "redis/messages.h"

namespace quorate::redis {
namespace {

void ping(Call& call) {
  Call::require(call.size() <= 2, wrong_arity_error("ping"));
  if (call.size() == 1) {
    call.reply.simple("PONG");
  } else {
    call.reply.bulk(call[1]);
  }
}

void echo(Call& call) { call.reply.bulk(call[1]); }

void server_time(Call& call) {
  call.reply.array(2);
  call.reply.bulk(std::to_string(call.now().micros() / 1'000'000));
  call.reply.bulk(std::to_string(call.now().micros() % 1'000'000));
}

void select_db(Call& call) {
  const int64_t db = call.integer(1);
  Call::require(db >= 0 && db < kDatabaseCount, "ERR DB index is out of range");
  call.context.db = static_cast<DbIndex>(db);
  call.reply.ok();
}

// Validates the flags of notify-keyspace-events, and returns them in Redis's canonical order.
std::string normalize_event_flags(std::string_view input_flags) {
  constexpr std::string_view kAllEventClasses = "g$lshzxetd";
  const auto has_flag = [&](char flag) { return input_flags.contains(flag); };
  Call::require(input_flags.find_first_not_of("Ag$lshzxetdnKE") == std::string_view::npos,
                "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - "
                "Invalid event class character. Use 'Ag$lshzxeKEtdn'.");
  const bool has_all = has_flag('A') || std::ranges::all_of(kAllEventClasses, has_flag);
  std::string flags = has_all ? "A" : "";
  for (const char flag : std::string_view(has_all ? "nKE" : "g$lshzxetdnKE")) {
    flags.append(has_flag(flag) ? 1 : 0, flag);
  }
  return flags;
}

std::string require_one_of(Call& call, std::initializer_list<std::string_view> values) {
  std::string allowed_values;
  for (const std::string_view value : values) {
    if (call.is_keyword(2, value)) {
      return std::string(value);
    }
    allowed_values.append(allowed_values.empty() ? "" : ", ").append(value);
  }
  Call::fail(
      str_format("ERR CONFIG SET failed (possibly related to argument '{}') - argument(s) must be "
                 "one of the following: {}",
                 call[1], allowed_values));
}

// The largest value is ten years, like verb::kFenceLifetimeMax.
std::string parse_fence_ttl(Call& call) {
  constexpr int64_t kSecondsMax = int64_t{3'650} * 24 * 3'600;
  constexpr std::string_view kError =
      "ERR CONFIG SET failed (possibly related to argument 'fence-lifetime') - argument must be "
      "between 1 and 315360000 seconds";
  const int64_t seconds = call.integer(2, kError);
  Call::require(seconds >= 1 && seconds <= kSecondsMax, kError);
  return std::to_string(seconds);
}

uint8_t level_of_setting(Arguments arguments) {
  return (arguments[1] == kFenceTtlSetting ? kLevel3 : kLevel1).number();
}

// The internal command `_set name value`, by which CONFIG SET changes a setting of the keyspace.
void put_setting(Call& call) {
  std::string value;
  if (call[1] == kNotifySetting) {
    value = normalize_event_flags(call[2]);
  } else if (call[1] == kPopDeliverySetting) {
    value = require_one_of(call, {"held", "once"});
  } else if (call[1] == kFenceTtlSetting && call.context.level >= kLevel3.number()) {
    value = parse_fence_ttl(call);
  } else {
    Call::require(call[1] == kEvictionPolicySetting, kSyntaxError);
    value = require_one_of(call, {"volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl",
                                  "allkeys-lru", "allkeys-lfu", "allkeys-random", "noeviction"});
  }
  CollectionRows(call, MetaRowKind::kSettings).put(call[1], value);
  call.reply.ok();
}

// The internal command `_get name`, which returns a setting of the keyspace. The reply is empty if
// it was never set. It is null if it was set to an empty value, which a restore must not overwrite.
void get_setting(Call& call) {
  constexpr FormatLevel kLevel{5};
  CollectionRows settings(call, MetaRowKind::kSettings);
  const auto value = settings.find(call[1]);
  if (value == "" && call.context.level >= kLevel.number()) {
    return call.reply.null();
  }
  call.reply.bulk(value.value_or(""));
}

constexpr uint32_t kAlwaysAllowedFlags = kFast | kLoading | kStale;

constexpr Command kServerCommands[] = {
    {"ping", -1, kFast, kNoKey, "connection", "1.0.0", kLevel1, "Returns PONG, or its argument.",
     ping},
    {"echo", 2, kAlwaysAllowedFlags, kNoKey, "connection", "1.0.0", kLevel1,
     "Returns its argument.", echo},
    {"select", 2, kAlwaysAllowedFlags | kSelectsDb, kNoKey, "connection", "1.0.0", kLevel1,
     "Selects a database, from 0 to 15.", select_db},
    {"time", 1, kAlwaysAllowedFlags, kNoKey, "server", "2.6.0", kLevel1,
     "Returns the time of the cluster.", server_time},
    {"_set", 3, kInternal | kMayReplicate, kNoKey, "server", "",
     kLevel1.with_option_levels(level_of_setting), "", put_setting},
    {"_get", 2, kInternal, kNoKey, "server", "", kLevel1, "", get_setting},
};

}  // namespace

std::span<const Command> server_commands() { return kServerCommands; }

}  // namespace quorate::redis
