// SPDX-License-Identifier: Apache-2.0
#include "server/all_frontends.h"

#include <vector>

#include "http/bind_verbs.h"
#include "resp/families.h"
#include "resp/verb_rows.h"
#include "server/all_services.h"
#include "service/cache/api/protocols.h"
#include "service/lock/api/protocols.h"
#include "service/queue/api/protocols.h"
#include "service/stream/api/protocols.h"
#include "service/task/api/protocols.h"

namespace quorate::server {
namespace {

struct HandWrittenBindings {
  void (*bind)(const http::ServiceDependencies& parts, http::Router& router) = nullptr;
  // Returns the service's hand-written Redis commands. Each replaces the generated command of the
  // same name, if there is one.
  std::span<const resp::CommandSpec> (*commands)() = nullptr;
};
constexpr HandWrittenBindings kSpecial[] = {
    {http::bind_lock, resp::lock_rows},
    {http::bind_queue, resp::queue_rows},
    {http::bind_cache, resp::cache_rows},
    {http::bind_task, resp::task_rows},
    {http::bind_stream},
};

}  // namespace

void bind_services(const http::ServiceDependencies& parts, http::Router& router) {
  for (const verb::AnyApi& service : parts.services) {
    http::bind_verbs(service, parts.clock, router);
  }
  for (const HandWrittenBindings& service : kSpecial) {
    service.bind(parts, router);
  }
}

resp::CommandTable::Families all_commands() {
  static const std::vector<std::span<const resp::CommandSpec>> kFamilies = [] {
    std::vector<std::span<const resp::CommandSpec>> families = resp::core_families();
    std::vector<std::span<const resp::CommandSpec>> special;
    for (const HandWrittenBindings& service : kSpecial) {
      if (service.commands != nullptr) {
        special.push_back(service.commands());
      }
    }
    static const std::vector<resp::CommandSpec> kVerbs = resp::verb_rows(all_services(), special);
    families.push_back(kVerbs);
    families.insert(families.end(), special.begin(), special.end());
    return families;
  }();
  return kFamilies;
}

}  // namespace quorate::server
