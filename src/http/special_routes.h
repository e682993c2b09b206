// SPDX-License-Identifier: Apache-2.0
// Special routes: what a service has over HTTP besides its declared verbs, such as raw bodies,
// streams, and the paths of older services. Their functions may use all parts of bind_verbs.h.
#pragma once

#include <span>

#include "env/clock.h"
#include "env/timer.h"
#include "http/routes.h"
#include "verb/any_api.h"

namespace quorate::http {

// All must outlive the router.
struct ServiceParts {
  std::span<const verb::AnyApi> services;
  const env::Clock& clock;
  env::Timer& timer;
};

}  // namespace quorate::http
