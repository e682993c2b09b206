// SPDX-License-Identifier: Apache-2.0
#include "resp/client_list.h"

#include <algorithm>
#include <optional>

#include "resp/place.h"

namespace quorate::resp {
namespace {

Client& client_of(Connection& connection) {
  return static_cast<Client&>(*connection.session());
}

std::string local_address(Connection& connection) {
  return client_of(connection).context().host + ":" + std::to_string(connection.port());
}

std::string_view user_of(Connection& connection) {
  const Client& client = client_of(connection);
  return client.caller() == nullptr || client.is_nobody() ? std::string_view("default")
                                                          : client.caller()->name();
}

std::string client_flags(Client& client) {
  std::string flags;
  flags += client.subscriptions > 0 ? "P" : "";
  flags += client.is_blocked() ? "b" : "";
  flags += client.is_tracking ? "t" : "";
  flags += client.read_only ? "r" : "";
  flags += client.queued() >= 0 ? "x" : "";
  flags += client.no_evict ? "e" : "";
  flags += client.no_touch ? "T" : "";
  return flags.empty() ? "N" : flags;
}

std::string described(Connection& connection, Instant now, uint64_t id_offset = 0) {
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
  const auto subscriptions = [&](std::string_view name, redis::Subscription kind) {
    return number(name, client.context().subscribers.count(client, kind));
  };
  const Tracking::Tracker* const tracker = client.context().tracking.find(client);
  return "id=" + std::to_string(id_offset + connection.id()) + field("addr", connection.peer()) +
         field("laddr", local_address(connection)) + field("name", client.name) +
         number("age", seconds(connection.since())) +
         number("idle", seconds(connection.used_at())) + field("flags", client_flags(client)) +
         number("db", client.db()) + subscriptions("sub", redis::Subscription::kChannel) +
         subscriptions("psub", redis::Subscription::kPattern) +
         subscriptions("ssub", redis::Subscription::kShard) +
         field("multi", std::to_string(client.queued())) + number("watch", client.watched()) +
         number("qbuf", connection.input_bytes()) + number("qbuf-free", connection.input_room()) +
         " argv-mem=0 multi-mem=0" + number("obl", connection.output_bytes()) + " oll=0" +
         number("omem", connection.output_bytes()) +
         number("tot-mem", connection.input_bytes() + connection.output_bytes()) + " events=r" +
         number("tot-cmds", client.commands()) + field("cmd", client.last_command()) +
         field("user", user_of(connection)) +
         (tracker == nullptr ? " redir=-1" : number("redir", tracker->options.redirect)) +
         field("resp", std::to_string(connection.protocol())) +
         field("lib-name", client.library_name) + field("lib-ver", client.library_version) + "\n";
}

bool is_known_type(std::string_view type) {
  return is_word(type, "normal") || is_word(type, "master") || is_word(type, "replica") ||
         is_word(type, "slave") || is_word(type, "pubsub");
}

bool has_type(Connection& connection, std::optional<std::string_view> type) {
  return !type || is_word(*type, client_of(connection).subscriptions > 0 ? "pubsub" : "normal");
}

// ---- CLIENT KILL --------------------------------------------------------------------------------

struct KillFilter {
  std::optional<uint64_t> id;
  std::optional<std::string_view> address;
  std::optional<std::string_view> local;
  std::optional<std::string_view> user;
  std::optional<std::string_view> type;
  bool skip_me = true;

  [[nodiscard]] bool takes(Connection& connection) const {
    return has_type(connection, type) && (!id || *id == connection.id()) &&
           (!address || *address == connection.peer()) &&
           (!local || *local == local_address(connection)) &&
           (!user || *user == user_of(connection));
  }
};

std::string parse_filter(Arguments words, KillFilter& filter) {
  for (size_t at = 0; at < words.size(); at += 2) {
    if (at + 1 == words.size()) {
      return kSyntaxError;
    }
    const std::string_view value = words[at + 1];
    int64_t id = 0;
    if (is_word(words[at], "id")) {
      if (!parse_integer(value, id) || id < 1) {
        return "ERR client-id should be greater than 0";
      }
      filter.id = static_cast<uint64_t>(id);
    } else if (is_word(words[at], "addr")) {
      filter.address = value;
    } else if (is_word(words[at], "laddr")) {
      filter.local = value;
    } else if (is_word(words[at], "type")) {
      if (!is_known_type(value)) {
        return "ERR Unknown client type '" + std::string(value) + "'";
      }
      filter.type = value;
    } else if (is_word(words[at], "user")) {
      filter.user = value;
    } else if (is_word(words[at], "skipme") && (is_word(value, "yes") || is_word(value, "no"))) {
      filter.skip_me = is_word(value, "yes");
    } else {
      return kSyntaxError;
    }
  }
  return {};
}

// The caller's own connection ends after its answer; the others are closed at once.
int64_t kill(Client& client, const KillFilter& filter) {
  int64_t killed = 0;
  for (const std::shared_ptr<Connection>& each : client.context().server.all()) {
    const bool is_me = each.get() == &client.connection();
    if (!filter.takes(*each) || (is_me && filter.skip_me)) {
      continue;
    }
    ++killed;
    is_me ? each->end() : each->close();
  }
  return killed;
}

// ---- CLIENT LIST --------------------------------------------------------------------------------

struct ClientList {
  std::optional<std::string> type;
  std::vector<uint64_t> ids;
  std::string text;
  size_t awaited = 1;

  std::string parse(Arguments arguments) {
    if (arguments.size() == 4 && is_word(arguments[2], "type")) {
      type = arguments[3];
      return is_known_type(*type) ? "" : "ERR Unknown client type '" + *type + "'";
    }
    if (arguments.size() > 3 && is_word(arguments[2], "id")) {
      for (const std::string_view word : arguments.subspan(3)) {
        if (!read_whole(word, ids.emplace_back())) {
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
      const bool is_subscriber = line.find(" flags=P") != std::string_view::npos;
      if (!type || is_word(*type, is_subscriber ? "pubsub" : "normal")) {
        text += line;
      }
    }
  }
};

}  // namespace

std::string clients_for_peer(Context& context) {
  const uint64_t offset = kIdsPerNode * context.topology.view().self.value();
  std::string text;
  for (const std::shared_ptr<Connection>& each : context.server.all()) {
    if (text.size() < limits::kValueBytesMax) {  // it has to fit into a frame
      text += described(*each, context.clock.now(), each->id() < kIdsPerNode ? offset : 0);
    }
  }
  return text;
}

void start_client_list(Client& client, Arguments arguments, Ticket ticket) {
  Context& context = client.context();
  const auto list = std::make_shared<ClientList>();
  if (const std::string error = list->parse(arguments); !error.empty()) {
    return place_of(client, ticket).fail(error);
  }
  for (const std::shared_ptr<Connection>& each : context.server.all()) {
    if (list->ids.empty() || std::ranges::binary_search(list->ids, each->id())) {
      list->add(described(*each, context.clock.now()));
    }
  }
  const auto arrive = [list, place = place_of(client, ticket)](std::string_view lines) {
    list->add(lines);
    if (--list->awaited == 0) {
      place.finish([&](Reply& reply) { reply.verbatim(list->text); });
    }
  };
  const ClusterView view = context.topology.view();
  for (const NodeView& node : view.nodes) {
    if (list->ids.empty() && node.id != view.self && node.alive && !node.host.empty()) {
      ++list->awaited;
      context.topology.ask_for_clients(node.id, arrive);
    }
  }
  arrive("");
}

void run_client_info(Client& client, Arguments, Reply& reply) {
  reply.verbatim(described(client.connection(), client.context().clock.now()));
}

void run_client_kill(Client& client, Arguments arguments, Reply& reply) {
  KillFilter filter;
  if (arguments.size() == 3) {  // the old form: one address, and OK
    filter.address = arguments[2];
    filter.skip_me = false;
    kill(client, filter) > 0 ? reply.ok() : reply.error("ERR No such client");
    return;
  }
  if (const std::string error = parse_filter(arguments.subspan(2), filter); !error.empty()) {
    reply.error(error);
    return;
  }
  // If access is controlled, this node does not know all users. So a user without a connection is
  // no error then.
  if (client.context().gate == nullptr && filter.user.value_or("default") != "default") {
    reply.error("ERR No such user '" + std::string(*filter.user) + "'");
    return;
  }
  reply.integer(kill(client, filter));
}

void run_client_unblock(Client& client, Arguments arguments, Reply& reply) {
  const std::string_view reason = arguments.size() == 4 ? arguments[3] : "timeout";
  int64_t id = 0;
  if (arguments.size() > 4) {
    return reply.error(kSyntaxError);
  }
  if (!is_word(reason, "timeout") && !is_word(reason, "error")) {
    return reply.error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
  }
  if (!parse_integer(arguments[2], id)) {
    return reply.error(kNotAnInteger);
  }
  for (const std::shared_ptr<Connection>& each : client.context().server.all()) {
    if (each->id() == static_cast<uint64_t>(id) && client_of(*each).is_blocked()) {
      client_of(*each).unblock(is_word(reason, "error"));
      return reply.integer(1);
    }
  }
  reply.integer(0);
}

}  // namespace quorate::resp
