// SPDX-License-Identifier: Apache-2.0
#include "state/slots.h"

#include "base/limits.h"

namespace quorate::service {

void SlotAnswers::keep(SessionId session, const SlotUse& use, std::string_view answer) {
  constexpr size_t kReusedBytesMax = 256;
  std::vector<Kept>& slots = sessions_[session];
  if (slots.size() <= use.slot) {
    slots.resize(use.slot + 1);
  }
  Kept& kept = slots[use.slot];
  bytes_ = bytes_ - kept.answer.size() + answer.size();
  if (kept.answer.capacity() > kReusedBytesMax) {
    std::string().swap(kept.answer);
  }
  kept.answer = answer;
  kept.generation = use.generation;
  kept.position = written_;
  written_ += answer.size();
  if (bytes_ > limits::kSessionBytesMax) {
    drop_older_half();
  }
}

void SlotAnswers::drop_older_half() {
  for (auto& [session, slots] : sessions_) {
    for (Kept& kept : slots) {
      if (written_ - kept.position > limits::kSessionBytesMax / 2) {
        bytes_ -= kept.answer.size();
        std::string().swap(kept.answer);
      }
    }
  }
}

void SlotAnswers::forget(SessionId session) {
  if (const auto gone = sessions_.extract(session)) {
    for (const Kept& kept : gone.mapped()) {
      bytes_ -= kept.answer.size();
    }
  }
}

bool SlotAnswers::find(SessionId session, const SlotUse& use, std::string& answer) const {
  const auto at = sessions_.find(session);
  if (at == sessions_.end() || use.slot >= at->second.size()) {
    return false;
  }
  const Kept& kept = at->second[use.slot];
  if (kept.generation != use.generation || kept.answer.empty()) {
    return false;
  }
  answer.append(kept.answer);
  return true;
}

}  // namespace quorate::service
