// SPDX-License-Identifier: Apache-2.0
// Decides which saved state each part of a script continues from, after the script was edited.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/checkpoint/checkpoint_image.h"
#include "programs/stream/plan/state_description.h"

namespace quorate::stream {

struct StepTransfer {
  size_t saved_query = 0;
  size_t saved_node = 0;
  size_t query = 0;
  size_t node = 0;
  kernel::RowConversions conversions = {};
};

struct StateTransfer {
  bool is_unchanged = false;                      // each plan node is where it was
  std::set<std::string> sources = {};             // the tables that keep their positions
  std::map<std::string, std::string> sinks = {};  // the new name of each saved sink that remains
  std::vector<StepTransfer> steps = {};
};

// Fails if state would be lost that JobSpec::drop_state does not name. It needs only the outline of
// the checkpoint (CheckpointImage::outline()).
[[nodiscard]] Result<StateTransfer> plan_transfer(const CheckpointImage& image, const JobPlan& job);
// Does the same for a state that does not depend on the version of DuckDB.
[[nodiscard]] Result<StateTransfer> plan_transfer(const StateDescription& saved,
                                                  const JobPlan& job);
// Returns true if JobSpec::drop_state has this name.
[[nodiscard]] bool may_drop_state(const JobPlan& job, const std::string& name);

}  // namespace quorate::stream
