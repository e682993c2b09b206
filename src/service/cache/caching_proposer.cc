// SPDX-License-Identifier: Apache-2.0
#include "service/cache/caching_proposer.h"

#include <memory>
#include <string>
#include <variant>
#include <vector>

#include "base/limits.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/markers.h"
#include "kv/verbs/results.h"
#include "service/cache/kv_rule.h"

namespace quorate::service::cache {

// Runs a GetMany as one Get per key, so that each can be served from this node's cache.
//
// A small request could need a huge amount of memory, for example by listing the key of an 8 MiB
// value ten thousand times. So only a few reads are in flight, and none starts once the results
// exceed limits::kRequestBytesMax, or once a read has failed.
class CachingProposer::GetManyFanOut : public std::enable_shared_from_this<GetManyFanOut> {
 public:
  // REQUIRES: `query` is a GetMany.
  GetManyFanOut(CachingProposer& proposer, const state::Query& query, Done done)
      : proposer_(proposer),
        query_(query),
        body_(query.body),
        get_many_(std::get<kv::GetMany>(*kv::decode_query(body_))),
        answers_(get_many_.keys.size()),
        done_(std::move(done)) {}

  // Each completed read calls this function again, possibly from inside start().
  void start_more_reads() {
    constexpr size_t kReadsInFlightMax = 16;
    if (std::exchange(is_starting_, true)) {
      return;
    }
    while (next_ < answers_.size() && in_flight_ < kReadsInFlightMax && failure_.ok()) {
      ++in_flight_;
      start(next_++);
    }
    is_starting_ = false;
    if (in_flight_ == 0) {
      finish();
    }
  }

 private:
  void start(size_t at) {
    const kv::Get get{get_many_.keyspace, get_many_.keys[at], get_many_.with_values};
    std::string body;
    kv::encode(get, body);
    query_.body = body;
    proposer_.read_key(
        state::Query(query_), get,
        [self = shared_from_this(), at](const Status& status, std::string_view answer,
                                        const AnswerOrigin& origin) {
          self->on_read(at, status, answer, origin);
        });
  }
  void on_read(size_t at, const Status& status, std::string_view answer,
               const AnswerOrigin& origin) {
    bytes_ += answer.size();
    if (failure_.ok()) {
      const Result<kv::GetResult> found = kv::result_of<kv::GetResult>(status, answer);
      const Reason reason = found.status().reason();
      origin_ = origin;
      if (bytes_ > limits::kRequestBytesMax) {
        failure_ = Status(Code::kTooLarge, "the values exceed the size limit of a request");
      } else if (found.ok()) {
        answers_[at] = answer;
      } else if (reason != Reason::kNoSuchKey && reason != Reason::kWrongType) {
        failure_ = found.status();
      }
    }
    --in_flight_;
    start_more_reads();
  }
  void finish() {
    if (!failure_.ok()) {
      return done_(failure_, {}, origin_);
    }
    kv::GetManyResult items;
    for (const std::string& answer : answers_) {
      items.items.push_back(answer.empty() ? kv::Item()
                                           : kv::result_of<kv::GetResult>({}, answer)->item);
    }
    std::string encoded;
    kv::encode(kv::Answer(std::move(items)), encoded);
    done_(Status(), encoded, origin_);
  }

  CachingProposer& proposer_;
  state::Query query_;
  const std::string body_;  // the keys of get_many_ point into it
  const kv::GetMany get_many_;
  std::vector<std::string> answers_;  // empty for a missing key
  Done done_;
  AnswerOrigin origin_;
  Status failure_;
  size_t next_ = 0;
  size_t in_flight_ = 0;
  size_t bytes_ = 0;
  bool is_starting_ = false;
};

void CachingProposer::propose(const state::Command& command, Done done) {
  if (state::is_volatile(command.group)) {
    return backing_.propose(command, std::move(done));
  }
  cluster_.propose(command, std::move(done));
}

// Every read of a volatile group is linearizable, whatever its mode.
void CachingProposer::query(const state::Query& query, Done done) {
  const bool is_linearizable =
      query.mode.consistency == Consistency::kLinearizable || state::is_volatile(query.group);
  if (front_ == nullptr || query.service != ServiceId::kKv || !is_linearizable) {
    return cluster_.query(query, std::move(done));
  }
  const Result<kv::Query> decoded = kv::decode_query(query.body);
  if (const auto* const get = decoded.ok() ? std::get_if<kv::Get>(&*decoded) : nullptr) {
    return read_key(query, *get, std::move(done));
  }
  if (!decoded.ok() || !std::holds_alternative<kv::GetMany>(*decoded)) {
    return cluster_.query(query, std::move(done));
  }
  std::make_shared<GetManyFanOut>(*this, query, std::move(done))->start_more_reads();
}

void CachingProposer::read_key(const state::Query& query, const kv::Get& get, Done done) {
  front_->read(
      {query, cache_line_of(get.keyspace, get.key), kv::parent_keyspace(get.keyspace).value()},
      backing_.complete_read(query, get, std::move(done)));
}

namespace {

PeekResult extract_kv_value(std::string& answer) {
  const kv::Answer decoded = kv::decode_answer(answer);
  const auto* const found = std::get_if<kv::GetResult>(&decoded);
  const auto* const error = std::get_if<Status>(&decoded);
  if (error != nullptr && error->code() != Code::kNotFound) {
    return PeekResult::kNotCached;  // e.g. the key is a hash; a normal read reports the error
  }
  if (found == nullptr || !found->item.found() ||
      kv::marker_of(found->item.value) == kv::Marker::kLoading) {
    return PeekResult::kAbsent;
  }
  const std::string_view value = found->item.value;
  const auto at = static_cast<size_t>(value.data() - answer.data());
  answer.resize(at + value.size());
  answer.erase(0, at);
  return PeekResult::kFound;
}

}  // namespace

PeekResult peek(coherence::NodeCacheApi& front, const Region& region, std::string_view key,
                std::string& scratch, std::string& value) {
  const uint32_t region_id = region.keyspace.value();
  scratch.clear();
  kv::encode(kv::Get{region.keyspace, key}, scratch);
  coherence::CacheableRead read;
  read.query.body = scratch;
  read.line = coherence::line_of_key(region_id, key);
  read.region = region_id;
  if (!front.try_read_cached(read, value)) {
    return PeekResult::kNotCached;
  }
  return extract_kv_value(value);
}

}  // namespace quorate::service::cache
