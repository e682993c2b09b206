// SPDX-License-Identifier: Apache-2.0
#include "node/heavy_commands.h"

#include <algorithm>
#include <utility>

#include "base/limits.h"

namespace quorate::node {
namespace {

// The unit in which a pause is divided.
constexpr uint64_t kPartBytes = 64 * 1024;

const Status kFull(Code::kResourceExhausted, "too many large commands wait at this node",
                   Reason::kOverloaded);
const Status kLate(Code::kTimeout,
                   "other large commands were before this one for too long; nothing changed",
                   Reason::kOverloaded);

bool share_a_line(const TouchedKeys& one, const TouchedKeys& other) {
  if (one.everything || other.everything) {
    return !one.none() && !other.none();
  }
  return std::any_of(one.lines.begin(), one.lines.end(), [&other](auto line) {
    return std::find(other.lines.begin(), other.lines.end(), line) != other.lines.end();
  });
}

Duration time_for(uint64_t work) {
  return Duration::micros(static_cast<int64_t>(work * 1'000'000 / HeavyCommands::kBytesPerSecond));
}

}  // namespace

bool HeavyCommands::holds(GroupId group, const TouchedKeys& touched) const {
  return std::any_of(waiting_.begin(), waiting_.end(), [&](const Command& command) {
    return command.group == group && share_a_line(command.touched, touched);
  });
}

void HeavyCommands::add(Command command) {
  if (waiting_bytes_ + command.size > kWaitingBytesMax && !waiting_.empty()) {
    command.go(kFull, 0);
    return;
  }
  waiting_bytes_ += command.size;
  waiting_.push_back(std::move(command));
}

bool HeavyCommands::may_go(uint64_t work, Instant now) const {
  if (work < kHeavyBytes) {
    return true;  // it only waited for its keys
  }
  uint64_t sum = work;
  for (const Sent& sent : under_way_) {
    sum += sent.work;
  }
  return now >= free_at_ && (under_way_.empty() || sum <= kUnderWayMax);
}

uint64_t HeavyCommands::send(uint64_t work, Instant now) {
  ++last_number_;
  if (work >= kHeavyBytes) {
    under_way_.push_back({last_number_, work, now});
    // The machine refuses a command with more work than this, and does none of it.
    free_at_ = now + time_for(std::min(work, limits::kKvWorkBytesMax));
  }
  return last_number_;
}

Instant HeavyCommands::next_change(Instant now) const {
  if (waiting_.empty()) {
    return Instant::never();
  }
  if (may_go(waiting_.front().work, now)) {
    return now;
  }
  // The first one waits for the end of a pause, or else for the commands that are under way.
  Instant at = now < free_at_ ? free_at_ : under_way_.front().at + kPatience;
  for (const Command& command : waiting_) {
    at = std::min(at, command.latest);
  }
  return at;
}

void HeavyCommands::advance(Instant now) {
  end_late(now);
  forget_silent(now);
  while (!waiting_.empty() && may_go(waiting_.front().work, now)) {
    Command command = std::move(waiting_.front());
    waiting_.pop_front();
    waiting_bytes_ -= command.size;
    command.go(Status::success(), send(command.work, now));  // this may add others
  }
}

void HeavyCommands::forget_silent(Instant now) {
  std::erase_if(under_way_, [now](const Sent& sent) { return now - sent.at >= kPatience; });
}

void HeavyCommands::end_late(Instant now) {
  std::vector<Command> late;
  for (auto at = waiting_.begin(); at != waiting_.end();) {
    if (at->latest > now) {
      ++at;
      continue;
    }
    waiting_bytes_ -= at->size;
    late.push_back(std::move(*at));
    at = waiting_.erase(at);
  }
  for (Command& command : late) {
    command.go(kLate, 0);
  }
}

void HeavyCommands::ended(uint64_t number, Instant now, Pause length) {
  const auto sent = std::find_if(under_way_.begin(), under_way_.end(),
                                 [number](const Sent& each) { return each.number == number; });
  if (sent == under_way_.end()) {
    return;
  }
  const auto parts = static_cast<int64_t>(std::min(sent->work, kUnderWayMax) / kPartBytes);
  const Duration pause = (now - sent->at) * parts / (kUnderWayMax / kPartBytes);
  free_at_ = std::max(free_at_, now + std::min(pause, kPauseMax) / static_cast<int64_t>(length));
  under_way_.erase(sent);
}

}  // namespace quorate::node
