// SPDX-License-Identifier: Apache-2.0
// Resources: the resources of a machine according to CTest's resource file (GPUs with slots, for
// example), and how much of them each test uses.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

namespace quorate::runner {

// One line of RESOURCE_GROUPS, already expanded: each requirement is met by a single resource.
struct Requirement {
  std::string type;
  uint32_t slots = 1;
};
using ResourceGroup = std::vector<Requirement>;

struct Allocation {
  std::string type;
  std::string id;
  uint32_t slots = 0;
};
using GroupAllocation = std::vector<Allocation>;  // of one group

class Resources {
 public:
  void add(const std::string& type, const std::string& id, uint32_t slots);
  // Without a resource file, tests run as if they had asked for nothing.
  [[nodiscard]] bool known() const { return known_; }
  void set_known() { known_ = true; }

  // The slots of all resources of a type together, by type.
  [[nodiscard]] std::map<std::string, uint32_t> totals() const;
  // True if the groups fit into an idle machine.
  [[nodiscard]] bool can_hold(const std::vector<ResourceGroup>& groups) const;
  // Takes what the groups need, or nothing if it is not free.
  [[nodiscard]] std::optional<std::vector<GroupAllocation>> allocate(
      const std::vector<ResourceGroup>& groups);
  void release(const std::vector<GroupAllocation>& groups);

 private:
  struct Amount {
    uint32_t total = 0;
    uint32_t free = 0;
  };
  std::map<std::string, std::map<std::string, Amount>> types_;
  bool known_ = false;
};

// CTEST_RESOURCE_GROUP_COUNT=..., CTEST_RESOURCE_GROUP_0=gpus, CTEST_RESOURCE_GROUP_0_GPUS=id:0,...
[[nodiscard]] std::vector<std::string> resource_environment(
    const std::vector<GroupAllocation>& groups);

}  // namespace quorate::runner
