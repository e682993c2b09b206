// SPDX-License-Identifier: Apache-2.0
// MeasureSettings: the flags of `quorate bench`. A number that is not given has a different default
// for each load.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "programs/cli/arguments.h"

namespace quorate::bench {

enum class Route : uint8_t { kLeader, kAny, kGiven };
inline constexpr std::string_view kRouteNames[] = {"leader", "any", "given"};

inline constexpr uint32_t kAllGroups = UINT32_MAX;
// A load never keeps more than this in its keys or queues.
inline constexpr uint64_t kStoredBytesMax = 256 << 20;

struct MeasureSettings {
  std::string prefix;
  std::string name;  // the prefix and a random part; the names of all objects begin with it
  double seconds = 5;
  double warm_up_seconds = 1;
  double per_second = 0;
  std::optional<uint32_t> clients;
  std::optional<uint32_t> objects;
  std::optional<uint32_t> value_bytes;
  std::optional<uint32_t> partitions;  // or kAllGroups
  std::optional<Route> route;
  std::string only_step;
  std::string consistency;
  std::string stream_pool;
  std::string report_path;
  std::vector<uint32_t> cluster_sizes;
  std::string directory;

  [[nodiscard]] bool wants_step(std::string_view step) const {
    return only_step.empty() || only_step == step;
  }
  [[nodiscard]] uint32_t queue_clients() const { return clients.value_or(150); }
  [[nodiscard]] uint32_t queue_producers() const { return std::max(queue_clients() / 3, 1U); }
};

// `load` is the name of the command. An error is a usage error.
[[nodiscard]] Result<MeasureSettings> read_settings(std::string_view load,
                                                    const cli::Arguments& arguments);
// Parses a list such as "1,3,5". Returns nothing if it is invalid.
[[nodiscard]] std::vector<uint32_t> parse_cluster_sizes(std::string_view text);

}  // namespace quorate::bench
