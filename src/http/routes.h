// SPDX-License-Identifier: Apache-2.0
// Routes that are declared as the rows of a table, each with its documentation and its handler.
#pragma once

#include <cstddef>

#include "http/arguments.h"
#include "http/router.h"

namespace quorate::http {

// `Context` is the state that all handlers in one table share.
template <class Context>
struct RouteDefinition {
  RouteDoc doc;
  // Responds now or later; returns an error if the request is invalid.
  Status (*handler)(Context& context, const Request& request, const Responder& responder);
  // If true, unknown query parameters are ignored. This is for health checks and metrics scrapers,
  // which may add parameters of their own.
  bool ignores_unknown_query = false;
};

// The rows must outlive the router, and so must the context if `Pointer` is a raw pointer.
template <class Context, size_t kCount, class Pointer>
void add_routes(const RouteDefinition<Context> (&definitions)[kCount], const Pointer& context,
                state::ServiceId service, Router& router) {
  for (const RouteDefinition<Context>& definition : definitions) {
    RouteDoc doc = definition.doc;
    doc.service = service;
    router.add(doc, [context, &definition](const Request& request, const Responder& responder) {
      Status status;
      if (!definition.ignores_unknown_query) {
        status = check_query(request, definition.doc.parameters);
      }
      if (status.ok()) {
        status = definition.handler(*context, request, responder);
      }
      if (!status.ok()) {
        responder.fail(status);
      }
    });
  }
}

}  // namespace quorate::http
