// SPDX-License-Identifier: Apache-2.0
#include "service/cache/peek.h"

#include <variant>

#include "coherence/home_store.h"
#include "kv/answers.h"
#include "kv/commands.h"
#include "service/cache/kv_rule.h"

namespace quorate::service::cache {
namespace {

using coherence::HomeAnswer;

// Cuts the encoded answer down to the value in it.
Peeked value_at_home(std::string& answer) {
  const Result<HomeAnswer> found = coherence::decode_home_answer(answer);
  if (!found.ok()) {
    return Peeked::kNothing;
  }
  const bool has_value = found->state == HomeAnswer::State::kValue;
  answer.erase(0, answer.size() - found->value.size());
  return has_value ? Peeked::kFound : Peeked::kAbsent;
}

Peeked value_of_key(std::string& answer) {
  const kv::Answer decoded = kv::decode_answer(answer);
  const auto* const found = std::get_if<kv::Found>(&decoded);
  const auto* const refusal = std::get_if<Status>(&decoded);
  if (refusal != nullptr && refusal->code() != Code::kNotFound) {
    return Peeked::kNothing;  // a collection, for example: the usual way gives the error
  }
  if (found == nullptr || !found->item.found() || found->item.value == kLoadingMark) {
    return Peeked::kAbsent;
  }
  const std::string_view value = found->item.value;
  const auto at = static_cast<size_t>(value.data() - answer.data());
  answer.resize(at + value.size());
  answer.erase(0, at);
  return Peeked::kFound;
}

}  // namespace

Peeked peek(coherence::Front& front, const Region& region, std::string_view key,
            std::string& scratch, std::string& value) {
  const bool is_at_home = region.settings.is_at_home();
  const uint32_t number = region.keyspace.value();
  scratch.clear();
  if (is_at_home) {
    coherence::encode(coherence::HomeRequest{.region = number, .key = key, .epoch = region.epoch()},
                      scratch);
  } else {
    begin_routed(region.routing(), scratch);
    kv::encode(kv::Get{region.keyspace, key}, scratch);
  }
  coherence::Read read;
  read.query.body = scratch;
  read.line = coherence::line_of_key(number, key);
  read.region = number;
  if (!front.hit(read, value)) {
    return Peeked::kNothing;
  }
  return is_at_home ? value_at_home(value) : value_of_key(value);
}

}  // namespace quorate::service::cache
