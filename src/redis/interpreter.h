// SPDX-License-Identifier: Apache-2.0
// Interpreter: runs the scripts of one group on its leader. Nothing in it is replicated state: it
// may keep what it has compiled under the hash of the source, but rows decide what exists.
//
// Each function that takes a Call may pause, and may end that command by Call::fail() or
// Call::end_like().
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "redis/command.h"

namespace quorate::redis {

// The flags of scripts and functions. The first has the lowest bit; the bits are in rows.
inline constexpr std::array<std::string_view, 5> kScriptFlags = {
    "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"};
inline constexpr uint8_t kNoWrites = 1 << 0;
inline constexpr uint8_t kNoCluster = 1 << 3;

// The bit of a flag, or 0.
[[nodiscard]] uint8_t script_flag(std::string_view name);
// The error in the name of a library or function, or nothing.
[[nodiscard]] std::string_view function_name_error(std::string_view name);

class Interpreter {
 public:
  struct Source {
    std::string_view hash;
    std::string_view code;  // without the line of "#!"; it is read before anything changes
  };
  struct Function {
    std::string name;
    std::optional<std::string> description = {};
    uint8_t flags = 0;
  };
  struct Invocation {
    Source source;
    std::string_view function = {};  // of a library; empty for a script
    Arguments keys = {};
    Arguments arguments = {};
    bool may_write = true;
  };

  virtual ~Interpreter() = default;

  // Fails unless the script compiles.
  virtual void compile(Call& call, Source script) = 0;
  // Runs a library, and returns what it has registered.
  [[nodiscard]] virtual std::vector<Function> load(Call& call, Source library) = 0;
  // Writes the result or the error of the script to the reply. An error keeps what it has changed.
  virtual void run(Call& call, const Invocation& invocation) = 0;

  // SHA-1 in lower-case hexadecimal digits.
  [[nodiscard]] virtual std::string hash_of(std::string_view source) const = 0;
};

}  // namespace quorate::redis
