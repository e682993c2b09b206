// SPDX-License-Identifier: Apache-2.0
// Router: maps methods and path patterns to handlers; the table is also the API's documentation.
//
// A pattern is literal segments and parameters: "/cluster/nodes/{id}". One parameter of a pattern
// may take several segments, "{key...}", slashes included. Literal segments win over parameters,
// whatever the order of the rows. A handler never blocks.
#pragma once

#include <deque>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/function.h"
#include "http/message.h"
#include "http/url.h"

namespace quorate::http {

enum class In : uint8_t { kPath, kQuery, kHeader };

struct Parameter {
  std::string_view name;
  In in;
  std::string_view type;  // of JSON schema
  std::string_view text;
};

// The clients that may use a route if access is controlled. For each name, the service also checks
// the caller's rights.
enum class Access : uint8_t { kKnown, kAnyone, kAdmin };

enum class Body : uint8_t { kNone, kRaw, kJson };

// The documentation of a row; all views are literals.
struct RouteText {
  Method method;
  std::string_view pattern;
  std::string_view group = {};  // heading in the docs
  std::string_view summary = {};
  std::span<const Parameter> parameters = {};
  Body body = Body::kNone;
  std::string_view body_example = {};
  std::string_view answer_example = {};
  Access access = Access::kKnown;
  // The fields of a JSON body that its example does not show, as an object; null means any type.
  std::string_view body_more = {};
  bool answers_raw = false;  // the value itself, unless JSON is asked for
  bool changes = false;      // though it is a GET
  bool waits = false;  // for something to happen: how long it takes says nothing about the server
  bool reads = false;  // and changes nothing, though it is a POST
  bool administers = false;  // an object of a service, so that the audit log records it
  // The response is server-sent events. If its example is JSON, it may also be lines of JSON.
  bool streams = false;
};
[[nodiscard]] constexpr RouteText waiting(RouteText text) {
  text.waits = true;
  return text;
}
[[nodiscard]] constexpr RouteText streaming(RouteText text) {
  text.streams = true;
  return waiting(text);
}

[[nodiscard]] constexpr RouteText reading(RouteText text) {
  text.reads = true;
  return text;
}

class Router {
 public:
  using Handler = UniqueFunction<void(const Request&, Responder)>;

  struct Route {
    RouteText text;
    std::vector<std::string_view> segments;
    size_t leading = 0;       // literal segments before the first parameter
    bool takes_many = false;  // one of its parameters does
    Handler handler;
  };
  struct Match {
    Route* route = nullptr;       // null: no row fits
    std::vector<Method> allowed;  // the methods that this path knows; empty: no such path
    std::vector<std::pair<std::string_view, std::string>> parameters;
    bool bad_encoding = false;
  };

  // REQUIRES: no row has the same method and pattern, and the server has not started yet.
  void add(const RouteText& text, Handler handler);
  // A HEAD request uses the row of GET, unless that changes anything.
  [[nodiscard]] Match find(Method method, const Target& target);
  [[nodiscard]] const std::deque<Route>& routes() const { return routes_; }

 private:
  std::deque<Route> routes_;
  // Rows by their second segment, which names the service in "/v1/queues/...". A request is
  // compared with the few rows of its service, and with the rows that have a parameter there or
  // nothing.
  std::unordered_map<std::string_view, std::vector<Route*>> by_service_;
  std::vector<Route*> others_;
};

}  // namespace quorate::http
