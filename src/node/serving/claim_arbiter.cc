// SPDX-License-Identifier: Apache-2.0
#include "node/serving/claim_arbiter.h"

#include <optional>

#include "state/claim.h"

namespace quorate::node {

state::Command ClaimArbiter::HeldCommand::command() const {
  state::Command whole = header;
  whole.body = body;
  whole.claim = claim;
  return whole;
}

bool ClaimArbiter::admit(const state::Command& command, state::Done& done, Instant deadline,
                         const state::LocalReadView& view) {
  const std::optional<state::Claim> claim = state::decode_claim(command.claim);
  if (view.machine == nullptr || !claim.has_value() || claim->items_max == 0) {
    return true;
  }
  const uint64_t ready = view.machine->ready_count(claim->subject);
  if (ready == 0) {
    std::exchange(done, {})(Status(), claim->empty_answer, view.origin);
    return false;
  }
  Subject subject(command.service, claim->subject);
  const auto reserved = reserved_.find(subject);
  if (reserved != reserved_.end() && reserved->second >= ready && held_.size() < kHeldCommandsMax) {
    hold(command, std::move(done), deadline);
    return false;
  }
  reserve_until_done(std::move(subject), claim->items_max, done);
  return true;
}

void ClaimArbiter::hold(const state::Command& command, state::Done done, Instant deadline) {
  state::Command header = command;
  header.body = {};
  header.claim = {};
  held_.push_back(
      {header, std::string(command.body), std::string(command.claim), std::move(done), deadline});
}

// The callback may outlive this replica, because the command may be sent on to a new leader.
void ClaimArbiter::reserve_until_done(Subject subject, uint64_t items, state::Done& done) {
  const auto reserved = reserved_.try_emplace(std::move(subject)).first;
  reserved->second += items;
  done = [this, reserved, items, alive = lifetime_.observe(), done = std::move(done)](
             const Status& status, std::string_view answer,
             const state::AnswerOrigin& origin) mutable {
    if (alive && (reserved->second -= items) == 0) {
      reserved_.erase(reserved);
    }
    done(status, answer, origin);
  };
}

}  // namespace quorate::node
