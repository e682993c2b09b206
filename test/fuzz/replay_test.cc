// SPDX-License-Identifier: Apache-2.0
// Runs each fuzz target on the saved findings and on a few random inputs, as an ordinary test. The
// program quorate-fuzz has the same targets, with libFuzzer's main() (docs/internals/fuzzing.md).
#include <gtest/gtest.h>

#include <cstdio>
#include <cstdlib>
#include <fstream>
#include <sstream>
#include <string>
#include <vector>

#include "base/prng.h"
#include "test/fuzz/input_test.h"
#include "testing/seed.h"
#include "testing/tree.h"

namespace quorate::fuzz {
namespace {

std::vector<Target> all_targets() {
  std::vector<Target> all;
  for (const auto some : {command_targets(), machine_targets(), protocol_targets(),
                          script_targets(), storage_targets()}) {
    all.insert(all.end(), some.begin(), some.end());
  }
  return all;
}

// Returns null if no target has this name.
decltype(Target::run) target_named(std::string_view name) {
  for (const Target& target : all_targets()) {
    if (target.name == name) {
      return target.run;
    }
  }
  return nullptr;
}

TEST(replay, inputs_that_the_fuzzer_once_found_no_longer_fail) {
  std::ifstream file(testing::repository_path(QUORATE_TESTDATA "/found.txt"));
  ASSERT_TRUE(file.is_open());
  std::string bytes;
  for (std::string line; std::getline(file, line);) {
    std::string name;
    std::string hex;
    std::istringstream(line) >> name >> hex;
    if (name.empty() || name.starts_with('#')) {
      continue;
    }
    bytes.clear();
    for (size_t at = 0; at + 1 < hex.size(); at += 2) {
      bytes += static_cast<char>(std::stoi(hex.substr(at, 2), nullptr, 16));
    }
    ASSERT_NE(target_named(name), nullptr) << name;
    Input input(bytes);
    target_named(name)(input);
  }
}

TEST(replay, each_fuzz_target_handles_random_bytes) {
  Prng prng(testing::seed(1));
  for (const Target& target : all_targets()) {
    for (int round = 0; round < 20; ++round) {
      std::string bytes(prng.below(200), 0);
      for (char& byte : bytes) {
        byte = static_cast<char>(prng.below(prng.bernoulli(9, 10) ? 16 : 0xf8));
      }
      Input input(bytes);
      target.run(input);
    }
  }
}

}  // namespace
}  // namespace quorate::fuzz

// QUORATE_FUZZ names the target. Without it, the program lists them.
extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  static const auto kRun = [] {
    const char* const name = std::getenv("QUORATE_FUZZ");
    const auto run = quorate::fuzz::target_named(name == nullptr ? "" : name);
    if (run == nullptr) {
      for (const quorate::fuzz::Target& target : quorate::fuzz::all_targets()) {
        std::printf("%s\n", std::string(target.name).c_str());
      }
      std::fflush(stdout);
      std::_Exit(name == nullptr ? 0 : 2);
    }
    return run;
  }();
  quorate::fuzz::Input input({reinterpret_cast<const char*>(data), size});
  kRun(input);
  return 0;
}
