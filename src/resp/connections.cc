// SPDX-License-Identifier: Apache-2.0
// The commands about the connection itself.
#include <algorithm>
#include <optional>

#include "base/limits.h"
#include "resp/client_list.h"
#include "resp/families.h"
#include "resp/help.h"
#include "resp/place.h"

namespace quorate::resp {
namespace {

// ---- small ones ---------------------------------------------------------------------------------

void run_ping(Client& client, Arguments arguments, Reply& reply) {
  if (arguments.size() > 2) {
    reply.error("ERR wrong number of arguments for 'ping' command");
  } else if (client.subscriptions > 0 && reply.protocol() == 2) {
    reply.array(2);
    reply.field("pong", arguments.size() == 2 ? arguments[1] : "");
  } else if (arguments.size() == 2) {
    reply.bulk(arguments[1]);
  } else {
    reply.simple("PONG");
  }
}

void run_echo(Client&, Arguments arguments, Reply& reply) { reply.bulk(arguments[1]); }

void run_quit(Client& client, Arguments, Reply& reply) {
  reply.ok();
  client.context().subscribers.on_closed(client);  // the connection lingers for a while
  client.context().tracking.on_closed(client);
  client.connection().end();
}

void run_reset(Client& client, Arguments, Reply& reply) {
  client.reset();
  reply.simple("RESET");
}

void run_select(Client& client, Arguments arguments, Reply& reply) {
  client.select(arguments, reply);
}

constexpr char kWrongPass[] = "WRONGPASS invalid username-password pair or user is disabled.";
constexpr char kNoPassword[] =
    "ERR AUTH <password> called without any password configured for the default user. Are you sure "
    "your configuration is correct?";

// The default user of Redis has no password; here its password is a token.
listener::Credentials credentials_of(std::string_view user, std::string_view secret) {
  return {user == "default" ? "" : std::string(user), std::string(secret)};
}

void write_auth_result(const Status& status, Reply& reply) {
  if (status.ok()) {
    reply.ok();
  } else if (status.code() == Code::kUnauthenticated) {
    reply.error(kWrongPass);
  } else {
    write_failure(status, reply);
  }
}

void start_auth(Client& client, Arguments arguments, Ticket ticket) {
  const Place place = place_of(client, ticket);
  const bool has_user = arguments.size() == 3;
  const std::string_view user = has_user ? arguments[1] : "default";
  if (arguments.size() > 3) {
    place.fail(kSyntaxError);
  } else if (client.context().gate != nullptr) {
    client.admit(credentials_of(user, arguments.back()), [place](const Status& status) {
      place.finish([&](Reply& reply) { write_auth_result(status, reply); });
    });
  } else if (user != "default") {
    place.fail(kWrongPass);
  } else {
    place.finish([has_user](Reply& reply) { has_user ? reply.ok() : reply.error(kNoPassword); });
  }
}

// The error in a name that a client gives itself, or nothing. `what` begins the sentence.
std::string check_name(const std::string& what, std::string_view name) {
  if (name.size() > limits::kRespNameBytesMax) {
    return "ERR " + what + " cannot be longer than " + std::to_string(limits::kRespNameBytesMax) +
           " bytes.";
  }
  const bool is_printable =
      std::all_of(name.begin(), name.end(), [](char c) { return c >= '!' && c <= '~'; });
  return is_printable ? ""
                      : "ERR " + what + " cannot contain spaces, newlines or special characters.";
}

constexpr char kClientNames[] = "Client names";

// ---- HELLO --------------------------------------------------------------------------------------

struct Hello {
  int64_t protocol = 2;
  bool has_credentials = false;
  std::string user;
  std::string secret;
  std::optional<std::string> name;
};

std::string parse_hello(Arguments arguments, Hello& hello) {
  if (arguments.size() > 1) {
    if (!parse_integer(arguments[1], hello.protocol)) {
      return "ERR Protocol version is not an integer or out of range";
    }
    if (hello.protocol != 2 && hello.protocol != 3) {
      return "NOPROTO unsupported protocol version";
    }
  }
  for (size_t at = 2; at < arguments.size(); ++at) {
    const size_t left = arguments.size() - at - 1;
    if (is_word(arguments[at], "auth") && left >= 2) {
      hello.has_credentials = true;
      hello.user = arguments[at + 1];
      hello.secret = arguments[at + 2];
      at += 2;
    } else if (is_word(arguments[at], "setname") && left >= 1) {
      if (std::string error = check_name(kClientNames, arguments[++at]); !error.empty()) {
        return error;
      }
      hello.name = arguments[at];
    } else {
      return "ERR Syntax error in HELLO option '" + std::string(arguments[at]) + "'";
    }
  }
  return {};
}

void write_hello(Client& client, Reply& reply) {
  reply.map(7);
  reply.field("server", "redis");
  reply.field("version", kRedisVersion);
  reply.field("proto", reply.protocol());
  reply.field("id", client.connection().id());
  reply.field("mode", client.context().is_cluster(client.keyspace()) ? "cluster" : "standalone");
  reply.field("role", "master");
  reply.bulk("modules");
  reply.array(0);
}

// REQUIRES: the client was admitted, if that is necessary.
void greet(Client& client, const Hello& hello, Ticket ticket) {
  Connection& connection = client.connection();
  if (hello.name) {
    client.name = *hello.name;
  }
  connection.set_protocol(static_cast<int>(hello.protocol));
  connection.finish(ticket, [&](Reply& reply) { write_hello(client, reply); });
}

constexpr char kHelloNoAuth[] =
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO "
    "<proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP "
    "protocol version at the same time";

void start_hello(Client& client, Arguments arguments, Ticket ticket) {
  Hello hello;
  hello.protocol = client.connection().protocol();
  std::string error = parse_hello(arguments, hello);
  const bool is_controlled = client.context().gate != nullptr;
  if (error.empty() && is_controlled && !hello.has_credentials && client.is_nobody()) {
    error = kHelloNoAuth;
  }
  if (error.empty() && !is_controlled && hello.has_credentials && hello.user != "default") {
    error = kWrongPass;
  }
  if (!error.empty()) {
    return place_of(client, ticket).fail(error);
  }
  if (!is_controlled || !hello.has_credentials) {
    greet(client, hello, ticket);
    return;
  }
  client.admit(credentials_of(hello.user, hello.secret),
               [hello, place = place_of(client, ticket)](const Status& status) {
                 if (status.ok()) {
                   greet(place.client(), hello, place.ticket);
                 } else {
                   place.finish([&](Reply& reply) { write_auth_result(status, reply); });
                 }
               });
}

// ---- CLIENT -------------------------------------------------------------------------------------

void run_client_id(Client& client, Arguments, Reply& reply) {
  reply.integer(static_cast<int64_t>(client.connection().id()));
}

void run_client_getname(Client& client, Arguments, Reply& reply) {
  client.name.empty() ? reply.null() : reply.bulk(client.name);
}

void run_client_setname(Client& client, Arguments arguments, Reply& reply) {
  if (const std::string error = check_name(kClientNames, arguments[2]); !error.empty()) {
    reply.error(error);
    return;
  }
  client.name = arguments[2];
  reply.ok();
}

void run_client_setinfo(Client& client, Arguments arguments, Reply& reply) {
  const bool is_name = is_word(arguments[2], "lib-name");
  if (!is_name && !is_word(arguments[2], "lib-ver")) {
    reply.error("ERR Unrecognized option '" + std::string(arguments[2]) + "'");
  } else if (const std::string error = check_name(lower_case(arguments[2]), arguments[3]);
             !error.empty()) {
    reply.error(error);
  } else {
    (is_name ? client.library_name : client.library_version) = arguments[3];
    reply.ok();
  }
}

void run_switch(bool& flag, Arguments arguments, Reply& reply) {
  if (is_word(arguments[2], "on") || is_word(arguments[2], "off")) {
    flag = is_word(arguments[2], "on");
    reply.ok();
  } else {
    reply.error(kSyntaxError);
  }
}

void run_client_no_evict(Client& client, Arguments arguments, Reply& reply) {
  run_switch(client.no_evict, arguments, reply);
}

void run_client_no_touch(Client& client, Arguments arguments, Reply& reply) {
  run_switch(client.no_touch, arguments, reply);
}

// ON is answered; OFF and SKIP are not, by their meaning.
void run_client_reply(Client& client, Arguments arguments, Reply& reply) {
  Connection& connection = client.connection();
  if (is_word(arguments[2], "on")) {
    connection.mute(false);
    Reply answer = connection.reply();
    answer.ok();
  } else if (is_word(arguments[2], "off")) {
    connection.mute(true);
  } else if (is_word(arguments[2], "skip")) {
    connection.skip_next();
  } else {
    reply.error(kSyntaxError);
  }
}

void run_client_pause(Client&, Arguments, Reply& reply) {
  reply.error("ERR CLIENT PAUSE is not served: the other nodes would go on");
}

void run_client_unpause(Client&, Arguments, Reply& reply) { reply.ok(); }

constexpr uint32_t kAnyAlone = kAnyTime | kNoMulti;
constexpr uint32_t kEver = kAnyTime | kFast | kNoAuth | kOwnInMulti | kWhileWatching;

constexpr Row kClientRows[] = {
    {"id", 2, kAnyTime, 0, 0, 0, "connection", "5.0.0", "The number of this connection.",
     run_client_id},
    {"getname", 2, kAnyTime, 0, 0, 0, "connection", "2.6.9", "The name of this connection.",
     run_client_getname},
    {"setname", 3, kAnyTime, 0, 0, 0, "connection", "2.6.9", "Names this connection.",
     run_client_setname},
    {"setinfo", 4, kAnyTime, 0, 0, 0, "connection", "7.2.0", "Tells the client's library.",
     run_client_setinfo},
    {"list", -2, kAnyTime | kAdmin | kBehindMulti, 0, 0, 0, "connection", "2.4.0",
     "Lists the connections of all nodes.", start_client_list},
    {"info", 2, kAnyTime, 0, 0, 0, "connection", "6.2.0", "Describes this connection.",
     run_client_info},
    {"kill", -3, kAnyTime | kAdmin, 0, 0, 0, "connection", "2.4.0", "Closes connections.",
     run_client_kill},
    {"no-evict", 3, kAnyTime | kAdmin, 0, 0, 0, "connection", "7.0.0", "Taken note of.",
     run_client_no_evict},
    {"no-touch", 3, kAnyTime, 0, 0, 0, "connection", "7.2.0", "Taken note of.",
     run_client_no_touch},
    {"reply", 3, kAnyAlone, 0, 0, 0, "connection", "3.2.0", "Turns answers off and on.",
     run_client_reply},
    {"pause", -3, kAnyTime | kAdmin, 0, 0, 0, "connection", "3.0.0", "Refused.", run_client_pause},
    {"unpause", 2, kAnyTime | kAdmin, 0, 0, 0, "connection", "6.2.0", "Nothing is ever paused.",
     run_client_unpause},
    {"getredir", 2, kAnyTime, 0, 0, 0, "connection", "6.0.0",
     "The connection that gets the invalidations.", run_client_getredir},
    {"unblock", -3, kAnyTime | kAdmin, 0, 0, 0, "connection", "5.0.0",
     "Ends the wait of a blocked connection.", run_client_unblock},
    {"tracking", -3, kAnyAlone, 0, 0, 0, "connection", "6.0.0",
     "Asks for invalidations of keys that change.", start_client_tracking},
    {"trackinginfo", 2, kAnyTime, 0, 0, 0, "connection", "6.2.0", "Shows the options of tracking.",
     run_client_trackinginfo},
    {"caching", 3, kAnyAlone, 0, 0, 0, "connection", "6.0.0",
     "Says whether the next read is tracked.", run_client_caching},
    {"help", 2, kAnyTime, 0, 0, 0, "connection", "5.0.0", "Lists the subcommands.", run_help},
};

constexpr Row kConnectionCommands[] = {
    {"ping", -1, kFast | kAnyTime | kWhileWatching, 0, 0, 0, "connection", "1.0.0",
     "Answers PONG, or what it is given.", run_ping},
    {"echo", 2, kFast | kAnyTime, 0, 0, 0, "connection", "1.0.0", "Returns its argument.",
     run_echo},
    {"select", 2, kFast | kAnyTime, 0, 0, 0, "connection", "1.0.0",
     "Chooses a database, from 0 to 15.", run_select},
    {"auth", -2, kFast | kAnyAlone | kNoAuth, 0, 0, 0, "connection", "1.0.0",
     "Shows who the client is.", start_auth},
    {"hello", -1, kFast | kAnyAlone | kNoAuth, 0, 0, 0, "connection", "6.0.0",
     "Chooses the protocol.", start_hello},
    {"quit", -1, kEver, 0, 0, 0, "connection", "1.0.0", "Closes the connection.", run_quit},
    {"reset", 1, kEver, 0, 0, 0, "connection", "6.2.0", "Makes the connection as if it were new.",
     run_reset},
    {"client", -2, kAnyTime, 0, 0, 0, "connection", "2.4.0", "About connections.", kClientRows},
};

}  // namespace

std::span<const Row> connection_rows() { return kConnectionCommands; }

}  // namespace quorate::resp
