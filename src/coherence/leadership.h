// SPDX-License-Identifier: Apache-2.0
// Leadership: tells a Home about the groups of which it is the home.
#pragma once

#include "base/ids.h"

namespace quorate::coherence {

class Leadership {
 public:
  virtual ~Leadership() = default;
  // True if this node may answer for the group without asking others. A quiet group wakes up, and
  // is certain a little later.
  [[nodiscard]] virtual bool is_certain(GroupId group) = 0;
};

}  // namespace quorate::coherence
