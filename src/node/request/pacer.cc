// SPDX-License-Identifier: Apache-2.0
#include "node/request/pacer.h"

#include <algorithm>
#include <string_view>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "state/batch.h"
#include "state/routing.h"

namespace quorate::node {
namespace {

// Returns the command's body as its service decodes it. Strips two optional prefixes: the version
// of the routing settings, and the hash of a script that was replaced by its effects.
std::string_view without_prefixes(const state::Command& command) {
  return state::without_substitute_prefix(state::without_routing(command.body));
}

// A throttled request is released from its queue only if at least this much time remains until its
// deadline. Otherwise it is rejected, because a timeout in flight would leave its outcome unknown.
// The required time is never more than half of the request's timeout.
//
// kCommitTimeReserve applies to the leader's queue (kLeaderLog). kCompletionTimeReserve applies to
// the other queues, and is longer because a command may have to wait again at the leader.
constexpr Duration kCompletionTimeReserve = Duration::seconds(3);
constexpr Duration kCommitTimeReserve = Duration::seconds(2);

bool is_heavy(uint64_t cost_bytes) { return cost_bytes >= HeavyCommandQueue::kHeavyBytes; }

// After a command that writes or copies megabytes, the next such command is delayed. The delay is
// proportional to those bytes, counted in units of this size.
constexpr uint64_t kCostUnitBytes = 64 * 1024;

const Status kQueueFullError(Code::kResourceExhausted,
                             "too many large commands are queued on this node",
                             Reason::kOverloaded);
const Status kQueueTimeoutError(Code::kTimeout,
                                "waited too long behind other large commands; nothing changed",
                                Reason::kOverloaded);

bool keys_overlap(const TouchedKeys& keys, const TouchedKeys& other) {
  if (keys.all_lines || other.all_lines) {
    return !keys.empty() && !other.empty();
  }
  return std::ranges::any_of(
      keys.lines, [&other](auto line) { return std::ranges::contains(other.lines, line); });
}

Duration duration_at_rate(uint64_t cost_bytes) {
  return Duration::micros(
      static_cast<int64_t>(cost_bytes * 1'000'000 / HeavyCommandQueue::kBytesPerSecond));
}

}  // namespace

LargeRequestPacer::~LargeRequestPacer() {
  lifetime_.end();
  context_.timer.cancel(timer_);
}

bool LargeRequestPacer::try_defer(const state::Command& command, state::Done& done) {
  const uint64_t cost_bytes = cost_of(command);
  const bool must_wait = is_heavy(cost_bytes) || has_conflict(kClientWrites, command);
  if (!must_wait && !has_conflict(kLeaderLog, command)) {
    return false;
  }
  auto request = make_forwarded(command, context_.clock.now() + command.timeout, std::move(done));
  if (must_wait) {
    enqueue(kClientWrites, std::move(request), cost_bytes);
  } else {
    submit_to_log(std::move(request));
  }
  return true;
}

bool LargeRequestPacer::try_defer(const state::Query& query, state::Done& done) {
  const uint64_t cost_bytes = cost_of(query, done);
  if (!is_heavy(cost_bytes)) {
    return false;
  }
  const Instant deadline = context_.clock.now() + query.timeout;
  enqueue(kReads, make_forwarded(ForwardKind::kQuery, query, deadline, std::move(done)),
          cost_bytes);
  return true;
}

bool LargeRequestPacer::try_defer(ForwardedRequest& request) {
  if (request.kind == ForwardKind::kQuery) {
    const uint64_t cost_bytes =
        cost_of(state::Query{request.group, request.service, {}, request.body}, request.done);
    if (is_heavy(cost_bytes)) {
      enqueue(kReads, std::make_unique<ForwardedRequest>(std::move(request)), cost_bytes);
    }
    return is_heavy(cost_bytes);
  }
  if (!needs_log_pacing(command_of(request, context_.now))) {
    return false;
  }
  submit_to_log(std::make_unique<ForwardedRequest>(std::move(request)));
  return true;
}

uint64_t LargeRequestPacer::cost_of(const state::Command& command) {
  const std::optional<CostEstimators>& costs = context_.options.cost_estimators;
  const uint64_t size = command.body.size();
  if (is_heavy(size) || !costs || command.service != costs->service ||
      !costs->may_copy(without_prefixes(command))) {
    return size;
  }
  // A short command such as APPEND may copy a large stored value, so look at the state machine. Do
  // so even while a long command has yielded midway, or commands that arrive then would escape
  // throttling.
  const state::LocalReadView view = delegate_.peek(command.group, command.service, false);
  return size +
         (view.machine ? costs->copy_bytes(without_prefixes(command), *view.machine, view.now) : 0);
}

uint64_t LargeRequestPacer::cost_of(const state::Query& query, state::Done& done) {
  const std::optional<CostEstimators>& costs = context_.options.cost_estimators;
  if (!costs || query.service != costs->service || !costs->may_be_large_read(query.body)) {
    return 0;
  }
  // Estimating the result size of a range scan is itself expensive. A single scan needs no
  // throttling, so the estimate is made only if another scan is in flight.
  const bool is_scan = costs->is_scan(query.body);
  if (is_scan) {
    uint32_t& scans = inflight_scans_[query.group.value() % inflight_scans_.size()];
    done = [&scans, alive = lifetime_.observe(), original_done = std::move(done)](
               const Status& status, std::string_view answer,
               const state::AnswerOrigin& origin) mutable {
      if (alive) {
        ASSERT(scans > 0);
        --scans;
      }
      original_done(status, answer, origin);
    };
    if (scans++ == 0) {
      return 0;
    }
  }
  const state::LocalReadView view = delegate_.peek(query.group, query.service, is_scan);
  if (!view.machine) {
    return 0;
  }
  return costs->read_bytes(query.body, *view.machine, view.now);
}

// Returns the keys that the command touches, so that it does not overtake a throttled command on
// the same keys. This reuses the cache's invalidation rules (`options.cache`). Without such rules,
// every command counts as touching all keys.
TouchedKeys LargeRequestPacer::keys_touched_by(const state::Command& command) const {
  return context_.options.cache.keys_touched_by(command.service, without_prefixes(command));
}

bool LargeRequestPacer::has_conflict(QueueKind queue, const state::Command& command) const {
  return !queues_[queue].is_idle() &&
         queues_[queue].has_conflict(command.group, keys_touched_by(command));
}

// Returns true if the command must wait in kLeaderLog, the queue with which a leader throttles
// large log writes. Only the command's encoded size counts. The cost of applying the command is
// ignored.
bool LargeRequestPacer::needs_log_pacing(const state::Command& command) const {
  return (is_heavy(command.body.size()) && delegate_.is_leader(command.group)) ||
         has_conflict(kLeaderLog, command);
}

void LargeRequestPacer::submit_to_log(std::unique_ptr<ForwardedRequest> command) {
  const uint64_t size = command->body.size();
  if (needs_log_pacing(command_of(*command, context_.now))) {
    enqueue(kLeaderLog, std::move(command), size);
  } else {
    delegate_.resume_request(std::move(command));
  }
}

void LargeRequestPacer::enqueue(QueueKind queue, std::unique_ptr<ForwardedRequest> request,
                                uint64_t cost_bytes) {
  const Instant now = context_.clock.now();
  const state::Command view = command_of(*request, now);
  const Duration time_reserve =
      std::min(view.timeout / 2, queue == kLeaderLog ? kCommitTimeReserve : kCompletionTimeReserve);
  HeavyCommandQueue::Command waiting{
      .group = view.group,
      .touched_keys = queue == kReads ? TouchedKeys() : keys_touched_by(view),
      .cost_bytes = cost_bytes,
      .size = view.body.size(),
      .user = request->user,
      .deadline = request->deadline - time_reserve};
  waiting.on_release = [this, queue, owned_request = std::move(request)](
                           const Status& status, uint64_t command_id) mutable {
    if (status.ok()) {
      release(queue, std::move(owned_request), command_id);
    } else {
      owned_request->done(status, {}, state::AnswerOrigin{owned_request->group, {}, {}, {}});
    }
  };
  queues_[queue].add(std::move(waiting));
  queues_[queue].advance(now);
  arm_timer();
}

void LargeRequestPacer::release(QueueKind queue, std::unique_ptr<ForwardedRequest> request,
                                uint64_t command_id) {
  // When this request completes, the next throttled request may start. But this callback may run
  // while an entry is being applied. So it does not release the next request directly, but sets the
  // timer to do so.
  request->done = [this, alive = lifetime_.observe(), queue, command_id,
                   done = std::move(request->done)](const Status& status, std::string_view answer,
                                                    const state::AnswerOrigin& origin) mutable {
    if (alive) {
      using PauseLength = HeavyCommandQueue::PauseLength;
      queues_[queue].on_finished(
          command_id, context_.clock.now(),
          queue == kLeaderLog ? PauseLength::kHalfPause : PauseLength::kFullPause);
      arm_timer();
    }
    done(status, answer, origin);
  };
  if (queue == kClientWrites) {
    submit_to_log(std::move(request));
  } else {
    delegate_.resume_request(std::move(request));
  }
}

// Sets the timer for the next time at which a queue needs attention. A timer that is already set
// for an earlier time is left alone: it fires, finds nothing to do, and is set again.
void LargeRequestPacer::arm_timer() {
  const Instant now = context_.clock.now();
  Instant at = Instant::never();
  for (const HeavyCommandQueue& queue : queues_) {
    at = std::min(at, queue.next_wakeup(now));
  }
  if (at >= timer_at_) {
    return;
  }
  context_.timer.cancel(timer_);
  timer_at_ = at;
  timer_ = context_.timer.start(at, [this] {
    timer_at_ = Instant::never();
    for (HeavyCommandQueue& queue : queues_) {
      queue.advance(context_.clock.now());
    }
    arm_timer();
  });
}

// ---- HeavyCommandQueue --------------------------------------------------------------------------

bool HeavyCommandQueue::has_conflict(GroupId group, const TouchedKeys& touched_keys) const {
  // Comparing two commands with many keys takes quadratic time. Waiting is always safe, so the
  // search gives up after about a millisecond.
  constexpr uint64_t kComparisonsMax = 4'000'000;
  uint64_t comparisons = 0;
  return std::ranges::any_of(waiting_, [&](const Command& command) {
    if (command.group != group) {
      return false;
    }
    comparisons += command.touched_keys.lines.size() * touched_keys.lines.size();
    return comparisons > kComparisonsMax || keys_overlap(command.touched_keys, touched_keys);
  });
}

void HeavyCommandQueue::add(Command command) {
  if (waiting_bytes_ + command.size > kWaitingBytesMax && !waiting_.empty()) {
    command.on_release(kQueueFullError, 0);
    return;
  }
  waiting_bytes_ += command.size;
  const auto last_of_user =
      std::ranges::find(waiting_.rbegin(), waiting_.rend(), command.user, &Command::user);
  // Commands that have timed out leave empty rounds, so the first round need not follow round_.
  const uint64_t first_round = waiting_.empty() ? 0 : waiting_.front().round;
  const uint64_t round =
      last_of_user == waiting_.rend() ? std::max(round_ + 1, first_round) : last_of_user->round + 1;
  waiting_.insert(std::ranges::upper_bound(waiting_, round, {}, &WaitingCommand::round),
                  {std::move(command), round});
}

bool HeavyCommandQueue::can_release(uint64_t cost_bytes, Instant now) const {
  if (cost_bytes < kHeavyBytes) {
    return true;  // a small command is only queued to stay behind others on the same keys
  }
  uint64_t sum = cost_bytes;
  for (const SentCommand& sent : inflight_) {
    sum += sent.cost_bytes;
  }
  return now >= next_release_at_ && (inflight_.empty() || sum <= kHeavyInflightBytesMax);
}

uint64_t HeavyCommandQueue::mark_sent(uint64_t cost_bytes, Instant now) {
  ++last_command_id_;
  if (cost_bytes >= kHeavyBytes) {
    inflight_.push_back({last_command_id_, cost_bytes, now});
    // Delay the next heavy command in proportion to `cost_bytes`. At most kKvWorkBytesMax bytes
    // count, because the state machine rejects a larger command without doing its work.
    next_release_at_ = now + duration_at_rate(std::min(cost_bytes, limits::kKvWorkBytesMax));
  }
  return last_command_id_;
}

Instant HeavyCommandQueue::next_wakeup(Instant now) const {
  if (waiting_.empty()) {
    return Instant::never();
  }
  if (can_release(waiting_.front().cost_bytes, now)) {
    return now;
  }
  ASSERT(now < next_release_at_ || !inflight_.empty());
  // The first waiting command is blocked either by the delay after the previous heavy command
  // (until next_release_at_), or because too much work is in flight. In the second case, check
  // again when the oldest command in flight reaches kInflightTimeout and no longer counts towards
  // the limit.
  Instant at =
      now < next_release_at_ ? next_release_at_ : inflight_.front().sent_at + kInflightTimeout;
  for (const Command& command : waiting_) {
    at = std::min(at, command.deadline);
  }
  return at;
}

void HeavyCommandQueue::advance(Instant now) {
  fail_expired(now);
  expire_inflight(now);
  while (!waiting_.empty() && can_release(waiting_.front().cost_bytes, now)) {
    round_ = waiting_.front().round;
    Command command = std::move(waiting_.front());
    waiting_.pop_front();
    ASSERT(waiting_bytes_ >= command.size);
    waiting_bytes_ -= command.size;
    command.on_release(Status::success(),
                       mark_sent(command.cost_bytes, now));  // may re-enter add()
  }
}

void HeavyCommandQueue::expire_inflight(Instant now) {
  std::erase_if(inflight_,
                [now](const SentCommand& sent) { return now - sent.sent_at >= kInflightTimeout; });
}

void HeavyCommandQueue::fail_expired(Instant now) {
  std::vector<Command> expired;
  for (auto at = waiting_.begin(); at != waiting_.end();) {
    if (at->deadline > now) {
      ++at;
      continue;
    }
    ASSERT(waiting_bytes_ >= at->size);
    waiting_bytes_ -= at->size;
    expired.push_back(std::move(*at));
    at = waiting_.erase(at);
  }
  for (Command& command : expired) {
    command.on_release(kQueueTimeoutError, 0);
  }
}

void HeavyCommandQueue::on_finished(uint64_t command_id, Instant now, PauseLength length) {
  const auto sent = std::ranges::find_if(
      inflight_, [command_id](const SentCommand& each) { return each.command_id == command_id; });
  if (sent == inflight_.end()) {
    return;
  }
  const auto cost_units =
      static_cast<int64_t>(std::min(sent->cost_bytes, kHeavyInflightBytesMax) / kCostUnitBytes);
  const Duration pause =
      (now - sent->sent_at) * cost_units / (kHeavyInflightBytesMax / kCostUnitBytes);
  next_release_at_ =
      std::max(next_release_at_, now + std::min(pause, kPauseMax) / static_cast<int64_t>(length));
  inflight_.erase(sent);
}

}  // namespace quorate::node
