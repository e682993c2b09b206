// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/resource_pool.h"

#include <algorithm>

#include "base/format.h"

namespace quorate::runner {

void ResourcePool::add(const std::string& type, const std::string& id, uint32_t slots) {
  types_[type][id] = {slots, slots};
  is_configured_ = true;
}

std::map<std::string, uint32_t> ResourcePool::totals() const {
  std::map<std::string, uint32_t> totals;
  for (const auto& [type, resources] : types_) {
    for (const auto& [id, capacity] : resources) {
      totals[type] += capacity.total;
    }
  }
  return totals;
}

bool ResourcePool::can_ever_satisfy(const std::vector<RequirementGroup>& groups) const {
  ResourcePool idle_pool = *this;
  for (auto& [type, ids] : idle_pool.types_) {
    for (auto& [id, capacity] : ids) {
      capacity.free = capacity.total;
    }
  }
  return idle_pool.allocate(groups).has_value();
}

// Uses the "best-fit decreasing" heuristic: the largest requirement is placed first, and each goes
// to the fullest resource (such as a GPU) that still has room. This keeps other resources entirely
// free for tests that need a lot.
std::optional<std::vector<GroupAllocation>> ResourcePool::allocate(
    const std::vector<RequirementGroup>& groups) {
  std::vector<std::pair<size_t, const ResourceRequirement*>> order;
  for (size_t group = 0; group < groups.size(); ++group) {
    for (const ResourceRequirement& requirement : groups[group]) {
      order.emplace_back(group, &requirement);
    }
  }
  std::stable_sort(order.begin(), order.end(),
                   [](const auto& a, const auto& b) { return a.second->slots > b.second->slots; });
  std::vector<GroupAllocation> allocations(groups.size());
  for (const auto& [group, requirement] : order) {
    auto& ids = types_[requirement->type];
    auto best = ids.end();
    for (auto at = ids.begin(); at != ids.end(); ++at) {
      const bool fits = at->second.free >= requirement->slots;
      if (fits && (best == ids.end() || at->second.free < best->second.free)) {
        best = at;
      }
    }
    if (best == ids.end()) {
      release(allocations);
      return std::nullopt;
    }
    best->second.free -= requirement->slots;
    allocations[group].push_back({requirement->type, best->first, requirement->slots});
  }
  return allocations;
}

void ResourcePool::release(const std::vector<GroupAllocation>& groups) {
  for (const GroupAllocation& group : groups) {
    for (const ResourceAllocation& each : group) {
      types_[each.type][each.id].free += each.slots;
    }
  }
}

std::vector<std::string> resource_environment(const std::vector<GroupAllocation>& groups) {
  std::vector<std::string> lines = {str_format("CTEST_RESOURCE_GROUP_COUNT={}", groups.size())};
  for (size_t at = 0; at < groups.size(); ++at) {
    const std::string name = str_format("CTEST_RESOURCE_GROUP_{}", at);
    std::map<std::string, std::string> values;
    for (const ResourceAllocation& each : groups[at]) {
      std::string& value = values[each.type];
      value += str_format("{}{},slots:{}", value.empty() ? "id:" : ";id:", each.id, each.slots);
    }
    std::string types;
    for (const auto& [type, value] : values) {
      if (!types.empty()) {
        types += ",";
      }
      types += type;
      std::string upper = type;
      std::transform(upper.begin(), upper.end(), upper.begin(),
                     [](char c) { return c >= 'a' && c <= 'z' ? static_cast<char>(c - 32) : c; });
      lines.push_back(str_format("{}_{}={}", name, upper, value));
    }
    lines.push_back(str_format("{}={}", name, types));
  }
  return lines;
}

}  // namespace quorate::runner
