// SPDX-License-Identifier: Apache-2.0
// The subcommands of "quorate cache" that print values or tables. The other subcommands are
// generated from the service's request types (verb_commands.h).
#include "programs/cli/commands/cache.h"

#include <boost/json/serialize.hpp>
#include <cstdio>
#include <string>
#include <vector>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/cli/verb_call.h"
#include "programs/cli/verb_commands.h"
#include "service/cache/frontend/describe.h"
#include "service/cache/verbs.h"

namespace quorate::cli {

namespace cache = service::cache;
namespace json = boost::json;

namespace {

std::string format_value(CommandContext& context, std::string_view value) {
  return std::string(value) + (context.io().out_is_terminal ? "\n" : "");
}

ExitCode get(CommandContext& context) {
  const std::vector<std::string>& words = context.arguments().words;
  // Unlike the route for one key, this one returns the version and the expiry as JSON.
  const auto found = client::call_verb(context, cache::GetMany{words[0], {words[1]}});
  if (!found.ok()) {
    return context.fail(found.status());
  }
  if (found->entries.empty()) {
    return context.fail(Status(Reason::kNoSuchKey));
  }
  if (context.json()) {
    context.print(json::serialize(get_list(found->body->tree.get_object(), "entries")[0]) + "\n");
  } else {
    context.print(format_value(context, found->entries[0].value));
  }
  return ExitCode::kDone;
}

ExitCode get_cached_values(CommandContext& context) {
  const std::vector<std::string>& words = context.arguments().words;
  const cache::GetMany verb{words[0], {words.begin() + 1, words.end()}};
  const auto escape = [&context](std::string_view bytes) {
    return context.io().out_is_terminal ? escape_for_terminal(bytes) : std::string(bytes);
  };
  return print_response(context, client::call_verb(context, verb),
                        [&escape](const cache::EntryList::ClientForm& found) {
                          std::string lines;
                          for (const cache::Entry& entry : found.entries) {
                            lines += str_format("{}\t{}\n", escape(entry.key), escape(entry.value));
                          }
                          return lines;
                        });
}

ExitCode load(CommandContext& context) {
  const std::vector<std::string>& words = context.arguments().words;
  // The timeout of one request, after which the loop below retries. A request can take this long
  // because it blocks while another client is loading the same value.
  constexpr Duration kLoadTimeout = Duration::seconds(20);
  client::HttpClient http = context.blocking_client(kLoadTimeout);
  while (true) {
    const auto answer = client::call_verb(
        http, cache::Load{words[0], words[1]}, {.idempotent = true, .is_blocking = true},
        fields_from_flags(context, {"--lease"}, client::wait_field(kLoadTimeout)));
    if (!answer.ok() || !cache::Load::is_empty(*answer)) {
      const ExitCode exit =
          print_response(context, answer, [&context](const cache::LoadResult& loaded) {
            return loaded.load_token.none() ? format_value(context, loaded.value)
                                            : str_format("{}\n", loaded.load_token);
          });
      if (answer.ok() && !answer->load_token.none()) {
        return ExitCode::kRefused;
      }
      return exit;
    }
  }
}

// Fills in the request from the arguments REGION KEY [VALUE|-], and sends it.
template <class V>
ExitCode write_value(CommandContext& context, V verb) {
  const Result<std::string> value = read_value(context, 2);
  if (!value.ok()) {
    return context.fail_input(value.status());
  }
  verb.region = context.arguments().words[0];
  verb.key = context.arguments().words[1];
  verb.value = *value;
  const auto answer = call_verb(context, verb, {"--ttl"});
  const ExitCode exit = print_response(context, answer, [](const auto& written) {
    return written.version == 0 ? "not stored: the key has another version\n" : "stored\n";
  });
  if (answer.ok() && answer->version == 0) {
    return ExitCode::kRefused;
  }
  return exit;
}

Result<uint64_t> number_flag(const CommandContext& context, std::string_view flag) {
  return parse_unsigned_flag(context.arguments().value(flag).value_or("0"), flag);
}

ExitCode put(CommandContext& context) {
  Result<std::string> value = read_value(context, 2);
  if (!value.ok()) {
    return context.fail_input(value.status());
  }
  const std::vector<std::string>& words = context.arguments().words;
  std::string key = percent_encode(words[1]);
  if (key.empty()) {
    return context.usage_error("a key must not be empty");
  }
  if (key[0] >= 'a' && key[0] <= 'z') {  // otherwise a key such as "load" would select that route
    key.replace(0, 1, str_format("%{:02X}", int{key[0]}));
  }
  UrlBuilder url(str_format("/v1/caches/{}/{}", percent_encode(words[0]), key));
  url.add_flag(context.arguments(), "--ttl", "ttl");
  return print_response(
      context, context.write({.method = "PUT", .target = url.text(), .body = std::move(*value)}),
      [](const json::object&) { return "stored\n"; });
}

ExitCode cas(CommandContext& context) {
  const Result<uint64_t> version = number_flag(context, "--version");
  if (!version.ok()) {
    return context.fail_input(version.status());
  }
  return write_value(context, cache::Cas{.version = *version});
}

ExitCode store(CommandContext& context) {
  const Result<uint64_t> number = number_flag(context, "--load");
  if (!number.ok()) {
    return context.fail_input(number.status());
  }
  return write_value(context, cache::CompleteLoad{.load_token = cache::LoadAttemptId(*number)});
}

ExitCode put_many(CommandContext& context) {
  const std::vector<std::string>& words = context.arguments().words;
  if (words.size() % 2 == 0) {
    return context.usage_error("each key needs a value");
  }
  cache::PutMany verb{words[0]};
  for (size_t at = 1; at < words.size(); at += 2) {
    verb.items.push_back({words[at], words[at + 1]});
  }
  return print_response(context, call_verb(context, verb), [](const cache::CountResult& stored) {
    return str_format("stored {}\n", stored.count);
  });
}

std::string describe_backing(const cache::RegionInfo& region) {
  using Kind = cache::BackingKind;
  const Duration delay = region.write_back_delay;
  std::string text = "values are in the keyspace of the same name";
  if (region.backing == Kind::kNone) {
    text = "values are only in the memory of the nodes";
  } else if (region.backing == Kind::kRedis) {
    text = "values are in the Redis server " + std::string(region.redis_address);
  } else if (!region.backing_keyspace.empty()) {
    text = "values are in the keyspace " + std::string(region.backing_keyspace);
  }
  return text + (delay == Duration()
                     ? "\n"
                     : str_format(", where they are saved after {}\n", format_duration(delay)));
}

std::string format_hit_rate(uint64_t hits, uint64_t misses) {
  if (hits + misses == 0) {
    return "-";
  }
  return str_format("{} %", hits * 100 / (hits + misses));
}

void add_counts(std::initializer_list<uint64_t> counts, std::vector<std::string>& row) {
  for (const uint64_t count : counts) {
    row.push_back(std::to_string(count));
  }
}

std::string describe_region(const cache::RegionInfo& region) {
  std::string text =
      region.configured ? "" : "this keyspace has no cache settings; these are the defaults\n";
  text += describe_backing(region);
  text += str_format("each node keeps at most {} values and {} bytes, evicted by {}\n",
                     region.entries_max, region.bytes_max, enum_name(region.eviction));
  if (region.ttl == Duration()) {
    text += "by default, values never expire\n";
  } else {
    text += str_format("by default, values are valid for {}\n", format_duration(region.ttl));
  }
  std::vector<std::vector<std::string>> rows = {{"NODE", "VALUES", "M", "E", "S", "I", "BYTES",
                                                 "HITS", "MISSES", "HIT RATE", "EVICTED",
                                                 "INVALIDATED", "MESSAGES"}};
  for (const cache::RegionUsageStats& node : region.nodes) {
    std::vector<std::string>& row = rows.emplace_back();
    add_counts({node.node, node.entries, node.modified, node.exclusive, node.shared, node.invalid,
                node.bytes, node.hits, node.misses},
               row);
    row.push_back(format_hit_rate(node.hits, node.misses));
    add_counts({node.evictions, node.invalidations, node.messages}, row);
  }
  return text + table(rows, 1);
}

ExitCode info(CommandContext& context) {
  return print_response(context, call_verb(context, cache::Info{context.arguments().words[0]}),
                        describe_region);
}

// Returns one row of "quorate cache list": the statistics of a region, summed over all nodes.
std::vector<std::string> summary_of(const std::string& name, const cache::RegionInfo& region) {
  std::vector<std::string> row = {name, enum_name(region.backing),
                                  region.configured ? "own" : "default"};
  cache::RegionUsageStats total;
  for (const cache::RegionUsageStats& node : region.nodes) {
    total.entries += node.entries;
    total.bytes += node.bytes;
    total.hits += node.hits;
    total.misses += node.misses;
  }
  add_counts({total.entries, total.bytes, total.hits, total.misses}, row);
  row.push_back(format_hit_rate(total.hits, total.misses));
  return row;
}

// Lists the cache regions. Every keyspace can be used as a region, so this lists all keyspaces
// except the Redis databases.
ExitCode list_regions(CommandContext& context) {
  std::vector<std::string> names;
  const Status status = for_each_keyspace(context, [&names](const json::object& keyspace) {
    if (!keyspace.contains("database")) {
      names.push_back(get_bytes(keyspace, "name"));
    }
  });
  if (!status.ok()) {
    return context.fail(status);
  }
  std::vector<std::vector<std::string>> rows = {
      {"REGION", "BACKING", "SETTINGS", "VALUES", "BYTES", "HITS", "MISSES", "HIT RATE"}};
  for (const std::string& name : names) {
    const auto answer = call_verb(context, cache::Info{name});
    if (answer.status().code() == Code::kPreconditionFailed) {
      context.io().error(answer.status().message() + "\n");
    } else if (!answer.ok() && answer.status().code() != Code::kNotFound) {  // dropped meanwhile
      return context.fail(answer.status());
    }
    if (!context.json() && answer.ok()) {
      rows.push_back(summary_of(name, *answer));
    } else if (answer.ok()) {
      json::object region = answer->body->tree.get_object();
      region["region"] = name;
      context.print(json::serialize(region) + "\n");
    }
  }
  context.print(context.json() ? "" : table(rows, 3));
  return ExitCode::kDone;
}

constexpr FlagSpec kTtlFlag = {"--ttl", "DURATION",
                               "TTL of the value (default: the TTL of the region)"};
constexpr FlagSpec kFileFlag = {"--file", "FILE",
                                "read the value from a file; '-' is standard input"};
constexpr FlagSpec kPutFlags[] = {kTtlFlag, kFileFlag};
constexpr FlagSpec kCasFlags[] = {
    {"--version", "N", "the expected version; 0 means that the key must have no value"},
    kTtlFlag,
    kFileFlag};
constexpr FlagSpec kLoadFlags[] = {
    {"--lease", "DURATION", "how long you have to store a value (default: 10s)"}};
constexpr FlagSpec kStoreFlags[] = {
    {"--load", "N", "the load token that 'cache load' printed"}, kTtlFlag, kFileFlag};

const Command kCacheCommands[] = {
    {"put", "REGION KEY [VALUE|-]",
     "Store a value. Once this returns, no node serves the old value.",
     "Example:\n  quorate cache put default user-7 ada --ttl 10m", kPutFlags, 2, 3, put},
    {"cas", "REGION KEY [VALUE|-]", "Store a value if the key still has the given version.",
     "Example:\n  quorate cache cas default user-8 bob --version 0", kCasFlags, 2, 3, cas},
    {"store", "REGION KEY [VALUE|-]",
     "Store a loaded value, unless the key has changed since 'cache load'.",
     "Example:\n  quorate cache store default user-7 ada --load 17", kStoreFlags, 2, 3, store},
    {"load", "REGION KEY", "Print the value; on a miss, print a load token and exit with code 1.",
     "Other clients that load the same key wait until you store a value with 'quorate cache "
     "store',\n"
     "or until your lease expires. So only one client queries the database. Example:\n"
     "  quorate cache load default user-7",
     kLoadFlags, 2, 2, load},
    {"get",
     "REGION KEY",
     "Print the current value, from the node's memory if it is cached there.",
     "Example:\n  quorate cache get default user-7",
     {},
     2,
     2,
     get},
    {"get-many",
     "REGION KEY...",
     "Print many values: key, tab, value. Keys without a value are left out.",
     "Example:\n  quorate cache get-many default user-7 user-8",
     {},
     2,
     1 + limits::kBatchItemsMax,
     get_cached_values},
    {"put-many",
     "REGION KEY VALUE...",
     "Store many values.",
     "Example:\n  quorate cache put-many default user-7 ada user-8 bob",
     {},
     3,
     1 + 2 * limits::kBatchItemsMax,
     put_many},
    {"list",
     "",
     "List the regions, with their statistics summed over all nodes.",
     "Every keyspace is a region. Example:\n  quorate cache list",
     {},
     0,
     0,
     list_regions},
    {"info",
     "REGION",
     "Show the settings of a region, and its statistics on each node.",
     "Example:\n  quorate cache info default",
     {},
     1,
     1,
     info},
};

constexpr std::string_view kCacheIntro =
    "A coherent cache: every node serves values from its own memory, and never a stale one.";

}  // namespace

std::span<const Command> cache_commands() {
  static const std::vector<Command> kAll = [] {
    std::vector<Command> commands = verb_commands(service::describe_cache(), kCacheCommands);
    std::erase_if(commands, [](const Command& command) { return command.name == "settings"; });
    return commands;  // "settings" is only for backups; people use `list` and `info`
  }();
  return kAll;
}

ExitCode cache_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("cache", kCacheIntro, cache_commands(), words, io);
}

}  // namespace quorate::cli
