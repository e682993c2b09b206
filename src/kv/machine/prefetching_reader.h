// SPDX-License-Identifier: Apache-2.0
// PrefetchingReader: reads the encoded commands of a RedisBatch for their execution.
//
// In a large table, a lookup misses the CPU cache twice. So the reader works a few commands ahead.
// In one pass it decodes them, resolves their names, checks their arity and prefetches their keys,
// whose cache misses then overlap.
#pragma once

#include <array>
#include <string_view>
#include <vector>

#include "kv/machine/key_store.h"
#include "redis/call.h"

namespace quorate::kv {

class PrefetchingReader {
 public:
  // `words` is a buffer, whose capacity the caller keeps for the next batch.
  PrefetchingReader(std::string_view commands, const KeyStore& keys, redis::BatchContext& context,
                    std::vector<std::string_view>& words)
      : reader_(commands), keys_(keys), context_(context), words_(words) {}

  // Moves to the next command. Returns false at the end, or at bytes that are no command.
  [[nodiscard]] bool next();
  // Runs the current command; see redis::execute().
  [[nodiscard]] redis::Outcome execute(redis::ReplyWriter& reply) const;

 private:
  struct DecodedCommand {
    const redis::Command* command;  // null if it is invalid or has subcommands
    size_t first_word;
    size_t word_count;
  };

  void decode_ahead();

  Reader reader_;
  const KeyStore& keys_;
  redis::BatchContext& context_;
  std::vector<std::string_view>& words_;
  redis::CommandFinder finder_;
  std::array<DecodedCommand, kPrefetchedKeysMax> decoded_;
  size_t count_ = 0;
  size_t current_ = 0;
};

}  // namespace quorate::kv
