// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/queue_admin_workload.h"

#include "base/format.h"

namespace quorate::sim {
namespace {

namespace queue = service::queue;

constexpr Duration kConfiguredLease = Duration::seconds(77);
constexpr Duration kAdministratorTimeout = Duration::seconds(2);
// The keys of the test messages. Using several keys spreads the messages over the queue's
// partitions.
constexpr std::string_view kMessageKeys[] = {"a", "b", "c", "d", "e", "f"};

}  // namespace

// Schedules the next request. Half of the requests are sent after only a millisecond, in order to
// reach a node before its local copy of the queue settings reflects the previous request.
void QueueAdminWorkload::schedule_attempt() {
  ++attempt_;
  world_.schedule_after(Duration::millis(prng_.bernoulli(1, 2) ? 1 : prng_.between(1, 600)),
                        [this] { attempt(); });
}

void QueueAdminWorkload::attempt() {
  if (stopped_) {
    return;
  }
  switch (step_) {
    case AdminStep::kCreate:
      return send(queue::Configure{.queue = queue_, .lease = kConfiguredLease});
    case AdminStep::kPartition:
      return send(queue::Configure{
          .queue = queue_, .lease = kConfiguredLease, .partitions = cluster_.plan().groups});
    case AdminStep::kFill: {
      queue::Produce produce{.queue = queue_};
      for (const std::string_view key : kMessageKeys) {
        produce.messages.push_back({.body = key, .key = key, .dedup_id = key});
      }
      return send(produce);
    }
    case AdminStep::kPurge: return send(queue::Purge{.queue = queue_});
    case AdminStep::kDrop: return send(queue::Drop{.queue = queue_});
    case AdminStep::kVerifyFull:
    case AdminStep::kVerifyEmpty:
    case AdminStep::kVerifyDropped: return send(queue::Info{queue_});
  }
}

template <class Verb>
void QueueAdminWorkload::send(const Verb& verb) {
  NodeId node;
  QueueAdminFrontend* const frontend = random_frontend<QueueAdminFrontend>(node);
  if (frontend == nullptr) {
    return schedule_attempt();
  }
  const auto on_result = [this, attempt = attempt_](const Result<typename Verb::Answer>& answer,
                                                    const state::AnswerOrigin&) {
    if (attempt == attempt_) {
      on_response(answer);
    }
  };
  world_.schedule_after(kAdministratorTimeout, [on_result] {
    on_result(Status(Code::kUnknownOutcome, "the node does not respond"), {});
  });
  frontend->queues.call(verb, {.timeout = Duration::seconds(1)}, on_result);
}

template <class Answer>
void QueueAdminWorkload::on_response(const Result<Answer>& answer) {
  if (answer.ok()) {
    return advance();
  }
  const bool is_final = info_of(answer.status().code()).retry == RetrySafety::kNo;
  if (is_final && all_outcomes_known_) {
    return report_violation(
        str_format("a request about {} was refused: {}", queue_, answer.status().to_string()));
  }
  all_outcomes_known_ = false;
  if (is_final) {
    begin_round();
  } else {
    schedule_attempt();
  }
}

void QueueAdminWorkload::on_response(const Result<queue::QueueDetails>& details) {
  if (!details.ok() && info_of(details.status().code()).retry != RetrySafety::kNo) {
    return schedule_attempt();
  }
  bool is_expected = false;
  if (step_ == AdminStep::kVerifyDropped) {
    is_expected = !all_outcomes_known_ || details.status().code() == Code::kNotFound;
  } else if (details.ok()) {
    const uint64_t sent = step_ == AdminStep::kVerifyFull ? std::size(kMessageKeys) : 0;
    is_expected =
        details->settings.lease == kConfiguredLease &&
        details->settings.partitions == cluster_.plan().groups &&
        (all_outcomes_known_ ? details->counts.waiting == sent : details->counts.waiting >= sent);
  }
  if (!is_expected) {
    return report_violation(
        str_format("after step {}, {}{}", static_cast<int>(step_), queue_,
                   details.ok() ? str_format(" has {} messages in {} partitions",
                                             details->counts.waiting, details->settings.partitions)
                                : " cannot be read: " + details.status().to_string()));
  }
  advance();
}

void QueueAdminWorkload::advance() {
  world_.count("administered");
  if (step_ == AdminStep::kVerifyDropped) {
    return begin_round();
  }
  step_ = static_cast<AdminStep>(static_cast<uint8_t>(step_) + 1);
  schedule_attempt();
}

void QueueAdminWorkload::begin_round() {
  queue_ = "administered-" + std::to_string(++round_);
  step_ = AdminStep::kCreate;
  all_outcomes_known_ = true;
  schedule_attempt();
}

}  // namespace quorate::sim
