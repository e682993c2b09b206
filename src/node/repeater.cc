// SPDX-License-Identifier: Apache-2.0
#include "node/repeater.h"

#include <utility>

#include "base/mutant.h"
#include "state/routing.h"
#include "state/slots.h"

namespace quorate::node {
namespace {

constexpr Duration kRepeatCheckInterval = Duration::millis(20);
constexpr uint32_t kAttemptsAtOnce = 3;

}  // namespace

void Repeater::start(std::unique_ptr<Forwarded> request) {
  if (free_.empty() && slots_.size() == state::SlotUse::kSlotsMax) {
    return request->done(Status(Code::kResourceExhausted, "too many commands wait for a leader"),
                         {}, {request->group, {}, {}, self_.node});
  }
  if (free_.empty()) {
    free_.push_back(static_cast<uint32_t>(slots_.size()));
    slots_.emplace_back();
  }
  const uint32_t number = free_.back();
  free_.pop_back();
  Slot& slot = slots_[number];
  request->session = self_.session;
  slot.done = std::move(request->done);
  slot.request = std::move(request);
  slot.leaders_lost = 0;
  ++slot.generation;
  send(number);
}

void Repeater::send(uint32_t number) {
  Slot& slot = slots_[number];
  Forwarded& request = *slot.request;
  ++request.attempts;
  request.sequence = state::SlotUse{number, slot.generation, request.in_doubt}.sequence();
  const NodeId leader = routes_.leader_of(request.group);
  const uint64_t attempt = slot.attempt = ++attempts_;
  auto counts = [this, alive = alive_, number, attempt] {
    return *alive && slots_[number].attempt == attempt;
  };
  if (leader == self_.node) {
    slot.target = leader;
    request.done = [this, number, counts](const Status& status, std::string_view answer,
                                          const state::Origin& origin) {
      if (counts()) {
        on_answer(number, {status, {}, origin, answer});
      }
    };
    if (routes_.serve_here(request)) {
      return;
    }
  }
  slot.target = targets_.of(request);
  if (slot.target.none() || (slot.target != leader && !routes_.peer_alive(slot.target))) {
    targets_.forget(request.group);
    slot.attempt = 0;
    return;
  }
  const Duration left = request.deadline - routes_.now();
  routes_.call(
      slot.target, encode_request(request, left), left,
      [this, number, counts = std::move(counts)](const Status& status, std::string_view bytes) {
        if (counts()) {
          on_reply(number, status, bytes);
        }
      });
}

void Repeater::on_reply(uint32_t number, const Status& status, std::string_view bytes) {
  if (status.code() == Code::kUnknownOutcome) {
    return doubt(number, true);
  }
  if (!status.ok()) {
    return on_answer(number, {status, {}, {slots_[number].request->group, {}, {}, self_.node}, {}});
  }
  const Result<ForwardAnswer> answer = decode_answer(bytes);
  answer.ok() ? on_answer(number, *answer) : doubt(number, false);
}

void Repeater::on_answer(uint32_t number, const ForwardAnswer& answer) {
  Slot& slot = slots_[number];
  const Forwarded& request = *slot.request;
  const Code code = answer.status.code();
  // With an index, it comes from the group's gate and would be the same again.
  if (code == Code::kUnknownOutcome && answer.origin.index.none()) {
    return doubt(number, false);
  }
  // These refusals say nothing about earlier attempts.
  const bool is_of_attempt = code == Code::kResourceExhausted || code == Code::kPreconditionFailed;
  if (code != Code::kNotLeader && code != Code::kUnavailable && code != Code::kTimeout &&
      !(is_of_attempt && request.in_doubt)) {
    return end(number, answer);
  }
  targets_.learn(request.group, slot.target, answer.leader);
  slot.attempt = 0;
  if (!answer.leader.none() && request.attempts < kAttemptsAtOnce) {
    send(number);
  }
}

void Repeater::doubt(uint32_t number, bool is_target_lost) {
  Slot& slot = slots_[number];
  Forwarded& request = *slot.request;
  targets_.forget(request.group);
  request.in_doubt = true;
  slot.attempt = 0;
  slot.generation += MUTANT(repeats_are_new_commands) ? 1 : 0;
  slot.leaders_lost += is_target_lost ? 1 : 0;
  if (slot.leaders_lost > 1 && registry_.has(request.service) &&
      registry_.empty(request.service).effort_of(state::without_routing(request.body)) ==
          state::Effort::kSpeculative) {
    return refuse(number, Status(Code::kUnknownOutcome, "two leaders were lost while it ran"));
  }
  ++counters_.repeated;
}

void Repeater::tick(Instant now) {
  if (is_idle() || now < next_check_at_) {
    return;
  }
  next_check_at_ = now + kRepeatCheckInterval;
  // Callbacks may add slots, so no reference is kept across a call.
  for (uint32_t number = 0; number < slots_.size(); ++number) {
    if (slots_[number].attempt != 0) {
      const NodeId target = slots_[number].target;
      const NodeId leader = routes_.leader_of(slots_[number].request->group);
      if (leader.none() ? !routes_.peer_alive(target) : leader != target) {
        doubt(number, !routes_.peer_alive(target));
      }
    }
    if (slots_[number].request != nullptr && slots_[number].attempt == 0) {
      slots_[number].request->deadline > now
          ? send(number)
          : refuse(number, Status(Code::kUnavailable, "no leader for the group in time"));
    }
  }
}

void Repeater::refuse_waiting(const Status& status) {
  for (uint32_t number = 0; number < slots_.size(); ++number) {
    if (slots_[number].request != nullptr && slots_[number].attempt == 0) {
      refuse(number, status);
    }
  }
}

void Repeater::refuse(uint32_t number, const Status& status) {
  const Forwarded& request = *slots_[number].request;
  const Status outcome = request.in_doubt ? state::recoded(status, Code::kUnknownOutcome) : status;
  end(number, {outcome, {}, {request.group, {}, {}, self_.node}, {}});
}

void Repeater::end(uint32_t number, const ForwardAnswer& answer) {
  Slot& slot = slots_[number];
  state::Done done = std::move(slot.done);
  slot.request.reset();
  slot.attempt = 0;
  free_.push_back(number);
  done(answer.status, answer.answer, answer.origin);
}

}  // namespace quorate::node
