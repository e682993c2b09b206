// SPDX-License-Identifier: Apache-2.0
#include "node/serving/expiry.h"

#include <algorithm>
#include <string>

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::node {
namespace {

// A command depends on the time, so the next one may decode.
constexpr Duration kUndecodableRetryInterval = Duration::seconds(1);

class HeartbeatViewAtTime final : public state::HeartbeatView {
 public:
  HeartbeatViewAtTime(const state::LeaseHeartbeats& leases, Instant at)
      : leases_(leases), at_(at) {}
  [[nodiscard]] Duration silence_of(state::ServiceId service,
                                    std::string_view subject) const override {
    return leases_.silence_of(service, subject, at_);
  }

 private:
  const state::LeaseHeartbeats& leases_;
  const Instant at_;
};

}  // namespace

bool ExpiryDriver::check_expired(Stamp time, Instant now) {
  if (!std::exchange(is_next_expiry_known_, true)) {
    next_expiry_ = state_.machine().next_due();
  }
  leases_.tick(now);  // detects a process stall, which must not count as client silence
  return command_.empty() && next_expiry_ <= time;
}

Status ExpiryDriver::make_command(Stamp time, Instant now, uint8_t level) {
  ASSERT(inflight_command_index_.none() && command_.empty(),
         "only one expiry command may be in flight");
  state::BatchWriter batch;
  Duration pause =
      state_.machine().add_due_commands(time, HeartbeatViewAtTime(leases_, now), level, batch);
  const std::string due_commands = batch.build();
  Status refusal;
  state::BatchReader reader(due_commands);
  for (state::BatchCommand command; reader.next(command);) {
    if (Status status = state_.machine().check_can_apply(command); status.ok()) {
      batch.add(command);
    } else {
      refusal = std::move(status);
      pause = std::min(pause, kUndecodableRetryInterval);
    }
  }
  if (batch.empty()) {
    next_check_at_ = now + pause;
  } else {
    command_ = Buffer::adopt(batch.build());
  }
  return refusal;
}

void ExpiryDriver::drop_command() {
  inflight_command_index_ = Index();
  next_check_at_ = Instant();
  command_ = Buffer();
}

void ExpiryDriver::record_heartbeat(const WaitingRead& heartbeat, Instant now) {
  const state::GroupMachine& machine = state_.machine();
  std::vector<std::string> subjects;
  machine.append_renewed_leases(heartbeat.service, heartbeat.body, subjects);
  for (const std::string& subject : subjects) {
    leases_.record_heartbeat(
        heartbeat.service, subject, now,
        [&machine](state::ServiceId service, std::string_view tracked_subject) {
          return machine.has_lease(service, tracked_subject);
        });
  }
}

void ExpiryDriver::queue_heartbeat(WaitingRead heartbeat) {
  ASSERT(must_heartbeats_wait());
  if (heartbeats_.size() >= limits::kPendingRequestsMax) {
    heartbeat.done(Status(Code::kResourceExhausted, "too many heartbeats are waiting; retry later"),
                   {}, state_.origin());
  } else {
    heartbeats_.push_back(std::move(heartbeat));
  }
}

void ExpiryDriver::refuse_heartbeats() {
  for (WaitingRead& heartbeat : take_heartbeats()) {
    heartbeat.done(Status(Code::kUnavailable,
                          "the heartbeat was not confirmed: the leader changed or timed out"),
                   {}, state_.origin());
  }
}

Instant ExpiryDriver::next_check(Instant now, Duration horizon) const {
  if (!has_next_expiry() || !inflight_command_index_.none()) {
    return Instant::never();
  }
  const Stamp time = state_.time_at(now);
  if (next_expiry_ >= time + horizon) {
    return Instant::never();
  }
  return std::max(next_check_at_, now + (next_expiry_ - time));
}

}  // namespace quorate::node
