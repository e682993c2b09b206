// SPDX-License-Identifier: Apache-2.0
#include "resp/commands/command_table.h"

#include <algorithm>
#include <utility>

#include "resp/commands/families.h"
#include "verb/call.h"

namespace quorate::resp {
namespace {

constexpr size_t kNameBytesMax = 32;

// Advice for commands that Quorate does not have, or has renamed. A name that ends with a dot
// stands for all commands of a module.
struct Alternative {
  std::string_view names;  // in lower case, each between two commas
  std::string_view advice;
};
constexpr Alternative kAlternatives[] = {
    {",save,bgsave,bgrewriteaof,",
     "every write is already on disk; for a copy of the data, use quorate backup"},
    {",dump,restore,restore-asking,migrate,",
     "use COPY, or quorate kv export and quorate kv import"},
    {",sync,psync,replconf,",
     "use quorate cluster add-node for another replica, or quorate kv export for a copy"},
    {",slaveof,", "use quorate kv import --follow"},
    {",failover,cluster failover,", "failover is automatic; use quorate cluster transfer"},
    {",cluster meet,cluster forget,cluster replicate,cluster addslots,cluster setslot,",
     "use quorate cluster add-node, remove or rebalance"},
    {",shutdown,", "send SIGTERM to the node"},
    {",swapdb,", "use SELECT, or MOVE for each key"},
    {",xnack,", "use XCLAIM with IDLE"},
    {",hotkeys,", "use OBJECT FREQ, or Keys > Usage in the web console"},
    {",script debug,", "debug the script on a Redis server"},
    {",json.,", "modules are not supported; store JSON with SET, and index it with KV.CREATEINDEX"},
    {",ft.,", "modules are not supported; use KV.CREATEINDEX and KV.FIND"},
    {",ts.,", "modules are not supported; use a stream or a sorted set"},
    {",bf.,cf.,", "modules are not supported; use a set or SETBIT"},
    {",module load,module loadex,module unload,", "modules are not supported; use FUNCTION LOAD"},
    {",cache.set,", "use CACHE.PUT to store a value, or CACHE.CONFIGURE to configure a region"},
    {",task.set,", "use TASK.CONFIGURE"},
    {",stream.ls,", "use STREAM.LIST"},
    {",stream.remove,", "use STREAM.DROP"}};

// Redis's own text stays in front, because clients recognize the error by it.
void append_alternative(Arguments arguments, std::string& error) {
  const auto word = [arguments](size_t at) {
    return lower_case(at < arguments.size() ? arguments[at].substr(0, kNameBytesMax) : "");
  };
  const std::string name = word(0);
  for (const std::string& key : {name, name + " " + word(1), name.substr(0, name.find('.') + 1)}) {
    for (const auto& [names, advice] : kAlternatives) {
      if (names.contains("," + key + ",")) {
        error.append(error.ends_with(' ') ? "(" : " (").append(advice).append(")");
        return;
      }
    }
  }
}

ExecutionKind execution_kind_of(const redis::Command& command) {
  if (command.function == nullptr) {
    return ExecutionKind::kContainer;
  }
  if ((command.flags & kStopsScript) != 0) {
    return ExecutionKind::kStopScript;
  }
  if ((command.flags & kRunsInEveryGroup) != 0) {
    return ExecutionKind::kEveryGroup;
  }
  if ((command.flags & kBlocking) != 0) {
    return ExecutionKind::kBlocking;
  }
  // Commands that neither write nor run Lua are first tried as local reads. That includes PUBLISH,
  // which writes nothing unless the channel has a subscriber.
  if ((command.flags & (kWrite | kRunsLua)) == 0) {
    return ExecutionKind::kLocalRead;
  }
  return ExecutionKind::kPipeline;
}

}  // namespace

void write_redis_error(const Status& status, ReplyWriter& reply) {
  // A kPreconditionFailed status without a Reason comes from a failed increment. Its message is
  // already Redis's error text, so it only needs the prefix "ERR".
  const bool has_redis_message =
      status.code() == Code::kPreconditionFailed && status.reason() == Reason::kNone;
  reply.error(has_redis_message ? "ERR " + status.message() : error_text(status));
}

void write_status_error(const Status& status, ReplyWriter& reply) {
  reply.error(error_text(status));
}

CommandSpec spec_from(const redis::Command& command) {
  return {command.name,      command.arity,
          command.flags,     command.keys.first,
          command.keys.last, command.keys.step,
          command.group,     command.since,
          command.summary,   DispatchSpec(execution_kind_of(command))};
}

std::vector<std::span<const CommandSpec>> core_families() {
  return {acl_specs(),  cluster_specs(),    connection_specs(), diagnostic_specs(),
          kv_specs(),   prefix_specs(),     scan_specs(),       server_specs(),
          wait_specs(), subscriber_specs(), transaction_specs()};
}

CommandTable::CommandTable(Families families, Metrics* metrics, bool has_data_commands)
    : metrics_(metrics) {
  for (const std::span<const CommandSpec> family : families) {
    for (const CommandSpec& spec : family) {
      Entry& entry = add(spec, nullptr);
      commands_.push_back(&entry);
      by_name_.emplace(spec.name, &entry);
      for (const CommandSpec& subcommand : spec.action.subcommands) {
        entry.subcommands.push_back(&add(subcommand, &spec));
      }
    }
  }
  for (const redis::Command* const command : redis::commands()) {
    if (has_data_commands && (command->flags & kInternal) == 0) {
      add_data_command(*command);
    }
  }
  std::sort(commands_.begin(), commands_.end(),
            [](const Entry* left, const Entry* right) { return left->name < right->name; });
}

// Registers a command that runs in the state machine. Some commands are split: the state machine
// runs MEMORY USAGE, but the connection runs MEMORY STATS. So if the table already has an entry of
// this name, the entry is kept, and gains the subcommands that it lacks.
void CommandTable::add_data_command(const redis::Command& command) {
  Entry* entry = find(command.name);
  if (entry == nullptr) {
    entry = commands_.emplace_back(&add(command, nullptr));
    by_name_.emplace(command.name, entry);
  } else if (command.function != nullptr) {
    entry->command = &command;
  }
  for (const redis::Command& subcommand : command.subcommands) {
    const auto is_same = [&](const Entry* existing) {
      return existing->spec->name == subcommand.name;
    };
    if (std::ranges::none_of(entry->subcommands, is_same)) {
      entry->subcommands.push_back(&add(subcommand, entry->spec));
    }
  }
}

CommandTable::Entry& CommandTable::add(const CommandSpec& spec, const CommandSpec* parent) {
  Entry& entry = entries_.emplace_back();
  entry.spec = &spec;
  entry.parent = parent;
  if (parent == nullptr) {
    entry.name = std::string(spec.name);
  } else {
    entry.name = std::string(parent->name) + "|" + std::string(spec.name);
  }
  entry.stats.name = entry.name;
  return entry;
}

CommandTable::Entry& CommandTable::add(const redis::Command& command, const CommandSpec* parent) {
  Entry& entry = add(data_command_specs_.emplace_back(spec_from(command)), parent);
  entry.command = command.function == nullptr ? nullptr : &command;
  return entry;
}

void CommandTable::ensure_metrics(Entry& entry) {
  if (std::exchange(entry.has_metrics, true) || metrics_ == nullptr) {
    return;
  }
  entry.calls_total = &metrics_->counter("quorate_resp_commands_total",
                                         "Commands of Redis clients.", {{"command", entry.name}});
  if (entry.spec->action.execution_kind != ExecutionKind::kImmediate) {
    entry.stats.seconds = &metrics_->histogram("quorate_resp_command_seconds",
                                               "Time from the arrival of a command to its reply.",
                                               MetricUnit::kNanos, {{"command", entry.name}});
  }
}

CommandTable::Entry* CommandTable::find(std::string_view name) {
  char lowered[kNameBytesMax];
  if (name.size() > kNameBytesMax) {
    return nullptr;
  }
  std::transform(name.begin(), name.end(), lowered, lower_case_of);
  const auto found = by_name_.find(std::string_view(lowered, name.size()));
  if (found == by_name_.end()) {
    return nullptr;
  }
  return found->second;
}

CommandTable::Entry* CommandTable::find_by_arguments(Arguments arguments) {
  Entry* const entry = find(arguments[0]);
  // Without a subcommand, return the command itself. Some commands are valid that way, such as
  // COMMAND.
  if (entry == nullptr || entry->subcommands.empty() || arguments.size() == 1) {
    return entry;
  }
  const auto found = std::ranges::find_if(entry->subcommands, [&](const Entry* subcommand) {
    return equals_ignore_case(arguments[1], subcommand->spec->name);
  });
  if (found == entry->subcommands.end()) {
    return nullptr;
  }
  return *found;
}

CommandTable::Entry* CommandTable::find(Arguments arguments, std::string& error) {
  Entry* const entry = find_by_arguments(arguments);
  if (entry == nullptr) {
    if (find(arguments[0]) == nullptr) {
      error = redis::unknown_command_error(arguments);
    } else {
      error = redis::unknown_subcommand_error(arguments);
    }
    append_alternative(arguments, error);
    return nullptr;
  }
  if (entry->spec->action.execution_kind == ExecutionKind::kContainer ||
      !redis::has_arity(entry->spec->arity, arguments)) {
    ++entry->rejected;
    error = redis::wrong_arity_error(entry->name);
    return nullptr;
  }
  return entry;
}

void CommandTable::reset_counts() {
  for (Entry& entry : entries_) {
    entry.calls = entry.rejected = entry.stats.failed = 0;
  }
}

}  // namespace quorate::resp
