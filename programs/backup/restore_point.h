// SPDX-License-Identifier: Apache-2.0
// RestorePoint: the point to which a backup is restored, as given with "--at". It is either one
// time for the whole cluster, one revision per Raft group, or the moment before a flush or drop.
// Times are milliseconds since 1970.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"

namespace quorate::cli {

struct RestorePoint {
  enum class Deletion : uint8_t { kFlushAll, kFlushDb, kDrop };

  std::optional<uint64_t> at_ms = {};
  // If set, each group stops before its first such deletion in the keyspace from `at_ms` on.
  std::optional<Deletion> before = {};
  // Maps group ids to revisions. Group 0 stands for a revision that was given without a group.
  std::map<uint64_t, uint64_t> revisions = {};
  [[nodiscard]] bool is_newest() const { return !at_ms.has_value() && revisions.empty(); }
};

// Parses one of these forms, and returns kInvalidArgument for anything else:
//   - a time: "2026-11-21T10:00:00.250Z", also with "+01:00" for the Z or a space for the T;
//   - seconds since 1970: "@1764000000.250";
//   - such a time after "flushall:", "flushdb:" or "drop:";
//   - GROUP:REVISION pairs, as in the cursor of a watch: "3:120,4:7";
//   - a single revision: "120".
[[nodiscard]] Result<RestorePoint> parse_restore_point(std::string_view text);
// Returns "flushall", "flushdb" or "drop".
[[nodiscard]] std::string name_of(RestorePoint::Deletion deletion);
[[nodiscard]] std::string format_time(uint64_t at_ms);

}  // namespace quorate::cli
