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
  return state::without_stand_in(state::without_routing(command.body));
}

// A throttled request is released from its queue only if at least this much time remains until its
// deadline. Otherwise it is rejected, because a timeout in flight would leave its outcome unknown.
// The required time is never more than half of the request's timeout.
//
// kTimeToCommit applies to the leader's queue (kLog). kTimeToEnd applies to the other queues, and
// is longer because a command may have to wait again at the leader.
constexpr Duration kTimeToEnd = Duration::seconds(3);
constexpr Duration kTimeToCommit = Duration::seconds(2);

bool is_heavy(uint64_t work) { return work >= HeavyCommandQueue::kHeavyBytes; }

// After a command that writes or copies megabytes, the next such command is delayed. The delay is
// proportional to those bytes, counted in units of this size.
constexpr uint64_t kPartBytes = 64 * 1024;

const Status kFull(Code::kResourceExhausted, "too many large commands are queued on this node",
                   Reason::kOverloaded);
const Status kLate(Code::kTimeout, "waited too long behind other large commands; nothing changed",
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
  return Duration::micros(
      static_cast<int64_t>(work * 1'000'000 / HeavyCommandQueue::kBytesPerSecond));
}

}  // namespace

LargeRequestPacer::~LargeRequestPacer() {
  lifetime_.end();
  context_.timer.cancel(timer_);
}

bool LargeRequestPacer::try_defer(const state::Command& command, state::Done& done) {
  const uint64_t work = work_of(command);
  const bool waits = is_heavy(work) || holds(kClients, command);
  if (!waits && !holds(kLog, command)) {
    return false;
  }
  auto request = to_forward(command, context_.clock.now() + command.timeout, std::move(done));
  if (waits) {
    wait(kClients, std::move(request), work);
  } else {
    enter(std::move(request));
  }
  return true;
}

bool LargeRequestPacer::try_defer(const state::Query& query, state::Done& done) {
  const uint64_t work = work_of(query, done);
  if (!is_heavy(work)) {
    return false;
  }
  const Instant deadline = context_.clock.now() + query.timeout;
  wait(kReads, to_forward(ForwardKind::kQuery, query, deadline, std::move(done)), work);
  return true;
}

bool LargeRequestPacer::try_defer(ForwardedRequest& command) {
  if (!must_enter(command_of(command, context_.now))) {
    return false;
  }
  enter(std::make_unique<ForwardedRequest>(std::move(command)));
  return true;
}

uint64_t LargeRequestPacer::work_of(const state::Command& command) {
  const std::optional<CostEstimators>& costs = context_.options.costs;
  const uint64_t size = command.body.size();
  if (is_heavy(size) || !costs || command.service != costs->service ||
      !costs->may_copy(without_prefixes(command))) {
    return size;
  }
  // A short command such as APPEND may copy a large stored value, so look at the state machine. Do
  // so even while a long command has yielded midway, or commands that arrive then would escape
  // throttling.
  const state::LocalReadView here = host_.peek(command.group, command.service, false);
  return size +
         (here.machine ? costs->copied_by(without_prefixes(command), *here.machine, here.now) : 0);
}

uint64_t LargeRequestPacer::work_of(const state::Query& query, state::Done& done) {
  const std::optional<CostEstimators>& costs = context_.options.costs;
  if (!costs || query.service != costs->service || !costs->may_read_much(query.body)) {
    return 0;
  }
  // Estimating the result size of a range scan is itself expensive. A single scan needs no
  // throttling, so the estimate is made only if another scan is in flight.
  const bool is_search = costs->is_search(query.body);
  if (is_search) {
    uint32_t& searches = searches_[query.group.value() % searches_.size()];
    done = [&searches, alive = lifetime_.observe(), wanted = std::move(done)](
               const Status& status, std::string_view answer,
               const state::AnswerOrigin& from) mutable {
      if (alive) {
        ASSERT(searches > 0);
        --searches;
      }
      wanted(status, answer, from);
    };
    if (searches++ == 0) {
      return 0;
    }
  }
  const state::LocalReadView here = host_.peek(query.group, query.service, is_search);
  if (!here.machine) {
    return 0;
  }
  return costs->read_by(query.body, *here.machine, here.now);
}

// Returns the keys that the command touches, so that it does not overtake a throttled command on
// the same keys. This reuses the cache's invalidation rules (`options.cache`). Without such rules,
// every command counts as touching all keys.
TouchedKeys LargeRequestPacer::touched_by(const state::Command& command) const {
  return context_.options.cache.touched_by(command.service, without_prefixes(command));
}

bool LargeRequestPacer::holds(QueueKind queue, const state::Command& command) const {
  return !queues_[queue].is_idle() && queues_[queue].holds(command.group, touched_by(command));
}

// Returns true if the command must wait in kLog, the queue with which a leader throttles large log
// writes. Only the command's encoded size counts. The cost of applying the command is ignored.
bool LargeRequestPacer::must_enter(const state::Command& command) const {
  return (is_heavy(command.body.size()) && host_.leads(command.group)) || holds(kLog, command);
}

void LargeRequestPacer::enter(std::unique_ptr<ForwardedRequest> command) {
  const uint64_t size = command->body.size();
  if (must_enter(command_of(*command, context_.now))) {
    wait(kLog, std::move(command), size);
  } else {
    host_.pass(std::move(command));
  }
}

void LargeRequestPacer::wait(QueueKind queue, std::unique_ptr<ForwardedRequest> request,
                             uint64_t work) {
  const Instant now = context_.clock.now();
  const state::Command view = command_of(*request, now);
  const Duration needed = std::min(view.timeout / 2, queue == kLog ? kTimeToCommit : kTimeToEnd);
  HeavyCommandQueue::Command waiting{.group = view.group,
                                     .touched = queue == kReads ? TouchedKeys() : touched_by(view),
                                     .work = work,
                                     .size = view.body.size(),
                                     .user = request->user,
                                     .latest = request->deadline - needed};
  waiting.go = [this, queue, held = std::move(request)](const Status& status,
                                                        uint64_t number) mutable {
    if (status.ok()) {
      release(queue, std::move(held), number);
    } else {
      held->done(status, {}, state::AnswerOrigin{held->group, {}, {}, {}});
    }
  };
  queues_[queue].add(std::move(waiting));
  queues_[queue].advance(now);
  arm();
}

void LargeRequestPacer::release(QueueKind queue, std::unique_ptr<ForwardedRequest> request,
                                uint64_t number) {
  // When this request completes, the next throttled request may start. But this callback may run
  // while an entry is being applied. So it does not release the next request directly, but sets the
  // timer to do so.
  request->done = [this, alive = lifetime_.observe(), queue, number,
                   done = std::move(request->done)](const Status& status, std::string_view answer,
                                                    const state::AnswerOrigin& origin) mutable {
    if (alive) {
      using PauseLength = HeavyCommandQueue::PauseLength;
      queues_[queue].ended(number, context_.clock.now(),
                           queue == kLog ? PauseLength::kHalf : PauseLength::kWhole);
      arm();
    }
    done(status, answer, origin);
  };
  if (queue == kClients) {
    enter(std::move(request));
  } else {
    host_.pass(std::move(request));
  }
}

// Sets the timer for the next time at which a queue needs attention. A timer that is already set
// for an earlier time is left alone: it fires, finds nothing to do, and is set again.
void LargeRequestPacer::arm() {
  const Instant now = context_.clock.now();
  Instant at = Instant::never();
  for (const HeavyCommandQueue& queue : queues_) {
    at = std::min(at, queue.next_change(now));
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
    arm();
  });
}

// ---- HeavyCommandQueue --------------------------------------------------------------------------

bool HeavyCommandQueue::holds(GroupId group, const TouchedKeys& touched) const {
  // Comparing two commands with many keys takes quadratic time. Waiting is always safe, so the
  // search gives up after about a millisecond.
  constexpr uint64_t kComparisonsMax = 4'000'000;
  uint64_t comparisons = 0;
  return std::any_of(waiting_.begin(), waiting_.end(), [&](const Command& command) {
    if (command.group != group) {
      return false;
    }
    comparisons += command.touched.lines.size() * touched.lines.size();
    return comparisons > kComparisonsMax || share_a_line(command.touched, touched);
  });
}

void HeavyCommandQueue::add(Command command) {
  if (waiting_bytes_ + command.size > kWaitingBytesMax && !waiting_.empty()) {
    command.go(kFull, 0);
    return;
  }
  waiting_bytes_ += command.size;
  const auto own =
      std::ranges::find(waiting_.rbegin(), waiting_.rend(), command.user, &Command::user);
  // Commands that have timed out leave empty rounds, so the first round need not follow round_.
  const uint64_t first = waiting_.empty() ? 0 : waiting_.front().round;
  const uint64_t round = own == waiting_.rend() ? std::max(round_ + 1, first) : own->round + 1;
  waiting_.insert(std::ranges::upper_bound(waiting_, round, {}, &WaitingCommand::round),
                  {std::move(command), round});
}

bool HeavyCommandQueue::may_go(uint64_t work, Instant now) const {
  if (work < kHeavyBytes) {
    return true;  // a small command is only queued to stay behind others on the same keys
  }
  uint64_t sum = work;
  for (const SentCommand& sent : under_way_) {
    sum += sent.work;
  }
  return now >= free_at_ && (under_way_.empty() || sum <= kUnderWayMax);
}

uint64_t HeavyCommandQueue::send(uint64_t work, Instant now) {
  ++last_number_;
  if (work >= kHeavyBytes) {
    under_way_.push_back({last_number_, work, now});
    // Delay the next heavy command in proportion to `work`. At most kKvWorkBytesMax bytes count,
    // because the state machine rejects a larger command without doing its work.
    free_at_ = now + time_for(std::min(work, limits::kKvWorkBytesMax));
  }
  return last_number_;
}

Instant HeavyCommandQueue::next_change(Instant now) const {
  if (waiting_.empty()) {
    return Instant::never();
  }
  if (may_go(waiting_.front().work, now)) {
    return now;
  }
  ASSERT(now < free_at_ || !under_way_.empty());
  // The first waiting command is blocked either by the delay after the previous heavy command
  // (until free_at_), or because too much work is in flight. In the second case, check again when
  // the oldest command in flight reaches kTimeout and no longer counts towards the limit.
  Instant at = now < free_at_ ? free_at_ : under_way_.front().at + kTimeout;
  for (const Command& command : waiting_) {
    at = std::min(at, command.latest);
  }
  return at;
}

void HeavyCommandQueue::advance(Instant now) {
  end_late(now);
  forget_silent(now);
  while (!waiting_.empty() && may_go(waiting_.front().work, now)) {
    round_ = waiting_.front().round;
    Command command = std::move(waiting_.front());
    waiting_.pop_front();
    ASSERT(waiting_bytes_ >= command.size);
    waiting_bytes_ -= command.size;
    command.go(Status::success(), send(command.work, now));  // may re-enter add()
  }
}

void HeavyCommandQueue::forget_silent(Instant now) {
  std::erase_if(under_way_, [now](const SentCommand& sent) { return now - sent.at >= kTimeout; });
}

void HeavyCommandQueue::end_late(Instant now) {
  std::vector<Command> late;
  for (auto at = waiting_.begin(); at != waiting_.end();) {
    if (at->latest > now) {
      ++at;
      continue;
    }
    ASSERT(waiting_bytes_ >= at->size);
    waiting_bytes_ -= at->size;
    late.push_back(std::move(*at));
    at = waiting_.erase(at);
  }
  for (Command& command : late) {
    command.go(kLate, 0);
  }
}

void HeavyCommandQueue::ended(uint64_t number, Instant now, PauseLength length) {
  const auto sent =
      std::find_if(under_way_.begin(), under_way_.end(),
                   [number](const SentCommand& each) { return each.number == number; });
  if (sent == under_way_.end()) {
    return;
  }
  const auto parts = static_cast<int64_t>(std::min(sent->work, kUnderWayMax) / kPartBytes);
  const Duration pause = (now - sent->at) * parts / (kUnderWayMax / kPartBytes);
  free_at_ = std::max(free_at_, now + std::min(pause, kPauseMax) / static_cast<int64_t>(length));
  under_way_.erase(sent);
}

}  // namespace quorate::node
