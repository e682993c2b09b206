// SPDX-License-Identifier: Apache-2.0
// quorate cluster: shows and changes the nodes, groups and leaders of a cluster.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <boost/json/serialize.hpp>
#include <charconv>
#include <map>
#include <sstream>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "programs/cli/commands.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"

namespace quorate::cli {
namespace {

namespace json = boost::json;
using client::HttpResponse;

constexpr size_t kStatusWidth = 100;

// ---- reading the status -------------------------------------------------------------------------

std::string get_text(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains({name.data(), name.size()});
  if (value == nullptr || value->is_null()) {
    return "-";
  }
  if (value->is_string()) {
    if (value->get_string().empty()) {
      return "-";
    }
    return std::string(value->get_string());
  }
  if (!value->is_bool()) {
    return json::serialize(*value);
  }
  if (value->get_bool()) {
    return "yes";
  }
  return "no";
}

std::vector<json::object> get_objects(const json::object& object, std::string_view name) {
  std::vector<json::object> list;
  for (const json::value& element : get_list(object, name)) {
    if (element.is_object()) {
      list.push_back(element.get_object());
    }
  }
  return list;
}

std::string unquoted_text(const json::value& value) {
  if (value.is_string()) {
    return std::string(value.get_string());
  }
  return json::serialize(value);
}

std::string format_numbers(const json::object& object, std::string_view name) {
  const std::string text = join(get_list(object, name), ",", [](const json::value& element) {
    return json::serialize(element);
  });
  return text.empty() ? "-" : text;
}

// Returns true if the cluster is new and still waits for some of its founding nodes. Advice about
// lost majorities or upgrades would then be misleading.
bool awaits_initial_nodes(const json::object& status) {
  return get_text(status, "ready_why").starts_with("the cluster has not been created yet");
}

std::string summary(const json::object& status) {
  const std::vector<json::object> groups = get_objects(status, "groups");
  const uint64_t replication_factor = get_number(status, "replication");
  uint64_t voters_min = replication_factor;  // the fewest voters of any group but the meta group
  size_t groups_with_leader = 0;
  uint64_t lag = 0;
  size_t members = 0;
  bool all_are_up = true;
  for (const json::object& node : get_objects(status, "nodes")) {
    if (get_text(node, "state") != "removed") {
      ++members;
      all_are_up = all_are_up && get_text(node, "alive") == "yes";
    }
  }
  for (const json::object& group : groups) {
    if (get_number(group, "leader") != 0) {
      ++groups_with_leader;
    }
    if (get_number(group, "id") != 0) {
      voters_min = std::min<uint64_t>(voters_min, get_list(group, "voters").size());
    }
    for (const json::object& peer : get_objects(group, "peers")) {
      lag = std::max(lag, get_number(peer, "lag_entries"));
    }
  }
  const std::string ready = get_text(status, "ready");
  std::string text;
  if (const std::string redundancy = get_text(status, "redundancy"); redundancy != "-") {
    text = redundancy + "\n";
  }
  text += str_format("cluster {}: {}, {} of {} groups have a leader", get_text(status, "cluster"),
                     pluralize(members, "node"), groups_with_leader, groups.size());
  text +=
      str_format(", {}{} each\n",
                 voters_min < replication_factor ? str_format("{} of ", voters_min) : std::string(),
                 pluralize(replication_factor, "replica"));
  text += str_format(
      "node {} ({}, up {}) is {}\n", get_text(status, "node"), get_text(status, "version"),
      format_duration(get_number(status, "uptime_seconds") * 1'000),
      ready == "yes" ? str_format("ready; its followers are at most {} entries behind", lag)
                     : "NOT READY: " + get_text(status, "ready_why"));
  // A halted group has no leader although its nodes are up. Its own message names the remedy.
  const auto reports_halt = [](const json::object& node) {
    return get_text(node, "ready_why").contains(" is halted ");
  };
  const bool is_halted =
      reports_halt(status) || std::ranges::any_of(get_objects(status, "nodes"), reports_halt);
  const bool may_have_nodes_down = !awaits_initial_nodes(status) && !(is_halted && all_are_up);
  if (groups_with_leader < groups.size() && ready != "yes" && may_have_nodes_down) {
    text +=
        "A group without a leader cannot be read or written until a majority of its nodes is up.\n"
        "Start the missing nodes, and do not delete any data directory. If a majority is lost,\n"
        "see 'A majority is permanently lost' in "
        "docs/operations/failures.md.\n";
  }
  if (const uint64_t damage_count = get_number(status, "start_damages"); damage_count > 0) {
    text += str_format(
        "at startup, this node found {} corrupted sections in its log and snapshots: check its "
        "disk\n",
        damage_count);
  }
  return text;
}

std::string round_trip_of(const json::object& node) {
  const uint64_t tenths = (get_number(node, "round_trip_us") + 50) / 100;
  if (!node.contains("round_trip_us") || get_text(node, "alive") == "no") {
    return "-";
  }
  return str_format("{}.{} ms", tenths / 10, tenths % 10);
}

std::string upgrade_note(const json::object& status) {
  if (awaits_initial_nodes(status)) {
    return "A new cluster starts when all of its nodes are running.\n";
  }
  const std::string state = get_text(status, "upgrade");
  if (state == "unknown") {
    return "This node does not know the members of the cluster. The table lists its "
           "configuration,\n"
           "which may include removed nodes and omit added ones. Ask a node that has its data.\n";
  }
  const std::string text =
      str_format("format level {} is active", get_text(status, "format_level"));
  if (state == "in_progress") {
    return text + "; an upgrade is in progress, and any node can still be downgraded\n";
  }
  if (state == "ready") {
    return text + "; all nodes are upgraded: run 'quorate cluster upgrade finalize'\n";
  }
  return text + "\n";
}

std::string pin_note(const json::object& group) {
  const uint64_t pinned = get_number(group, "pinned");
  if (pinned == 0) {
    return "";
  }
  std::string text = str_format("group {} is pinned to node {}", get_text(group, "id"), pinned);
  if (get_flag(group, "pin_lost")) {
    text += ", but the pin does not hold: the replica has moved. Pin the group to a voter";
  } else if (pinned != get_number(group, "leader")) {
    text += get_flag(group, "volatile") ? ", but volatile keys keep its leader elsewhere"
                                        : ", which does not lead it now";
  }
  return text + "\n";
}

std::string layout_notes(const json::object& status) {
  std::string text;
  for (const json::value& zone : get_list(status, "leader_zones")) {
    text += (text.empty() ? "leaders prefer " : ", then ") + unquoted_text(zone);
  }
  if (!text.empty()) {
    text += "\n";
  }
  for (const json::object& group : get_objects(status, "groups")) {
    text += pin_note(group);
  }
  for (const json::value& warning : get_list(status, "warnings")) {
    text += str_format("WARNING: {}\n", unquoted_text(warning));
  }
  return text;
}

// Wraps each line that is too wide, and indents its continuation.
std::string wrap_status_lines(std::string_view text) {
  std::string lines;
  for (const std::string_view line : split(text, '\n')) {
    lines += wrapped(line, 2, kStatusWidth);
  }
  return lines;
}

// Formats a table without those of the `optional` columns that are empty. If it is too wide, it
// also omits the `droppable` columns, in their order. The JSON output has all of them.
std::string status_table(std::vector<std::vector<std::string>> rows,
                         std::initializer_list<std::string_view> optional,
                         std::initializer_list<std::string_view> droppable) {
  std::vector<std::string_view> empty_columns;
  for (const std::string_view title : optional) {
    const auto column = static_cast<size_t>(std::ranges::find(rows[0], title) - rows[0].begin());
    if (std::all_of(rows.begin() + 1, rows.end(), [column](const auto& row) {
          return row[column].empty() || row[column] == "-";
        })) {
      empty_columns.push_back(title);
    }
  }
  rows = fit_to_width(std::move(rows), empty_columns, 0);
  return table(fit_to_width(std::move(rows), droppable, kStatusWidth));
}

std::string nodes_table(const json::object& status) {
  std::vector<std::vector<std::string>> rows = {{"NODE", "STATE", "ALIVE", "READY", "MAY STOP",
                                                 "LEADS", "HOLDS", "HTTP", "RAFT", "ZONE", "HOST",
                                                 "ROUND TRIP", "VERSION", "LEVEL"}};
  std::string reasons;
  for (const json::object& node : get_objects(status, "nodes")) {
    if (get_text(node, "state") == "removed") {
      continue;  // a removed node stays in the list only so that the cluster can reject it
    }
    if (get_text(node, "ready") == "no" && get_number(node, "id") != get_number(status, "node")) {
      reasons += str_format("node {} is not ready: {}\n", get_text(node, "id"),
                            get_text(node, "ready_why"));
    }
    if (get_text(node, "evicted") == "yes") {
      reasons += str_format(
          "node {} was down too long, so its replicas move to other nodes; remove it if it will "
          "not return\n",
          get_text(node, "id"));
    }
    const bool leads_meta_group = get_number(node, "id") == get_number(status, "leader");
    rows.push_back({get_text(node, "id") + (leads_meta_group ? "*" : ""), get_text(node, "state"),
                    get_text(node, "alive"), get_text(node, "ready"), get_text(node, "may_stop"),
                    get_text(node, "leaders"), get_text(node, "replicas"), get_text(node, "http"),
                    get_text(node, "raft"), get_text(node, "zone"), get_text(node, "host"),
                    round_trip_of(node), get_text(node, "version"),
                    get_text(node, "format_level")});
  }
  return str_format("{}(* leads the meta group, which manages the cluster)\n{}",
                    status_table(std::move(rows), {"ZONE", "HOST"},
                                 {"RAFT", "LEVEL", "HOLDS", "ROUND TRIP", "LEADS", "HOST"}),
                    wrap_status_lines(reasons));
}

// Returns the keyspaces of each group, with their sizes there. This node's copy of the catalogue is
// enough, and an error is ignored, because the status is needed most during an outage.
std::map<uint64_t, std::vector<std::string>> keyspaces_by_group(CommandContext& context) {
  std::map<uint64_t, std::vector<std::string>> texts;
  const auto add_keyspace = [&texts](const json::object& keyspace) {
    for (const json::object& partition : get_objects(keyspace, "placement")) {
      if (keyspace.contains("database")) {
        return;  // the default keyspace includes it
      }
      std::string& text =
          texts[get_number(partition, "group")].emplace_back(get_text(keyspace, "name"));
      if (partition.contains("bytes")) {
        text += str_format(" ({})", format_size(get_number(partition, "bytes")));
      }
    }
  };
  (void)for_each_keyspace(context, add_keyspace,
                          std::string(kWithPlacement) + "&consistency=eventual");
  return texts;
}

std::string groups_table(CommandContext& context, const json::object& status) {
  std::map<uint64_t, std::vector<std::string>> keyspaces;
  if (get_number(status, "generation") != 0) {
    keyspaces = keyspaces_by_group(context);
  }
  std::vector<std::vector<std::string>> rows = {{"GROUP", "SLOTS", "LEADER", "TERM", "VOTERS",
                                                 "LEARNERS", "HERE", "COMMIT", "APPLIED", "LOAD",
                                                 "MEMORY", "LEADER UPTIME", "KEYSPACES"}};
  for (const json::object& group : get_objects(status, "groups")) {
    const bool is_meta_group = get_number(group, "id") == 0;
    rows.push_back({get_text(group, "id"),
                    is_meta_group ? "meta"
                                  : str_format("{}-{}", get_text(group, "slot_begin"),
                                               get_number(group, "slot_end") - 1),
                    get_text(group, "leader"), get_text(group, "term"),
                    format_numbers(group, "voters"), format_numbers(group, "learners"),
                    get_text(group, "role"), get_text(group, "commit"), get_text(group, "applied"),
                    group.contains("requests_per_second")
                        ? get_text(group, "requests_per_second") + "/s"
                        : "-",
                    group.contains("memory_bytes")
                        ? str_format("{} KiB", get_number(group, "memory_bytes") / 1024)
                        : "-",
                    group.contains("leader_uptime_seconds")
                        ? format_duration(get_number(group, "leader_uptime_seconds") * 1'000)
                        : "-",
                    "-"});
    bool is_first = true;
    for (std::string& keyspace : keyspaces[get_number(group, "id")]) {
      if (!std::exchange(is_first, false)) {
        rows.emplace_back(rows[0].size());
      }
      rows.back().back() = std::move(keyspace);
    }
  }
  return status_table(std::move(rows), {"LEARNERS"}, {"APPLIED", "COMMIT", "TERM", "HERE"});
}

bool all_groups_have_leaders(const json::object& status) {
  const std::vector<json::object> groups = get_objects(status, "groups");
  return std::ranges::all_of(
      groups, [](const json::object& group) { return get_number(group, "leader") != 0; });
}

// ---- commands -----------------------------------------------------------------------------------

ExitCode show_cluster_status(CommandContext& context) {
  const Result<HttpResponse> response = context.call({.target = "/cluster/status"});
  if (!response.ok()) {
    return context.fail(response.status());
  }
  const json::object status = response_object(response);
  if (status.empty()) {
    return context.fail(Status(Code::kInternal, "the response is not a cluster status"));
  }
  if (context.json()) {
    context.print(response->body);
  } else {
    context.print(wrap_status_lines(summary(status) + upgrade_note(status) + layout_notes(status)));
    context.print("\n" + nodes_table(status));
    context.print(context.arguments().has("--groups") ? "\n" + groups_table(context, status) : "");
  }
  return all_groups_have_leaders(status) ? ExitCode::kDone : ExitCode::kUnavailable;
}

// Prints the newest event last, as in a log.
ExitCode events(CommandContext& context) {
  const std::string limit = context.arguments().value("--limit").value_or("20");
  const Result<HttpResponse> response =
      context.call({.target = "/cluster/events?limit=" + percent_encode(limit)});
  return print_response(context, response, [](const json::object& response_json) {
    std::vector<json::object> list = get_objects(response_json, "events");
    std::ranges::reverse(list);
    std::string text;
    for (const json::object& event : list) {
      text += str_format("{}  {}", format_local_time(get_number(event, "at_ms")),
                         get_text(event, "title"));
      const std::string detail = get_text(event, "detail");
      text += (detail == "-" ? "" : str_format(" ({})", detail)) + "\n";
    }
    return text;
  });
}

ExitCode send_change(CommandContext& context, client::HttpRequest request,
                     const std::string& success_text) {
  const Result<HttpResponse> response = context.write(std::move(request));
  if (response.status().code() == Code::kUnknownOutcome) {
    return context.fail(
        Status(Code::kUnknownOutcome, response.status().message() +
                                          "; the change may still take effect once a majority of "
                                          "the nodes is up. Check with 'quorate cluster status'"));
  }
  return print_response(context, response, [&success_text](const json::object& changed) {
    const uint64_t replicas = get_number(changed, "replicas_to_move");
    const uint64_t leaders = get_number(changed, "leaders_to_move");
    std::string text = success_text;
    if (get_number(changed, "node") != 0) {
      text += str_format(" (node {})", get_text(changed, "node"));
    }
    if (replicas + leaders > 0) {
      text += str_format("; {} and {} will move: see 'quorate cluster status --groups'",
                         pluralize(replicas, "replica"), pluralize(leaders, "leader"));
    }
    return text + "\n";
  });
}

// Parses the number of a node or group. Returns kInvalidArgument if the word is not a number.
Result<uint64_t> parse_number_argument(const std::string& word) {
  uint64_t number = 0;
  const auto [end, error] = std::from_chars(word.data(), word.data() + word.size(), number);
  if (error != std::errc() || end != word.data() + word.size()) {
    return Status(Code::kInvalidArgument, str_format("'{}' is not a number", word));
  }
  return number;
}

ExitCode add(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  json::object body = {{"raft", arguments.words[0]}};
  if (const auto http = arguments.value("--http")) {
    body["http"] = *http;
  }
  if (const auto weight = arguments.value("--weight")) {
    const Result<uint64_t> number = parse_number_argument(*weight);
    if (!number.ok()) {
      return context.usage_error(number.status().message());
    }
    body["weight"] = *number;
  }
  return send_change(context,
                     {.method = "POST", .target = "/cluster/nodes", .body = json::serialize(body)},
                     "announced");
}

ExitCode remove(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const Result<uint64_t> node = parse_number_argument(arguments.words[0]);
  if (!node.ok()) {
    return context.usage_error(node.status().message());
  }
  return send_change(context,
                     {.method = "DELETE",
                      .target = str_format("/cluster/nodes/{}{}", *node,
                                           arguments.has("--force") ? "?force=true" : "")},
                     arguments.has("--force") ? "removed" : "draining");
}

ExitCode replace(CommandContext& context) {
  const Result<uint64_t> source = parse_number_argument(context.arguments().words[0]);
  const Result<uint64_t> target = parse_number_argument(context.arguments().words[1]);
  if (!source.ok() || !target.ok()) {
    return context.usage_error((source.ok() ? target : source).status().message());
  }
  const json::object body = {{"with", *target}};
  return send_change(context,
                     {.method = "POST",
                      .target = str_format("/cluster/nodes/{}/replace", *source),
                      .body = json::serialize(body)},
                     "replacing");
}

// Sends the arguments GROUP and NODE. The word "none" becomes null.
ExitCode send_leader_change(CommandContext& context, std::string path, const std::string& text) {
  const std::string& word = context.arguments().words[1];
  const Result<uint64_t> group = parse_number_argument(context.arguments().words[0]);
  const Result<uint64_t> node = parse_number_argument(word);
  if (!group.ok() || (!node.ok() && word != "none")) {
    return context.usage_error((group.ok() ? node : group).status().message());
  }
  const json::object body = {{"group", *group}, {"to", node.ok() ? json::value(*node) : nullptr}};
  return send_change(
      context, {.method = "POST", .target = std::move(path), .body = json::serialize(body)}, text);
}

ExitCode transfer(CommandContext& context) {
  const ExitCode code = send_leader_change(context, "/cluster/transfer", "leadership handed over");
  if (code == ExitCode::kDone && !context.json()) {
    context.print("The balancer may undo this within seconds; see 'quorate help cluster pin'.\n");
  }
  return code;
}

ExitCode pin_leader(CommandContext& context) {
  const bool removes_pin = context.arguments().words[1] == "none";
  return send_leader_change(context, "/cluster/pin", removes_pin ? "not pinned" : "pinned");
}

ExitCode rebalance(CommandContext& context) {
  const ExitCode code =
      send_change(context, {.method = "POST", .target = "/cluster/rebalance"}, "balanced");
  if (code != ExitCode::kDone) {
    return code;
  }
  const json::object status = response_object(context.call({.target = "/cluster/status"}));
  for (const json::object& group : get_objects(status, "groups")) {
    if (get_flag(group, "pin_lost")) {
      context.io().error("warning: " + pin_note(group));
    }
  }
  return code;
}

ExitCode upgrade(CommandContext& context) {
  if (context.arguments().words[0] != "finalize") {
    return context.usage_error("unknown action; use 'quorate cluster upgrade finalize'");
  }
  const Result<HttpResponse> response =
      context.call({.method = "POST", .target = "/cluster/upgrade/finalize", .idempotent = true});
  return print_response(context, response, [](const json::object& response_json) {
    return str_format("finalized: format level {} is active\n",
                      get_text(response_json, "format_level"));
  });
}

ExitCode replication(CommandContext& context) {
  const Result<uint64_t> replicas = parse_number_argument(context.arguments().words[0]);
  if (!replicas.ok()) {
    return context.usage_error(replicas.status().message());
  }
  const json::object body = {{"replicas", *replicas}};
  return send_change(
      context, {.method = "POST", .target = "/cluster/replication", .body = json::serialize(body)},
      pluralize(*replicas, "replica") + " of each group, if there are enough nodes");
}

ExitCode leaders(CommandContext& context) {
  const std::string& list = context.arguments().words[0];
  json::array zones;
  std::istringstream names(list == "any" ? "" : list);
  for (std::string zone; std::getline(names, zone, ',');) {
    zones.emplace_back(zone);
  }
  const json::object body = {{"zones", zones}};
  return send_change(
      context, {.method = "POST", .target = "/cluster/leaders", .body = json::serialize(body)},
      zones.empty() ? "leaders prefer no zone" : "leaders prefer " + list);
}

// ---- the table ----------------------------------------------------------------------------------

constexpr FlagSpec kStatusFlags[] = {
    {"--groups", "", "also show each Raft group, its load and its keyspaces"}};
constexpr FlagSpec kEventsFlags[] = {{"--limit", "N", "show the last N events (default: 20)"}};
constexpr FlagSpec kAddFlags[] = {
    {"--http", "HOST:PORT", "HTTP address of the new node"},
    {"--weight", "N", "the node's relative share of the replicas; 0 means none (default: 100)"}};
constexpr FlagSpec kRemoveFlags[] = {
    {"--force", "", "remove the node at once; for a host that will not come back"}};

const Command kClusterCommands[] = {
    {"status", "", "Show nodes, leaders and replicas.",
     "Exit code 3 if a group has no leader. Examples:\n"
     "  quorate cluster status --node 10.0.0.1:8001,10.0.0.2:8002\n"
     "  quorate cluster status --groups",
     kStatusFlags, 0, 0, show_cluster_status},
    {"events", "", "Show recent events: elections, failed nodes, flushes, drops, deadlocks.",
     "A node remembers the last 1,000 events since it started. Example:\n"
     "  quorate cluster events --limit 100",
     kEventsFlags, 0, 0, events},
    {"upgrade",
     "finalize",
     "Turn on the features of the release that all nodes run.",
     "After this command, nodes can no longer go back to the previous release. Fails if a\n"
     "node runs an older release or does not respond. Example:\n"
     "  quorate cluster upgrade finalize",
     {},
     1,
     1,
     upgrade},
    {"add-node", "HOST:PORT", "Reserve a number for a new node, before it starts.",
     "HOST:PORT is its Raft address. You need this command only for 'replace-node': a node that "
     "you\n"
     "start with cluster.join adds itself. Example:\n"
     "  quorate cluster add-node 10.0.0.4:9001 --http 10.0.0.4:8001",
     kAddFlags, 1, 1, add},
    {"delete-node", "NODE", "Move a node's replicas away, then remove it.",
     "Fails if fewer nodes than the replication factor would remain. Examples:\n"
     "  quorate cluster delete-node 2\n"
     "  quorate cluster delete-node 2 --force  # the host will not come back",
     kRemoveFlags, 1, 1, remove},
    {"replace-node",
     "OLD NEW",
     "Move all replicas of node OLD to node NEW, and remove OLD.",
     "Do it in this order:\n"
     "  quorate cluster add-node 10.0.0.4:9001 --http 10.0.0.4:8001  # prints NEW, here 4\n"
     "  quorate cluster replace-node 2 4\n"
     "  then start the new node with 'node = 4' and cluster.join\n"
     "If you start the new node earlier, it gets replicas of its own, and 'replace-node' fails.",
     {},
     2,
     2,
     replace},
    {"transfer",
     "GROUP NODE",
     "Make another node the leader of a group.",
     "The balancer may undo this within seconds; 'quorate cluster pin' lasts. Example:\n"
     "  quorate cluster transfer 1 2",
     {},
     2,
     2,
     transfer},
    {"pin",
     "GROUP NODE|none",
     "Keep the leader of a group on one of its voters.",
     "A drain, a stop, a slow disk or the loss of the replica overrides the pin. The leader\n"
     "returns when the node does, unless that would empty a volatile keyspace. A new node may\n"
     "take the replica for good; 'cluster status' then says that the pin does not hold. Examples:\n"
     "  quorate cluster pin 1 2\n"
     "  quorate cluster pin 1 none",
     {},
     2,
     2,
     pin_leader},
    {"rebalance",
     "",
     "Spread replicas and leaders evenly over the nodes.",
     "",
     {},
     0,
     0,
     rebalance},
    {"set-replication",
     "N",
     "Keep N replicas of each group, if there are enough nodes.",
     "3 replicas tolerate one failed node, and 5 tolerate two. Example:\n"
     "  quorate cluster set-replication 5",
     {},
     1,
     1,
     replication},
    {"set-leader-zones",
     "ZONE,...",
     "Keep the leaders in a zone, near their clients.",
     "A group's leader is placed in the first listed zone with a live voter. Examples:\n"
     "  quorate cluster set-leader-zones us-east,us-west\n"
     "  quorate cluster set-leader-zones any  # spread them over all zones again",
     {},
     1,
     1,
     leaders},
};

}  // namespace

std::span<const Command> cluster_commands() { return kClusterCommands; }

ExitCode cluster_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("cluster", "Manage the nodes, groups and leaders of a cluster.",
                     kClusterCommands, words, io);
}

}  // namespace quorate::cli
