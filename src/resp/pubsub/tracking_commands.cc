// SPDX-License-Identifier: Apache-2.0
// CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.
#include <algorithm>

#include "base/format.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"
#include "resp/pubsub/tracking.h"

namespace quorate::resp {
namespace {

using Mode = ClientTrackingState::Mode;

constexpr size_t kPrefixesMax = 1'024;

struct TrackingArguments {
  std::optional<int64_t> redirect;
  std::vector<std::string_view> prefixes;
  bool bcast = false;
  bool optin = false;
  bool optout = false;
  bool noloop = false;

  [[nodiscard]] Mode mode() const {
    if (bcast) {
      return Mode::kBroadcast;
    }
    if (optin) {
      return Mode::kOptIn;
    }
    if (optout) {
      return Mode::kOptOut;
    }
    return Mode::kAll;
  }
};

std::string parse_tracking(Arguments arguments, TrackingArguments& parsed) {
  for (size_t at = 3; at < arguments.size(); ++at) {
    const std::string_view word = arguments[at];
    const bool has_more = at + 1 < arguments.size();
    bool* flag = nullptr;
    if (equals_ignore_case(word, "bcast")) {
      flag = &parsed.bcast;
    } else if (equals_ignore_case(word, "optin")) {
      flag = &parsed.optin;
    } else if (equals_ignore_case(word, "optout")) {
      flag = &parsed.optout;
    } else if (equals_ignore_case(word, "noloop")) {
      flag = &parsed.noloop;
    }
    if (flag != nullptr) {
      *flag = true;
    } else if (equals_ignore_case(word, "prefix") && has_more) {
      parsed.prefixes.push_back(arguments[++at]);
    } else if (!equals_ignore_case(word, "redirect") || !has_more) {
      return kSyntaxError;
    } else if (parsed.redirect) {
      return "ERR A client can only redirect to a single other client";
    } else if (!parse_integer(arguments[++at], parsed.redirect.emplace())) {
      return kNotAnInteger;
    }
  }
  if (equals_ignore_case(arguments[2], "on") || equals_ignore_case(arguments[2], "off")) {
    return "";
  }
  return kSyntaxError;
}

std::string check_modes(const TrackingArguments& parsed, const ClientTrackingState* tracker) {
  const std::string error_suffix =
      " before disabling tracking for this client, and then re-enabling it with a different mode.";
  const Mode old_mode = tracker == nullptr ? Mode::kAll : tracker->options().mode;
  if (!parsed.bcast && !parsed.prefixes.empty()) {
    return "ERR PREFIX option requires BCAST mode to be enabled";
  }
  if (tracker != nullptr && (old_mode == Mode::kBroadcast) != parsed.bcast) {
    return "ERR You can't switch BCAST mode on/off" + error_suffix;
  }
  if (parsed.bcast && (parsed.optin || parsed.optout)) {
    return "ERR OPTIN and OPTOUT are not compatible with BCAST";
  }
  if (parsed.optin && parsed.optout) {
    return "ERR You can't specify both OPTIN mode and OPTOUT mode";
  }
  if ((parsed.optin && old_mode == Mode::kOptOut) || (parsed.optout && old_mode == Mode::kOptIn)) {
    return "ERR You can't switch OPTIN/OPTOUT mode" + error_suffix;
  }
  return {};
}

// Adds prefixes to the options. Returns an error text, or an empty string.
std::string add_prefixes(Arguments added, ClientTrackingState::Options& options) {
  if (added.size() + options.prefixes.size() > kPrefixesMax) {
    return str_format("TOOLARGE a client may track at most {} prefixes", kPrefixesMax);
  }
  for (size_t at = 0; at < added.size(); ++at) {
    const std::string_view prefix = added[at];
    if (prefix.size() > limits::kKeyBytesMax) {
      return "TOOLARGE the prefix is longer than the maximum key size";
    }
    const auto overlaps = [prefix](std::string_view other) {
      return prefix.starts_with(other) || other.starts_with(prefix);
    };
    const auto error = [prefix](std::string_view kind, std::string_view other) {
      return str_format(
          "ERR Prefix '{}' overlaps with {} prefix '{}'. Prefixes for a single client must not "
          "overlap.",
          prefix, kind, other);
    };
    if (const auto existing = std::ranges::find_if(options.prefixes, overlaps);
        existing != options.prefixes.end()) {
      return error("an existing", *existing);
    }
    if (const auto later = std::ranges::find_if(added.subspan(at + 1), overlaps);
        later != added.end()) {
      return error("another provided", *later);
    }
  }
  options.prefixes.insert(added.begin(), added.end());
  if (options.mode == Mode::kBroadcast && added.empty()) {
    options.prefixes = {""};
  }
  return {};
}

// Finds the connection that REDIRECT names, and stores it in `options`. That connection must belong
// to the same user as `client`, because invalidations reveal key names. Returns an error text, or
// an empty string.
std::string resolve_redirect(Client& client, int64_t id, ClientTrackingState::Options& options) {
  if (const NodeId node = localize_client_id(client.context(), id); !node.none()) {
    return str_format(
        "ERR that client is connected to node {}, and invalidations cannot be redirected to "
        "another node or process; use RESP3 (HELLO 3) without REDIRECT",
        node);
  }
  const auto user_name_of = [](Client& it) {
    return it.caller() == nullptr ? "" : it.caller()->name();
  };
  for (const std::shared_ptr<Connection>& connection : client.context().server.all_connections()) {
    if (connection->id() == static_cast<uint64_t>(id) &&
        user_name_of(client_of(*connection)) == user_name_of(client)) {
      options.redirect = connection->id();
      options.target = connection;
      return {};
    }
  }
  return "ERR The client ID you want redirect to does not exist";
}

std::string build_tracking_options(Client& client, const TrackingArguments& parsed,
                                   ClientTrackingState::Options& options) {
  const ClientTrackingState* const tracker =
      client.context().tracking.find(client.connection().id());
  options.mode = parsed.mode();
  options.is_noloop = parsed.noloop;
  if (tracker != nullptr) {
    options.prefixes = tracker->options().prefixes;
  }
  std::string error;
  if (parsed.redirect) {
    error = resolve_redirect(client, *parsed.redirect, options);
  }
  if (error.empty()) {
    error = check_modes(parsed, tracker);
  }
  if (error.empty()) {
    return add_prefixes(parsed.prefixes, options);
  }
  return error;
}

}  // namespace

void start_client_tracking(Client& client, Arguments arguments, ReplyTicket ticket) {
  TrackingTable& tracking = client.context().tracking;
  const bool is_on = equals_ignore_case(arguments[2], "on");
  TrackingArguments parsed;
  ClientTrackingState::Options options;
  std::string error = parse_tracking(arguments, parsed);
  if (error.empty() && is_on) {
    error = build_tracking_options(client, parsed, options);
  }
  if (!error.empty()) {
    reply_target_of(client, ticket).fail(error);
  } else if (is_on) {
    tracking.start(client.connection(), client.login(), std::move(options),
                   [target = reply_target_of(client, ticket)](const Status& status) {
                     if (!status.ok()) {
                       return target.fail(status);
                     }
                     target.finish([](ReplyWriter& reply) { reply.ok(); });
                   });
  } else {
    tracking.stop(client.connection().id());
    reply_target_of(client, ticket).finish([](ReplyWriter& reply) { reply.ok(); });
  }
}

void run_client_caching(Client& client, Arguments arguments, ReplyWriter& reply) {
  ClientTrackingState* const tracker = client.context().tracking.find(client.connection().id());
  const bool is_yes = equals_ignore_case(arguments[2], "yes");
  if (tracker == nullptr) {
    reply.error(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with "
        "OPTIN or OPTOUT mode enabled");
  } else if (!is_yes && !equals_ignore_case(arguments[2], "no")) {
    reply.error(kSyntaxError);
  } else if (is_yes && tracker->options().mode != Mode::kOptIn) {
    reply.error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.");
  } else if (!is_yes && tracker->options().mode != Mode::kOptOut) {
    reply.error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.");
  } else {
    tracker->set_caching(client.command_count());
    reply.ok();
  }
}

void run_client_getredir(Client& client, Arguments, ReplyWriter& reply) {
  const ClientTrackingState* const tracker =
      client.context().tracking.find(client.connection().id());
  reply.integer(tracker == nullptr ? -1 : static_cast<int64_t>(tracker->options().redirect));
}

void run_client_trackinginfo(Client& client, Arguments arguments, ReplyWriter& reply) {
  const ClientTrackingState* const found = client.context().tracking.find(client.connection().id());
  const ClientTrackingState::Options options =
      found == nullptr ? ClientTrackingState::Options() : found->options();
  const Mode mode = options.mode;
  const bool is_caching = found != nullptr && found->is_caching(client.command_count());
  const std::pair<std::string_view, bool> flags[] = {
      {"on", found != nullptr},
      {"off", found == nullptr},
      {"bcast", mode == Mode::kBroadcast},
      {"optin", mode == Mode::kOptIn},
      {"optout", mode == Mode::kOptOut},
      {mode == Mode::kOptIn ? "caching-yes" : "caching-no", is_caching},
      {"noloop", options.is_noloop},
      {"broken_redirect", found != nullptr && found->has_lost_target()}};
  reply.map(3);
  reply.bulk("flags");
  reply.set(static_cast<size_t>(std::ranges::count_if(flags, [](auto it) { return it.second; })));
  for (const auto& [flag, is_set] : flags) {
    if (is_set) {
      reply.bulk(flag);
    }
  }
  reply.bulk("redirect");
  run_client_getredir(client, arguments, reply);
  reply.bulk("prefixes");
  reply.array(options.prefixes.size());
  for (const std::string& prefix : options.prefixes) {
    reply.bulk(prefix);
  }
}

}  // namespace quorate::resp
