// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/adapter/adapter.h"

#include <algorithm>
#include <filesystem>

namespace quorate::runner {

std::span<const ToolAdapter* const> adapters() {
  static constexpr const ToolAdapter* kAll[] = {&kCargoAdapter, &kGoAdapter,     &kJestAdapter,
                                                &kJunitAdapter, &kPytestAdapter, &kTapAdapter,
                                                &kVitestAdapter};
  return kAll;
}

const ToolAdapter* find_adapter(std::string_view name) {
  for (const ToolAdapter* const each : adapters()) {
    if (each->name == name) {
      return each;
    }
  }
  return nullptr;
}

TestSpec make_suite(const ToolAdapter& adapter, std::string name, const SuiteRequest& request,
                    std::vector<std::string> words) {
  TestSpec suite;
  suite.name = std::move(name);
  suite.is_serial = true;
  suite.command.words = std::move(words);
  suite.command.folder = request.folder;
  suite.command.adapter = adapter.name;
  return suite;
}

DiscoveredTests undivided(TestSpec suite, const SuiteRequest& request, const std::string& why) {
  DiscoveredTests found;
  if (request.parts > 1) {
    found.warnings.push_back(suite.name + " runs as one command, because " + why);
  }
  found.tests.push_back(std::move(suite));
  return found;
}

std::optional<std::string> output_of(const LaunchSpec& command) {
  Result<CapturedOutput> captured = capture(command);
  if (captured.ok() && code_of(captured->ending) == 0) {
    return std::move(captured->output);
  }
  return std::nullopt;
}

std::vector<std::string> joined(std::vector<std::string> words,
                                const std::vector<std::string>& more) {
  words.insert(words.end(), more.begin(), more.end());
  return words;
}

bool is_among(std::string_view word, std::span<const std::string_view> words) {
  return std::find(words.begin(), words.end(), word) != words.end();
}

std::string_view trimmed(std::string_view text) {
  constexpr std::string_view kSpaces = " \t\r\n";
  text.remove_prefix(std::min(text.find_first_not_of(kSpaces), text.size()));
  return text.substr(0, text.find_last_not_of(kSpaces) + 1);
}

std::string relative_to(const std::string& folder, const std::string& path) {
  return std::filesystem::path(path).lexically_proximate(folder).string();
}

}  // namespace quorate::runner
