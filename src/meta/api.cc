// SPDX-License-Identifier: Apache-2.0
#include "meta/api.h"

#include <utility>

namespace quorate::meta {
namespace {

state::Done make_decoding_callback(Api::Done done) {
  return [done = std::move(done)](const Status& status, std::string_view answer,
                                  const AnswerOrigin& origin) mutable {
    done(status.ok() ? decode_answer(answer) : Answer(status), origin);
  };
}

}  // namespace

void Api::apply(const Command& command, Done done, Duration timeout, IdempotencyKey key) {
  std::string body = encode_command(command);
  // A retry may find other sizes of the groups, and must still count as the same request.
  if (const auto* const create = std::get_if<CreateKeyspace>(&command);
      create != nullptr && create->candidates.size() > create->object.partitions) {
    const std::string request = encode_command(create->object);
    state::BatchCommand original;
    original.service = ServiceId::kMeta;
    original.body = request;
    body.insert(0, state::begin_substitute(original));
  }
  state::Command proposal;
  proposal.group = kMetaGroup;
  proposal.service = ServiceId::kMeta;
  proposal.body = body;
  proposal.timeout = timeout;
  proposal.key = key;
  proposal.level = level_of(command);
  proposer_.propose(proposal, make_decoding_callback(std::move(done)));
}

void Api::query(const Query& query, ReadMode mode, Done done, bool is_internal) {
  const std::string body = encode_query(query);
  state::Query request;
  request.group = kMetaGroup;
  request.service = ServiceId::kMeta;
  request.mode = mode;
  request.body = body;
  request.is_internal = is_internal;
  proposer_.query(request, make_decoding_callback(std::move(done)));
}

}  // namespace quorate::meta
