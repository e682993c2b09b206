// SPDX-License-Identifier: Apache-2.0
// Copies keys by means of ordinary Redis commands. Reading a key produces the commands that would
// rebuild it, such as RPUSH for a list. An import or a restore runs these commands, an export
// prints them, and a comparison hashes them.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <vector>

#include "programs/cli/commands/migrate/redis_endpoint.h"

namespace quorate::cli {

class KeySink {
 public:
  virtual ~KeySink() = default;
  // Receives one of the commands that rebuild `key`. All commands for a key arrive consecutively.
  // Running them all replaces any previous value of the key.
  [[nodiscard]] virtual Status add_command(const std::string& key, Strings command) = 0;

  std::map<std::string, std::string> failures;  // the reason, for each key that cannot be copied
  // The entries of these streams are replaced by {"XLEN", key, length, first ID}.
  std::function<bool(const std::string& key)> skips_entries = [](auto&) { return false; };
};

// The number of keys that are read with one batch of pipelined commands.
inline constexpr size_t kKeysPerPipeline = 200;
// Reads the keys from `source`, and passes the commands that rebuild them to `sink`. Keys that do
// not exist are skipped. A key that is modified meanwhile may be read in an inconsistent state.
[[nodiscard]] Status read_keys(RedisEndpoint& source, std::span<const std::string> keys,
                               KeySink& sink);

class KeyWriter final : public KeySink {
 public:
  explicit KeyWriter(RedisEndpoint& target) : target_(target) {}
  [[nodiscard]] Status add_command(const std::string& key, Strings command) override;
  // Sends the buffered commands. If copying a collection has failed, deletes its partial copy.
  [[nodiscard]] Status finish();

 private:
  [[nodiscard]] Status send();

  RedisEndpoint& target_;
  std::vector<Strings> commands_;
  Strings keys_;  // the key of each command in commands_
  size_t bytes_ = 0;
  // The keys of the collections that this object has begun to write. If copying one of them has
  // failed, finish() deletes the partial copy.
  Strings written_collection_keys_;
  // True if the target supports HPEXPIREAT. It is unset until a hash field with a TTL is copied.
  std::optional<bool> supports_field_expiry_;
};

// Compares the keys on both sides. Returns a description of the difference for each key that
// differs. It does not read the entries of `verified_streams`; see stream_updater.h.
// `source` may be used from another thread.
[[nodiscard]] Result<std::map<std::string, std::string>> compare_keys(
    RedisEndpoint& source, RedisEndpoint& target, std::span<const std::string> keys,
    const std::set<std::string>& verified_streams);
// Returns the subset of `keys` that exist on the peer.
[[nodiscard]] Result<Strings> existing_keys(RedisEndpoint& peer, std::span<const std::string> keys);
struct KeyLength {
  std::string type;       // as in the reply to TYPE
  uint64_t elements = 0;  // 1 for a string, and 0 for a missing key
};
// Returns the length of each key. REQUIRES: there are at most kKeysPerPipeline keys.
[[nodiscard]] Result<std::vector<KeyLength>> lengths_of(RedisEndpoint& peer,
                                                        std::span<const std::string> keys);
// Returns the source code of each Redis function library, by the library's name.
[[nodiscard]] Result<std::map<std::string, std::string>> libraries_of(RedisEndpoint& peer);

}  // namespace quorate::cli
