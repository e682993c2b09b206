// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/settings.h"

#include <algorithm>

#include "base/glob.h"
#include "redis/messages.h"
#include "resp/place.h"

namespace quorate::resp {
namespace {

enum class Scope : uint8_t {
  kFixed,     // CONFIG SET accepts only its present value
  kIgnored,   // a number that tunes how Redis encodes values; the node only gives it back
  kTracking,  // of this node
  kKeyspace,
};

struct Setting {
  std::string_view name;
  Scope scope;
  std::string_view first = {};                 // its value until it is set
  std::string (*value)(Client& it) = nullptr;  // instead
  std::string_view old_name = {};
};

constexpr Setting ignored(std::string_view name, std::string_view first,
                          std::string_view old_name = {}) {
  return {name, Scope::kIgnored, first, nullptr, old_name};
}

constexpr Setting fixed(std::string_view name, std::string (*value)(Client& it)) {
  return {name, Scope::kFixed, {}, value};
}

constexpr Setting kSettings[] = {
    {"appendfsync", Scope::kFixed, "always"},
    {"appendonly", Scope::kFixed, "yes"},
    fixed("cluster-enabled",
          [](Client& it) {
            return std::string(it.context().is_cluster(it.keyspace()) ? "yes" : "no");
          }),
    fixed("databases",
          [](Client& it) { return std::to_string(it.keyspace().none() ? redis::kDatabases : 1); }),
    ignored("hash-max-listpack-entries", "128", "hash-max-ziplist-entries"),
    ignored("hash-max-listpack-value", "64", "hash-max-ziplist-value"),
    ignored("hll-sparse-max-bytes", "3000"),
    {"latency-monitor-threshold", Scope::kFixed, "0"},
    ignored("list-compress-depth", "0"),
    ignored("list-max-listpack-size", "-2", "list-max-ziplist-size"),
    fixed("maxclients",
          [](Client& it) { return std::to_string(it.context().server.connections_max()); }),
    fixed("maxmemory", [](Client& it) { return std::to_string(it.context().memory_limit()); }),
    {redis::kPolicySetting, Scope::kKeyspace, "noeviction"},
    {redis::kNotifySetting, Scope::kKeyspace},
    {redis::kPopsSetting, Scope::kKeyspace, "held"},
    fixed("proto-max-bulk-len", [](Client&) { return std::to_string(limits::kValueBytesMax); }),
    {"save", Scope::kFixed},
    ignored("set-max-intset-entries", "512"),
    {"slowlog-log-slower-than", Scope::kFixed, "-1"},
    {"slowlog-max-len", Scope::kFixed, "0"},
    ignored("stream-node-max-bytes", "4096"),
    ignored("stream-node-max-entries", "100"),
    fixed("timeout",
          [](Client& it) { return std::to_string(it.context().idle_timeout.millis() / 1'000); }),
    {"tracking-table-max-keys",
     Scope::kTracking,
     {},
     [](Client& it) { return std::to_string(it.context().tracking.keys_max()); }},
    ignored("zset-max-listpack-entries", "128", "zset-max-ziplist-entries"),
    ignored("zset-max-listpack-value", "64", "zset-max-ziplist-value"),
};

const Setting* find_setting(std::string_view name) {
  const auto* const found = std::ranges::find_if(kSettings, [name](const Setting& each) {
    return is_word(name, each.name) || (!name.empty() && is_word(name, each.old_name));
  });
  return found == std::end(kSettings) ? nullptr : found;
}

std::string value_here(Client& client, const Setting& setting) {
  const auto& changed = client.context().ignored_settings;
  return setting.value != nullptr         ? setting.value(client)
         : changed.contains(setting.name) ? std::to_string(changed.at(setting.name))
                                          : std::string(setting.first);
}

bool admit_to_settings(const Place& place) {
  const bool may = place.client().may(rights::kAdmin, "");
  if (!may) {
    place.client().note_refusal();
    place.fail("NOPERM this command is for those who administer the keyspace");
  }
  return may;
}

// The settings of one command; those of the keyspace are asked for or set one after the other.
struct Listed {
  const Setting* setting;
  std::string_view name;
  std::string value;
};
using Listing = std::vector<Listed>;

size_t next_of_keyspace(const Listing& all, size_t at) {
  while (at < all.size() && all[at].setting->scope != Scope::kKeyspace) {
    ++at;
  }
  return at;
}

void get_settings(const Place& place, Listing all, size_t from) {
  const size_t at = next_of_keyspace(all, from);
  if (at == all.size()) {
    return place.finish([&all](Reply& reply) {
      reply.map(all.size());
      std::ranges::for_each(all, [&](const Listed& each) { reply.field(each.name, each.value); });
    });
  }
  ask_setting(place.client(), all[at].name,
              [place, all, at](const Status& status, std::string_view value) mutable {
                all[at].value = value;
                status.ok() ? get_settings(place, std::move(all), at + 1) : place.fail(status);
              });
}

void set_settings(const Place& place, const Listing& all, size_t from) {
  if (const size_t at = next_of_keyspace(all, from); at < all.size()) {
    const std::string_view words[] = {"_set", all[at].name, all[at].value};
    return place.client().run_everywhere(
        words, [place, all, at](const Status& status, std::string_view said) {
          if (!status.ok()) {
            place.fail(status);
          } else if (said.starts_with('-')) {
            place.finish([said](Reply& reply) { reply.out().append(said); });
          } else {
            set_settings(place, all, at + 1);
          }
        });
  }
  Context& context = place.client().context();
  for (const Listed& each : all) {
    int64_t number = 0;
    if (each.setting->scope == Scope::kIgnored && parse_integer(each.value, number)) {
      context.ignored_settings[each.name] = number;
    } else if (each.setting->scope == Scope::kTracking && parse_integer(each.value, number)) {
      context.tracking.set_keys_max(static_cast<size_t>(number));
    }
  }
  place.finish([](Reply& reply) { reply.ok(); });
}

// The reason why the setting cannot get this value, or nothing.
std::string_view objection(Client& client, const Setting& setting, std::string_view value) {
  int64_t number = 0;
  if (setting.scope == Scope::kFixed) {
    return value_here(client, setting) == value ? "" : "can't set immutable config";
  }
  if (setting.scope != Scope::kKeyspace && !parse_integer(value, number)) {
    return "argument couldn't be parsed into an integer";
  }
  if (setting.scope == Scope::kTracking && client.caller() && !client.caller()->administers()) {
    return "it is for those who administer the cluster";
  }
  return setting.scope == Scope::kTracking && number < 0 ? "argument must not be negative" : "";
}

}  // namespace

void ask_setting(Client& client, std::string_view name,
                 UniqueFunction<void(const Status&, std::string_view value)> done) {
  const std::string_view words[] = {"_get", name};
  client.ask(words, [first = find_setting(name)->first, done = std::move(done)](
                        const Status& status, std::string_view bulk) mutable {
    const std::string_view rest = bulk.substr(bulk.find('\n') + 1);
    const std::string_view value = rest.substr(0, rest.find('\r'));
    done(status, value.empty() ? first : value);
  });
}

void start_config_get(Client& client, Arguments arguments, Ticket ticket) {
  constexpr size_t kPatternsMax = 256;
  const Place place = place_of(client, ticket);
  if (!admit_to_settings(place)) {
    return;
  }
  std::vector<Glob> patterns;
  for (const std::string_view pattern : arguments.subspan(2)) {
    if (pattern.size() > limits::kRedisPatternBytesMax || patterns.size() == kPatternsMax) {
      return place.fail("TOOLARGE too many or too long patterns");
    }
    patterns.emplace_back(lower_case(pattern));
  }
  Listing found;
  for (const Setting& setting : kSettings) {
    for (const std::string_view name : {setting.name, setting.old_name}) {
      const auto matches = [name](const Glob& pattern) { return pattern.matches(name); };
      if (!name.empty() && std::ranges::any_of(patterns, matches)) {
        found.push_back({&setting, name, value_here(client, setting)});
      }
    }
  }
  get_settings(place, std::move(found), 0);
}

void start_config_set(Client& client, Arguments arguments, Ticket ticket) {
  const Place place = place_of(client, ticket);
  if (!admit_to_settings(place)) {
    return;
  }
  if (arguments.size() % 2 != 0) {
    return place.fail("ERR wrong number of arguments for 'config|set' command");
  }
  Listing all;
  for (size_t at = 2; at < arguments.size(); at += 2) {
    const Setting* const setting = find_setting(arguments[at]);
    const std::string name(arguments[at].substr(0, 128));
    if (setting == nullptr) {
      return place.fail("ERR Unknown option or number of arguments for CONFIG SET - '" + name +
                        "'");
    }
    const bool is_twice = std::ranges::find(all, setting, &Listed::setting) != all.end();
    const std::string why(is_twice ? "duplicate parameter"
                                   : objection(client, *setting, arguments[at + 1]));
    if (!why.empty()) {
      return place.fail("ERR CONFIG SET failed (possibly related to argument '" + name + "') - " +
                        why);
    }
    all.push_back({setting, setting->name, std::string(arguments[at + 1])});
  }
  set_settings(place, all, 0);
}

}  // namespace quorate::resp
