// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/resource_claims.h"

#include <algorithm>
#include <filesystem>

#include "base/format.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/plan/table_file.h"

namespace quorate::stream {

Status ResourceClaims::claim(const kernel::ConnectorTable& table, bool is_written) {
  RETURN_IF_ERROR(check_usable_as_source_or_sink(table, is_written));
  const bool reads_queue = !is_written && option(table, "connector") == "queue";
  const std::string location =
      reads_queue ? "the queue " + name_in_cluster(table) : location_of(table);
  if (location.empty()) {
    return Status::success();
  }
  // Different paths may be hard links to the same file.
  const auto same_file = std::ranges::find_if(first_uses_, [&location](const auto& entry) {
    std::error_code ignored;
    return std::filesystem::equivalent(entry.first, location, ignored);
  });
  const Use use{table.name, is_written};
  const Use& first =
      (same_file == first_uses_.end() ? first_uses_.emplace(location, use).first : same_file)
          ->second;
  const bool is_exclusive =
      first.is_written || is_written || location == kStandardInput || reads_queue;
  if (is_exclusive && first != use) {
    return Status(Code::kInvalidArgument,
                  str_format("table {}{}{}, which table {}{}. The two uses conflict", table.name,
                             is_written ? " writes " : " reads ", location, first.table,
                             first.is_written ? " writes" : " reads"));
  }
  return Status::success();
}

}  // namespace quorate::stream
