// SPDX-License-Identifier: Apache-2.0
#include "compat/compat.h"

#include "compat/route.h"

namespace quorate::compat {
namespace {

http::Responder with_error_fields(const LegacySystem& legacy_system,
                                  const http::Responder& responder) {
  if (legacy_system.write_error == nullptr) {
    return responder;
  }
  return with_added_fields(responder, [&legacy_system](const http::Response& response,
                                                       JsonWriter& json) {
    if (response.status < 400) {
      return;
    }
    const Result<boost::json::object> body = http::parse_object(response.body);
    const boost::json::value* const message = body->at("error").get_object().if_contains("message");
    legacy_system.write_error(message == nullptr ? "" : std::string_view(message->get_string()),
                              json);
  });
}

Status handle(const Route& route, const Backend& backend, const http::Responder& responder) {
  RETURN_IF_ERROR(http::check_query(responder.request(), route.doc.parameters));
  const Result<http::CallOptions> options = http::read_call_options(responder.request());
  RETURN_IF_ERROR(options);
  return route.handler({backend, responder, *options});
}

void extend_cluster_metrics(const Backend& backend, http::Router& router) {
  http::Router::Route& route =
      *router.find(Method::kGet, *http::parse_target("/cluster/metrics")).route;
  route.doc.response_extra_fields =
      R"({"total_task_managers":1,"active_task_managers":1,"total_slots":4,"available_slots":3,)"
      R"("utilization":0.25,"total_jobs":2,"running_jobs":1})";
  route.handler = [backend,
                   handler = std::make_shared<http::Router::Handler>(std::move(route.handler))](
                      const http::Request&, http::Responder responder) {
    const auto totals = std::make_shared<MergedObject>();
    add_job_totals({backend, responder, {}}, *totals);
    totals->finish([handler, responder](std::string_view object) {
      const std::string fields(object.substr(1, object.size() - 2));
      (*handler)(responder.request(),
                 with_added_fields(responder, [fields](const http::Response&, JsonWriter& json) {
                   json.raw(fields);
                 }));
    });
  };
}

}  // namespace

void bind_compat(const http::ServiceDependencies& dependencies, kv::Api& kv, http::Admin& admin,
                 http::Router& router) {
  const Backend backend{kv,
                        verb::api_of<lock::State>(dependencies.services),
                        verb::api_of<queue::State>(dependencies.services),
                        verb::api_of<cache::Verbs>(dependencies.services),
                        verb::api_of<task::State>(dependencies.services),
                        verb::api_of<stream::AuthorizedApiTag>(dependencies.services),
                        admin,
                        dependencies.clock};
  for (const LegacySystem* const legacy_system :
       {&kSharedRoutes, &kConcord, &kSyncMesi, &kSyncLocust, &kCoordinator, &kStreamPlatform}) {
    for (const Route& route : legacy_system->routes) {
      http::RouteDoc doc = route.doc;
      doc.group = legacy_system->doc_heading;
      doc.service = route.service;
      router.add(doc,
                 [backend, legacy_system, &route](const http::Request&, http::Responder original) {
                   const http::Responder responder = with_error_fields(*legacy_system, original);
                   if (const Status status = handle(route, backend, responder); !status.ok()) {
                     responder.fail(status);
                   }
                 });
    }
  }
  extend_cluster_metrics(backend, router);
}

}  // namespace quorate::compat
