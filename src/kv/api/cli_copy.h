// SPDX-License-Identifier: Apache-2.0
// Copies of keys by plain commands of Redis. A key is read as the commands that rebuild it; an
// import and a restore run those, an export prints them, and a comparison hashes them.
#pragma once

#include <cstdint>
#include <map>
#include <span>
#include <string>
#include <vector>

#include "kv/api/cli_peer.h"

namespace quorate::cli {

class KeySink {
 public:
  virtual ~KeySink() = default;
  // The commands of a key come together, and replace what it held.
  [[nodiscard]] virtual Status add_command(const std::string& key, Strings command) = 0;

  std::map<std::string, std::string> failures;  // the reason, for each key that cannot be copied
};

// So many keys are read with one pipeline.
inline constexpr size_t kKeysAtOnce = 200;
// Passes over keys that do not exist. A key that changes meanwhile may be read as it never was.
[[nodiscard]] Status read_keys(Peer& source, std::span<const std::string> keys, KeySink& sink);

class KeyWriter final : public KeySink {
 public:
  explicit KeyWriter(Peer& target) : target_(target) {}
  [[nodiscard]] Status add_command(const std::string& key, Strings command) override;
  // Sends the rest, and removes the collections that were written in part.
  [[nodiscard]] Status finish();

 private:
  [[nodiscard]] Status send();

  Peer& target_;
  std::vector<Strings> commands_;
  Strings keys_;  // of those commands
  size_t bytes_ = 0;
  Strings collections_;  // that were begun
};

// Returns the reason for each key that is not the same on both sides.
[[nodiscard]] Result<std::map<std::string, std::string>> compare_keys(
    Peer& source, Peer& target, std::span<const std::string> keys);
// Returns those of the keys that exist.
[[nodiscard]] Result<Strings> existing_keys(Peer& peer, std::span<const std::string> keys);
// Returns the sources of the libraries of functions, by their names.
[[nodiscard]] Result<std::map<std::string, std::string>> libraries_of(Peer& peer);

}  // namespace quorate::cli
