// SPDX-License-Identifier: Apache-2.0
// Implements COMMAND and its subcommands. Cluster clients use them to find the keys of a command,
// and interactive tools use them for help texts.

#include <algorithm>
#include <initializer_list>

#include "base/glob.h"
#include "resp/client/client.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

struct FlagName {
  uint32_t flag;
  std::string_view name;
};

constexpr FlagName kFlagNames[] = {
    {kWrite, "write"},      {kReadOnly, "readonly"},    {kDenyOom, "denyoom"},
    {kFast, "fast"},        {kAdmin, "admin"},          {kNoAuth, "no_auth"},
    {kLoading, "loading"},  {kStale, "stale"},          {kNoScript, "noscript"},
    {kNoMulti, "no_multi"}, {kAllowBusy, "allow_busy"}, {kBlocking, "blocking"},
};

// Returns the flags of a key specification: the kind of access (RO, RW, OW for overwrite, RM for
// remove), and the operation on the value.
std::vector<std::string_view> key_spec_flags(const CommandSpec& spec, bool is_first_key) {
  if (spec.name.ends_with("lmove") || spec.name.ends_with("rpoplpush") || spec.name == "smove") {
    if (is_first_key) {
      return std::vector<std::string_view>{"RW", "access", "delete"};
    }
    return std::vector<std::string_view>{"RW", "insert"};
  }
  if (spec.name == "sort" || spec.name == "copy" || spec.name.ends_with("store")) {
    const bool is_target = is_first_key == spec.name.ends_with("store");
    if (is_target) {
      return std::vector<std::string_view>{"OW", "update"};
    }
    return std::vector<std::string_view>{"RO", "access"};
  }
  struct CommandKeyFlags {
    std::string_view name;
    std::string_view access;
    std::string_view operation;
  };
  static constexpr CommandKeyFlags kKeyFlagsByCommand[] = {
      {"set", "OW", "update"},    {"setex", "OW", "update"}, {"psetex", "OW", "update"},
      {"mset", "OW", "update"},   {"setnx", "OW", "insert"}, {"msetnx", "OW", "insert"},
      {"append", "RW", "insert"}, {"del", "RM", "delete"},   {"unlink", "RM", "delete"},
      {"hsetnx", "RW", "insert"}, {"hdel", "RW", "delete"},  {"exists", "RO", ""},
      {"touch", "RO", ""},        {"type", "RO", ""},        {"strlen", "RO", ""},
      {"hlen", "RO", ""},         {"hstrlen", "RO", ""},     {"hexists", "RO", ""},
      {"msetex", "OW", "update"}, {"delex", "RW", "delete"},
  };
  for (const CommandKeyFlags& command_flags : kKeyFlagsByCommand) {
    if (command_flags.name == spec.name) {
      if (command_flags.operation.empty()) {
        return std::vector{command_flags.access};
      }
      return std::vector{command_flags.access, command_flags.operation};
    }
  }
  if ((spec.flags & kWrite) != 0) {
    return std::vector<std::string_view>{"RW", "update"};
  }
  return std::vector<std::string_view>{"RO", "access"};
}

void write_key_flags(const CommandSpec& spec, bool is_first_key, ReplyWriter& reply) {
  const std::vector<std::string_view> key_flags = key_spec_flags(spec, is_first_key);
  reply.set(key_flags.size());
  for (const std::string_view key_flag : key_flags) {
    reply.simple(key_flag);
  }
}

// True if the positions of the keys depend on the arguments.
bool has_movable_keys(const CommandTable::Entry& entry) {
  // These commands have one key at a fixed position, and more keys at variable positions. They are
  // listed by name, because no field of the command table identifies them.
  constexpr std::string_view kVariableKeyCommands[] = {
      "georadius",  "georadiusbymember", "sort",       "sort_ro",
      "zdiffstore", "zinterstore",       "zunionstore"};
  return std::ranges::count(kVariableKeyCommands, entry.name) > 0 ||
         (entry.command != nullptr && entry.command->keys.find_keys != nullptr &&
          entry.spec->first_key == 0 && entry.spec->group != "pubsub");
}

// Returns the flags that COMMAND reports, adjusted to the meanings that they have in Redis.
uint32_t reported_flags(const CommandTable::Entry& entry) {
  const CommandSpec& spec = *entry.spec;
  uint32_t flags = spec.action.execution_kind == ExecutionKind::kContainer ? 0 : spec.flags;
  // Do not report "noscript" if scripts can call the command. A command may be implemented both by
  // the connection and by the state machine (entry.command), and scripts call the latter.
  if (entry.command != nullptr && (entry.command->flags & kNoScript) == 0) {
    flags &= ~uint32_t{kNoScript};
  }
  // We only set kWrite for commands that change keys, but Redis also reports FUNCTION LOAD and
  // similar commands as writes.
  if (entry.name.starts_with("function|") && (flags & kMayReplicate) != 0) {
    flags |= redis::may_grow_state(*entry.command) ? kWriteDenyOom : uint32_t{kWrite};
  }
  return flags;
}

std::vector<std::string_view> flags_of(const CommandTable::Entry& entry) {
  const uint32_t flags = reported_flags(entry);
  std::vector<std::string_view> names;
  if (has_movable_keys(entry)) {
    names.emplace_back("movablekeys");
  }
  if (entry.spec->group == "pubsub" && entry.subcommands.empty() && entry.spec->name != "help") {
    names.emplace_back("pubsub");
  }
  for (const FlagName& flag_name : kFlagNames) {
    if ((flags & flag_name.flag) != 0) {
      names.push_back(flag_name.name);
    }
  }
  return names;
}

// Returns the ACL categories of the command.
std::vector<std::string> categories_of(const CommandSpec& spec) {
  std::vector<std::string> names;
  if (spec.group == "generic") {
    names.emplace_back("@keyspace");
  }
  if ((spec.flags & kWrite) != 0) {
    names.emplace_back("@write");
  }
  if ((spec.flags & kReadOnly) != 0) {
    names.emplace_back("@read");
  }
  if ((spec.flags & kAdmin) != 0) {
    names.emplace_back("@admin");
  }
  if ((spec.flags & (kAdmin | kDangerous)) != 0) {
    names.emplace_back("@dangerous");
  }
  for (const std::string_view group :
       {"string", "hash", "list", "set", "sorted-set", "stream", "geo", "bitmap", "hyperloglog",
        "pubsub", "scripting", "connection"}) {
    if (spec.group == group) {
      names.push_back(group == "sorted-set" ? "@sortedset" : "@" + std::string(group));
    }
  }
  names.emplace_back((spec.flags & kFast) != 0 ? "@fast" : "@slow");
  if ((spec.flags & kBlocking) != 0) {
    names.emplace_back("@blocking");
  }
  if (spec.group == "transactions") {
    names.emplace_back("@transaction");
  }
  return names;
}

struct SpecField {
  std::string_view name;
  int value;
};

void write_spec(std::string_view type, std::initializer_list<SpecField> fields,
                ReplyWriter& reply) {
  reply.map(2);
  reply.field("type", type);
  reply.bulk("spec");
  reply.map(fields.size());
  for (const SpecField& field : fields) {
    reply.bulk(field.name);
    reply.integer(field.value);
  }
}

void write_key_specs(const CommandSpec& spec, ReplyWriter& reply) {
  if (spec.first_key == 0) {
    reply.array(0);
    return;
  }
  reply.array(1);
  reply.map(3);
  reply.bulk("flags");
  write_key_flags(spec, true, reply);
  reply.bulk("begin_search");
  write_spec("index", {{"index", spec.first_key}}, reply);
  reply.bulk("find_keys");
  const int last = spec.last_key < 0 ? spec.last_key : spec.last_key - spec.first_key;
  write_spec("range", {{"lastkey", last}, {"keystep", spec.key_step}, {"limit", 0}}, reply);
}

void write_info(const CommandTable::Entry& entry, ReplyWriter& reply) {
  if (reply.is_full()) {
    return;  // the connection will discard the reply
  }
  const CommandSpec& spec = *entry.spec;
  reply.array(10);
  reply.bulk(entry.name);
  reply.integer(spec.arity);
  const std::vector<std::string_view> flags = flags_of(entry);
  reply.set(flags.size());
  for (const std::string_view flag : flags) {
    reply.simple(flag);
  }
  reply.integer(spec.first_key);
  reply.integer(spec.last_key);
  reply.integer(spec.key_step);
  const std::vector<std::string> categories = categories_of(spec);
  reply.set(categories.size());
  for (const std::string& category : categories) {
    reply.simple(category);
  }
  reply.array(0);  // command tips, of which we have none
  write_key_specs(spec, reply);
  reply.array(entry.subcommands.size());
  for (const CommandTable::Entry* subcommand : entry.subcommands) {
    write_info(*subcommand, reply);
  }
}

void write_docs(const CommandTable::Entry& entry, ReplyWriter& reply) {
  if (reply.is_full()) {
    return;
  }
  reply.bulk(entry.name);
  const bool has_subcommands = !entry.subcommands.empty();
  reply.map(has_subcommands ? 4 : 3);
  reply.field("summary", entry.spec->summary);
  reply.field("since", entry.spec->since);
  reply.field("group", entry.spec->group);
  if (has_subcommands) {
    reply.bulk("subcommands");
    reply.map(entry.subcommands.size());
    for (const CommandTable::Entry* subcommand : entry.subcommands) {
      write_docs(*subcommand, reply);
    }
  }
}

// Finds "name" or "name|subcommand".
const CommandTable::Entry* find_by_full_name(CommandTable& table, std::string_view name) {
  const size_t separator_at = name.find('|');
  const CommandTable::Entry* const entry = table.find(name.substr(0, separator_at));
  if (entry == nullptr || separator_at == std::string_view::npos) {
    return entry;
  }
  for (const CommandTable::Entry* subcommand : entry->subcommands) {
    if (equals_ignore_case(name.substr(separator_at + 1), subcommand->spec->name)) {
      return subcommand;
    }
  }
  return nullptr;
}

}  // namespace

void run_command(Client& client, Arguments, ReplyWriter& reply) {
  const std::vector<CommandTable::Entry*>& commands = client.context().table.commands();
  reply.array(commands.size());
  for (const CommandTable::Entry* entry : commands) {
    write_info(*entry, reply);
  }
}

void run_command_count(Client& client, Arguments, ReplyWriter& reply) {
  reply.integer(static_cast<int64_t>(client.context().table.commands().size()));
}

void run_command_info(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (arguments.size() == 2) {
    run_command(client, arguments, reply);
    return;
  }
  reply.array(arguments.size() - 2);
  for (const std::string_view name : arguments.subspan(2)) {
    const CommandTable::Entry* const entry = find_by_full_name(client.context().table, name);
    if (entry == nullptr) {
      reply.null();
    } else {
      write_info(*entry, reply);
    }
  }
}

void run_command_docs(Client& client, Arguments arguments, ReplyWriter& reply) {
  std::vector<const CommandTable::Entry*> entries;
  if (arguments.size() == 2) {
    const std::vector<CommandTable::Entry*>& commands = client.context().table.commands();
    entries.assign(commands.begin(), commands.end());
  }
  for (const std::string_view name : arguments.subspan(2)) {
    if (const CommandTable::Entry* const entry = find_by_full_name(client.context().table, name)) {
      entries.push_back(entry);
    }
  }
  reply.map(entries.size());
  for (const CommandTable::Entry* entry : entries) {
    write_docs(*entry, reply);
  }
}

void run_command_list(Client& client, Arguments arguments, ReplyWriter& reply) {
  const bool is_filtered = arguments.size() == 5 && equals_ignore_case(arguments[2], "filterby");
  const bool by_pattern = is_filtered && equals_ignore_case(arguments[3], "pattern");
  const bool by_category = is_filtered && equals_ignore_case(arguments[3], "aclcat");
  // There are no modules.
  const bool by_module = is_filtered && equals_ignore_case(arguments[3], "module");
  if (arguments.size() > 2 && !by_pattern && !by_category && !by_module) {
    reply.error(kSyntaxError);
    return;
  }
  std::string filter_value;
  if (is_filtered) {
    filter_value = lower_case(arguments[4]);
  }
  const std::optional<Glob> pattern = Glob::compile(by_pattern ? filter_value : "*");
  if (!pattern.has_value()) {
    return reply.error(redis::kPatternTooLong);
  }
  const std::string category = "@" + filter_value;
  std::vector<std::string_view> names;
  const auto add = [&](const CommandTable::Entry& entry) {
    if (!by_module && pattern->matches(entry.name) &&
        (!by_category || std::ranges::count(categories_of(*entry.spec), category) > 0)) {
      names.push_back(entry.name);
    }
  };
  for (const CommandTable::Entry* entry : client.context().table.commands()) {
    add(*entry);
    for (const CommandTable::Entry* subcommand : entry->subcommands) {
      add(*subcommand);
    }
  }
  reply.array(names.size());
  for (const std::string_view name : names) {
    reply.bulk(name);
  }
}

namespace {

// Implements COMMAND GETKEYS: returns the keys in `command_words`, which is a command with its
// arguments, and sets `spec_out` to the command's table row. If the command is invalid or has no
// keys, it writes the reply and returns an empty list.
std::vector<std::string_view> extract_keys_or_reply(Client& client, Arguments command_words,
                                                    const CommandSpec*& spec_out,
                                                    ReplyWriter& reply) {
  std::string error;
  const CommandTable::Entry* const entry = client.context().table.find(command_words, error);
  if (entry == nullptr) {
    if (client.context().table.find_by_arguments(command_words) != nullptr) {
      reply.error("ERR Invalid number of arguments specified for command");
    } else {
      reply.error("ERR Invalid command specified");
    }
    return {};
  }
  const CommandSpec& spec = *entry->spec;
  spec_out = &spec;
  redis::Command fallback_command{.name = {},
                                  .arity = 0,
                                  .flags = 0,
                                  .keys = {spec.first_key, spec.last_key, spec.key_step},
                                  .group = {},
                                  .since = {},
                                  .level = redis::kLevel1,
                                  .summary = {}};
  redis::KeyUses uses;
  if (spec.group != "pubsub" || spec.first_key != 0) {
    (entry->command != nullptr ? *entry->command : fallback_command).add_keys(command_words, uses);
  }
  if (uses.empty()) {
    if ((spec.flags & kRunsLua) != 0) {
      reply.array(0);  // as in Redis, even if the number of keys is invalid
    } else if (has_movable_keys(*entry)) {
      reply.error("ERR Invalid arguments specified for command");
    } else {
      reply.error("ERR The command has no key arguments");
    }
  }
  std::vector<std::string_view> keys;
  for (const redis::KeyUse& use : uses) {
    keys.push_back(use.key);
  }
  return keys;
}

}  // namespace

void run_command_getkeys(Client& client, Arguments arguments, ReplyWriter& reply) {
  const CommandSpec* spec = nullptr;
  const std::vector<std::string_view> keys =
      extract_keys_or_reply(client, arguments.subspan(2), spec, reply);
  if (!keys.empty()) {
    reply.array(keys.size());
  }
  for (const std::string_view key : keys) {
    reply.bulk(key);
  }
}

void run_command_getkeysandflags(Client& client, Arguments arguments, ReplyWriter& reply) {
  const CommandSpec* spec = nullptr;
  const std::vector<std::string_view> keys =
      extract_keys_or_reply(client, arguments.subspan(2), spec, reply);
  if (!keys.empty()) {
    reply.array(keys.size());
  }
  for (const std::string_view& key : keys) {
    reply.array(2);
    reply.bulk(key);
    write_key_flags(*spec, &key == &keys.front(), reply);
  }
}

void run_help(Client& client, Arguments arguments, ReplyWriter& reply) {
  const CommandTable::Entry* const entry = client.context().table.find(arguments[0]);
  std::vector<std::string> lines;
  lines.push_back(upper_case(entry->name) +
                  " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
  for (const CommandTable::Entry* subcommand : entry->subcommands) {
    lines.push_back(upper_case(subcommand->spec->name));
    lines.push_back("    " + std::string(subcommand->spec->summary));
  }
  reply.array(lines.size());
  for (const std::string& line : lines) {
    reply.simple(line);
  }
}

}  // namespace quorate::resp
