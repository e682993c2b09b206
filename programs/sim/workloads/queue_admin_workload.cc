// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/queue_admin_workload.h"

namespace quorate::sim {
namespace {

namespace queue = service::queue;

constexpr Duration kAdministeredLease = Duration::seconds(77);
constexpr Duration kAdministratorTimeout = Duration::seconds(2);
// The keys of the test messages. Using several keys spreads the messages over the queue's
// partitions.
constexpr std::string_view kAdministeredKeys[] = {"a", "b", "c", "d", "e", "f"};

}  // namespace

// Schedules the next request. Half of the requests are sent after only a millisecond, in order to
// reach a node before its local copy of the queue settings reflects the previous request.
void QueueAdminWorkload::attempt_later() {
  ++attempt_;
  world_.after(Duration::millis(prng_.bernoulli(1, 2) ? 1 : prng_.between(1, 600)),
               [this] { attempt(); });
}

void QueueAdminWorkload::attempt() {
  if (stopped_) {
    return;
  }
  switch (step_) {
    case AdminStep::kCreate:
      return send(queue::Configure{.queue = queue_, .lease = kAdministeredLease});
    case AdminStep::kSpread:
      return send(queue::Configure{
          .queue = queue_, .lease = kAdministeredLease, .partitions = cluster_.plan().groups});
    case AdminStep::kFill: {
      queue::Produce produce{.queue = queue_};
      for (const std::string_view key : kAdministeredKeys) {
        produce.messages.push_back({.body = key, .key = key, .dedup = key});
      }
      return send(produce);
    }
    case AdminStep::kPurge: return send(queue::Purge{.queue = queue_});
    case AdminStep::kDrop: return send(queue::Drop{.queue = queue_});
    case AdminStep::kSeeFull:
    case AdminStep::kSeeEmpty:
    case AdminStep::kSeeGone: return send(queue::Info{queue_});
  }
}

template <class Verb>
void QueueAdminWorkload::send(const Verb& verb) {
  NodeId node;
  QueueAdminFrontend* const via = any_frontend<QueueAdminFrontend>(node);
  if (via == nullptr) {
    return attempt_later();
  }
  const auto on_result = [this, attempt = attempt_](const Result<typename Verb::Answer>& answer,
                                                    const state::AnswerOrigin&) {
    if (attempt == attempt_) {
      on_answer(answer);
    }
  };
  world_.after(kAdministratorTimeout, [on_result] {
    on_result(Status(Code::kUnknownOutcome, "the node does not respond"), {});
  });
  via->queues.call(verb, {.timeout = Duration::seconds(1)}, on_result);
}

template <class Answer>
void QueueAdminWorkload::on_answer(const Result<Answer>& answer) {
  if (answer.ok()) {
    return advance();
  }
  const bool is_final = row_of(answer.status().code()).retry == RetrySafety::kNo;
  if (is_final && is_sure_) {
    return complain("a request about " + queue_ + " was refused: " + answer.status().to_string());
  }
  is_sure_ = false;
  if (is_final) {
    begin_round();
  } else {
    attempt_later();
  }
}

void QueueAdminWorkload::on_answer(const Result<queue::QueueDetails>& details) {
  if (!details.ok() && row_of(details.status().code()).retry != RetrySafety::kNo) {
    return attempt_later();
  }
  bool is_right = false;
  if (step_ == AdminStep::kSeeGone) {
    is_right = !is_sure_ || details.status().code() == Code::kNotFound;
  } else if (details.ok()) {
    const uint64_t sent = step_ == AdminStep::kSeeFull ? std::size(kAdministeredKeys) : 0;
    is_right = details->settings.lease == kAdministeredLease &&
               details->settings.partitions == cluster_.plan().groups &&
               (is_sure_ ? details->counts.waiting == sent : details->counts.waiting >= sent);
  }
  if (!is_right) {
    return complain("after step " + std::to_string(static_cast<int>(step_)) + ", " + queue_ +
                    (details.ok()
                         ? " has " + std::to_string(details->counts.waiting) + " messages in " +
                               std::to_string(details->settings.partitions) + " partitions"
                         : " cannot be read: " + details.status().to_string()));
  }
  advance();
}

void QueueAdminWorkload::advance() {
  world_.count("administered");
  if (step_ == AdminStep::kSeeGone) {
    return begin_round();
  }
  step_ = static_cast<AdminStep>(static_cast<uint8_t>(step_) + 1);
  attempt_later();
}

void QueueAdminWorkload::begin_round() {
  queue_ = "administered-" + std::to_string(++round_);
  step_ = AdminStep::kCreate;
  is_sure_ = true;
  attempt_later();
}

}  // namespace quorate::sim
