// SPDX-License-Identifier: Apache-2.0
#include "meta/api.h"

#include <utility>

namespace quorate::meta {
namespace {

state::Done decoding(Api::Done done) {
  return [done = std::move(done)](const Status& status, std::string_view answer,
                                  const AnswerOrigin& origin) mutable {
    done(status.ok() ? decode_answer(answer) : Answer(status), origin);
  };
}

}  // namespace

void Api::apply(const Command& command, Done done, Duration timeout, IdempotencyKey key) {
  const std::string body = encode_command(command);
  state::Command proposed;
  proposed.group = kMetaGroup;
  proposed.service = ServiceId::kMeta;
  proposed.body = body;
  proposed.timeout = timeout;
  proposed.key = key;
  proposer_.propose(proposed, decoding(std::move(done)));
}

void Api::query(const Query& query, ReadMode mode, Done done, bool is_internal) {
  const std::string body = encode_query(query);
  state::Query asked;
  asked.group = kMetaGroup;
  asked.service = ServiceId::kMeta;
  asked.mode = mode;
  asked.body = body;
  asked.is_internal = is_internal;
  proposer_.query(asked, decoding(std::move(done)));
}

}  // namespace quorate::meta
