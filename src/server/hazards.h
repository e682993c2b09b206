// SPDX-License-Identifier: Apache-2.0
// Hazards: zones and hosts whose failure would stop groups.
//
// One zone for all nodes is no hazard that an operator must be told of, and neither is a group that
// has too few voters to lose any.
#pragma once

#include <string>
#include <vector>

#include "base/ids.h"
#include "http/admin.h"

namespace quorate::server {

struct Hazard {
  std::string zone;
  std::string host;  // empty: the whole zone
  std::vector<GroupId> groups;

  [[nodiscard]] std::string sentence() const;
};

[[nodiscard]] std::vector<Hazard> find_hazards(const http::ClusterStatus& status);
// "1,4,7", or "1,2,3,4,5,6,7,8 and 90 more".
[[nodiscard]] std::string list_of_groups(const std::vector<GroupId>& groups);

}  // namespace quorate::server
