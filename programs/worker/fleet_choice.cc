// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/fleet_choice.h"

#include <cstdlib>
#include <filesystem>

#include "cli/session.h"

namespace quorate::cli {

namespace fs = std::filesystem;

std::string nodes_of(const TestOptions& options) {
  const char* const nodes = std::getenv("QUORATE_NODES");
  return options.local ? "" : !options.nodes.empty() || nodes == nullptr ? options.nodes : nodes;
}

Result<std::optional<client::Options>> cluster_of(const TestOptions& options) {
  Arguments arguments;
  arguments.flags["--node"] = nodes_of(options);
  if (arguments.flags["--node"].empty()) {
    return std::optional<client::Options>();
  }
  Result<client::Options> client = read_client_options(arguments);
  RETURN_IF_ERROR(client);
  return std::optional(std::move(*client));
}

Result<client::Options> cluster_of_run(TestOptions options, const runner::PastRun& run) {
  options.nodes = options.nodes.empty() ? run.nodes : options.nodes;
  Result<std::optional<client::Options>> cluster = cluster_of(options);
  RETURN_IF_ERROR(cluster);
  return *cluster ? Result<client::Options>(std::move(**cluster))
                  : Result<client::Options>(
                        Status(Code::kInvalidArgument, "name the cluster: --node HOST:PORT"));
}

std::string cluster_suite(const std::string& suite) {
  std::error_code error;
  const fs::path here = fs::current_path(error);
  // "ctest /home/me/web/build" and "ctest /src/web/build" are the same tests.
  const size_t space = suite.find(' ');
  std::string name = here.filename().string() + ": " + suite.substr(0, space);
  if (space != std::string::npos) {
    name += " " + fs::path(suite.substr(space + 1)).lexically_relative(here).string();
  }
  constexpr size_t kNameBytesMax = 255;
  return name.substr(0, kNameBytesMax);
}

}  // namespace quorate::cli
