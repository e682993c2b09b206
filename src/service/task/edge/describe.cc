// SPDX-License-Identifier: Apache-2.0
#include "service/task/edge/describe.h"

#include "service/task/state.h"
#include "verb/describe.h"

namespace quorate::service {

ServiceInfo describe_task() {
  ServiceInfo info = describe<task::State>();
  info.live = [](const Hosted& machine, Stamp now) -> LiveView {
    const task::Usage usage = stats_of<task::State>(machine, now);
    return {{{"runs", usage.runs},
             {"running", usage.counts.running},
             {"waiting", usage.counts.waiting + usage.counts.blocked}}};
  };
  return info;
}

}  // namespace quorate::service
