// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/test_environment.h"

#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cstdlib>
#include <filesystem>

#include "base/format.h"
#include "base/text.h"
#include "programs/system/subprocess.h"
#include "programs/worker/payload.h"

namespace quorate::worker {
namespace {

// These variables decide which code is tested, and how strictly. docs/reference/tests.md lists
// them.
constexpr std::string_view kStandardVariables =
    "CI PATH LD_LIBRARY_PATH LANG LC_ALL LC_COLLATE LC_CTYPE LC_NUMERIC LC_TIME TZ "
    "VIRTUAL_ENV PYTHONPATH PYTHONWARNINGS PYTHONHASHSEED PYTHONDEVMODE PYTHONOPTIMIZE "
    "PYTEST_ADDOPTS PYTEST_PLUGINS PYTEST_DISABLE_PLUGIN_AUTOLOAD "
    "GOFLAGS GODEBUG GOEXPERIMENT GOTOOLCHAIN CGO_ENABLED "
    "RUSTFLAGS RUSTDOCFLAGS RUSTUP_TOOLCHAIN RUST_BACKTRACE NODE_ENV NODE_OPTIONS "
    "GTEST_* ASAN_OPTIONS LSAN_OPTIONS TSAN_OPTIONS UBSAN_OPTIONS";
constexpr std::string_view kWorkerVariables =
    "HOME USER LOGNAME SHELL XDG_* GOCACHE GOMODCACHE GOPATH CARGO_HOME RUSTUP_HOME PIP_CACHE_DIR "
    "UV_CACHE_DIR npm_config_cache SSL_CERT_* "
    "HTTP_PROXY HTTPS_PROXY NO_PROXY http_proxy https_proxy no_proxy";
constexpr std::string_view kCredentialVariables = "QUORATE_TOKEN QUORATE_USER QUORATE_PASSWORD";

bool matches_variable(const std::vector<std::string>& patterns, std::string_view name) {
  return std::ranges::any_of(patterns, [name](std::string_view pattern) {
    return pattern.ends_with('*') ? name.starts_with(pattern.substr(0, pattern.size() - 1))
                                  : name == pattern;
  });
}

}  // namespace

bool is_variable_pattern(std::string_view pattern) {
  if (pattern.ends_with('*')) {
    pattern.remove_suffix(1);
  }
  return !pattern.empty() && std::ranges::all_of(pattern, [](unsigned char c) {
    return std::isalnum(c) != 0 || c == '_' || c == '.' || c == '-';
  });
}

TestEnvironment select_test_environment(const std::vector<std::string>& patterns) {
  const bool wants_all = std::ranges::contains(patterns, "all");
  const std::vector<std::string> all = environment_to_send("all");
  const std::vector<std::string> standard = split_list(kStandardVariables, ' ');
  const std::vector<std::string> credentials = split_list(kCredentialVariables, ' ');
  TestEnvironment selected = {.variables = {}, .is_complete = true};
  for (const auto& [name, value] : system::inherited_environment()) {
    const std::string line = str_format("{}={}", name, value);
    if (matches_variable(credentials, name) || !is_utf8(line)) {
      continue;
    }
    const bool is_portable = std::ranges::contains(all, line);
    if ((wants_all && is_portable) || matches_variable(standard, name) ||
        matches_variable(patterns, name)) {
      selected.variables.push_back(line);
      selected.has_home |= name == "HOME";
    } else if (is_portable) {
      selected.is_complete = false;
    }
  }
  return selected;
}

bool is_worker_variable(std::string_view name) {
  static const std::vector<std::string> kPatterns = split_list(kWorkerVariables, ' ');
  return matches_variable(kPatterns, name);
}

void ensure_writable_home(const std::string& fallback) {
  const char* const home = std::getenv("HOME");
  std::error_code error;
  if (home == nullptr || !std::filesystem::is_directory(home, error) || access(home, W_OK) != 0) {
    std::filesystem::create_directories(fallback, error);
    setenv("HOME", fallback.c_str(), 1);
  }
}

}  // namespace quorate::worker
