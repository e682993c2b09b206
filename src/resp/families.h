// SPDX-License-Identifier: Apache-2.0
// Families: the rows of all commands except those of transactions; each file has a family and its
// functions.
#pragma once

#include <span>
#include <string>

#include "base/ids.h"
#include "resp/command.h"

namespace quorate::resp {

[[nodiscard]] std::span<const Row> walk_rows();
[[nodiscard]] std::span<const Row> connection_rows();
[[nodiscard]] std::span<const Row> server_rows();
[[nodiscard]] std::span<const Row> cluster_rows();

// The name of a node in CLUSTER NODES: 40 hexadecimal digits.
[[nodiscard]] std::string node_name(uint64_t cluster, NodeId node);

}  // namespace quorate::resp
