// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/prefetching_reader.h"

namespace quorate::kv {
namespace {

// Decoding cannot yield, so the reader does not look beyond a long command.
constexpr size_t kReadAheadWordsMax = 1'024;

// Returns the argument that is probably the first key, or an empty string.
std::string_view likely_key(const redis::Command& command, redis::Arguments words) {
  constexpr int kFirstScriptKey = 3;
  const bool is_script = (command.flags & redis::kRunsLua) != 0;
  const auto at = static_cast<size_t>(is_script ? kFirstScriptKey : command.keys.first);
  if (at == 0 || at >= words.size()) {
    return {};
  }
  return words[at];
}

}  // namespace

bool PrefetchingReader::next() {
  if (++current_ >= count_ && reader_.remaining() > 0) {
    decode_ahead();
  }
  return current_ < count_;
}

redis::Outcome PrefetchingReader::execute(redis::ReplyWriter& reply) const {
  const auto& [command, first_word, word_count] = decoded_[current_];
  const redis::Arguments words(&words_[first_word], word_count);
  if (command == nullptr) {
    return redis::execute(context_, words, reply);
  }
  return redis::execute(context_, *command, words, reply);
}

void PrefetchingReader::decode_ahead() {
  std::array<std::string_view, kPrefetchedKeysMax> names;
  count_ = current_ = 0;
  for (size_t first = 0; count_ < decoded_.size() && first < kReadAheadWordsMax &&
                         redis::read_command(reader_, words_, first);
       first = words_.size()) {
    const redis::Arguments words = redis::Arguments(words_).subspan(first);
    const redis::Command* command = finder_.find(words.front());
    if (command != nullptr && command->subcommands.empty() &&
        redis::has_arity(command->arity, words)) {
      names[count_] = likely_key(*command, words);
    } else {
      command = nullptr;
    }
    decoded_[count_++] = {command, first, words.size()};
  }
  keys_.prefetch(keyspace_of(KeyspaceId(context_.view.keyspace()), context_.db),
                 std::span(names).first(count_));
}

}  // namespace quorate::kv
