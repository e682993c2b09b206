// SPDX-License-Identifier: Apache-2.0
#include "http/router.h"

#include <algorithm>

#include "base/assert.h"
#include "base/text.h"

namespace quorate::http {
namespace {

using Segments = std::vector<std::string_view>;

bool is_parameter(std::string_view segment) {
  return segment.size() > 2 && segment.front() == '{' && segment.back() == '}';
}

bool takes_many(std::string_view segment) {
  return is_parameter(segment) && segment.ends_with("...}");
}

std::string_view parameter_name(std::string_view segment) {
  return segment.substr(1, segment.size() - (takes_many(segment) ? 5 : 2));
}

// HEAD has the response of GET without its body, so it must not reach a GET that changes anything:
// its client would never see what was taken for it.
bool takes(const RouteText& text, Method method) {
  return text.method == method ||
         (method == Method::kHead && text.method == Method::kGet && !text.changes);
}

// How many literal segments fit, or -1. A parameter never takes an empty first segment, so that
// "/v1/kv/" is not the key "".
int count_literals(const Router::Route& route, const Segments& path) {
  const Segments& pattern = route.segments;
  if (route.takes_many ? path.size() < pattern.size() : path.size() != pattern.size()) {
    return -1;
  }
  // Most patterns begin alike ("/v1/...") and part at their last literal before a parameter.
  if (route.leading > 0 && path[route.leading - 1] != pattern[route.leading - 1]) {
    return -1;
  }
  const size_t extra = path.size() - pattern.size();
  int literals = 0;
  size_t at = 0;
  for (const std::string_view segment : pattern) {
    if (is_parameter(segment)) {
      if (path[at].empty() && !(takes_many(segment) && extra > 0)) {
        return -1;
      }
      at += takes_many(segment) ? extra + 1 : 1;
    } else if (path[at++] == segment) {
      ++literals;
    } else {
      return -1;
    }
  }
  return literals;
}

// The segments are views into one path, so they already have their slashes between them.
std::string_view join(const Segments& path, size_t begin, size_t count) {
  const std::string_view last = path[begin + count - 1];
  return {path[begin].data(), last.data() + last.size()};
}

void read_parameters(const Segments& pattern, const Segments& path, Router::Match& match) {
  const size_t extra = path.size() - pattern.size();
  size_t at = 0;
  for (const std::string_view segment : pattern) {
    const size_t count = takes_many(segment) ? extra + 1 : 1;
    if (is_parameter(segment)) {
      std::optional<std::string> value = percent_decode(join(path, at, count));
      match.bad_encoding |= !value.has_value();
      match.parameters.emplace_back(parameter_name(segment), std::move(value).value_or(""));
    }
    at += count;
  }
}

}  // namespace

void Router::add(const RouteText& text, Handler handler) {
  const std::optional<Target> target = parse_target(text.pattern);
  ASSERT(target.has_value(), "a pattern begins with a slash");
  for (const Route& route : routes_) {
    ASSERT(route.text.method != text.method || route.text.pattern != text.pattern,
           "a row stands once");
  }
  const Segments& segments = target->segments;
  const auto first = std::find_if(segments.begin(), segments.end(), is_parameter);
  routes_.push_back({.text = text,
                     .segments = segments,
                     .leading = static_cast<size_t>(first - segments.begin()),
                     .takes_many = std::any_of(first, segments.end(), takes_many),
                     .handler = std::move(handler)});
  Route& route = routes_.back();
  (route.leading >= 2 ? by_service_[route.segments[1]] : others_).push_back(&route);
}

// The row that fits a path best says what the path means, whatever the method: a PUT to
// "/v1/queues/jobs/ack" does not make a queue "jobs/ack", because that path is a verb of POST. A
// name that ends like a verb is written "jobs%2Fack".
Router::Match Router::find(Method method, const Target& target) {
  Match match;
  match.allowed.reserve(8);
  int best = -1;
  const auto match_routes = [&](const std::vector<Route*>& routes) {
    for (Route* const route : routes) {
      const int literals = count_literals(*route, target.segments);
      if (literals < 0 || literals < best) {
        continue;
      }
      if (literals > best) {
        best = literals;
        match.route = nullptr;
        match.allowed.clear();
      }
      match.allowed.push_back(route->text.method);
      if (takes(route->text, Method::kHead)) {
        match.allowed.push_back(Method::kHead);
      }
      match.route = takes(route->text, method) ? route : match.route;
    }
  };
  const auto of_service =
      target.segments.size() < 2 ? by_service_.end() : by_service_.find(target.segments[1]);
  if (of_service != by_service_.end()) {
    match_routes(of_service->second);
  }
  match_routes(others_);
  if (match.route != nullptr) {
    read_parameters(match.route->segments, target.segments, match);
  }
  return match;
}

}  // namespace quorate::http
