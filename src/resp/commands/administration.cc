// SPDX-License-Identifier: Apache-2.0
// Implements the server commands: CONFIG, TIME, ROLE, and those that exist only so that
// monitoring tools can connect. The command table entries of INFO and COMMAND are here too.
#include <algorithm>

#include "base/format.h"
#include "base/glob.h"
#include "redis/messages.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

void run_time(Client& client, Arguments, ReplyWriter& reply) {
  const int64_t micros = client.context().clock.wall().micros();
  reply.array(2);
  reply.bulk(std::to_string(micros / 1'000'000));
  reply.bulk(std::to_string(micros % 1'000'000));
}

void run_role(Client& client, Arguments, ReplyWriter& reply) {
  if (client.context().has_majority(client.keyspace())) {
    reply.array(3);
    reply.bulk("master");
    reply.integer(0);
    const std::vector<NodeView> replicas = live_replicas(client);
    reply.array(replicas.size());
    for (const NodeView& replica : replicas) {
      reply.array(3);
      reply.bulk(replica.host);
      reply.bulk(std::to_string(replica.port));
      reply.bulk("0");
    }
    return;
  }
  // This node cannot reach a majority. Reply like a Redis replica that has lost its master, so that
  // health checks fail. "?" stands for the master's unknown address.
  reply.array(5);
  reply.field("slave", "?");
  reply.integer(0);
  reply.field("connect", -1);
}

// Only REPLICAOF NO ONE is supported, and it changes nothing. It succeeds if this node can reach a
// majority, because such a node already presents itself as a Redis master.
void run_replicaof(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (!equals_ignore_case(arguments[1], "no") || !equals_ignore_case(arguments[2], "one")) {
    reply.error("ERR a node cannot be a replica of Redis; use quorate kv import --follow");
  } else if (!client.context().has_majority(client.keyspace())) {
    reply.error("ERR this node cannot be a master, because it cannot reach a majority");
  } else {
    reply.ok();
  }
}

void run_debug(Client&, Arguments, ReplyWriter& reply) {
  reply.error("ERR DEBUG is not supported, because it could stop a node of the cluster");
}

// ---- CONFIG -------------------------------------------------------------------------------------

enum class SettingKind : uint8_t {
  kFixed,  // CONFIG SET accepts only the current value
  // A setting that tunes one of Redis's internal encodings. It has no effect here, but the node
  // remembers the value for CONFIG GET.
  kIgnored,
  kNode,    // a number that applies to this node
  kMemory,  // the memory limit of all nodes
  // A setting that is stored in the keyspace's Raft groups, so all nodes see the same value.
  kKeyspace,
};

struct ConfigParameter {
  std::string_view name;
  SettingKind kind;
  std::string_view default_value = {};             // the default
  std::string (*value)(Client& client) = nullptr;  // if not null, computes the value
  std::string_view old_name = {};
  void (*set)(Context& context, int64_t number) = nullptr;  // for kNode
  int64_t min = 0;
  int64_t max = INT64_MAX;
};

constexpr ConfigParameter ignored_parameter(std::string_view name, std::string_view default_value,
                                            std::string_view old_name = {}) {
  return {name, SettingKind::kIgnored, default_value, nullptr, old_name};
}

constexpr ConfigParameter fixed_parameter(std::string_view name,
                                          std::string (*value)(Client& client)) {
  return {name, SettingKind::kFixed, {}, value};
}

constexpr Duration kSlowlogDisabled = Duration::nanos(INT64_MAX);

constexpr ConfigParameter kSettings[] = {
    {"appendfsync", SettingKind::kFixed, "always"},
    fixed_parameter("appendonly",
                    [](Client& client) {
                      return std::string(
                          client.context().kv.is_volatile(client.keyspace()) ? "no" : "yes");
                    }),
    fixed_parameter("cluster-enabled",
                    [](Client& client) {
                      return std::string(client.context().is_cluster(client.keyspace()) ? "yes"
                                                                                        : "no");
                    }),
    {"databases", SettingKind::kFixed, "16"},
    {redis::kFenceTtlSetting, SettingKind::kKeyspace, "604800"},
    ignored_parameter("hash-max-listpack-entries", "128", "hash-max-ziplist-entries"),
    ignored_parameter("hash-max-listpack-value", "64", "hash-max-ziplist-value"),
    ignored_parameter("hll-sparse-max-bytes", "3000"),
    {"latency-monitor-threshold", SettingKind::kFixed, "0"},
    ignored_parameter("list-compress-depth", "0"),
    ignored_parameter("list-max-listpack-size", "-2", "list-max-ziplist-size"),
    fixed_parameter(
        "maxclients",
        [](Client& client) { return std::to_string(client.context().server.connections_max()); }),
    {"maxmemory",
     SettingKind::kMemory,
     {},
     [](Client& client) { return std::to_string(client.context().memory_limit()); }},
    {redis::kEvictionPolicySetting, SettingKind::kKeyspace, "noeviction"},
    {redis::kNotifySetting, SettingKind::kKeyspace},
    {redis::kPopDeliverySetting, SettingKind::kKeyspace, "held"},
    fixed_parameter("proto-max-bulk-len",
                    [](Client&) { return std::to_string(limits::kValueBytesMax); }),
    {"save", SettingKind::kFixed},
    ignored_parameter("set-max-intset-entries", "512"),
    ignored_parameter("set-max-listpack-entries", "128"),
    ignored_parameter("set-max-listpack-value", "64"),
    {.name = "slowlog-log-slower-than",
     .kind = SettingKind::kNode,
     .value =
         [](Client& client) {
           const Duration threshold = client.context().slow_threshold;
           return std::to_string(threshold == kSlowlogDisabled ? -1 : threshold.micros());
         },
     .set =
         [](Context& context, int64_t micros) {
           context.slow_threshold = micros < 0 ? kSlowlogDisabled : Duration::micros(micros);
         },
     .min = -1,
     .max = INT64_MAX / 1'000},
    {.name = "slowlog-max-len",
     .kind = SettingKind::kNode,
     .value = [](Client& client) { return std::to_string(client.context().slow_log.size_max()); },
     .set = [](Context& context,
               int64_t size) { context.slow_log.set_size_max(static_cast<size_t>(size)); },
     .max = SlowLog::kEntriesMax},
    ignored_parameter("stream-node-max-bytes", "4096"),
    ignored_parameter("stream-node-max-entries", "100"),
    fixed_parameter("timeout",
                    [](Client& client) {
                      return std::to_string(client.context().idle_timeout.millis() / 1'000);
                    }),
    {.name = "tracking-table-max-keys",
     .kind = SettingKind::kNode,
     .value = [](Client& client) { return std::to_string(client.context().tracking.keys_max()); },
     .set = [](Context& context,
               int64_t count) { context.tracking.set_keys_max(static_cast<size_t>(count)); }},
    ignored_parameter("zset-max-listpack-entries", "128", "zset-max-ziplist-entries"),
    ignored_parameter("zset-max-listpack-value", "64", "zset-max-ziplist-value"),
};

const ConfigParameter* find_setting(std::string_view name) {
  const auto* const found = std::ranges::find_if(kSettings, [name](const ConfigParameter& entry) {
    return equals_ignore_case(name, entry.name) ||
           (!name.empty() && equals_ignore_case(name, entry.old_name));
  });
  return found == std::end(kSettings) ? nullptr : found;
}

std::string local_value(Client& client, const ConfigParameter& setting) {
  const auto& ignored_values = client.context().ignored_settings;
  if (setting.value != nullptr) {
    return setting.value(client);
  }
  if (ignored_values.contains(setting.name)) {
    return std::to_string(ignored_values.at(setting.name));
  }
  return std::string(setting.default_value);
}

// Parses a size with Redis's units, where "k" is 1,000 bytes and "kb" is 1,024.
std::optional<uint64_t> parse_memory(std::string_view text) {
  constexpr std::pair<std::string_view, uint64_t> kMemoryUnits[] = {
      {"", 1},          {"b", 1},        {"k", 1'000},         {"kb", 1 << 10},
      {"m", 1'000'000}, {"mb", 1 << 20}, {"g", 1'000'000'000}, {"gb", 1 << 30}};
  const size_t digits = std::min(text.find_first_not_of("0123456789"), text.size());
  uint64_t number = 0;
  for (const auto& [unit, bytes] : kMemoryUnits) {
    if (equals_ignore_case(text.substr(digits), unit) &&
        parse_whole_number(text.substr(0, digits), number) && number <= UINT64_MAX / bytes) {
      return number * bytes;
    }
  }
  return std::nullopt;
}

std::string config_set_error(std::string_view name, std::string_view reason) {
  return str_format("ERR CONFIG SET failed (possibly related to argument '{}') - {}", name, reason);
}

// One setting in a CONFIG GET or CONFIG SET, with its value. Settings that are stored in Raft
// groups (kKeyspace) are read or written one after the other, with one request each.
struct SettingValue {
  const ConfigParameter* setting;
  std::string_view name;
  std::string value;
};
using SettingValues = std::vector<SettingValue>;

size_t next_keyspace_setting(const SettingValues& settings, size_t at) {
  while (at < settings.size() && settings[at].setting->kind != SettingKind::kKeyspace) {
    ++at;
  }
  return at;
}

void get_settings(const ReplyTarget& target, SettingValues settings, size_t from) {
  const size_t at = next_keyspace_setting(settings, from);
  if (at == settings.size()) {
    return target.finish([&settings](ReplyWriter& reply) {
      reply.map(settings.size());
      std::ranges::for_each(
          settings, [&](const SettingValue& entry) { reply.field(entry.name, entry.value); });
    });
  }
  read_setting(target.client(), settings[at].name,
               [target, settings, at](const Status& status, std::string_view value) mutable {
                 if (!status.ok()) {
                   return target.fail(status);
                 }
                 settings[at].value = value;
                 get_settings(target, std::move(settings), at + 1);
               });
}

// True if CONFIG SET changes the memory limit or another keyspace setting before the one `at`.
bool has_changes_before(const SettingValues& settings, size_t at) {
  return next_keyspace_setting(settings, 0) < at ||
         std::ranges::contains(
             settings, SettingKind::kMemory,
             [](const SettingValue& entry) { return entry.setting->kind; });
}

void set_settings(const ReplyTarget& target, const SettingValues& settings, size_t from) {
  if (const size_t at = next_keyspace_setting(settings, from); at < settings.size()) {
    const std::string_view words[] = {"_set", settings[at].name, settings[at].value};
    Client& client = target.client();
    return client.run_in_groups(
        client.context().kv.raft_groups_of(client.keyspace()), words,
        [target, settings, at](const Status& status, std::string_view bytes) {
          if (!status.ok()) {
            target.fail(status);
          } else if (bytes.starts_with('-')) {
            target.audit_end(has_changes_before(settings, at) ? Code::kOk : Code::kInvalidArgument);
            target.finish([bytes](ReplyWriter& reply) { reply.out().append(bytes); });
          } else {
            set_settings(target, settings, at + 1);
          }
        });
  }
  Context& context = target.client().context();
  for (const SettingValue& entry : settings) {
    int64_t number = 0;
    if (entry.setting->kind == SettingKind::kIgnored && parse_integer(entry.value, number)) {
      context.ignored_settings[entry.name] = number;
    } else if (entry.setting->kind == SettingKind::kNode && parse_integer(entry.value, number)) {
      entry.setting->set(context, number);
    }
  }
  target.finish([](ReplyWriter& reply) { reply.ok(); });
}

// Changes the memory limit before the other settings. If the node refuses the limit, the CONFIG SET
// then fails without having changed anything.
void set_memory_and_settings(const ReplyTarget& target, const SettingValues& settings) {
  const auto memory = std::ranges::find_if(settings, [](const SettingValue& entry) {
    return entry.setting->kind == SettingKind::kMemory;
  });
  const SetMemoryLimitCallback& set_limit = target.client().context().set_memory_limit;
  if (memory == settings.end() || !set_limit) {
    return set_settings(target, settings, 0);
  }
  set_limit(*parse_memory(memory->value), [target, settings](const Status& status) {
    if (status.ok()) {
      set_settings(target, settings, 0);
    } else if (status.code() == Code::kInvalidArgument) {
      target.fail(config_set_error("maxmemory", status.message()));
    } else {
      target.fail(status);
    }
  });
}

// Returns the reason why the setting cannot have this value, or an empty string if it can.
std::string_view value_error(Client& client, const ConfigParameter& setting,
                             std::string_view value) {
  int64_t number = 0;
  const bool is_memory = setting.kind == SettingKind::kMemory;
  if (setting.kind == SettingKind::kFixed || (is_memory && !client.context().set_memory_limit)) {
    if (local_value(client, setting) == value) {
      return "";
    }
    return "can't set immutable config";
  }
  if (is_memory && !parse_memory(value).has_value()) {
    return "argument must be a memory value";
  }
  if (!is_memory && setting.kind != SettingKind::kKeyspace && !parse_integer(value, number)) {
    return "argument couldn't be parsed into an integer";
  }
  if ((is_memory || setting.kind == SettingKind::kNode) && !client.login().is_admin()) {
    return "only administrators of the cluster may change this setting";
  }
  if (setting.kind == SettingKind::kNode && (number < setting.min || number > setting.max)) {
    if (number < 0) {
      return "argument must not be negative";
    }
    return "argument is too large";
  }
  return "";
}

// CONFIG GET is open to every user who has any permission in the keyspace. No setting is secret,
// and client libraries read some settings when they connect.
void start_config_get(Client& client, Arguments arguments, ReplyTicket ticket) {
  constexpr size_t kPatternsMax = 256;
  const ReplyTarget target = reply_target_of(client, ticket);
  if (!client.login().has_grant()) {
    return target.fail("NOPERM this user has no permissions in the keyspace");
  }
  std::vector<Glob> patterns;
  for (const std::string_view pattern : arguments.subspan(2)) {
    std::optional<Glob> glob = Glob::compile(lower_case(pattern));
    if (!glob.has_value() || patterns.size() == kPatternsMax) {
      return target.fail("TOOLARGE there are too many patterns, or they are too long");
    }
    patterns.push_back(std::move(*glob));
  }
  SettingValues found;
  for (const ConfigParameter& setting : kSettings) {
    for (const std::string_view name : {setting.name, setting.old_name}) {
      const auto matches = [name](const Glob& pattern) { return pattern.matches(name); };
      if (!name.empty() && std::ranges::any_of(patterns, matches)) {
        found.push_back({&setting, name, local_value(client, setting)});
      }
    }
  }
  get_settings(target, std::move(found), 0);
}

void start_config_set(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  if (!client.login().has_rights(rights::kAdmin, "")) {
    return target.fail("NOPERM only administrators of the keyspace may use this command");
  }
  if (arguments.size() % 2 != 0) {
    return target.fail("ERR wrong number of arguments for 'config|set' command");
  }
  SettingValues settings;
  for (size_t at = 2; at < arguments.size(); at += 2) {
    const ConfigParameter* const setting = find_setting(arguments[at]);
    const std::string name(arguments[at].substr(0, 128));
    if (setting == nullptr) {
      return target.fail(
          str_format("ERR Unknown option or number of arguments for CONFIG SET - '{}'", name));
    }
    const bool is_duplicate = std::ranges::contains(settings, setting, &SettingValue::setting);
    const std::string reason(is_duplicate ? "duplicate parameter"
                                          : value_error(client, *setting, arguments[at + 1]));
    if (!reason.empty()) {
      return target.fail(config_set_error(name, reason));
    }
    if (const std::string error = client.login().stale_rights_error(); !error.empty()) {
      return target.fail(error);
    }
    settings.push_back({setting, setting->name, std::string(arguments[at + 1])});
  }
  for (const SettingValue& entry : settings) {
    client.audit_start(ticket, "config|set " + std::string(entry.name));
  }
  set_memory_and_settings(target, settings);
}

void run_config_resetstat(Client& client, Arguments, ReplyWriter& reply) {
  Context& context = client.context();
  context.command_count = context.error_count = context.local_reads = 0;
  context.lookups = {};
  context.errors_by_code.clear();
  if (context.process_stats) {
    context.stats_at_reset = context.process_stats();
  } else {
    context.stats_at_reset = ProcessStats();
  }
  context.table.reset_counts();
  reply.ok();
}

void run_config_rewrite(Client&, Arguments, ReplyWriter& reply) {
  reply.error("ERR CONFIG REWRITE is not supported: a node never writes its config file");
}

// ---- features that we do not have, but that monitoring tools query ------------------------------

void run_empty_array(Client&, Arguments, ReplyWriter& reply) { reply.array(0); }
void run_reply_zero(Client&, Arguments, ReplyWriter& reply) { reply.integer(0); }

// Every acknowledged write is on disk, so the time of the last save is now.
void run_lastsave(Client& client, Arguments, ReplyWriter& reply) {
  reply.integer(client.context().clock.wall().millis() / 1'000);
}

constexpr CommandSpec kModuleSubcommands[] = {
    {"list", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "4.0.0", "Always returns an empty list.",
     run_empty_array},
    {"help", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "5.0.0", "Lists the subcommands.",
     run_help},
};

constexpr CommandSpec kMemorySubcommands[] = {
    {"stats", 2, kAfterCommit, 0, 0, 0, "server", "4.0.0",
     "Returns the memory usage of this node and the size of the keyspace.", start_memory_stats},
    {"help", 2, kLoading | kStale, 0, 0, 0, "server", "4.0.0", "Lists the subcommands.", run_help},
};

constexpr CommandSpec kLatencySubcommands[] = {
    {"latest", 2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "2.8.13",
     "Always returns an empty list. Use the metrics instead.", run_empty_array},
    {"history", 3, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "2.8.13",
     "Always returns an empty list.", run_empty_array},
    {"histogram", -2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "7.0.0",
     "Returns the latency histogram of each command.", run_latency_histogram},
    {"reset", -2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "2.8.13", "Always returns 0.",
     run_reply_zero},
    {"help", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.8.13", "Lists the subcommands.",
     run_help},
};

constexpr CommandSpec kConfigSubcommands[] = {
    {"get", -3, kLoadingStaleNoScript | kAfterCommit, 0, 0, 0, "server", "2.0.0",
     "Returns settings that match patterns.", start_config_get},
    {"set", -4, kLoadingStaleNoScript, 0, 0, 0, "server", "2.0.0", "Changes settings.",
     start_config_set},
    {"resetstat", 2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "2.0.0",
     "Resets the statistics of INFO.", run_config_resetstat},
    {"rewrite", 2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "2.8.0", "Not supported.",
     run_config_rewrite},
    {"help", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "5.0.0", "Lists the subcommands.",
     run_help},
};

constexpr CommandSpec kCommandSubcommands[] = {
    {"count", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.8.13",
     "Returns the number of commands.", run_command_count},
    {"info", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.8.13",
     "Returns the arity, flags and key positions of commands.", run_command_info},
    {"docs", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "7.0.0",
     "Returns the documentation of commands.", run_command_docs},
    {"list", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "7.0.0", "Lists the names of commands.",
     run_command_list},
    {"getkeys", -3, kLoadingStaleNoScript, 0, 0, 0, "server", "2.8.13",
     "Extracts the keys from a command.", run_command_getkeys},
    {"getkeysandflags", -3, kLoadingStaleNoScript, 0, 0, 0, "server", "7.0.0",
     "Extracts the keys and their access flags from a command.", run_command_getkeysandflags},
    {"help", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "5.0.0", "Lists the subcommands.",
     run_help},
};

constexpr CommandSpec kAdministrationCommands[] = {
    {"info", -1, kLoading | kStale | kAfterCommit, 0, 0, 0, "server", "1.0.0",
     "Returns server statistics.", start_info},
    {"time", 1, kFast | kLoading | kStale, 0, 0, 0, "server", "2.6.0",
     "Returns the time of this node.", run_time},
    {"role", 1, kFast | kLoadingStaleNoScript, 0, 0, 0, "server", "2.8.12",
     "Reports the role 'master', or 'slave' if this node cannot reach a majority.", run_role},
    {"replicaof", 3, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "5.0.0",
     "Accepts only NO ONE, which confirms that this node is a master.", run_replicaof},
    {"lastsave", 1, kFast | kLoadingStaleNoScript, 0, 0, 0, "server", "1.0.0",
     "Returns the current time, because every acknowledged write is on disk.", run_lastsave},
    {"memory", -2, 0, 0, 0, 0, "server", "4.0.0", "A container for memory commands.",
     kMemorySubcommands},
    {"latency", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.8.13",
     "A container for latency commands.", kLatencySubcommands},
    {"debug", -2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "server", "1.0.0", "Not supported.",
     run_debug},
    {"config", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.0.0",
     "A container for configuration commands.", kConfigSubcommands},
    {"module", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "4.0.0",
     "A container for module commands.", kModuleSubcommands},
    {"command",
     -1,
     kLoading | kStale,
     0,
     0,
     0,
     "server",
     "2.8.13",
     "Returns the arity, flags and key positions of all commands.",
     {run_command, kCommandSubcommands}},
};

}  // namespace

std::vector<NodeView> live_replicas(Client& client) {
  Context& context = client.context();
  if (!context.has_majority(client.keyspace()) || context.kv.is_volatile(client.keyspace())) {
    return {};
  }
  const ClusterView view = context.topology.view();
  std::vector<NodeView> fewest;
  for (const SlotRangeView& slots : view.slots) {
    std::vector<NodeView> followers;
    for (const NodeView& node : view.nodes) {
      if (node.alive && std::ranges::count(slots.followers, node.id) != 0) {
        followers.push_back(node);
      }
    }
    if (&slots == &view.slots.front() || followers.size() < fewest.size()) {
      fewest = std::move(followers);
    }
  }
  return fewest;
}

void read_setting(Client& client, std::string_view name,
                  UniqueFunction<void(const Status&, std::string_view value)> done) {
  const std::string_view words[] = {"_get", name};
  client.run_in_groups({client.context().kv.group_of_slot(client.keyspace(), 0)}, words,
                       [default_value = find_setting(name)->default_value, done = std::move(done)](
                           const Status& status, std::string_view bulk) mutable {
                         const std::string_view rest = bulk.substr(bulk.find('\n') + 1);
                         const std::string_view value = rest.substr(0, rest.find('\r'));
                         done(status, value.empty() ? default_value : value);
                       });
}

std::span<const CommandSpec> server_specs() { return kAdministrationCommands; }

}  // namespace quorate::resp
