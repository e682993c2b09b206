// SPDX-License-Identifier: Apache-2.0
#include "server/services/all_frontends.h"

#include <vector>

#include "http/bind_verbs.h"
#include "resp/commands/families.h"
#include "resp/commands/verb_commands.h"
#include "server/services/all_services.h"
#include "service/cache/frontend/protocols.h"
#include "service/lock/frontend/protocols.h"
#include "service/queue/frontend/protocols.h"
#include "service/task/frontend/protocols.h"

namespace quorate::server {
namespace {

struct HandWrittenBindings {
  void (*bind)(const http::ServiceDependencies& dependencies, http::Router& router) = nullptr;
  // Returns the service's hand-written Redis commands. Each replaces the generated command of the
  // same name, if there is one.
  std::span<const resp::CommandSpec> (*commands)() = nullptr;
};
constexpr HandWrittenBindings kHandWrittenBindings[] = {
    {http::bind_lock, resp::lock_resp_commands},
    {nullptr, resp::queue_resp_commands},
    {http::bind_cache, resp::cache_resp_commands},
    {http::bind_task, resp::task_resp_commands},
};

}  // namespace

void bind_services(const http::ServiceDependencies& dependencies, http::Router& router) {
  for (const verb::AnyApi& service : dependencies.services) {
    http::bind_verbs(service, dependencies.clock, router);
  }
  for (const HandWrittenBindings& service : kHandWrittenBindings) {
    if (service.bind != nullptr) {
      service.bind(dependencies, router);
    }
  }
}

resp::CommandTable::Families all_commands() {
  static const std::vector<std::span<const resp::CommandSpec>> kFamilies = [] {
    std::vector<std::span<const resp::CommandSpec>> families = resp::core_families();
    std::vector<std::span<const resp::CommandSpec>> hand_written;
    for (const HandWrittenBindings& service : kHandWrittenBindings) {
      hand_written.push_back(service.commands());
    }
    static const std::vector<resp::CommandSpec> kVerbs =
        resp::verb_specs(all_services(), hand_written);
    families.push_back(kVerbs);
    families.append_range(hand_written);
    return families;
  }();
  return kFamilies;
}

}  // namespace quorate::server
