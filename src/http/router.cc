// SPDX-License-Identifier: Apache-2.0
#include "http/router.h"

#include <algorithm>

#include "base/assert.h"
#include "base/format.h"
#include "base/text.h"

namespace quorate::http {
namespace {

bool parse_query(std::string_view text, RequestTarget& target) {
  while (!text.empty()) {
    const size_t end = text.find('&');
    const std::string_view part = text.substr(0, end);
    if (end == std::string_view::npos) {
      text = std::string_view();
    } else {
      text = text.substr(end + 1);
    }
    if (part.empty()) {
      continue;
    }
    const size_t equals = part.find('=');
    auto name = percent_decode(part.substr(0, equals), true);
    auto value = equals == std::string_view::npos ? std::optional<std::string>("")
                                                  : percent_decode(part.substr(equals + 1), true);
    if (!name || !value) {
      return false;
    }
    target.query.emplace_back(std::move(*name), std::move(*value));
  }
  return true;
}

// Strips the scheme and host from a target such as "http://host/path". Clients send this absolute
// form to proxies, but every server must accept it (RFC 9112, 3.2.2). The host is ignored here.
std::string_view without_authority(std::string_view text) {
  for (const std::string_view scheme : {"http://", "https://"}) {
    if (text.starts_with(scheme)) {
      const size_t end = text.find_first_of("/?", scheme.size());
      if (end == std::string_view::npos) {
        return "/";
      }
      return text.substr(end);
    }
  }
  return text;
}

}  // namespace

std::optional<RequestTarget> parse_target(std::string_view text) {
  text = without_authority(text);
  if (text.empty() || text.front() != '/') {
    return std::nullopt;
  }
  RequestTarget target;
  const size_t query_start = text.find('?');
  std::string_view path =
      text.substr(1, query_start == std::string_view::npos ? query_start : query_start - 1);
  if (query_start != std::string_view::npos && !parse_query(text.substr(query_start + 1), target)) {
    return std::nullopt;
  }
  target.segments.reserve(6);  // one allocation for most paths
  while (true) {
    const size_t slash = path.find('/');
    target.segments.push_back(path.substr(0, slash));
    if (slash == std::string_view::npos) {
      return target;
    }
    path.remove_prefix(slash + 1);
  }
}

namespace {

using Segments = std::vector<std::string_view>;

bool is_parameter(std::string_view segment) {
  return segment.size() > 2 && segment.front() == '{' && segment.back() == '}';
}

bool is_wildcard(std::string_view segment) {
  return is_parameter(segment) && segment.ends_with("...}");
}

std::string_view parameter_name(std::string_view segment) {
  return segment.substr(1, segment.size() - (is_wildcard(segment) ? 5 : 2));
}

// True if the route accepts this method. A GET route also accepts HEAD, unless the route modifies
// data. For example, a HEAD request must not consume a queue message, because the response has no
// body in which to deliver the message.
bool accepts_method(const RouteDoc& doc, Method method) {
  return doc.method == method ||
         (method == Method::kHead && doc.method == Method::kGet && !doc.is_mutating_get);
}

// Returns the number of matching literal segments, or -1 if the route does not match. The first
// segment of a path parameter must not be empty, so "/v1/kv/" is not a request for the key "".
int count_matching_literals(const Router::Route& route, const Segments& path) {
  const Segments& pattern = route.segments;
  if (route.has_wildcard ? path.size() < pattern.size() : path.size() != pattern.size()) {
    return -1;
  }
  // Reject most routes with one comparison. Patterns share their first segments ("/v1/..."), so the
  // last literal before the first parameter is the most likely to differ.
  if (route.literal_prefix_length > 0 &&
      path[route.literal_prefix_length - 1] != pattern[route.literal_prefix_length - 1]) {
    return -1;
  }
  // The routes of one service differ mostly in their last segment, such as "ack".
  if (!is_parameter(pattern.back()) && path.back() != pattern.back()) {
    return -1;
  }
  const size_t extra_segments = path.size() - pattern.size();
  int literals = 0;
  size_t at = 0;
  for (const std::string_view segment : pattern) {
    if (is_parameter(segment)) {
      if (path[at].empty() && !(is_wildcard(segment) && extra_segments > 0)) {
        return -1;
      }
      at += is_wildcard(segment) ? extra_segments + 1 : 1;
    } else if (path[at++] == segment) {
      ++literals;
    } else {
      return -1;
    }
  }
  return literals;
}

// Returns `count` segments as one string, with their slashes. The segments are views into the same
// path, so nothing is copied.
std::string_view join_segments(const Segments& path, size_t begin, size_t count) {
  const std::string_view last = path[begin + count - 1];
  return {path[begin].data(), last.data() + last.size()};
}

void read_parameters(const Segments& pattern, const Segments& path, Router::Match& match) {
  const size_t extra_segments = path.size() - pattern.size();
  size_t at = 0;
  for (const std::string_view segment : pattern) {
    const size_t count = is_wildcard(segment) ? extra_segments + 1 : 1;
    if (is_parameter(segment)) {
      std::optional<std::string> value = percent_decode(join_segments(path, at, count));
      match.has_bad_encoding |= !value.has_value();
      match.parameters.emplace_back(parameter_name(segment), std::move(value).value_or(""));
    }
    at += count;
  }
}

}  // namespace

namespace {

// A header that is unsafe to ignore, such as If-Match, and its equivalent query parameter. A
// request with such a header is rejected unless its route declares the header or the parameter.
struct ConditionalHeader {
  std::string_view header;
  std::string_view parameter = {};
};
constexpr ConditionalHeader kConditionalHeaders[] = {{"quorate-keyspace", "keyspace"},
                                                     {"quorate-fence", "fence"},
                                                     {"quorate-ttl", "ttl"},
                                                     {"quorate-consistency", "consistency"},
                                                     {"quorate-bound", "bound"},
                                                     {"if-match"},
                                                     {"if-none-match"},
                                                     {"if-unmodified-since"}};

// True if the header is allowed on every route. Any other Quorate- header that a route does not
// support is refused: it is misspelled, or it belongs to a later release and must not be ignored.
bool is_allowed_on_all_routes(std::string_view header, Method method) {
  // A read may ignore If-None-Match, since the full response is always correct.
  const bool is_read = method == Method::kGet || method == Method::kHead;
  return equals_ignore_case(header, "quorate-timeout") ||
         equals_ignore_case(header, "quorate-cluster") ||
         (is_read && equals_ignore_case(header, "if-none-match"));
}

bool declares_header(const RouteDoc& route, const ConditionalHeader& conditional) {
  return std::ranges::any_of(route.parameters, [&conditional](const ParameterDoc& each) {
    if (each.location == ParameterLocation::kHeader) {
      return equals_ignore_case(each.name, conditional.header);
    }
    return each.location == ParameterLocation::kQuery && each.name == conditional.parameter;
  });
}

}  // namespace

Status resolve_headers(const RouteDoc& route, Request& request) {
  for (const auto& [name, value] : request.headers) {
    const bool is_candidate = equals_ignore_case(name.substr(0, 8), "quorate-") ||
                              equals_ignore_case(name.substr(0, 3), "if-");
    if (!is_candidate || is_allowed_on_all_routes(name, request.method)) {
      continue;
    }
    const ConditionalHeader* const conditional =
        std::ranges::find_if(kConditionalHeaders, [&name = name](const ConditionalHeader& each) {
          return equals_ignore_case(name, each.header);
        });
    const bool is_conditional = conditional != std::end(kConditionalHeaders);
    if (!is_conditional && equals_ignore_case(name.substr(0, 3), "if-")) {
      continue;  // If-Modified-Since and If-Range are only optimizations
    }
    if (!is_conditional || !declares_header(route, *conditional)) {
      return Status(Code::kInvalidArgument,
                    "this route does not support the header " + std::string(name));
    }
    const bool has_parameter = !conditional->parameter.empty();
    const auto existing_value =
        has_parameter ? request.query_value(conditional->parameter) : request.header(name);
    if (!existing_value.has_value()) {
      request.query.emplace_back(conditional->parameter, value);
    } else if (*existing_value != value) {
      return Status(
          Code::kInvalidArgument,
          str_format("the header {} conflicts with an earlier header or with a query parameter",
                     name));
    }
  }
  return Status::success();
}

void Router::add(const RouteDoc& doc, Handler handler) {
  const std::optional<RequestTarget> target = parse_target(doc.pattern);
  ASSERT(target.has_value(), "a route's pattern must be a valid absolute path");
  for (const Route& route : routes_) {
    ASSERT(route.doc.method != doc.method || route.doc.pattern != doc.pattern,
           "a route with this method and pattern is already registered");
  }
  const Segments& segments = target->segments;
  const auto first = std::ranges::find_if(segments, is_parameter);
  routes_.push_back({.doc = doc,
                     .segments = segments,
                     .literal_prefix_length = static_cast<size_t>(first - segments.begin()),
                     .has_wildcard = std::any_of(first, segments.end(), is_wildcard),
                     .handler = std::move(handler)});
  Route& route = routes_.back();
  (route.literal_prefix_length >= 2 ? by_service_[route.segments[1]] : unindexed_routes_)
      .push_back(&route);
}

// Routes are selected by path first, and only then by HTTP method. For example, the best match for
// "/v1/queues/jobs/ack" is a POST route, so a PUT to that path fails instead of creating a queue
// "jobs/ack". A client must write such a name as "jobs%2Fack".
Router::Match Router::find(Method method, const RequestTarget& target) {
  Match match;
  match.allowed_methods.reserve(8);
  int best_literal_count = -1;
  const auto match_routes = [&](const std::vector<Route*>& routes) {
    for (Route* const route : routes) {
      const int literals = count_matching_literals(*route, target.segments);
      if (literals < 0 || literals < best_literal_count) {
        continue;
      }
      if (literals > best_literal_count) {
        best_literal_count = literals;
        match.route = nullptr;
        match.allowed_methods.clear();
      }
      match.allowed_methods.push_back(route->doc.method);
      if (accepts_method(route->doc, Method::kHead)) {
        match.allowed_methods.push_back(Method::kHead);
      }
      if (accepts_method(route->doc, method)) {
        match.route = route;
      }
    }
  };
  const auto service_routes =
      target.segments.size() < 2 ? by_service_.end() : by_service_.find(target.segments[1]);
  if (service_routes != by_service_.end()) {
    match_routes(service_routes->second);
  }
  match_routes(unindexed_routes_);
  if (match.route != nullptr) {
    read_parameters(match.route->segments, target.segments, match);
  }
  return match;
}

}  // namespace quorate::http
