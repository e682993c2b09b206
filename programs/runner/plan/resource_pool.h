// SPDX-License-Identifier: Apache-2.0
// ResourcePool: assigns hardware such as GPUs to tests. A CTest resource specification file lists
// the resources, and gives each a capacity in "slots".
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

namespace quorate::runner {

// A test's need for `slots` units of a resource type, from CTest's RESOURCE_GROUPS. All of those
// units must come from the same resource, such as one GPU.
struct ResourceRequirement {
  std::string type;
  uint32_t slots = 1;
};
using RequirementGroup = std::vector<ResourceRequirement>;

struct ResourceAllocation {
  std::string type;
  std::string id;
  uint32_t slots = 0;
};
// The allocations for one RequirementGroup.
using GroupAllocation = std::vector<ResourceAllocation>;

class ResourcePool {
 public:
  void add(const std::string& type, const std::string& id, uint32_t slots);
  // False without a resource file. RESOURCE_GROUPS is then ignored, as in CTest.
  [[nodiscard]] bool is_configured() const { return is_configured_; }
  void mark_configured() { is_configured_ = true; }

  // Returns the total number of slots for each type.
  [[nodiscard]] std::map<std::string, uint32_t> totals() const;
  // Returns true if the machine could satisfy these requirements when no other test is running.
  [[nodiscard]] bool can_ever_satisfy(const std::vector<RequirementGroup>& groups) const;
  // Allocates all requirements of the groups, or nothing if they do not all fit now.
  [[nodiscard]] std::optional<std::vector<GroupAllocation>> allocate(
      const std::vector<RequirementGroup>& groups);
  void release(const std::vector<GroupAllocation>& groups);

 private:
  struct Capacity {
    uint32_t total = 0;
    uint32_t free = 0;
  };
  std::map<std::string, std::map<std::string, Capacity>> types_;
  bool is_configured_ = false;
};

// Returns the CTEST_RESOURCE_GROUP_* environment variables that tell a test its allocation.
[[nodiscard]] std::vector<std::string> resource_environment(
    const std::vector<GroupAllocation>& groups);

}  // namespace quorate::runner
