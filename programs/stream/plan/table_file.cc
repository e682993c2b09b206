// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/table_file.h"

#include <filesystem>

#include "programs/stream/connectors/options.h"

namespace quorate::stream {

std::string location_of(const kernel::ConnectorTable& table) {
  const std::string connector = option(table, "connector");
  if (connector != "file") {
    if (connector != "stdin") {
      return "";
    }
    return std::string(kStandardInput);
  }
  std::error_code ignored;
  auto path = std::filesystem::weakly_canonical(
      std::filesystem::absolute(option(table, "path"), ignored), ignored);
  // weakly_canonical() does not follow a symlink whose target does not exist yet.
  for (int left = 40; left > 0 && std::filesystem::is_symlink(path, ignored); --left) {
    path = std::filesystem::weakly_canonical(
        path.parent_path() / std::filesystem::read_symlink(path, ignored), ignored);
  }
  const bool is_device =
      std::filesystem::exists(path, ignored) && !std::filesystem::is_regular_file(path, ignored);
  if (is_device) {
    return "";
  }
  return path.string();
}

}  // namespace quorate::stream
