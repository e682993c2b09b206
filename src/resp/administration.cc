// SPDX-License-Identifier: Apache-2.0
// The commands about the server: CONFIG, COMMAND, TIME, INFO, WAIT, and unsupported ones.
#include <algorithm>

#include "resp/client.h"
#include "resp/command_docs.h"
#include "resp/families.h"
#include "resp/help.h"
#include "resp/info.h"
#include "resp/pubsub/settings.h"

namespace quorate::resp {
namespace {

void run_time(Client& client, Arguments, Reply& reply) {
  const int64_t micros = client.context().clock.wall().micros();
  reply.array(2);
  reply.bulk(std::to_string(micros / 1'000'000));
  reply.bulk(std::to_string(micros % 1'000'000));
}

void run_role(Client&, Arguments, Reply& reply) {
  reply.array(3);
  reply.bulk("master");
  reply.integer(0);
  reply.array(0);
}

void run_debug(Client&, Arguments, Reply& reply) {
  reply.error("ERR DEBUG is not served: it could stop a node that others count on");
}

// Every answered write is on the disks of a majority. So WAIT returns the number of replicas,
// besides the leader, that each group is sure to have written to.
void run_wait(Client& client, Arguments arguments, Reply& reply) {
  int64_t wanted = 0;
  int64_t timeout = 0;
  if (!parse_integer(arguments[1], wanted)) {
    reply.error(kNotAnInteger);
    return;
  }
  if (!parse_integer(arguments[2], timeout)) {
    reply.error("ERR timeout is not an integer or out of range");
    return;
  }
  if (timeout < 0) {
    reply.error("ERR timeout is negative");
    return;
  }
  size_t least = SIZE_MAX;
  for (const SlotsView& slots : client.context().topology.view().slots) {
    least = std::min(least, (slots.others.size() + 1) / 2);
  }
  reply.integer(least == SIZE_MAX ? 0 : static_cast<int64_t>(least));
}

// ---- CONFIG -------------------------------------------------------------------------------------

void run_config_resetstat(Client& client, Arguments, Reply& reply) {
  Context& context = client.context();
  context.commands = context.errors = context.reads_here = 0;
  context.lookups = {};
  context.table.forget_counts();
  reply.ok();
}

void run_config_rewrite(Client&, Arguments, Reply& reply) {
  reply.error("ERR The server is running without a config file");
}

// ---- ACL and MODULE: the subcommands that tools call when they connect --------------------------

void run_acl_whoami(Client& client, Arguments, Reply& reply) {
  reply.bulk(client.caller() == nullptr ? "default" : client.caller()->name());
}

// ---- functions without a counterpart here, for monitoring tools ---------------------------------

void run_nothing(Client&, Arguments, Reply& reply) { reply.array(0); }
void run_zero(Client&, Arguments, Reply& reply) { reply.integer(0); }
void run_ok(Client&, Arguments, Reply& reply) { reply.ok(); }

// Every answered write is on disk, so the last save is now.
void run_lastsave(Client& client, Arguments, Reply& reply) {
  reply.integer(client.context().clock.wall().millis() / 1'000);
}

constexpr Row kAclRows[] = {
    {"whoami", 2, kAnyTime, 0, 0, 0, "server", "6.0.0", "Who this connection is.", run_acl_whoami},
    {"help", 2, kAnyTime, 0, 0, 0, "server", "6.0.0", "Lists the subcommands.", run_help},
};

constexpr Row kModuleRows[] = {
    {"list", 2, kAnyTime, 0, 0, 0, "server", "4.0.0", "There are none.", run_nothing},
    {"help", 2, kAnyTime, 0, 0, 0, "server", "5.0.0", "Lists the subcommands.", run_help},
};

constexpr Row kSlowlogRows[] = {
    {"get", -2, kAnyTime | kAdmin, 0, 0, 0, "server", "2.2.12", "None is kept: see the metrics.",
     run_nothing},
    {"len", 2, kAnyTime | kAdmin, 0, 0, 0, "server", "2.2.12", "0.", run_zero},
    {"reset", 2, kAnyTime | kAdmin, 0, 0, 0, "server", "2.2.12", "There is nothing to forget.",
     run_ok},
    {"help", 2, kAnyTime, 0, 0, 0, "server", "6.2.0", "Lists the subcommands.", run_help},
};

constexpr Row kLatencyRows[] = {
    {"latest", 2, kAnyTime | kAdmin, 0, 0, 0, "server", "2.8.13", "None is kept: see the metrics.",
     run_nothing},
    {"history", 3, kAnyTime | kAdmin, 0, 0, 0, "server", "2.8.13", "Likewise.", run_nothing},
    {"histogram", -2, kAnyTime | kAdmin, 0, 0, 0, "server", "7.0.0",
     "How long calls of each command took.", run_latency_histogram},
    {"reset", -2, kAnyTime | kAdmin, 0, 0, 0, "server", "2.8.13", "0.", run_zero},
    {"help", 2, kAnyTime, 0, 0, 0, "server", "2.8.13", "Lists the subcommands.", run_help},
};

constexpr Row kConfigRows[] = {
    {"get", -3, kAnyTime | kBehindMulti, 0, 0, 0, "server", "2.0.0",
     "Returns settings that match patterns.", start_config_get},
    {"set", -4, kAnyTime, 0, 0, 0, "server", "2.0.0", "Changes settings.", start_config_set},
    {"resetstat", 2, kAnyTime | kAdmin, 0, 0, 0, "server", "2.0.0",
     "Forgets what INFO has counted.", run_config_resetstat},
    {"rewrite", 2, kAnyTime | kAdmin, 0, 0, 0, "server", "2.8.0", "Refused.", run_config_rewrite},
    {"help", 2, kAnyTime, 0, 0, 0, "server", "5.0.0", "Lists the subcommands.", run_help},
};

constexpr Row kCommandRows[] = {
    {"count", 2, kAnyTime, 0, 0, 0, "server", "2.8.13", "Counts the commands.", run_command_count},
    {"info", -2, kAnyTime, 0, 0, 0, "server", "2.8.13", "Describes commands to clients.",
     run_command_info},
    {"docs", -2, kAnyTime, 0, 0, 0, "server", "7.0.0", "Describes commands to people.",
     run_command_docs},
    {"list", -2, kAnyTime, 0, 0, 0, "server", "7.0.0", "Lists the names of commands.",
     run_command_list},
    {"getkeys", -3, kAnyTime, 0, 0, 0, "server", "2.8.13", "Returns the keys of a whole command.",
     run_command_getkeys},
    {"getkeysandflags", -3, kAnyTime, 0, 0, 0, "server", "7.0.0",
     "Its keys, and what it does to them.", run_command_getkeysandflags},
    {"help", 2, kAnyTime, 0, 0, 0, "server", "5.0.0", "Lists the subcommands.", run_help},
};

constexpr Row kAdministrationCommands[] = {
    {"info", -1, kLoading | kStale | kBehindMulti, 0, 0, 0, "server", "1.0.0",
     "Says how the node is.", start_info},
    {"time", 1, kFast | kLoading | kStale, 0, 0, 0, "server", "2.6.0", "Returns the time.",
     run_time},
    {"role", 1, kFast | kAnyTime, 0, 0, 0, "server", "2.8.12", "Any node takes any command.",
     run_role},
    {"wait", 3, kNoScript, 0, 0, 0, "generic", "3.0.0",
     "Says on how many further nodes each answered write is.", run_wait},
    {"lastsave", 1, kFast | kAnyTime, 0, 0, 0, "server", "1.0.0", "Now: each write is on disk.",
     run_lastsave},
    {"slowlog", -2, kAnyTime, 0, 0, 0, "server", "2.2.12", "Empty.", kSlowlogRows},
    {"latency", -2, kAnyTime, 0, 0, 0, "server", "2.8.13", "How long commands take.", kLatencyRows},
    {"debug", -2, kAnyTime | kAdmin, 0, 0, 0, "server", "1.0.0", "Refused.", run_debug},
    {"config", -2, kAnyTime, 0, 0, 0, "server", "2.0.0", "About settings.", kConfigRows},
    {"acl", -2, kAnyTime, 0, 0, 0, "server", "6.0.0", "Who a connection is.", kAclRows},
    {"module", -2, kAnyTime, 0, 0, 0, "server", "4.0.0", "There are none.", kModuleRows},
    {"command",
     -1,
     kLoading | kStale,
     0,
     0,
     0,
     "server",
     "2.8.13",
     "About commands.",
     {run_command, kCommandRows}},
};

}  // namespace

std::span<const Row> server_rows() { return kAdministrationCommands; }

}  // namespace quorate::resp
