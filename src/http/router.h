// SPDX-License-Identifier: Apache-2.0
// Router: maps methods and path patterns to handlers; the table is also the API's documentation.
//
// A pattern consists of literal segments and parameters: "/cluster/nodes/{id}". One parameter,
// "{key...}", may match several segments with their slashes. Literal segments take precedence over
// parameters, regardless of the order of the routes. A handler must not block.
//
// A route must list all its parameters. Headers that change the meaning of a request, such as
// If-Match, are checked against this list; see resolve_headers().
#pragma once

#include <deque>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/function.h"
#include "http/message.h"
#include "state/machine.h"
#include "verb/rules.h"

namespace quorate::http {

// A parsed request target. Percent-encoding (base/text.h) lets a key contain any byte. The path is
// split at its slashes before it is decoded, so %2F is a slash inside a name and never a separator.
struct RequestTarget {
  std::vector<std::string_view> segments;  // still percent-encoded; they point into the input
  std::vector<std::pair<std::string, std::string>> query;
};

// Accepts "/path?query" and "http://host/path?query". Returns nothing for other targets, and for a
// query with invalid percent-encoding.
[[nodiscard]] std::optional<RequestTarget> parse_target(std::string_view target);

enum class ParameterLocation : uint8_t { kPath, kQuery, kHeader };

struct ParameterDoc {
  std::string_view name;
  ParameterLocation location;
  std::string_view type;  // a type of JSON Schema, such as "integer"
  std::string_view description;
};

// The clients that may use a route if access control is on: any authenticated client, anyone, or
// only administrators of the cluster. In addition, a service checks the caller's rights for each
// key or object that a request names.
enum class RouteAccess : uint8_t { kAuthenticated, kAnyone, kAdmin };

enum class BodyKind : uint8_t { kNone, kRaw, kJson };

// The documentation of a route. Its strings must outlive the router.
struct RouteDoc {
  Method method;
  std::string_view pattern;
  std::string_view group = {};  // heading in the docs
  std::string_view summary = {};
  std::span<const ParameterDoc> parameters = {};
  BodyKind body = BodyKind::kNone;
  std::string_view body_example = {};
  std::string_view response_example = {};
  RouteAccess access = RouteAccess::kAuthenticated;
  // A JSON object with examples of the body's other fields, which `body_example` leaves out. It
  // completes the OpenAPI schema. A null value means that the field may have any type.
  std::string_view body_extra_fields = {};
  bool returns_raw_value = false;  // it responds with the raw value, unless the client accepts JSON
  bool is_mutating_get = false;    // a GET that modifies data
  bool may_block = false;  // requests may block, so their latency says nothing about the server
  bool is_read_only_post = false;  // a POST that modifies nothing
  // It configures or removes an object, so the audit log records it.
  bool is_administrative = false;
  // True if the response is a stream of server-sent events. A route that can also stream JSON lines
  // documents that by giving JSON in `response_example`.
  bool is_streaming = false;
  bool is_destructive = false;  // it deletes a whole range of data, so the audit log records it
  // A JSON object with examples of the response fields that `response_example` leaves out. It
  // completes the OpenAPI schema.
  std::string_view response_extra_fields = {};
  // True for a route that a running backup or restore calls constantly. The audit log omits these
  // calls.
  bool skips_audit = false;
  // True for a route through which a backup reads the data. The audit log records who uses it.
  bool serves_backup = false;
  // True for a route that returns stored data without a request to its group.
  bool exports_data = false;
  verb::Audience audience = verb::Audience::kUsers;
  // The service as whose traffic the metrics and the console count the requests. kNode is for the
  // routes that access no data of a service, such as a health check.
  state::ServiceId service = state::ServiceId::kNode;
};
[[nodiscard]] constexpr RouteDoc only_for(verb::Audience audience, RouteDoc doc) {
  doc.audience = audience;
  return doc;
}
[[nodiscard]] constexpr RouteDoc as_blocking(RouteDoc doc) {
  doc.may_block = true;
  return doc;
}
[[nodiscard]] constexpr RouteDoc as_streaming(RouteDoc doc) {
  doc.is_streaming = true;
  return as_blocking(doc);
}

[[nodiscard]] constexpr RouteDoc as_read_only(RouteDoc doc) {
  doc.is_read_only_post = true;
  return doc;
}

// Checks the headers that change the meaning of a request, such as If-Match or Quorate-Keyspace, so
// that a handler cannot ignore one by mistake. A header that is an alternative to a query parameter
// is copied into that parameter. Returns an error if the route supports neither the header nor its
// parameter, or if the request gives different values for the two.
[[nodiscard]] Status resolve_headers(const RouteDoc& route, Request& request);

class Router {
 public:
  using Handler = UniqueFunction<void(const Request&, Responder)>;

  struct Route {
    RouteDoc doc;
    std::vector<std::string_view> segments;
    size_t literal_prefix_length = 0;  // the number of literal segments before the first parameter
    bool has_wildcard = false;         // a parameter matches several segments
    Handler handler;
  };
  struct Match {
    Route* route = nullptr;               // null if no route matches
    std::vector<Method> allowed_methods;  // the methods of this path; empty for an unknown path
    std::vector<std::pair<std::string_view, std::string>> parameters;
    bool has_bad_encoding = false;
  };

  // REQUIRES: no route has the same method and pattern, and the server has not started yet.
  void add(const RouteDoc& doc, Handler handler);
  // A HEAD request uses the GET route, unless that route modifies data.
  [[nodiscard]] Match find(Method method, const RequestTarget& target);
  [[nodiscard]] const std::deque<Route>& routes() const { return routes_; }

 private:
  std::deque<Route> routes_;
  // An index of the routes by their second path segment, which names the service, as in
  // "/v1/queues/...". A request is compared only with the routes of its service, and with those
  // that have no literal second segment.
  std::unordered_map<std::string_view, std::vector<Route*>> by_service_;
  std::vector<Route*> unindexed_routes_;
};

}  // namespace quorate::http
