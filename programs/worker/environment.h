// SPDX-License-Identifier: Apache-2.0
// The variables of a client that its tasks get on other machines.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace quorate::tasks {

// "NAME=value" each. `which`: all, none, or names separated by commas. "all" leaves out what
// belongs to this machine or login, and what gives access to the cluster.
[[nodiscard]] std::vector<std::string> environment_to_send(std::string_view which);

}  // namespace quorate::tasks
