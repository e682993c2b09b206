// SPDX-License-Identifier: Apache-2.0
#include "resp/client/cached_reads.h"

namespace quorate::resp {
namespace {

// The lookups of one command do not yield, so a longer MGET always goes to the leader.
constexpr size_t kCachedKeysMax = 1'000;
// No client waits for a fetch, so only this limit keeps a scan of many keys from piling them up.
constexpr size_t kFetchesMax = 256;

}  // namespace

bool CachedReads::try_read(const redis::Command& command, kv::KeyspaceId database,
                           redis::Arguments keys, redis::ReplyWriter& reply,
                           redis::LookupCounters& lookups) {
  if (keys.size() > kCachedKeysMax) {
    return false;
  }
  const redis::ReplyWriter::Savepoint savepoint = reply.savepoint();
  const bool is_mget = command.name == "mget";
  if (is_mget) {
    reply.array(keys.size());
  }
  redis::LookupCounters counters;
  size_t answered_count = 0;
  for (auto key = keys.begin();
       key != keys.end() && pending_fetches_ < kFetchesMax && !reply.is_full(); ++key) {
    Lookup lookup{++last_id_, is_mget, reply, counters};
    lookup_ = &lookup;
    ++pending_fetches_;
    kv_.get({database, *key}, {},
            lifetime_.guard(
                [this, id = lookup.id](const Result<kv::GetResult>& result,
                                       const state::AnswerOrigin&) { on_result(id, result); }));
    lookup_ = nullptr;
    if (lookup.is_answered) {
      ++answered_count;
    }
  }
  if (answered_count < keys.size() || reply.is_full()) {
    reply.roll_back_to(savepoint);
    return false;
  }
  lookups += counters;
  return true;
}

// The leader words every error, including that of a GET of the wrong type.
void CachedReads::on_result(uint64_t id, const Result<kv::GetResult>& result) {
  --pending_fetches_;
  if (lookup_ == nullptr || lookup_->id != id) {
    return;
  }
  const Reason reason = result.status().reason();
  if (result.ok()) {
    lookup_->reply.bulk(result->item.value);
    ++lookup_->counters.hits;
  } else if (reason == Reason::kNoSuchKey) {
    lookup_->reply.null();
    ++lookup_->counters.misses;
  } else if (reason == Reason::kWrongType && lookup_->is_mget) {
    lookup_->reply.null();
    ++lookup_->counters.hits;
  } else {
    return;
  }
  lookup_->is_answered = true;
}

}  // namespace quorate::resp
