// SPDX-License-Identifier: Apache-2.0
// quorate cluster: shows and changes the nodes, groups and leaders of a cluster.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <boost/json/serialize.hpp>
#include <charconv>
#include <ctime>
#include <sstream>

#include "base/text.h"
#include "cli/commands.h"
#include "cli/requests.h"
#include "cli/table.h"

namespace quorate::cli {
namespace {

namespace json = boost::json;
using client::HttpResponse;

// ---- reading the status ------------------------------------------------------------------------

std::string text_at(const json::object& object, std::string_view name) {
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

std::vector<json::object> objects_at(const json::object& object, std::string_view name) {
  std::vector<json::object> list;
  for (const json::value& each : get_list(object, name)) {
    if (each.is_object()) {
      list.push_back(each.get_object());
    }
  }
  return list;
}

std::string plain_text(const json::value& value) {
  if (value.is_string()) {
    return std::string(value.get_string());
  }
  return json::serialize(value);
}

std::string numbers_at(const json::object& object, std::string_view name) {
  std::string text;
  for (const json::value& each : get_list(object, name)) {
    if (!text.empty()) {
      text += ",";
    }
    text += json::serialize(each);
  }
  return text.empty() ? "-" : text;
}

// Formats a count with its noun, such as "1 node" or "3 nodes".
std::string counted(uint64_t count, const std::string& noun) {
  return std::to_string(count) + " " + noun + (count == 1 ? "" : "s");
}

// Returns true if the cluster is new and still waits for some of its founding nodes. Advice about
// lost majorities or upgrades would then be misleading.
bool awaits_founders(const json::object& status) {
  return text_at(status, "ready_why").starts_with("the cluster has not been created yet");
}

std::string summary(const json::object& status) {
  const std::vector<json::object> groups = objects_at(status, "groups");
  const uint64_t wanted = get_number(status, "replication");
  uint64_t fewest = wanted;  // the fewest voters of any group but the meta group
  size_t led = 0;
  uint64_t lag = 0;
  size_t members = 0;
  bool all_are_up = true;
  for (const json::object& node : objects_at(status, "nodes")) {
    if (text_at(node, "state") != "removed") {
      ++members;
      all_are_up = all_are_up && text_at(node, "alive") == "yes";
    }
  }
  for (const json::object& group : groups) {
    if (get_number(group, "leader") != 0) {
      ++led;
    }
    if (get_number(group, "id") != 0) {
      fewest = std::min<uint64_t>(fewest, get_list(group, "voters").size());
    }
    for (const json::object& peer : objects_at(group, "peers")) {
      lag = std::max(lag, get_number(peer, "lag_entries"));
    }
  }
  const std::string ready = text_at(status, "ready");
  std::string text = "cluster " + text_at(status, "cluster") + ": " + counted(members, "node") +
                     ", " + std::to_string(led) + " of " + std::to_string(groups.size()) +
                     " groups have a leader";
  text += ", " + (fewest < wanted ? std::to_string(fewest) + " of " : std::string()) +
          counted(wanted, "replica") + " each\n";
  text += "node " + text_at(status, "node") + " (" + text_at(status, "version") + ", up " +
          shown_span(get_number(status, "uptime_seconds") * 1'000) + ") is " +
          (ready == "yes" ? "ready" : "NOT READY: " + text_at(status, "ready_why")) +
          "; replicas of the groups that it leads are at most " + std::to_string(lag) +
          " entries behind\n";
  // A halted group has no leader although its nodes are up. Its own message names the remedy.
  const auto reports_halt = [](const json::object& node) {
    return text_at(node, "ready_why").find(" is halted ") != std::string::npos;
  };
  const bool is_halted =
      reports_halt(status) || std::ranges::any_of(objects_at(status, "nodes"), reports_halt);
  const bool may_lack_nodes = !awaits_founders(status) && !(is_halted && all_are_up);
  if (led < groups.size() && ready != "yes" && may_lack_nodes) {
    text +=
        "A group without a leader cannot be read or written until a majority of its nodes is up.\n"
        "Start the missing nodes, and do not delete any data directory. If a majority is lost,\n"
        "see 'A majority is lost for good' in "
        "docs/operations/failures.md.\n";
  }
  if (const uint64_t damages = get_number(status, "start_damages"); damages > 0) {
    text += "at startup, this node found " + std::to_string(damages) +
            " corrupted sections in its log and snapshots: check its disk\n";
  }
  return text;
}

std::string round_trip_of(const json::object& node) {
  const uint64_t tenths = (get_number(node, "round_trip_us") + 50) / 100;
  if (!node.contains("round_trip_us") || text_at(node, "alive") == "no") {
    return "-";
  }
  return std::to_string(tenths / 10) + "." + std::to_string(tenths % 10) + " ms";
}

std::string upgrade_note(const json::object& status) {
  if (awaits_founders(status)) {
    return "A new cluster starts when all of its nodes are running.\n";
  }
  const std::string state = text_at(status, "upgrade");
  if (state == "unknown") {
    return "This node does not know the members of the cluster. The table lists its "
           "configuration,\n"
           "which may include removed nodes and omit added ones. Ask a node that has its data.\n";
  }
  const std::string text = "format level " + text_at(status, "format_level") + " is active";
  if (state == "in_progress") {
    return text + "; an upgrade is in progress, and any node can still be downgraded\n";
  }
  if (state == "ready") {
    return text + "; all nodes are upgraded: run 'quorate cluster upgrade finalize'\n";
  }
  return text + "\n";
}

std::string layout_notes(const json::object& status) {
  std::string text;
  for (const json::value& zone : get_list(status, "leader_zones")) {
    text += (text.empty() ? "leaders prefer " : ", then ") + plain_text(zone);
  }
  if (!text.empty()) {
    text += "\n";
  }
  for (const json::value& warning : get_list(status, "warnings")) {
    text += "WARNING: " + plain_text(warning) + "\n";
  }
  return text;
}

std::string nodes_table(const json::object& status) {
  std::vector<std::vector<std::string>> rows = {{"NODE", "STATE", "ALIVE", "READY", "MAY STOP",
                                                 "LEADS", "HOLDS", "HTTP", "RAFT", "ZONE", "HOST",
                                                 "ROUND TRIP", "VERSION", "LEVEL"}};
  std::string reasons;
  for (const json::object& node : objects_at(status, "nodes")) {
    if (text_at(node, "state") == "removed") {
      continue;  // a removed node stays in the list only so that the cluster can reject it
    }
    if (text_at(node, "ready") == "no" && get_number(node, "id") != get_number(status, "node")) {
      reasons +=
          "node " + text_at(node, "id") + " is not ready: " + text_at(node, "ready_why") + "\n";
    }
    if (text_at(node, "evicted") == "yes") {
      reasons += "node " + text_at(node, "id") +
                 " was down too long, so its replicas move to other nodes; remove it if it will "
                 "not return\n";
    }
    const bool meta = get_number(node, "id") == get_number(status, "leader");
    rows.push_back({text_at(node, "id") + (meta ? "*" : ""), text_at(node, "state"),
                    text_at(node, "alive"), text_at(node, "ready"), text_at(node, "may_stop"),
                    text_at(node, "leaders"), text_at(node, "replicas"), text_at(node, "http"),
                    text_at(node, "raft"), text_at(node, "zone"), text_at(node, "host"),
                    round_trip_of(node), text_at(node, "version"), text_at(node, "format_level")});
  }
  return table(rows) + "(* leads the meta group, which manages the cluster)\n" + reasons;
}

std::string groups_table(const json::object& status) {
  std::vector<std::vector<std::string>> rows = {{"GROUP", "SLOTS", "LEADER", "TERM", "VOTERS",
                                                 "LEARNERS", "HERE", "COMMIT", "APPLIED", "MEMORY",
                                                 "LEADER UPTIME"}};
  for (const json::object& group : objects_at(status, "groups")) {
    const bool meta = get_number(group, "id") == 0;
    rows.push_back({text_at(group, "id"),
                    meta ? "meta"
                         : text_at(group, "slot_begin") + "-" +
                               std::to_string(get_number(group, "slot_end") - 1),
                    text_at(group, "leader"), text_at(group, "term"), numbers_at(group, "voters"),
                    numbers_at(group, "learners"), text_at(group, "role"), text_at(group, "commit"),
                    text_at(group, "applied"),
                    std::to_string(get_number(group, "memory_bytes") / 1024) + " KiB",
                    group.contains("leader_uptime_seconds")
                        ? shown_span(get_number(group, "leader_uptime_seconds") * 1'000)
                        : "-"});
  }
  return table(rows);
}

bool are_all_led(const json::object& status) {
  const std::vector<json::object> groups = objects_at(status, "groups");
  return std::all_of(groups.begin(), groups.end(),
                     [](const json::object& group) { return get_number(group, "leader") != 0; });
}

// ---- commands ----------------------------------------------------------------------------------

ExitCode status(CommandContext& session) {
  const Result<HttpResponse> answer = session.call({.target = "/cluster/status"});
  if (!answer.ok()) {
    return session.fail(answer.status());
  }
  const json::object status = object_of(answer);
  if (status.empty()) {
    return session.fail(Status(Code::kInternal, "the response is not a cluster status"));
  }
  if (session.json()) {
    session.print(answer->body);
  } else {
    session.print(summary(status) + upgrade_note(status) + layout_notes(status) + "\n" +
                  nodes_table(status));
    session.print(session.arguments().has("--groups") ? "\n" + groups_table(status) : "");
  }
  return are_all_led(status) ? ExitCode::kDone : ExitCode::kUnavailable;
}

// Formats a timestamp in local time, so that users can compare it with their clock or with the web
// console.
std::string time_of(uint64_t millis) {
  const auto seconds = static_cast<time_t>(millis / 1'000);
  tm parts{};
  ::localtime_r(&seconds, &parts);
  char text[32];
  return {text, std::strftime(text, sizeof(text), "%Y-%m-%d %H:%M:%S", &parts)};
}

// Prints the newest event last, as in a log.
ExitCode events(CommandContext& session) {
  const std::string limit = session.arguments().value("--limit").value_or("20");
  const Result<HttpResponse> answer =
      session.call({.target = "/cluster/events?limit=" + percent_encode(limit)});
  return show(session, answer, [](const json::object& response_json) {
    std::vector<json::object> list = objects_at(response_json, "events");
    std::reverse(list.begin(), list.end());
    std::string text;
    for (const json::object& event : list) {
      text += time_of(get_number(event, "at_ms")) + "  " + text_at(event, "title");
      const std::string detail = text_at(event, "detail");
      text += (detail == "-" ? "" : " (" + detail + ")") + "\n";
    }
    return text;
  });
}

ExitCode change(CommandContext& session, client::HttpRequest call, const std::string& done) {
  const Result<HttpResponse> answer = session.write(std::move(call));
  if (answer.status().code() == Code::kUnknownOutcome) {
    return session.fail(
        Status(Code::kUnknownOutcome, answer.status().message() +
                                          "; the change may still take effect once a majority of "
                                          "the nodes is up. Check with 'quorate cluster status'"));
  }
  return show(session, answer, [&done](const json::object& changed) {
    const uint64_t replicas = get_number(changed, "replicas_to_move");
    const uint64_t leaders = get_number(changed, "leaders_to_move");
    std::string text = done;
    if (get_number(changed, "node") != 0) {
      text += " (node " + text_at(changed, "node") + ")";
    }
    if (replicas + leaders > 0) {
      text += "; " + counted(replicas, "replica") + " and " + counted(leaders, "leader") +
              " will move: see 'quorate cluster status --groups'";
    }
    return text + "\n";
  });
}

// Parses the number of a node or group. Returns kInvalidArgument if the word is not a number.
Result<uint64_t> number_of(const std::string& word) {
  uint64_t number = 0;
  const auto [end, error] = std::from_chars(word.data(), word.data() + word.size(), number);
  if (error != std::errc() || end != word.data() + word.size()) {
    return Status(Code::kInvalidArgument, "'" + word + "' is not a number");
  }
  return number;
}

ExitCode add(CommandContext& session) {
  const Arguments& arguments = session.arguments();
  json::object body = {{"raft", arguments.words[0]}};
  if (const auto http = arguments.value("--http")) {
    body["http"] = *http;
  }
  if (const auto weight = arguments.value("--weight")) {
    const Result<uint64_t> number = number_of(*weight);
    if (!number.ok()) {
      return session.usage_error(number.status().message());
    }
    body["weight"] = *number;
  }
  return change(session,
                {.method = "POST", .target = "/cluster/nodes", .body = json::serialize(body)},
                "announced");
}

ExitCode remove(CommandContext& session) {
  const Arguments& arguments = session.arguments();
  const Result<uint64_t> node = number_of(arguments.words[0]);
  if (!node.ok()) {
    return session.usage_error(node.status().message());
  }
  return change(session,
                {.method = "DELETE",
                 .target = "/cluster/nodes/" + std::to_string(*node) +
                           (arguments.has("--force") ? "?force=true" : "")},
                arguments.has("--force") ? "removed" : "draining");
}

ExitCode replace(CommandContext& session) {
  const Result<uint64_t> source = number_of(session.arguments().words[0]);
  const Result<uint64_t> target = number_of(session.arguments().words[1]);
  if (!source.ok() || !target.ok()) {
    return session.usage_error((source.ok() ? target : source).status().message());
  }
  const json::object body = {{"with", *target}};
  return change(session,
                {.method = "POST",
                 .target = "/cluster/nodes/" + std::to_string(*source) + "/replace",
                 .body = json::serialize(body)},
                "replacing");
}

ExitCode transfer(CommandContext& session) {
  const Result<uint64_t> group = number_of(session.arguments().words[0]);
  const Result<uint64_t> target = number_of(session.arguments().words[1]);
  if (!group.ok() || !target.ok()) {
    return session.usage_error((group.ok() ? target : group).status().message());
  }
  const json::object body = {{"group", *group}, {"to", *target}};
  return change(session,
                {.method = "POST", .target = "/cluster/transfer", .body = json::serialize(body)},
                "leadership handed over");
}

ExitCode rebalance(CommandContext& session) {
  return change(session, {.method = "POST", .target = "/cluster/rebalance"}, "balanced");
}

ExitCode upgrade(CommandContext& session) {
  if (session.arguments().words[0] != "finalize") {
    return session.usage_error("unknown action; use 'quorate cluster upgrade finalize'");
  }
  const Result<HttpResponse> answer =
      session.call({.method = "POST", .target = "/cluster/upgrade/finalize", .idempotent = true});
  return show(session, answer, [](const json::object& response_json) {
    return "finalized: format level " + text_at(response_json, "format_level") + " is active\n";
  });
}

ExitCode replication(CommandContext& session) {
  const Result<uint64_t> replicas = number_of(session.arguments().words[0]);
  if (!replicas.ok()) {
    return session.usage_error(replicas.status().message());
  }
  const json::object body = {{"replicas", *replicas}};
  return change(session,
                {.method = "POST", .target = "/cluster/replication", .body = json::serialize(body)},
                counted(*replicas, "replica") + " of each group, if there are enough nodes");
}

ExitCode leaders(CommandContext& session) {
  const std::string& list = session.arguments().words[0];
  json::array zones;
  std::istringstream names(list == "any" ? "" : list);
  for (std::string zone; std::getline(names, zone, ',');) {
    zones.emplace_back(zone);
  }
  const json::object body = {{"zones", zones}};
  return change(session,
                {.method = "POST", .target = "/cluster/leaders", .body = json::serialize(body)},
                zones.empty() ? "leaders prefer no zone" : "leaders prefer " + list);
}

// ---- the table ---------------------------------------------------------------------------------

constexpr FlagSpec kStatusFlags[] = {{"--groups", "", "also show each Raft group"}};
constexpr FlagSpec kEventsFlags[] = {{"--limit", "N", "show the last N events (default: 20)"}};
constexpr FlagSpec kAddFlags[] = {
    {"--http", "HOST:PORT", "HTTP address of the new node"},
    {"--weight", "N", "the node's relative share of the replicas; 0 means none (default: 100)"}};
constexpr FlagSpec kRemoveFlags[] = {
    {"--force", "", "remove the node at once; for a machine that will not come back"}};

const Command kCommands[] = {
    {"status", "", "Show nodes, leaders and replicas.",
     "Exit code 3 if a group has no leader. Examples:\n"
     "  quorate cluster status --node 10.0.0.1:8001,10.0.0.2:8002\n"
     "  quorate cluster status --groups",
     kStatusFlags, 0, 0, status},
    {"events", "", "Show recent events: elections, failed nodes, deadlocks, dead messages.",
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
    {"add", "HOST:PORT", "Reserve a number for a new node, before it starts.",
     "HOST:PORT is its Raft address. You need this command only for 'replace': a node that you\n"
     "start with cluster.join adds itself. Example:\n"
     "  quorate cluster add 10.0.0.4:9001 --http 10.0.0.4:8001",
     kAddFlags, 1, 1, add},
    {"remove", "NODE", "Move a node's replicas away, then remove it.",
     "Fails if fewer nodes than the replication factor would remain. Examples:\n"
     "  quorate cluster remove 2\n"
     "  quorate cluster remove 2 --force      # the machine will not come back",
     kRemoveFlags, 1, 1, remove},
    {"replace",
     "OLD NEW",
     "Move all replicas of node OLD to node NEW, and remove OLD.",
     "Do it in this order:\n"
     "  quorate cluster add 10.0.0.4:9001 --http 10.0.0.4:8001   # prints NEW, here 4\n"
     "  quorate cluster replace 2 4\n"
     "  then start the new node with 'node = 4' and cluster.join\n"
     "If you start the new node earlier, it gets replicas of its own, and 'replace' fails.",
     {},
     2,
     2,
     replace},
    {"transfer",
     "GROUP NODE",
     "Make another node the leader of a group.",
     "'quorate cluster status --groups' shows the leaders. Example:\n"
     "  quorate cluster transfer 1 2",
     {},
     2,
     2,
     transfer},
    {"rebalance",
     "",
     "Spread replicas and leaders evenly over the nodes.",
     "",
     {},
     0,
     0,
     rebalance},
    {"replication",
     "N",
     "Keep N replicas of each group, if there are enough nodes.",
     "3 replicas tolerate one failed node, and 5 tolerate two. Example:\n"
     "  quorate cluster replication 5",
     {},
     1,
     1,
     replication},
    {"leaders",
     "ZONE,...",
     "Keep the leaders in a zone, near their clients.",
     "A group's leader is placed in the first listed zone with a live voter. Examples:\n"
     "  quorate cluster leaders us-east,us-west\n"
     "  quorate cluster leaders any           # spread them over all zones again",
     {},
     1,
     1,
     leaders},
};

}  // namespace

std::span<const Command> cluster_commands() { return kCommands; }

ExitCode cluster_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("cluster", "Manage the nodes, groups and leaders of a cluster.", kCommands,
                     words, io);
}

}  // namespace quorate::cli
