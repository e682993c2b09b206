// SPDX-License-Identifier: Apache-2.0
// Interpreter: runs the Lua scripts of one Raft group on its leader. It holds no replicated state.
// It may cache compiled code by the hash of the source, but only the replicated store decides which
// scripts exist.
//
// Each function that takes a Call may yield, and may abort that command with Call::fail() or
// Call::abort_with().
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "redis/command.h"

namespace quorate::redis {

// The names of the flags of scripts and functions. The flag at index i is stored as bit i, so the
// order must not change.
inline constexpr std::array<std::string_view, 5> kScriptFlags = {
    "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"};
inline constexpr uint8_t kNoWrites = 1 << 0;
inline constexpr uint8_t kAllowOom = 1 << 1;
inline constexpr uint8_t kNoCluster = 1 << 3;

// Returns the bit of a flag, or 0 if the name is unknown.
[[nodiscard]] uint8_t script_flag(std::string_view name);
// Returns the error text for an invalid library or function name, otherwise an empty string.
[[nodiscard]] std::string_view function_name_error(std::string_view name);

class Interpreter {
 public:
  struct ScriptSource {
    std::string_view hash;
    // The source without its "#!" line. It may point into the store, so a write invalidates it.
    std::string_view code;
  };
  struct Function {
    std::string name;
    std::optional<std::string> description = {};
    uint8_t flags = 0;
  };
  struct Invocation {
    ScriptSource source;
    std::string_view function = {};  // the function for FCALL; empty for EVAL
    Arguments keys = {};
    Arguments arguments = {};
    bool may_write = true;
  };

  virtual ~Interpreter() = default;

  // Fails unless the script compiles.
  virtual void compile(Call& call, ScriptSource script) = 0;
  // Runs the top-level code of a function library (FUNCTION LOAD), and returns the functions that
  // the code has registered.
  [[nodiscard]] virtual std::vector<Function> load(Call& call, ScriptSource library) = 0;
  // Writes the script's result or error to the reply. An error does not undo the script's writes.
  virtual void run(Call& call, const Invocation& invocation) = 0;

  // Returns the SHA-1 hash of `source` in lower-case hexadecimal.
  [[nodiscard]] virtual std::string hash_of(std::string_view source) const = 0;
};

}  // namespace quorate::redis
