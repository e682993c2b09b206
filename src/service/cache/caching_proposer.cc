// SPDX-License-Identifier: Apache-2.0
#include "service/cache/caching_proposer.h"

#include <memory>
#include <string>
#include <variant>
#include <vector>

#include "coherence/home_store.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"
#include "service/cache/kv_rule.h"
#include "state/routing.h"

namespace quorate::service::cache {
namespace {

coherence::CacheableRead make_cacheable_read(const state::Query& query, const kv::Get& get) {
  return {query, cache_line_of(get.keyspace, get.key), kv::parent_keyspace(get.keyspace).value()};
}

// Runs a GetMany as one Get per key, so that each can be served from this node's cache, and
// combines the results.
class GetManyFanOut final : public ReadFanOut, public std::enable_shared_from_this<GetManyFanOut> {
 public:
  // REQUIRES: `query` is a GetMany with `key_count` keys.
  GetManyFanOut(coherence::NodeCacheApi& front, const state::Query& query, size_t key_count,
                Done done)
      : ReadFanOut(key_count),
        front_(front),
        query_(query),
        body_(query.body),
        done_(std::move(done)) {
    std::string_view bytes = body_;
    routing_ = consume_routing(bytes);
    const Result<kv::Query> decoded = kv::decode_query(bytes);
    get_many_ = std::get<kv::GetMany>(*decoded);
    answers_.resize(key_count);
  }

 private:
  void start(size_t at) override {
    const kv::Get key_get{get_many_.keyspace, get_many_.keys[at], get_many_.with_values};
    std::string body;
    append_routing_header(routing_, body);
    kv::encode(key_get, body);
    state::Query key_query = query_;
    key_query.body = body;
    front_.read(make_cacheable_read(key_query, key_get),
                [self = shared_from_this(), at](const Status& status, std::string_view answer,
                                                const AnswerOrigin& origin) {
                  const bool is_misrouted = status.ok() && code_of(answer) == Code::kUnavailable;
                  if (self->add_result(is_misrouted ? Status(Reason::kSettingsChanged) : status,
                                       answer.size())) {
                    self->answers_[at] = answer;
                    self->origin_ = origin;
                  }
                  self->on_read_done();
                });
  }
  void finish(const Status& failure) override {
    if (!failure.ok() && failure.code() != Code::kTooLarge) {
      done_(failure, {}, origin_);
      return;
    }
    kv::GetManyResult items;
    for (const std::string& answer : answers_) {
      const kv::Answer key_answer = failure.ok() ? kv::decode_answer(answer) : kv::Answer(Status());
      const auto* const found = std::get_if<kv::GetResult>(&key_answer);
      items.items.push_back(found == nullptr ? kv::Item() : found->item);
    }
    std::string encoded_answer;
    kv::encode(failure.ok() ? kv::Answer(std::move(items)) : kv::Answer(failure), encoded_answer);
    done_(Status(), encoded_answer, origin_);
  }

  coherence::NodeCacheApi& front_;
  state::Query query_;
  const std::string body_;  // the keys of get_many_ point into it
  RoutingHeader routing_;
  kv::GetMany get_many_;
  std::vector<std::string> answers_;
  AnswerOrigin origin_;
  Done done_;
};

}  // namespace

void CachingProposer::query(const state::Query& query, Done done) {
  if (front_ == nullptr || query.service != ServiceId::kKv ||
      query.mode.consistency != Consistency::kLinearizable) {
    return cluster_.query(query, std::move(done));
  }
  const Result<kv::Query> decoded = kv::decode_query(without_routing(query.body));
  const auto* const get = decoded.ok() ? std::get_if<kv::Get>(&*decoded) : nullptr;
  if (get != nullptr) {
    return front_->read(make_cacheable_read(query, *get), std::move(done));
  }
  const auto* const get_many = decoded.ok() ? std::get_if<kv::GetMany>(&*decoded) : nullptr;
  if (get_many == nullptr) {
    return cluster_.query(query, std::move(done));
  }
  std::make_shared<GetManyFanOut>(*front_, query, get_many->keys.size(), std::move(done))
      ->start_more_reads();
}

namespace {

using coherence::HomeAnswer;

// A cache value that is not in the Raft log comes from its group's leader (its "home"), as an
// encoded HomeAnswer. Replaces such a response in `answer` with just the value.
PeekResult extract_unlogged_value(std::string& answer) {
  const Result<HomeAnswer> found = coherence::decode_home_answer(answer);
  if (!found.ok()) {
    return PeekResult::kNotCached;
  }
  const bool has_value = found->state == HomeAnswer::KeyState::kValue;
  answer.erase(0, answer.size() - found->value.size());
  return has_value ? PeekResult::kFound : PeekResult::kAbsent;
}

PeekResult extract_kv_value(std::string& answer) {
  const kv::Answer decoded = kv::decode_answer(answer);
  const auto* const found = std::get_if<kv::GetResult>(&decoded);
  const auto* const error = std::get_if<Status>(&decoded);
  if (error != nullptr && error->code() != Code::kNotFound) {
    return PeekResult::kNotCached;  // e.g. the key is a hash; a normal read reports the error
  }
  if (found == nullptr || !found->item.found() || found->item.value == kLoadingPlaceholder) {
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
  const bool is_unlogged = region.settings.is_unlogged();
  const uint32_t region_id = region.keyspace.value();
  scratch.clear();
  if (is_unlogged) {
    coherence::encode(
        coherence::HomeRequest{.region = region_id, .key = key, .epoch = region.epoch()}, scratch);
  } else {
    append_routing_header(region.routing(), scratch);
    kv::encode(kv::Get{region.keyspace, key}, scratch);
  }
  coherence::CacheableRead read;
  read.query.body = scratch;
  read.line = coherence::line_of_key(region_id, key);
  read.region = region_id;
  if (!front.try_read_cached(read, value)) {
    return PeekResult::kNotCached;
  }
  if (is_unlogged) {
    return extract_unlogged_value(value);
  }
  return extract_kv_value(value);
}

}  // namespace quorate::service::cache
