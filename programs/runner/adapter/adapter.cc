// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/adapter/adapter.h"

#include <algorithm>
#include <filesystem>

#include "base/format.h"

namespace quorate::runner {

std::span<const ToolAdapter* const> adapters() {
  static constexpr const ToolAdapter* kAll[] = {&kCargoAdapter, &kGoAdapter,     &kJestAdapter,
                                                &kJunitAdapter, &kPytestAdapter, &kTapAdapter,
                                                &kVitestAdapter};
  return kAll;
}

const ToolAdapter* find_adapter(std::string_view name) {
  for (const ToolAdapter* const adapter : adapters()) {
    if (adapter->name == name) {
      return adapter;
    }
  }
  return nullptr;
}

TestSpec make_suite(const ToolAdapter& adapter, std::string name, const SuiteRequest& request,
                    std::vector<std::string> words) {
  TestSpec suite;
  suite.name = std::move(name);
  suite.is_serial = true;
  suite.command.argv = std::move(words);
  suite.command.folder = request.folder;
  suite.command.adapter = adapter.name;
  return suite;
}

DiscoveredTests unsharded_plan(TestSpec suite, const SuiteRequest& request,
                               const std::string& reason) {
  DiscoveredTests plan;
  if (request.shard_count > 1) {
    plan.warnings.push_back(str_format("{} runs as one command, because {}", suite.name, reason));
  }
  plan.tests.push_back(std::move(suite));
  return plan;
}

std::optional<std::string> capture_stdout(const LaunchSpec& command) {
  Result<CapturedOutput> captured = run_and_capture(command);
  if (captured.ok() && shell_exit_code(captured->process_exit) == 0) {
    return std::move(captured->output);
  }
  return std::nullopt;
}

std::vector<std::string> concat(std::vector<std::string> words,
                                const std::vector<std::string>& extra_args) {
  words.append_range(extra_args);
  return words;
}

bool is_one_of(std::string_view word, std::span<const std::string_view> words) {
  return std::ranges::contains(words, word);
}

std::string relative_to(const std::string& folder, const std::string& path) {
  return std::filesystem::path(path).lexically_proximate(folder).string();
}

}  // namespace quorate::runner
