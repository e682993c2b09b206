// SPDX-License-Identifier: Apache-2.0
// Routes that are rows of a table: the documentation of each, and a function that responds.
#pragma once

#include <cstddef>

#include "http/arguments.h"
#include "http/router.h"

namespace quorate::http {

// `Context`: what the functions of a table share.
template <class Context>
struct RouteRow {
  RouteText text;
  // Responds now or later; returns an error if the request is invalid.
  Status (*run)(Context& context, const Request& request, const Responder& responder);
  // Health checks and scrapers may send parameters that nobody here knows.
  bool takes_any_query = false;
};

// The rows, and what a plain pointer to the context points to, must outlive the router.
template <class Context, size_t kCount, class Pointer>
void add_routes(const RouteRow<Context> (&rows)[kCount], const Pointer& context, Router& router) {
  for (const RouteRow<Context>& row : rows) {
    router.add(row.text, [context, &row](const Request& request, const Responder& responder) {
      Status status =
          row.takes_any_query ? Status::success() : check_query(request, row.text.parameters);
      status = status.ok() ? row.run(*context, request, responder) : status;
      if (!status.ok()) {
        responder.fail(status);
      }
    });
  }
}

}  // namespace quorate::http
