// SPDX-License-Identifier: Apache-2.0
// Implements the connection commands: PING, AUTH, HELLO, SELECT, CLIENT and a few others. CLIENT
// LIST, KILL and UNBLOCK also reach the clients of other nodes.
#include <algorithm>
#include <optional>

#include "base/codec.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/when_all.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

// ---- PING to AUTH -------------------------------------------------------------------------------

void run_ping(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (arguments.size() > 2) {
    reply.error("ERR wrong number of arguments for 'ping' command");
  } else if (!client.subscriber().topics().empty() && reply.protocol() == 2) {
    reply.array(2);
    reply.field("pong", arguments.size() == 2 ? arguments[1] : "");
  } else if (arguments.size() == 2) {
    reply.bulk(arguments[1]);
  } else {
    reply.simple("PONG");
  }
}

void run_echo(Client&, Arguments arguments, ReplyWriter& reply) { reply.bulk(arguments[1]); }

void run_quit(Client& client, Arguments, ReplyWriter& reply) {
  reply.ok();
  // Stop push messages now. The connection stays open until the OK is written, and nothing may
  // follow that reply.
  client.stop_pushes();
  client.connection().close_after_replies();
}

// PUBLISH must not count the client after the reply, so that waits for the groups.
void start_reset(Client& client, Arguments, ReplyTicket ticket) {
  const auto reply_on_release = [ticket, weak = client.connection().weak_from_this()](void*) {
    if (const std::shared_ptr<Connection> connection = weak.lock()) {
      connection->finish(ticket, [](ReplyWriter& reply) { reply.simple("RESET"); });
    }
  };
  const std::shared_ptr<void> guard(&client, reply_on_release);
  client.context().subscribers.remove(client.subscriber(), guard);
  client.reset();
}

// A batch gets its database when it is sent, so a change of the database must wait for all batches.
bool selects_current_db(Client& client, Arguments arguments) {
  int64_t db = 0;
  return parse_integer(arguments[1], db) && db == client.login().db();
}

void run_select(Client& client, Arguments arguments, ReplyWriter& reply) {
  int64_t db = 0;
  if (!parse_integer(arguments[1], db)) {
    return reply.error(kNotAnInteger);
  }
  if (db < 0 || db >= redis::kDatabaseCount) {
    return reply.error("ERR DB index is out of range");
  }
  client.login().select(static_cast<redis::DbIndex>(db));
  reply.ok();
}

constexpr char kWrongPass[] = "WRONGPASS invalid username-password pair or user is disabled.";
constexpr char kNoPassword[] =
    "ERR AUTH <password> called without any password configured for the default user. Are you sure "
    "your configuration is correct?";

listener::Credentials credentials_of(std::string_view user, std::string_view secret) {
  return {std::string(user), std::string(secret)};
}

void write_auth_result(const Status& status, ReplyWriter& reply) {
  if (status.ok()) {
    reply.ok();
  } else if (status.code() == Code::kUnauthenticated) {
    reply.error(kWrongPass);
  } else {
    write_redis_error(status, reply);
  }
}

// Rejects a login while the connection has WATCHed keys. The login could switch to another
// keyspace, in which the user may have no right to read those keys.
void log_in_unless_watching(Client& client, const listener::Credentials& credentials,
                            LoginState::Done done) {
  if (client.transaction().watched_count() != 0) {
    return done(
        Status(Code::kInvalidArgument, "cannot log in while keys are watched; send UNWATCH first"));
  }
  client.login().log_in(credentials, std::move(done));
}

void start_auth(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  const bool has_user = arguments.size() == 3;
  const std::string_view user = has_user ? arguments[1] : "default";
  if (arguments.size() > 3) {
    target.fail(kSyntaxError);
  } else if (client.context().authenticator != nullptr) {
    log_in_unless_watching(
        client, credentials_of(user, arguments.back()), [target](const Status& status) {
          target.finish([&](ReplyWriter& reply) { write_auth_result(status, reply); });
        });
  } else if (user != "default") {
    target.fail(kWrongPass);
  } else if (!has_user) {
    target.fail(kNoPassword);
  } else {
    target.finish([](ReplyWriter& reply) { reply.ok(); });
  }
}

// Returns the error text if a name is invalid, otherwise an empty string. The text begins with
// `subject`, such as "Client names".
std::string name_error(const std::string& subject, std::string_view name) {
  if (name.size() > limits::kRespNameBytesMax) {
    return str_format("ERR {} cannot be longer than {} bytes.", subject, limits::kRespNameBytesMax);
  }
  const bool is_printable = std::ranges::all_of(name, [](char c) { return c >= '!' && c <= '~'; });
  if (is_printable) {
    return "";
  }
  return str_format("ERR {} cannot contain spaces, newlines or special characters.", subject);
}

constexpr char kClientNameErrorSubject[] = "Client names";

// ---- HELLO --------------------------------------------------------------------------------------

struct HelloArguments {
  int64_t protocol = 2;
  bool has_credentials = false;
  std::string user;
  std::string secret;
  std::optional<std::string> name;
};

std::string parse_hello(Arguments arguments, HelloArguments& hello) {
  if (arguments.size() > 1) {
    if (!parse_integer(arguments[1], hello.protocol)) {
      return "ERR Protocol version is not an integer or out of range";
    }
    if (hello.protocol != 2 && hello.protocol != 3) {
      return "NOPROTO unsupported protocol version";
    }
  }
  for (size_t at = 2; at < arguments.size(); ++at) {
    const size_t remaining_arguments = arguments.size() - at - 1;
    if (equals_ignore_case(arguments[at], "auth") && remaining_arguments >= 2) {
      hello.has_credentials = true;
      hello.user = arguments[at + 1];
      hello.secret = arguments[at + 2];
      at += 2;
    } else if (equals_ignore_case(arguments[at], "setname") && remaining_arguments >= 1) {
      if (std::string error = name_error(kClientNameErrorSubject, arguments[++at]);
          !error.empty()) {
        return error;
      }
      hello.name = arguments[at];
    } else {
      return str_format("ERR Syntax error in HELLO option '{}'", arguments[at]);
    }
  }
  return {};
}

void write_hello(Client& client, ReplyWriter& reply) {
  const Context& context = client.context();
  reply.map(context.is_sentinel ? 6 : 7);
  reply.field("server", "redis");
  reply.field("version", redis::kRedisVersion);
  reply.field("proto", reply.protocol());
  reply.field("id", client.connection().id());
  if (context.is_sentinel) {
    reply.field("mode", "sentinel");
  } else {
    reply.field("mode", context.is_cluster(client.keyspace()) ? "cluster" : "standalone");
    reply.field("role", context.has_majority(client.keyspace()) ? "master" : "replica");
  }
  reply.bulk("modules");
  reply.array(0);
}

// Applies the options of a HELLO, and writes its reply. REQUIRES: the client has logged in, or
// access control is off.
void finish_hello(Client& client, const HelloArguments& hello, ReplyTicket ticket) {
  Connection& connection = client.connection();
  if (hello.name) {
    client.attributes.name = *hello.name;
  }
  connection.set_protocol(static_cast<int>(hello.protocol));
  connection.finish(ticket, [&](ReplyWriter& reply) { write_hello(client, reply); });
}

constexpr char kHelloNoAuth[] =
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO "
    "<proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP "
    "protocol version at the same time";

void start_hello(Client& client, Arguments arguments, ReplyTicket ticket) {
  HelloArguments hello;
  hello.protocol = client.connection().protocol();
  std::string error = parse_hello(arguments, hello);
  const bool has_access_control = client.context().authenticator != nullptr;
  if (error.empty() && has_access_control && !hello.has_credentials &&
      client.login().is_anonymous()) {
    error = kHelloNoAuth;
  }
  if (error.empty() && !has_access_control && hello.has_credentials && hello.user != "default") {
    error = kWrongPass;
  }
  if (!error.empty()) {
    return reply_target_of(client, ticket).fail(error);
  }
  if (!has_access_control || !hello.has_credentials) {
    finish_hello(client, hello, ticket);
    return;
  }
  log_in_unless_watching(
      client, credentials_of(hello.user, hello.secret),
      [hello, target = reply_target_of(client, ticket)](const Status& status) {
        if (status.ok()) {
          finish_hello(target.client(), hello, target.ticket);
        } else {
          target.finish([&](ReplyWriter& reply) { write_auth_result(status, reply); });
        }
      });
}

// ---- CLIENT -------------------------------------------------------------------------------------

void run_client_id(Client& client, Arguments, ReplyWriter& reply) {
  reply.integer(static_cast<int64_t>(client.connection().id()));
}

void run_client_getname(Client& client, Arguments, ReplyWriter& reply) {
  if (client.attributes.name.empty()) {
    reply.null();
  } else {
    reply.bulk(client.attributes.name);
  }
}

void run_client_setname(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (const std::string error = name_error(kClientNameErrorSubject, arguments[2]); !error.empty()) {
    reply.error(error);
    return;
  }
  client.attributes.name = arguments[2];
  reply.ok();
}

void run_client_setinfo(Client& client, Arguments arguments, ReplyWriter& reply) {
  const bool is_name = equals_ignore_case(arguments[2], "lib-name");
  if (!is_name && !equals_ignore_case(arguments[2], "lib-ver")) {
    reply.error(str_format("ERR Unrecognized option '{}'", arguments[2]));
  } else if (const std::string error = name_error(lower_case(arguments[2]), arguments[3]);
             !error.empty()) {
    reply.error(error);
  } else {
    (is_name ? client.attributes.library_name : client.attributes.library_version) = arguments[3];
    reply.ok();
  }
}

void run_on_off(bool& flag, Arguments arguments, ReplyWriter& reply) {
  if (equals_ignore_case(arguments[2], "on") || equals_ignore_case(arguments[2], "off")) {
    flag = equals_ignore_case(arguments[2], "on");
    reply.ok();
  } else {
    reply.error(kSyntaxError);
  }
}

void run_client_no_evict(Client& client, Arguments arguments, ReplyWriter& reply) {
  run_on_off(client.attributes.no_evict, arguments, reply);
}

void run_client_no_touch(Client& client, Arguments arguments, ReplyWriter& reply) {
  run_on_off(client.attributes.no_touch, arguments, reply);
}

// CLIENT MAINT_NOTIFICATIONS ON|OFF [moving-endpoint-type TYPE]. A node knows at most one address
// to which its clients can move, so all types except "none" mean the same.
void run_client_maint_notifications(Client& client, Arguments arguments, ReplyWriter& reply) {
  constexpr std::string_view kTypes[] = {"none", "internal-ip", "internal-fqdn", "external-ip",
                                         "external-fqdn"};
  const bool has_type =
      arguments.size() == 5 && equals_ignore_case(arguments[3], "moving-endpoint-type");
  const std::string type = has_type ? lower_case(arguments[4]) : "none";
  const bool is_on = equals_ignore_case(arguments[2], "on");
  if ((arguments.size() != 3 && !has_type) || std::ranges::count(kTypes, type) == 0 ||
      (!is_on && !equals_ignore_case(arguments[2], "off"))) {
    return reply.error(kSyntaxError);
  }
  if (is_on && client.connection().protocol() != 3) {
    return reply.error("ERR maintenance notifications need RESP3; send HELLO 3 first");
  }
  using enum Client::MovingRequest;
  const Client::MovingRequest wanted = type == "none" ? kWithoutAddress : kWithAddress;
  client.attributes.moving_request = is_on ? wanted : kOff;
  reply.ok();
}

// CLIENT REPLY ON sends a reply; OFF and SKIP do not. The parameter `reply` discards its output
// if the connection was muted, so the OK is written to a new ReplyWriter after unmuting.
void run_client_reply(Client& client, Arguments arguments, ReplyWriter& reply) {
  Connection& connection = client.connection();
  if (equals_ignore_case(arguments[2], "on")) {
    connection.mute(false);
    ReplyWriter unmuted_reply = connection.reply();
    unmuted_reply.ok();
  } else if (equals_ignore_case(arguments[2], "off")) {
    connection.mute(true);
  } else if (equals_ignore_case(arguments[2], "skip")) {
    connection.skip_next();
  } else {
    reply.error(kSyntaxError);
  }
}

// ---- describing a client ------------------------------------------------------------------------

std::string local_address(Connection& connection) {
  return client_of(connection).context().host + ":" + std::to_string(connection.port());
}

std::string_view user_of(Connection& connection) {
  Client& client = client_of(connection);
  if (client.caller() == nullptr || client.login().is_anonymous()) {
    return std::string_view("default");
  }
  return client.caller()->name();
}

std::string client_flags(Client& client) {
  std::string flags;
  if (!client.subscriber().topics().empty()) {
    flags += "P";
  }
  if (client.context().monitors.contains(client)) {
    flags += "O";
  }
  if (client.is_blocked()) {
    flags += "b";
  }
  if (client.context().tracking.find(client.connection().id()) != nullptr) {
    flags += "t";
  }
  if (client.attributes.read_only) {
    flags += "r";
  }
  if (client.transaction().is_open()) {
    flags += "x";
  }
  if (client.attributes.no_evict) {
    flags += "e";
  }
  if (client.attributes.no_touch) {
    flags += "T";
  }
  return flags.empty() ? "N" : flags;
}

std::string client_info_line(Connection& connection, Instant now, uint64_t id_offset = 0) {
  Client& client = client_of(connection);
  const auto field = [](std::string_view name, std::string_view value) {
    return " " + std::string(name) + "=" + std::string(value);
  };
  const auto number = [&](std::string_view name, uint64_t value) {
    return field(name, std::to_string(value));
  };
  const auto seconds = [now](Instant since) {
    return static_cast<uint64_t>(std::max<int64_t>((now - since).millis(), 0) / 1'000);
  };
  const auto subscriptions = [&](std::string_view name, redis::SubscriptionKind kind) {
    return number(name, client.subscriber().count(kind));
  };
  const ClientTrackingState* const tracker = client.context().tracking.find(connection.id());
  const Transaction& transaction = client.transaction();
  return str_format(
      "id={}{}{}{}{}{}{}{}{}{}{}{}{}{}{} argv-mem=0 multi-mem=0{} oll=0{}{} "
      "events=r{}{}{}{}{}{}{}\n",
      id_offset + connection.id(), field("addr", connection.peer()),
      field("laddr", local_address(connection)), field("name", client.attributes.name),
      number("age", seconds(connection.connected_at())),
      number("idle", seconds(connection.last_active_at())), field("flags", client_flags(client)),
      number("db", client.login().db()), subscriptions("sub", redis::SubscriptionKind::kChannel),
      subscriptions("psub", redis::SubscriptionKind::kPattern),
      subscriptions("ssub", redis::SubscriptionKind::kShard),
      transaction.is_open() ? number("multi", transaction.queued_count()) : " multi=-1",
      number("watch", transaction.watched_count()), number("qbuf", connection.input_bytes()),
      number("qbuf-free", connection.input_free_bytes()), number("obl", connection.output_bytes()),
      number("omem", connection.output_memory_bytes()),
      number("tot-mem", connection.input_bytes() + connection.output_memory_bytes()),
      number("tot-cmds", client.command_count()), field("cmd", client.last_command()),
      field("user", user_of(connection)),
      tracker == nullptr ? " redir=-1" : number("redir", tracker->options().redirect),
      field("resp", std::to_string(connection.protocol())),
      field("lib-name", client.attributes.library_name),
      field("lib-ver", client.attributes.library_version));
}

bool is_known_type(std::string_view type) {
  return equals_ignore_case(type, "normal") || equals_ignore_case(type, "master") ||
         equals_ignore_case(type, "replica") || equals_ignore_case(type, "slave") ||
         equals_ignore_case(type, "pubsub");
}

bool has_type(Connection& connection, std::optional<std::string_view> type) {
  return !type ||
         equals_ignore_case(
             *type, !client_of(connection).subscriber().topics().empty() ? "pubsub" : "normal");
}

// ---- CLIENT KILL and UNBLOCK --------------------------------------------------------------------

struct KillFilter {
  std::optional<uint64_t> id;
  std::optional<std::string_view> address;
  std::optional<std::string_view> laddr;
  std::optional<std::string_view> user;
  std::optional<std::string_view> type;
  std::optional<Instant> connected_before;  // from MAXAGE
  bool skip_me = true;
  NodeId other_node;  // set if `id` names a client of another node
  // For CLIENT UNBLOCK: the error to send to the blocked client, or "" to send its command's
  // timeout reply. For CLIENT KILL: nullopt.
  std::optional<const char*> unblock_error;

  void set_id(Context& context, int64_t client_id) {
    other_node = localize_client_id(context, client_id);
    id = static_cast<uint64_t>(client_id);
  }

  [[nodiscard]] bool matches(Connection& connection) const {
    return has_type(connection, type) && (!id || *id == connection.id()) &&
           (!address || *address == connection.peer()) &&
           (!laddr || *laddr == local_address(connection)) &&
           (!user || *user == user_of(connection)) &&
           (!connected_before || connection.connected_at() <= *connected_before);
  }
};

std::string parse_filter(Context& context, Arguments words, KillFilter& filter) {
  int64_t id = 0;
  for (size_t at = 0; at < words.size(); at += 2) {
    if (at + 1 == words.size()) {
      return kSyntaxError;
    }
    const std::string_view value = words[at + 1];
    if (equals_ignore_case(words[at], "id")) {
      if (!parse_integer(value, id) || id < 1) {
        return "ERR client-id should be greater than 0";
      }
    } else if (equals_ignore_case(words[at], "addr")) {
      filter.address = value;
    } else if (equals_ignore_case(words[at], "laddr")) {
      filter.laddr = value;
    } else if (equals_ignore_case(words[at], "type")) {
      if (!is_known_type(value)) {
        return str_format("ERR Unknown client type '{}'", value);
      }
      filter.type = value;
    } else if (equals_ignore_case(words[at], "user")) {
      filter.user = value;
    } else if (equals_ignore_case(words[at], "maxage")) {
      int64_t seconds = 0;
      if (!parse_integer(value, seconds)) {
        return "ERR maxage is not an integer or out of range";
      }
      if (seconds < 1) {
        return "ERR maxage should be greater than 0";
      }
      filter.connected_before =
          context.clock.now() - Duration::seconds(std::min<int64_t>(seconds, INT32_MAX));
    } else if (equals_ignore_case(words[at], "skipme") &&
               (equals_ignore_case(value, "yes") || equals_ignore_case(value, "no"))) {
      filter.skip_me = equals_ignore_case(value, "yes");
    } else {
      return kSyntaxError;
    }
  }
  if (id != 0) {
    filter.set_id(context, id);
  }
  return {};
}

std::string parse_unblock(Context& context, Arguments arguments, KillFilter& filter) {
  const std::string_view reason = arguments.size() == 4 ? arguments[3] : "timeout";
  int64_t id = 0;
  if (arguments.size() > 4) {
    return kSyntaxError;
  }
  if (!equals_ignore_case(reason, "timeout") && !equals_ignore_case(reason, "error")) {
    return "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR";
  }
  if (!parse_integer(arguments[2], id)) {
    return kNotAnInteger;
  }
  filter.set_id(context, id);
  filter.unblock_error =
      equals_ignore_case(reason, "error") ? "UNBLOCKED client unblocked via CLIENT UNBLOCK" : "";
  return {};
}

// Parses a whole CLIENT KILL or CLIENT UNBLOCK. Returns an error text, or an empty string.
std::string parse_kill_or_unblock(Context& context, Arguments arguments, KillFilter& filter) {
  if (equals_ignore_case(arguments[1], "unblock")) {
    return parse_unblock(context, arguments, filter);
  }
  if (arguments.size() == 3) {  // the old syntax: CLIENT KILL address
    filter.address = arguments[2];
    filter.skip_me = false;
    return {};
  }
  std::string error = parse_filter(context, arguments.subspan(2), filter);
  // Without access control, "default" is the only user. With access control, the name is not looked
  // up, so an unknown user just matches no connection.
  if (error.empty() && context.authenticator == nullptr &&
      filter.user.value_or("default") != "default") {
    return str_format("ERR No such user '{}'", *filter.user);
  }
  return error;
}

// Closes or unblocks the matching connections of this process, and counts them. The connection of
// the `caller` is closed after the reply, and the others at once.
uint64_t kill_or_unblock_locally(Context& context, const KillFilter& filter,
                                 const Connection* caller) {
  uint64_t count = 0;
  for (const std::shared_ptr<Connection>& connection : context.server.all_connections()) {
    const bool is_self = connection.get() == caller;
    if (!filter.matches(*connection) || (is_self && filter.skip_me) ||
        (filter.unblock_error && !client_of(*connection).is_blocked())) {
      continue;
    }
    ++count;
    if (filter.unblock_error) {
      client_of(*connection).unblock(*filter.unblock_error);
    } else if (is_self) {
      connection->close_after_replies();
    } else {
      connection->close();
    }
  }
  return count;
}

// Returns the other nodes to which a CLIENT KILL or UNBLOCK must be forwarded. A machine may run
// several nodes, each in its own process. They share the Redis port and look like one server, so a
// filter without a client id applies to all of them.
std::vector<NodeId> kill_or_unblock_targets(Client& client, const KillFilter& filter) {
  std::vector<NodeId> nodes;
  if (!filter.other_node.none()) {
    nodes.push_back(filter.other_node);
  } else if (!filter.id && client.connection().id() >= kIdsPerNode) {
    const auto machine_number = [](NodeId node) {
      return node.value() % limits::kProcessNodeIdStride;
    };
    const ClusterView view = client.context().topology.view();
    for (const NodeView& node : view.nodes) {
      if (node.id != view.self && machine_number(node.id) == machine_number(view.self)) {
        nodes.push_back(node.id);
      }
    }
  }
  return nodes;
}

// `total` is the number of clients that all nodes have killed or unblocked, if all have confirmed.
void finish_kill_or_unblock(const ReplyTarget& target, bool has_old_syntax,
                            std::optional<uint64_t> total) {
  if (!total.has_value()) {
    target.fail("UNKNOWN another node has not confirmed the command; repeat it");
  } else if (!has_old_syntax) {
    target.finish([&](ReplyWriter& reply) { reply.integer(static_cast<int64_t>(*total)); });
  } else if (total == 0) {
    target.fail("ERR No such client");
  } else {
    target.finish([](ReplyWriter& reply) { reply.ok(); });
  }
}

void start_kill_or_unblock(Client& client, Arguments arguments, ReplyTicket ticket) {
  // Limit the command's size, because it is copied for each process to which it is forwarded. Real
  // filters are far shorter.
  constexpr size_t kForwardedBytesMax = 64 * 1024;
  Context& context = client.context();
  const ReplyTarget target = reply_target_of(client, ticket);
  KillFilter filter;
  if (const std::string error = parse_kill_or_unblock(context, arguments, filter); !error.empty()) {
    return target.fail(error);
  }
  const std::vector<NodeId> nodes = kill_or_unblock_targets(client, filter);
  std::string command;
  for (const std::string_view word : nodes.empty() ? Arguments() : arguments) {
    Writer(command).bytes(word);
  }
  if (command.size() > kForwardedBytesMax) {
    return target.fail("ERR the filters must not be longer than 64 KiB");
  }
  using Count = std::optional<uint64_t>;
  const auto collect = [](Count& total, Count count) {
    total = total && count ? Count(*total + *count) : std::nullopt;
  };
  WhenAll<Count> all(0);
  for (const NodeId node : nodes) {
    context.topology.kill_or_unblock_clients(node, command, all.add(collect));
  }
  collect(all.total(), kill_or_unblock_locally(context, filter, &client.connection()));
  all.then([target, has_old_syntax = arguments.size() == 3 && !filter.unblock_error](Count& total) {
    finish_kill_or_unblock(target, has_old_syntax, total);
  });
}

// ---- CLIENT LIST --------------------------------------------------------------------------------

struct ClientListRequest {
  std::optional<std::string> type;
  std::vector<uint64_t> ids;
  std::string user_filter;  // a text that each line must contain; empty for an administrator
  std::string text;

  std::string parse(Arguments arguments) {
    if (arguments.size() == 4 && equals_ignore_case(arguments[2], "type")) {
      type = arguments[3];
      if (is_known_type(*type)) {
        return "";
      }
      return str_format("ERR Unknown client type '{}'", *type);
    }
    if (arguments.size() > 3 && equals_ignore_case(arguments[2], "id")) {
      for (const std::string_view word : arguments.subspan(3)) {
        if (!parse_whole_number(word, ids.emplace_back())) {
          return "ERR Invalid client ID";
        }
      }
      std::ranges::sort(ids);
      return {};
    }
    return arguments.size() > 2 ? kSyntaxError : "";
  }

  void add(std::string_view lines) {
    while (!lines.empty()) {
      const std::string_view line =
          lines.substr(0, std::min(lines.find('\n'), lines.size() - 1) + 1);
      lines.remove_prefix(line.size());
      const bool is_subscriber = line.contains(" flags=P");
      if ((!type || equals_ignore_case(*type, is_subscriber ? "pubsub" : "normal")) &&
          line.contains(user_filter)) {
        text += line;
      }
    }
  }
};

void start_client_list(Client& client, Arguments arguments, ReplyTicket ticket) {
  Context& context = client.context();
  WhenAll<ClientListRequest> all;
  ClientListRequest& list = all.total();
  if (const std::string error = list.parse(arguments); !error.empty()) {
    return reply_target_of(client, ticket).fail(error);
  }
  if (const std::string error = client.login().stale_rights_error(); !error.empty()) {
    return reply_target_of(client, ticket).fail(error);
  }
  // A user who is not an administrator only sees the lines that contain " user=NAME ". A client
  // cannot forge that text, because the fields that it sets cannot contain spaces.
  if (client.login().is_admin()) {
    client.audit("client|list", "requested");
  } else {
    list.user_filter = str_format(" user={} ", client.caller()->name());
  }
  for (const std::shared_ptr<Connection>& connection : context.server.all_connections()) {
    if (list.ids.empty() || std::ranges::binary_search(list.ids, connection->id())) {
      list.add(client_info_line(*connection, context.clock.now()));
    }
  }
  const ClusterView view = context.topology.view();
  for (const NodeView& node : view.nodes) {
    if (list.ids.empty() && node.id != view.self && node.alive && !node.host.empty()) {
      context.topology.request_client_list(node.id, all.add(std::mem_fn(&ClientListRequest::add)));
    }
  }
  all.then([target = reply_target_of(client, ticket)](ClientListRequest& total) {
    target.finish([&](ReplyWriter& reply) { reply.verbatim(total.text); });
  });
}

void run_client_info(Client& client, Arguments, ReplyWriter& reply) {
  reply.verbatim(client_info_line(client.connection(), client.context().clock.now()));
}

// ---- rows ---------------------------------------------------------------------------------------

constexpr uint32_t kLoadingStaleNoScriptNoMulti = kLoadingStaleNoScript | kNoMulti;
constexpr uint32_t kAlwaysAllowedFlags =
    kLoadingStaleNoScript | kFast | kNoAuth | kNotQueued | kAllowedInPushMode;

constexpr CommandSpec kClientSubcommandSpecs[] = {
    {"id", 2, kLoadingStaleNoScript, 0, 0, 0, "connection", "5.0.0",
     "Returns the id of this connection.", run_client_id},
    {"getname", 2, kLoadingStaleNoScript, 0, 0, 0, "connection", "2.6.9",
     "Returns the name of this connection.", run_client_getname},
    {"setname", 3, kLoadingStaleNoScript, 0, 0, 0, "connection", "2.6.9",
     "Sets the name of this connection.", run_client_setname},
    {"setinfo", 4, kLoadingStaleNoScript, 0, 0, 0, "connection", "7.2.0",
     "Sets the name or version of the client library.", run_client_setinfo},
    {"list", -2, kLoadingStaleNoScript | kAfterCommit, 0, 0, 0, "connection", "2.4.0",
     "Lists the connections of all nodes.", start_client_list},
    {"info", 2, kLoadingStaleNoScript, 0, 0, 0, "connection", "6.2.0", "Describes this connection.",
     run_client_info},
    {"kill", -3, kLoadingStaleNoScript | kAdmin | kAfterCommit, 0, 0, 0, "connection", "2.4.0",
     "Closes connections.", start_kill_or_unblock},
    {"no-evict", 3, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "connection", "7.0.0",
     "Accepted for compatibility. Only sets a flag in CLIENT LIST.", run_client_no_evict},
    {"no-touch", 3, kLoadingStaleNoScript, 0, 0, 0, "connection", "7.2.0",
     "Accepted for compatibility. Only sets a flag in CLIENT LIST.", run_client_no_touch},
    {"maint_notifications", -3, kLoadingStaleNoScript, 0, 0, 0, "connection", "8.2.0",
     "Asks for the push message MOVING before the node stops.", run_client_maint_notifications},
    {"reply", 3, kLoadingStaleNoScriptNoMulti, 0, 0, 0, "connection", "3.2.0",
     "Turns replies on or off.", run_client_reply},
    {"pause", -3, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "connection", "3.0.0",
     "Suspends the commands of Redis clients on all nodes for the given time.", start_client_pause},
    {"unpause", 2, kLoadingStaleNoScript | kAdmin, 0, 0, 0, "connection", "6.2.0",
     "Ends a CLIENT PAUSE.", start_client_unpause},
    {"getredir", 2, kLoadingStaleNoScript, 0, 0, 0, "connection", "6.0.0",
     "Returns the id of the connection that receives the invalidations.", run_client_getredir},
    {"unblock", -3, kLoadingStaleNoScript | kAdmin | kAfterCommit, 0, 0, 0, "connection", "5.0.0",
     "Unblocks a connection that waits in a blocking command.", start_kill_or_unblock},
    {"tracking", -3, kLoadingStaleNoScriptNoMulti, 0, 0, 0, "connection", "6.0.0",
     "Turns invalidations for client-side caching on or off.", start_client_tracking},
    {"trackinginfo", 2, kLoadingStaleNoScript, 0, 0, 0, "connection", "6.2.0",
     "Returns the tracking options of this connection.", run_client_trackinginfo},
    {"caching", 3, kLoadingStaleNoScriptNoMulti, 0, 0, 0, "connection", "6.0.0",
     "Sets whether the next read is tracked.", run_client_caching},
    {"help", 2, kLoadingStaleNoScript, 0, 0, 0, "connection", "5.0.0", "Lists the subcommands.",
     run_help},
};

constexpr CommandSpec kConnectionCommands[] = {
    {"ping", -1, kFast | kLoadingStaleNoScript | kAllowedInPushMode, 0, 0, 0, "connection", "1.0.0",
     "Returns PONG, or its argument.", DispatchSpec(run_ping).overlapping_if(always_overlaps)},
    {"echo", 2, kFast | kLoadingStaleNoScript, 0, 0, 0, "connection", "1.0.0",
     "Returns its argument.", DispatchSpec(run_echo).overlapping_if(always_overlaps)},
    {"select", 2, kFast | kLoadingStaleNoScript, 0, 0, 0, "connection", "1.0.0",
     "Selects a database, from 0 to 15.",
     DispatchSpec(run_select).overlapping_if(selects_current_db)},
    {"auth", -2, kFast | kLoadingStaleNoScriptNoMulti | kNoAuth, 0, 0, 0, "connection", "1.0.0",
     "Authenticates the connection.", start_auth},
    {"hello", -1, kFast | kLoadingStaleNoScriptNoMulti | kNoAuth, 0, 0, 0, "connection", "6.0.0",
     "Selects the protocol version, and optionally authenticates.", start_hello},
    {"quit", -1, kAlwaysAllowedFlags, 0, 0, 0, "connection", "1.0.0", "Closes the connection.",
     run_quit},
    {"reset", 1, kAlwaysAllowedFlags, 0, 0, 0, "connection", "6.2.0",
     "Resets the connection to its initial state.", start_reset},
    {"client", -2, kLoadingStaleNoScript, 0, 0, 0, "connection", "2.4.0",
     "A container for commands about connections.", kClientSubcommandSpecs},
};

}  // namespace

NodeId localize_client_id(Context& context, int64_t& id) {
  const uint64_t number = id < 0 ? 0 : static_cast<uint64_t>(id) / kIdsPerNode;
  if (number == 0) {
    return {};
  }
  const NodeId node(static_cast<uint32_t>(number));
  const ClusterView view = context.topology.view();
  if (node != view.self) {
    return view.node(node) == nullptr ? NodeId() : node;
  }
  // A cluster-wide client id is node * kIdsPerNode + a local number. This node's connections have
  // such ids only if several processes share the port. Otherwise reduce `id` to the local number.
  if (const auto& connections = context.server.all_connections();
      !connections.empty() && connections.front()->id() < kIdsPerNode) {
    id %= static_cast<int64_t>(kIdsPerNode);
  }
  return {};
}

std::optional<uint64_t> kill_or_unblock_for_peer(Context& context, std::string_view command) {
  std::vector<std::string_view> words;
  Reader reader(command);
  while (reader.ok() && !reader.done()) {
    words.push_back(reader.bytes());
  }
  KillFilter filter;
  if (!reader.ok() || words.size() < 3 || !parse_kill_or_unblock(context, words, filter).empty()) {
    return std::nullopt;
  }
  return kill_or_unblock_locally(context, filter, nullptr);
}

std::string client_list_for_peer(Context& context) {
  const uint64_t offset = kIdsPerNode * context.topology.view().self.value();
  std::string text;
  for (const std::shared_ptr<Connection>& connection : context.server.all_connections()) {
    if (text.size() < limits::kValueBytesMax) {  // the list must fit into one network message
      text += client_info_line(*connection, context.clock.now(),
                               connection->id() < kIdsPerNode ? offset : 0);
    }
  }
  return text;
}

std::span<const CommandSpec> connection_specs() { return kConnectionCommands; }

}  // namespace quorate::resp
