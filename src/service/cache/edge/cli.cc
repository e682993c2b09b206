// SPDX-License-Identifier: Apache-2.0
// quorate cache: the commands that print values or tables. The others are generic
// (verb_commands.h).
#include "service/cache/edge/cli.h"

#include <array>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <string>
#include <utility>
#include <vector>

#include "base/limits.h"
#include "base/text.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "cli/verb_commands.h"
#include "service/cache/edge/describe.h"
#include "service/kv/edge/cli_keyspace_list.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

Exit get(Session& session) {
  const std::vector<std::string>& words = session.arguments().words;
  json::object body;
  put_bytes(body, "key", words[1]);
  const Result<client::Answer> answer =
      session.call({.method = "POST",
                    .target = "/v1/caches/" + percent_encode(words[0]) + "/get",
                    .body = json::serialize(body)});
  return show(session, answer, [&session](const json::object& entry) {
    return get_bytes(entry, "value") + (session.io().out_is_terminal ? "\n" : "");
  });
}

Exit get_many(Session& session) {
  const std::vector<std::string>& words = session.arguments().words;
  const json::object body = {{"keys", json::array(words.begin() + 1, words.end())}};
  const Result<client::Answer> answer =
      session.call({.method = "POST",
                    .target = "/v1/caches/" + percent_encode(words[0]) + "/get_many",
                    .body = json::serialize(body)});
  return show(session, answer, [&session](const json::object& found) {
    std::string lines;
    for (const json::value& each : found.at("entries").as_array()) {
      for (const char* const part : {"key", "value"}) {
        const std::string bytes = get_bytes(each.as_object(), part);
        lines += session.io().out_is_terminal ? shown(bytes) : bytes;
        lines += part == std::string_view("key") ? "\t" : "\n";
      }
    }
    return lines;
  });
}

Exit load(Session& session) {
  const Arguments& arguments = session.arguments();
  json::object body;
  put_bytes(body, "key", arguments.words[1]);
  if (const auto lease = arguments.value("--lease")) {
    body["lease"] = *lease;
  }
  // Another client may load the value. It has it soon, or its lease ends.
  constexpr Duration kPatience = Duration::seconds(20);
  body["wait"] = std::to_string(kPatience.millis()) + "ms";
  client::HttpClient client = session.client_for(kPatience);
  while (true) {
    const Result<client::Answer> answer =
        client.call({.method = "POST",
                     .target = "/v1/caches/" + percent_encode(arguments.words[0]) + "/load",
                     .body = json::serialize(body),
                     .idempotent = true,
                     .waits = true});
    if (!answer.ok()) {
      return session.fail(answer.status());
    }
    const json::object loaded = object_of(answer);
    const uint64_t number = get_number(loaded, "load");  // to store a value with; 0: there is one
    if (number == 0 && !get_flag(loaded, "found")) {
      continue;
    }
    const Exit exit = show(session, answer, [&session, number](const json::object& found) {
      return number == 0 ? get_bytes(found, "value") + (session.io().out_is_terminal ? "\n" : "")
                         : std::to_string(number) + "\n";
    });
    return number == 0 ? exit : Exit::kRefused;
  }
}

// REGION KEY [VALUE|-], and numbers and texts from flags.
Exit write_value(Session& session, std::string_view verb, json::object body) {
  const Arguments& arguments = session.arguments();
  const Result<std::string> value = read_value(session, 2);
  if (!value.ok()) {
    return session.fail_input(value.status());
  }
  put_bytes(body, "key", arguments.words[1]);
  put_bytes(body, "value", *value);
  if (const auto ttl = arguments.value("--ttl")) {
    body["ttl"] = *ttl;
  }
  const Result<client::Answer> answer = post(
      session, "/v1/caches/" + percent_encode(arguments.words[0]) + "/" + std::string(verb), body);
  const Exit exit = show(session, answer, [](const json::object& written) {
    return get_number(written, "version") == 0 ? "not stored: the key has another version\n"
                                               : "stored\n";
  });
  const bool is_stored = get_number(object_of(answer), "version") != 0;
  return exit == Exit::kDone && !is_stored ? Exit::kRefused : exit;
}

Exit put(Session& session) { return write_value(session, "put", {}); }

// The flag as a number in the body; 0 if it is not there.
Exit write_with(Session& session, std::string_view verb, std::string_view flag) {
  const Result<uint64_t> number = parse_whole(session.arguments().value(flag).value_or("0"), flag);
  return number.ok() ? write_value(session, verb, {{flag.substr(2), *number}})
                     : session.usage_error(number.status().message());
}
Exit cas(Session& session) { return write_with(session, "cas", "--version"); }
Exit store(Session& session) { return write_with(session, "store", "--load"); }

Exit put_many(Session& session) {
  const std::vector<std::string>& words = session.arguments().words;
  if (words.size() % 2 == 0) {
    return session.usage_error("each key needs a value");
  }
  json::array items;
  for (size_t at = 1; at < words.size(); at += 2) {
    json::object item;
    put_bytes(item, "key", words[at]);
    put_bytes(item, "value", words[at + 1]);
    items.emplace_back(std::move(item));
  }
  const Result<client::Answer> answer =
      post(session, "/v1/caches/" + percent_encode(words[0]) + "/put_many",
           {{"items", std::move(items)}});
  return show(session, answer, [](const json::object& stored) {
    return "stored " + std::to_string(get_number(stored, "count")) + "\n";
  });
}

std::string describe_backing(const json::object& region) {
  const std::string backing = get_bytes(region, "backing");
  const uint64_t delay = get_number(region, "write_back_ms");
  std::string text = backing == "none" ? "values are only in the memory of the nodes"
                     : backing == "redis"
                         ? "values are in the Redis server " + get_bytes(region, "redis")
                         : "values are in the keyspace of the same name";
  return text + (delay == 0 ? "\n" : ", where they are saved after " + shown_span(delay) + "\n");
}

std::string shown_rate(uint64_t hits, uint64_t misses) {
  return hits + misses == 0 ? "-" : std::to_string(hits * 100 / (hits + misses)) + " %";
}

std::string describe(const json::object& region) {
  std::string text = get_flag(region, "configured")
                         ? ""
                         : "this keyspace has no cache settings; these are the defaults\n";
  text += describe_backing(region);
  text += "each node keeps at most " + std::to_string(get_number(region, "entries_max")) +
          " values and " + std::to_string(get_number(region, "bytes_max")) + " bytes, evicted by " +
          get_bytes(region, "eviction") + "\n";
  const uint64_t ttl = get_number(region, "ttl_ms");
  text += ttl == 0 ? "values without a TTL are valid for ever\n"
                   : "values without a TTL are valid for " + shown_span(ttl) + "\n";
  std::vector<std::vector<std::string>> rows = {{"NODE", "VALUES", "M", "E", "S", "I", "BYTES",
                                                 "HITS", "MISSES", "HIT RATE", "EVICTED",
                                                 "INVALIDATED", "MESSAGES"}};
  for (const json::value& each : get_list(region, "nodes")) {
    const json::object& node = each.as_object();
    std::vector<std::string>& row = rows.emplace_back();
    for (const char* count : {"node", "entries", "modified", "exclusive", "shared", "invalid",
                              "bytes", "hits", "misses"}) {
      row.push_back(std::to_string(get_number(node, count)));
    }
    row.push_back(shown_rate(get_number(node, "hits"), get_number(node, "misses")));
    for (const char* count : {"evictions", "invalidations", "messages"}) {
      row.push_back(std::to_string(get_number(node, count)));
    }
  }
  return text + table(rows, 1);
}

Exit info(Session& session) {
  const std::string& region = session.arguments().words[0];
  return show(session, session.call({.target = "/v1/caches/" + percent_encode(region)}), describe);
}

// A row of the list: what all nodes keep and did for a region.
std::vector<std::string> summary_of(const std::string& name, const json::object& region) {
  std::vector<std::string> row = {name, get_bytes(region, "backing"),
                                  get_flag(region, "configured") ? "own" : "default"};
  std::array<uint64_t, 4> sums = {};
  constexpr std::array<const char*, 4> kCounts = {"entries", "bytes", "hits", "misses"};
  for (size_t at = 0; at < sums.size(); ++at) {
    for (const json::value& node : get_list(region, "nodes")) {
      sums[at] += get_number(node.as_object(), kCounts[at]);
    }
    row.push_back(std::to_string(sums[at]));
  }
  row.push_back(shown_rate(sums[2], sums[3]));
  return row;
}

// Every keyspace is a region.
Exit list(Session& session) {
  std::vector<std::string> names;
  const Status status = each_keyspace(session, [&names](const json::object& keyspace) {
    if (!keyspace.contains("database")) {
      names.push_back(get_bytes(keyspace, "name"));
    }
  });
  if (!status.ok()) {
    return session.fail(status);
  }
  std::vector<std::vector<std::string>> rows = {
      {"REGION", "BACKING", "SETTINGS", "VALUES", "BYTES", "HITS", "MISSES", "HIT RATE"}};
  for (const std::string& name : names) {
    const Result<client::Answer> answer =
        session.call({.target = "/v1/caches/" + percent_encode(name)});
    if (!answer.ok() && answer.status().code() != Code::kNotFound) {  // or it was dropped meanwhile
      return session.fail(answer.status());
    }
    json::object region = object_of(answer);
    if (!session.json() && answer.ok()) {
      rows.push_back(summary_of(name, region));
    } else if (answer.ok()) {
      region["region"] = name;
      session.print(json::serialize(region) + "\n");
    }
  }
  session.print(session.json() ? "" : table(rows, 3));
  return Exit::kDone;
}

constexpr Flag kTtlFlag = {"--ttl", "DURATION", "how long it is valid (the TTL of the region)"};
constexpr Flag kFileFlag = {"--file", "FILE", "the value; '-' is standard input"};
constexpr Flag kPutFlags[] = {kTtlFlag, kFileFlag};
constexpr Flag kCasFlags[] = {
    {"--version", "N", "the version that was read (0: the key must have no value)"},
    kTtlFlag,
    kFileFlag};
constexpr Flag kLoadFlags[] = {{"--lease", "DURATION", "how long you have to store a value (10s)"}};
constexpr Flag kStoreFlags[] = {
    {"--load", "N", "the number that load printed"}, kTtlFlag, kFileFlag};

const Command kCommands[] = {
    {"put", "REGION KEY [VALUE|-]",
     "Store a value. When this ends, no node returns the old value any more.",
     "Example:\n  quorate cache put default user-7 ada --ttl 10m", kPutFlags, 2, 3, put},
    {"cas", "REGION KEY [VALUE|-]", "Store a value if the key still has the given version.",
     "Example:\n  quorate cache cas default user-7 bob --version 1", kCasFlags, 2, 3, cas},
    {"store", "REGION KEY [VALUE|-]",
     "Store a loaded value, unless the key has changed since load.",
     "Example:\n  quorate cache store default user-7 ada --load 17", kStoreFlags, 2, 3, store},
    {"load", "REGION KEY",
     "Print the value, or the number with which only you may store one: exit code 1.",
     "Others who load the same key wait until you have stored a value with 'quorate cache store',\n"
     "or until your lease is over. So only one of them asks the database. Example:\n"
     "  quorate cache load default user-7",
     kLoadFlags, 2, 2, load},
    {"get",
     "REGION KEY",
     "Print the newest value, from the memory of the asked node if it is there.",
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
     get_many},
    {"put-many",
     "REGION KEY VALUE...",
     "Store many values.",
     "Example:\n  quorate cache put-many default user-7 ada user-8 bob",
     {},
     3,
     1 + 2 * limits::kBatchItemsMax,
     put_many},
    {"ls",
     "",
     "List the regions, with what all nodes keep and did for them.",
     "Every keyspace is a region. Example:\n  quorate cache ls",
     {},
     0,
     0,
     list},
    {"info",
     "REGION",
     "Settings of a region, and what each node keeps and did for it.",
     "Example:\n  quorate cache info default",
     {},
     1,
     1,
     info},
};

constexpr std::string_view kIntro =
    "Values that every node returns from its own memory, and that are never stale.";

}  // namespace

std::span<const Command> cache_commands() {
  static const std::vector<Command> kAll = [] {
    std::vector<Command> commands = verb_commands(service::describe_cache(), kCommands);
    std::erase_if(commands, [](const Command& command) { return command.name == "settings"; });
    return commands;  // backups use that one; `ls` and `info` are for people
  }();
  return kAll;
}

Exit cache_main(const std::vector<std::string>& words, Io& io) {
  return run_command("cache", kIntro, cache_commands(), words, io);
}

}  // namespace quorate::cli
