// SPDX-License-Identifier: Apache-2.0
// quorate keyspace: manages keyspaces, which are named sets of keys with their own quotas.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "programs/cli/commands.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"

namespace quorate::cli {

namespace json = boost::json;

Status for_each_keyspace(CommandContext& context,
                         const std::function<void(const json::object&)>& visit, std::string query) {
  std::string after;
  do {
    const std::string target = "/v1/keyspaces?after=" + percent_encode(after);
    Result<client::HttpResponse> response = context.call({.target = target + query});
    if (response.status().code() == Code::kInvalidArgument && !std::exchange(query, {}).empty()) {
      response = context.call({.target = target});
    }
    RETURN_IF_ERROR(response);
    const json::object page = response_object(response);
    for (const json::value& keyspace : get_list(page, "keyspaces")) {
      visit(keyspace.as_object());
    }
    after = get_bytes(page, "after");
  } while (!after.empty());
  return Status::success();
}

namespace {

namespace json = boost::json;

std::string keyspace_url(const std::string& name) {
  return "/v1/keyspaces/" + percent_encode(name);
}

std::string quota_text(const json::object& keyspace, std::string_view name) {
  const uint64_t quota = get_number(keyspace, name);
  if (quota == 0) {
    return "no quota";
  }
  return str_format("at most {}", quota);
}

std::string describe_keyspace(const json::object& keyspace) {
  const uint64_t partitions = get_number(keyspace, "partitions");
  std::string text =
      str_format("{}: {}, {}", get_bytes(keyspace, "name"), get_bytes(keyspace, "state"),
                 partitions == 0 ? "partitions: set by cluster.partitions"
                                 : pluralize(partitions, "partition"));
  if (get_flag(keyspace, "volatile")) {
    text += ", volatile";
  }
  if (get_flag(keyspace, "local_reads")) {
    text += ", local reads";
  }
  text += "; keys: " + quota_text(keyspace, "keys_max");
  text += "; bytes: " + quota_text(keyspace, "bytes_max");
  const uint64_t compress_above = get_number(keyspace, "compress_above");
  if (compress_above == 0) {
    text += "; values: not compressed";
  } else {
    text += str_format("; values: compressed from {} bytes on", compress_above);
  }
  if (keyspace.contains("keys")) {
    const uint64_t bytes = get_number(keyspace, "bytes");
    const uint64_t saved_bytes = get_number(keyspace, "saved_bytes");
    text += str_format("; holds {}, {}", pluralize(get_number(keyspace, "keys"), "key"),
                       pluralize(bytes, "byte"));
    if (saved_bytes != 0) {
      text += str_format(" kept in {}", bytes - saved_bytes);
    }
  }
  return text + "\n";
}

Result<uint64_t> parse_size_flag(std::string_view text, std::string_view flag) {
  const std::optional<uint64_t> bytes = parse_size(text);
  if (!bytes.has_value()) {
    return Status(Code::kInvalidArgument,
                  std::string(flag) + " must be a size, such as 4096 or 256MiB");
  }
  return *bytes;
}

// Copies the quota and compression flags into the request body. The value "none" becomes null,
// which removes a quota or turns compression off.
Status put_settings_update(const Arguments& arguments, json::object& body) {
  for (const auto& [flag, name] :
       {std::pair("--keys-max", "keys_max"), std::pair("--bytes-max", "bytes_max"),
        std::pair("--compress-above", "compress_above")}) {
    const auto text = arguments.value(flag);
    if (!text.has_value()) {
      continue;
    }
    if (*text == "none") {
      body[name] = nullptr;
      continue;
    }
    const Result<uint64_t> number = std::string_view(flag) == "--keys-max"
                                        ? parse_unsigned_flag(*text, flag)
                                        : parse_size_flag(*text, flag);
    RETURN_IF_ERROR(number);
    body[name] = *number;
  }
  if (const auto text = arguments.value("--local-reads")) {
    if (*text != "on" && *text != "off") {
      return Status(Code::kInvalidArgument, "--local-reads must be on or off");
    }
    body["local_reads"] = *text == "on";
  }
  return Status::success();
}

ExitCode create(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  json::object body = {{"name", arguments.words[0]}};
  if (const Status status = put_settings_update(arguments, body); !status.ok()) {
    return context.usage_error(status.message());
  }
  if (const auto text = arguments.value("--partitions")) {
    const Result<uint64_t> partitions = parse_unsigned_flag(*text, "--partitions");
    if (!partitions.ok()) {
      return context.usage_error(partitions.status().message());
    }
    body["partitions"] = *partitions;
  }
  if (const auto text = arguments.value("--group")) {
    json::array& groups = body["groups"].emplace_array();
    for (const std::string& word : split_list(*text)) {
      const Result<uint64_t> group = parse_unsigned_flag(word, "--group");
      if (!group.ok()) {
        return context.usage_error(group.status().message());
      }
      groups.emplace_back(*group);
    }
  }
  if (arguments.has("--volatile")) {
    body["volatile"] = true;
  }
  return print_response(context, post(context, "/v1/keyspaces", body), describe_keyspace);
}

ExitCode update_keyspace(CommandContext& context) {
  json::object body;
  const Status status = put_settings_update(context.arguments(), body);
  if (!status.ok() || body.empty()) {
    return context.usage_error(
        status.ok() ? "give --keys-max, --bytes-max, --compress-above or --local-reads"
                    : status.message());
  }
  return print_response(context,
                        context.write({.method = "PUT",
                                       .target = keyspace_url(context.arguments().words[0]),
                                       .body = json::serialize(body)}),
                        describe_keyspace);
}

ExitCode status(CommandContext& context) {
  return print_response(context,
                        context.call({.target = keyspace_url(context.arguments().words[0])}),
                        describe_keyspace);
}

ExitCode drop(CommandContext& context) {
  return print_response(
      context,
      context.write({.method = "DELETE", .target = keyspace_url(context.arguments().words[0])}),
      [](const json::object&) { return std::string("dropped\n"); });
}

// Returns the groups, their leaders in the same order, and the total size.
std::vector<std::string> placement_cells(const json::object& keyspace) {
  std::string groups;
  std::string leaders;
  uint64_t bytes = 0;
  bool is_size_known = true;
  for (const json::value& element : get_list(keyspace, "placement")) {
    const json::object& partition = element.as_object();
    const uint64_t leader = get_number(partition, "leader");
    leaders += (groups.empty() ? "" : ",") + (leader == 0 ? "-" : std::to_string(leader));
    groups += (groups.empty() ? "" : ",") + std::to_string(get_number(partition, "group"));
    bytes += get_number(partition, "bytes");
    is_size_known = is_size_known && partition.contains("bytes");
  }
  if (groups.empty()) {
    return {"-", "-", "-"};
  }
  return {groups, leaders, is_size_known ? format_size(bytes) : "-"};
}

ExitCode list_keyspaces(CommandContext& context) {
  std::vector<std::vector<std::string>> rows = {{"NAME", "STATE", "STORAGE", "READS", "PARTITIONS",
                                                 "KEYS MAX", "BYTES MAX", "COMPRESSED FROM",
                                                 "GROUP", "LEADER", "SIZE"}};
  const auto add_row = [&](const json::object& keyspace) {
    if (context.json()) {
      context.print(json::serialize(keyspace) + "\n");
      return;
    }
    std::vector<std::string>& row = rows.emplace_back();
    row = {get_bytes(keyspace, "name"), get_bytes(keyspace, "state"),
           get_flag(keyspace, "volatile") ? "volatile" : "durable",
           get_flag(keyspace, "local_reads") ? "local" : "leader"};
    for (const char* const name : {"partitions", "keys_max", "bytes_max", "compress_above"}) {
      const uint64_t number = get_number(keyspace, name);
      row.push_back(number == 0 ? "-" : std::to_string(number));
    }
    std::ranges::move(placement_cells(keyspace), std::back_inserter(row));
  };
  if (const Status status = for_each_keyspace(context, add_row, kWithPlacement); !status.ok()) {
    return context.fail(status);
  }
  context.print(context.json() ? "" : table(rows, 4));
  return ExitCode::kDone;
}

constexpr FlagSpec kKeysMax = {"--keys-max", "N", "maximum number of keys, or 'none'"};
constexpr FlagSpec kBytesMax = {"--bytes-max", "SIZE",
                                "maximum total size of keys and values, or 'none'"};
constexpr FlagSpec kCompressAbove = {
    "--compress-above", "BYTES",
    "compress values of at least this size, or 'none' (default: none)"};
constexpr FlagSpec kLocalReads = {"--local-reads", "on|off",
                                  "serve repeated reads from each node's cache (default: off)"};
constexpr FlagSpec kCreateFlags[] = {
    {"--volatile", "", "keep the keys only in the leader's memory; a failover deletes them"},
    {"--partitions", "N", "number of Raft groups to spread the keys over (default: 1)"},
    {"--group", "N,...", "the group of each partition (default: those with the fewest keyspaces)"},
    kKeysMax,
    kBytesMax,
    kCompressAbove,
    kLocalReads};
constexpr FlagSpec kChangeFlags[] = {kKeysMax, kBytesMax, kCompressAbove, kLocalReads};

const Command kKeyspaceCommands[] = {
    {"create", "NAME", "Create a keyspace.",
     "With one partition, a transaction can combine any keys. With more partitions, several\n"
     "nodes share the load. Examples:\n"
     "  quorate keyspace create orders --keys-max 1000000\n"
     "  quorate keyspace create sessions --partitions 12\n"
     "  quorate keyspace create pages --volatile --bytes-max 256MiB\n"
     "  quorate kv put 17 '{...}' --keyspace orders",
     kCreateFlags, 1, 1, create},
    {"list",
     "",
     "List all keyspaces with their quotas, groups, leaders and sizes.",
     "Example:\n  quorate keyspace list --json",
     {},
     0,
     0,
     list_keyspaces},
    {"info",
     "NAME",
     "Show a keyspace and its size.",
     "Example:\n  quorate keyspace info orders",
     {},
     1,
     1,
     status},
    {"configure", "NAME", "Change the quotas, the compression threshold or local reads.",
     "Lowering a quota deletes nothing. Writes are rejected until there is room. Examples:\n"
     "  quorate keyspace configure orders --bytes-max 1GiB\n"
     "  quorate keyspace configure orders --keys-max none\n"
     "  quorate keyspace configure orders --compress-above 4096\n"
     "  quorate keyspace configure orders --local-reads on",
     kChangeFlags, 1, 1, update_keyspace},
    {"delete",
     "NAME",
     "Delete a keyspace with all its keys.",
     "Writes are rejected immediately, and the keys are deleted in the background. Example:\n"
     "  quorate keyspace delete orders",
     {},
     1,
     1,
     drop},
};

}  // namespace

std::span<const Command> keyspace_commands() { return kKeyspaceCommands; }

ExitCode keyspace_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("keyspace", "Keyspaces: named sets of keys with their own quota.",
                     kKeyspaceCommands, words, io);
}

}  // namespace quorate::cli
