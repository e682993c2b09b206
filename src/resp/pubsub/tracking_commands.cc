// SPDX-License-Identifier: Apache-2.0
// CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.
#include <algorithm>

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

std::string parse_tracking(Arguments arguments, TrackingArguments& words) {
  for (size_t at = 3; at < arguments.size(); ++at) {
    const std::string_view word = arguments[at];
    const bool has_more = at + 1 < arguments.size();
    bool* flag = nullptr;
    if (equals_ignore_case(word, "bcast")) {
      flag = &words.bcast;
    } else if (equals_ignore_case(word, "optin")) {
      flag = &words.optin;
    } else if (equals_ignore_case(word, "optout")) {
      flag = &words.optout;
    } else if (equals_ignore_case(word, "noloop")) {
      flag = &words.noloop;
    }
    if (flag != nullptr) {
      *flag = true;
    } else if (equals_ignore_case(word, "prefix") && has_more) {
      words.prefixes.push_back(arguments[++at]);
    } else if (!equals_ignore_case(word, "redirect") || !has_more) {
      return kSyntaxError;
    } else if (words.redirect) {
      return "ERR A client can only redirect to a single other client";
    } else if (!parse_integer(arguments[++at], words.redirect.emplace())) {
      return kNotAnInteger;
    }
  }
  if (equals_ignore_case(arguments[2], "on") || equals_ignore_case(arguments[2], "off")) {
    return "";
  }
  return kSyntaxError;
}

std::string check_modes(const TrackingArguments& words, const ClientTrackingState* before) {
  const std::string until =
      " before disabling tracking for this client, and then re-enabling it with a different mode.";
  const Mode old = before == nullptr ? Mode::kAll : before->options().mode;
  if (!words.bcast && !words.prefixes.empty()) {
    return "ERR PREFIX option requires BCAST mode to be enabled";
  }
  if (before != nullptr && (old == Mode::kBroadcast) != words.bcast) {
    return "ERR You can't switch BCAST mode on/off" + until;
  }
  if (words.bcast && (words.optin || words.optout)) {
    return "ERR OPTIN and OPTOUT are not compatible with BCAST";
  }
  if (words.optin && words.optout) {
    return "ERR You can't specify both OPTIN mode and OPTOUT mode";
  }
  if ((words.optin && old == Mode::kOptOut) || (words.optout && old == Mode::kOptIn)) {
    return "ERR You can't switch OPTIN/OPTOUT mode" + until;
  }
  return {};
}

// Adds prefixes to the options. Returns an error text, or an empty string.
std::string add_prefixes(Arguments added, ClientTrackingState::Options& options) {
  if (added.size() + options.prefixes.size() > kPrefixesMax) {
    return "TOOLARGE a client may track at most " + std::to_string(kPrefixesMax) + " prefixes";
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
      return "ERR Prefix '" + std::string(prefix) + "' overlaps with " + std::string(kind) +
             " prefix '" + std::string(other) + "'. Prefixes for a single client must not overlap.";
    };
    if (const auto old = std::ranges::find_if(options.prefixes, overlaps);
        old != options.prefixes.end()) {
      return error("an existing", *old);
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
std::string find_target(Client& client, int64_t id, ClientTrackingState::Options& options) {
  if (const NodeId node = localize_client_id(client.context(), id); !node.none()) {
    return "ERR that client is connected to node " + std::to_string(node.value()) +
           ", and invalidations cannot be redirected to another node or process; use RESP3 "
           "(HELLO 3) without REDIRECT";
  }
  const auto user = [](Client& it) { return it.caller() == nullptr ? "" : it.caller()->name(); };
  for (const std::shared_ptr<Connection>& each : client.context().server.all_connections()) {
    if (each->id() == static_cast<uint64_t>(id) && user(client_of(*each)) == user(client)) {
      options.redirect = each->id();
      options.target = each;
      return {};
    }
  }
  return "ERR The client ID you want redirect to does not exist";
}

std::string plan_tracking(Client& client, const TrackingArguments& words,
                          ClientTrackingState::Options& options) {
  const ClientTrackingState* const before =
      client.context().tracking.find(client.connection().id());
  options.mode = words.mode();
  options.is_noloop = words.noloop;
  if (before != nullptr) {
    options.prefixes = before->options().prefixes;
  }
  std::string error;
  if (words.redirect) {
    error = find_target(client, *words.redirect, options);
  }
  if (error.empty()) {
    error = check_modes(words, before);
  }
  if (error.empty()) {
    return add_prefixes(words.prefixes, options);
  }
  return error;
}

}  // namespace

void start_client_tracking(Client& client, Arguments arguments, ReplyTicket ticket) {
  TrackingTable& tracking = client.context().tracking;
  const bool is_on = equals_ignore_case(arguments[2], "on");
  TrackingArguments words;
  ClientTrackingState::Options options;
  std::string error = parse_tracking(arguments, words);
  if (error.empty() && is_on) {
    error = plan_tracking(client, words, options);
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
    tracker->set_caching(client.commands());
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
  const bool is_caching = found != nullptr && found->is_caching(client.commands());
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
