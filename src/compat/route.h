// SPDX-License-Identifier: Apache-2.0
// Call: one request to a compatibility route. Route and LegacySystem: the tables of those routes.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/when_all.h"
#include "compat/json_body.h"
#include "http/admin.h"
#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "kv/client/api.h"
#include "service/cache/caches.h"
#include "service/lock/api.h"
#include "service/queue/state.h"
#include "service/stream/frontend/authorized_api.h"
#include "service/task/state.h"

namespace quorate::compat {

namespace cache = service::cache;
namespace lock = service::lock;
namespace queue = service::queue;
namespace stream = service::stream;
namespace task = service::task;
using http::BodyKind;
using http::JsonWriter;
using http::Method;
using http::ParameterDoc;
using http::ParameterLocation;
using state::AnswerOrigin;
using state::ServiceId;

// The clients of the synchronization systems never renew a lock, so it gets the longest lease.
inline constexpr Duration kLockLease = Duration::seconds(86'400);
inline constexpr std::string_view kDefaultRegion = Caller::kDefaultScopeName;
inline constexpr ParameterDoc kReadParameters[] = {http::kTimeoutParameter};
inline constexpr ParameterDoc kWriteParameters[] = {http::kIdempotencyKeyParameter,
                                                    http::kTimeoutParameter};

struct Backend {
  kv::Api& kv;
  lock::Api& locks;
  verb::Api<queue::State>& queues;
  cache::Caches& caches;
  verb::Api<task::State>& tasks;
  stream::AuthorizedApi& jobs;
  http::Admin& admin;
  const env::Clock& clock;
};

// A callback keeps a copy of the Call, and with it the request.
struct Call {
  Backend backend;
  http::Responder responder;
  http::CallOptions call_options;

  // Responds with a JSON object, to which `write` adds the fields.
  template <class Write>
  void send(Write write) const {
    http::send_object(responder, write);
  }
  // Adds the headers that mark a response as stale, if it may be.
  void send_with_origin(http::Response response, const AnswerOrigin& origin) const;
  void fail(const Status& status, const AnswerOrigin& origin = {}) const {
    http::fail_with_origin(responder, status, origin);
  }
  // Returns the callback for a verb. It responds with the error, or with a JSON object whose fields
  // `write(result, json)` adds.
  template <class Write>
  [[nodiscard]] auto respond_with(Write write) const {
    return [call = *this, write](const auto& result, const AnswerOrigin& origin) {
      if (!result.ok()) {
        return call.fail(result.status(), origin);
      }
      http::Response response;
      JsonWriter json(response.body);
      write(*result, json.begin_object());
      json.end_object();
      call.send_with_origin(std::move(response), origin);
    };
  }

  [[nodiscard]] const http::Request& request() const { return responder.request(); }
  [[nodiscard]] const std::string& path_parameter(std::string_view name) const {
    return request().path_parameter(name);
  }
  [[nodiscard]] verb::CallOptions options() const {
    return {
        .timeout = call_options.timeout, .caller = request().caller.get(), .key = call_options.key};
  }
  // The options for a read that must not delay a status while the cluster has no quorum.
  [[nodiscard]] verb::CallOptions local_read_options() const {
    return {.timeout = Duration::millis(500),
            .caller = request().caller.get(),
            .mode = {.consistency = state::Consistency::kEventual, .staleness_bound = {}}};
  }
  [[nodiscard]] std::string node_name() const { return name_of_node(backend.admin.node_id()); }
  [[nodiscard]] static std::string name_of_node(NodeId node) {
    return "node-" + std::to_string(node.value());
  }
};

// MergedObject: builds one JSON object from the results of concurrent verbs.
class MergedObject {
 public:
  using Done = UniqueFunction<void(std::string_view object)>;
  MergedObject() { json().begin_object(); }

  // Returns the callback for one verb. `write(result, json)` adds its fields; the result may be an
  // error.
  template <class Write>
  [[nodiscard]] auto add(Write write) {
    return all_.add([write](std::unique_ptr<Text>& text, const auto& result, const AnswerOrigin&) {
      write(result, text->json);
    });
  }
  // Calls `done` when all verbs have ended. No add() may follow.
  void finish(Done done) {
    all_.then([done = std::move(done)](std::unique_ptr<Text>& text) mutable {
      text->json.end_object();
      done(text->bytes);
    });
  }
  [[nodiscard]] JsonWriter& json() { return all_.total()->json; }

 private:
  struct Text {
    std::string bytes;
    JsonWriter json{bytes};
  };

  WhenAll<std::unique_ptr<Text>> all_{std::make_unique<Text>()};
};

// Responds with any JSON text.
void send_json(const http::Responder& responder, std::string text);
// Returns a Responder that lets `append_fields` add fields to the JSON object of the response.
using FieldAppender = UniqueFunction<void(const http::Response& response, JsonWriter& json)>;
[[nodiscard]] http::Responder with_added_fields(http::Responder responder,
                                                FieldAppender append_fields);

// The meta group as this node sees it. The originals had only one Raft group.
struct RaftStatus {
  http::ClusterStatus cluster;
  http::GroupStatus group;  // the role is never empty
};
[[nodiscard]] RaftStatus raft_status(http::Admin& admin);

struct Route {
  http::RouteDoc doc;  // without `group` and `service`
  // Responds now or later, or returns an error if the request is invalid.
  Status (*handler)(const Call& call);
  ServiceId service;  // see RouteDoc::service
};

struct LegacySystem {
  std::string_view doc_heading;  // in the documentation of the API
  std::span<const Route> routes;
  // Adds the fields that the system's clients expect to Quorate's usual error. May be null.
  void (*write_error)(std::string_view message, JsonWriter& json) = nullptr;
};
extern const LegacySystem kConcord;
extern const LegacySystem kSyncMesi;
extern const LegacySystem kSyncLocust;
extern const LegacySystem kCoordinator;
extern const LegacySystem kStreamPlatform;
extern const LegacySystem kSharedRoutes;

// Adds the stream platform's fields to the response of GET /cluster/metrics, which Quorate has too.
void add_job_totals(const Call& call, MergedObject& object);

}  // namespace quorate::compat
