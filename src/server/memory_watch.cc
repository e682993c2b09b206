// SPDX-License-Identifier: Apache-2.0
#include "server/memory_watch.h"

#include <algorithm>
#include <string>

#include "server/all_services.h"
#include "server/set_metric.h"

namespace quorate::server {
namespace {

// Freed memory is returned to the system only if the state has shrunk by this much. A smaller
// amount would soon be reused.
constexpr uint64_t kReturnedBytesMin = 32 * 1024 * 1024;

// A poll visits every group, so the pause between polls grows with the number of groups.
constexpr Duration kPausePerGroup = Duration::micros(250);

}  // namespace

// The limit applies to the size of the state and not to the resident size of the process, because
// the heap retains some freed memory.
void MemoryWatch::poll(Instant now) {
  if (now < next_check_at_) {
    return;
  }
  const std::vector<GroupId> groups = parts_.node.group_ids();
  next_check_at_ =
      now + std::min(kPausePerGroup * static_cast<int64_t>(groups.size()), Duration::seconds(1));
  uint64_t bytes = 0;
  ByService of = {};
  for (const GroupId id : groups) {
    const state::GroupMachine& machine = parts_.node.group(id)->machine();
    bytes += machine.memory_bytes();
    for (const verb::ServiceInfo& service : all_services()) {
      const state::Hosted* const hosted = machine.service(service.id);
      of[static_cast<size_t>(service.id)] += hosted == nullptr ? 0 : hosted->memory_bytes();
    }
  }
  refuse_growth(bytes, of);
  return_freed(bytes);
  set_gauge(parts_.metrics, "quorate_state_bytes",
            "Memory used by the state of this node's replicas.", bytes);
  set_gauge(parts_.metrics, "quorate_state_bytes_max",
            "Limit above which writes that need memory are rejected.", bytes_max_);
}

void MemoryWatch::refuse_growth(uint64_t bytes, const ByService& of) {
  node::Node::ServiceSet refused;
  std::string names;
  for (const verb::ServiceInfo& service : all_services()) {
    const auto number = static_cast<size_t>(service.id);
    parts_.metrics
        .gauge("quorate_service_bytes", "The part of quorate_state_bytes that a service holds.",
               {{"service", std::string(service.name.one)}})
        .set(static_cast<int64_t>(of[number]));
    if (bytes > bytes_max_ && of[number] > bytes_max_ / kReservedParts) {
      refused.set(number);
      names.append(names.empty() ? "" : ", ").append(service.name.one);
    }
  }
  if (refused == refused_) {
    return;
  }
  refused_ = refused;
  parts_.node.set_short_of_memory(refused);
  const std::string what = refused.any() ? "writes that need more memory are refused for: " + names
                                         : "all writes are accepted again";
  parts_.log.warning("memory", {{"state_bytes", bytes}, {"limit", bytes_max_}, {"what", what}});
}

void MemoryWatch::return_freed(uint64_t bytes) {
  peak_ = std::max(peak_, bytes);
  if (returns_memory_ && !sweep_.has_value() && peak_ - bytes >= kReturnedBytesMin) {
    sweep_.emplace();
    peak_ = bytes;
  }
  if (sweep_.has_value() && !sweep_->step()) {
    sweep_.reset();
  }
}

}  // namespace quorate::server
