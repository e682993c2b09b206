// SPDX-License-Identifier: Apache-2.0
#include "node/state_check.h"

#include "base/codec.h"

namespace quorate::node {

std::string encode(const StateMark& mark) {
  std::string bytes;
  Writer writer(bytes);
  writer.id(mark.term);
  writer.id(mark.last);
  writer.id(mark.applied);
  writer.u64(mark.digest);
  return bytes;
}

bool decode(std::string_view bytes, StateMark& mark) {
  Reader reader(bytes);
  mark.term = reader.id<Term>();
  mark.last = reader.id<Index>();
  mark.applied = reader.id<Index>();
  mark.digest = reader.u64();
  return reader.done() && !mark.applied.none();
}

bool StateCheck::is_due(Index applied) {
  if (applied.none() || (applied == told_ && repeats_ == 0)) {
    return false;
  }
  repeats_ -= applied == told_ ? 1 : 0;
  told_ = applied;
  return true;
}

bool StateCheck::expect(const StateMark& mark) {
  expected_ = mark;
  return mark.last >= recovered_;
}

StateCheck::Verdict StateCheck::judge(uint64_t digest) {
  const bool is_equal = digest == expected_.digest;
  expected_ = {};
  if (is_equal) {
    was_equal_ = true;
    return Verdict::kEqual;
  }
  return was_equal_ ? Verdict::kFault : Verdict::kOtherHistory;
}

}  // namespace quorate::node
