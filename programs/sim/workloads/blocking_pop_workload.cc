// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/blocking_pop_workload.h"

#include "base/format.h"

namespace quorate::sim {
namespace {

constexpr size_t kPopWorkers = 6;
// A worker acknowledges a popped job by sending its next pop. The checker counts an acknowledgement
// only if it comes within this time after the pop. Until then, a node requeues the job only if the
// worker's connection breaks. Later, the node may already have requeued the job, so a second
// delivery is not a violation.
constexpr Duration kNoRedeliveryWindow = Duration::millis(900);
// The maximum time for which a simulated worker stops reading from its socket. It is longer than
// the one second for which a node tracks the delivery of a popped job.
constexpr Duration kWorkerStallMax = Duration::seconds(2);

}  // namespace

void BlockingPopWorkload::start() {
  if (cluster_.plan().redis_clients == 0) {
    return;
  }
  workers_.resize(kPopWorkers);
  for (size_t at = 0; at < workers_.size(); ++at) {
    workers_[at].uses_list = at % 2 == 0;
    schedule_pop(workers_[at]);
  }
  schedule_push();
}

bool BlockingPopWorkload::idle() {
  std::erase_if(undelivered_, [this](const auto& job) {
    return job.second.epoch != keyspace_.epoch_of(job.second.queue);
  });
  return undelivered_.empty();
}

std::string BlockingPopWorkload::queue_name(bool is_list) const {
  const SimulationPlan& plan = cluster_.plan();
  if (is_list) {
    return key_in_group(plan, GroupId(1), "jobs");
  }
  return key_in_group(plan, GroupId(static_cast<uint32_t>(plan.groups)), "ranked_jobs");
}

void BlockingPopWorkload::schedule_push() {
  world_.schedule_after(think_time(), [this] { push(); });
}

void BlockingPopWorkload::push() {
  if (stopped_) {
    return;
  }
  if (producer_ == nullptr || !producer_->is_open()) {
    producer_ = keyspace_.connect(prng_, {});
  }
  if (producer_ == nullptr) {
    return schedule_push();
  }
  const std::string job = std::to_string(++job_count_);
  RedisConnection::Args command = {"RPUSH", queue_name(true), job};
  if (prng_.bernoulli(1, 2)) {
    command = {"ZADD", queue_name(false), job, job};
  }
  producer_->send(
      command, [this, job = job_count_,
                push = Push{command[1], keyspace_.epoch_of(command[1])}](const RedisReply* reply) {
        if (status_of(reply).ok() && !delivered_.contains(job)) {
          undelivered_.emplace(job, push);
        }
        schedule_push();
      });
}

void BlockingPopWorkload::schedule_pop(Worker& worker) {
  world_.schedule_after(think_time(), [this, &worker] { pop(worker); });
}

// Sends one or several blocking pops. Once fault injection has stopped, the pops block without a
// timeout. If the server then fails to wake a worker, a job stays undelivered and the run fails.
void BlockingPopWorkload::pop(Worker& worker) {
  if (worker.connection == nullptr || !worker.connection->is_open()) {
    worker.connection = keyspace_.connect(prng_, {.is_resp3 = prng_.bernoulli(1, 2)});
    worker.last_delivery = {};
  }
  if (worker.connection == nullptr) {
    return schedule_pop(worker);
  }
  if (!stopped_ && prng_.bernoulli(1, 8)) {
    const Duration stall = world_.random_between(Duration(), kWorkerStallMax);
    worker.connection->stall(stall);
    if (prng_.bernoulli(2, 3)) {
      worker.connection->reset_after(prng_.bernoulli(1, 2) ? stall : stall / 500);
    }
  }
  const std::string timeout = stopped_ || prng_.bernoulli(1, 2) ? "0" : "0.1";
  const RedisConnection::Args command = {worker.uses_list ? "BLPOP" : "BZPOPMIN",
                                         queue_name(worker.uses_list), timeout};
  for (int64_t pops_left = prng_.bernoulli(1, 4) ? 3 : 1; pops_left > 0; --pops_left) {
    worker.connection->send(command, [this, &worker, pops_left, previous = worker.last_delivery,
                                      sent_at = world_.now()](const RedisReply* reply) {
      if (reply != nullptr && reply->kind == '-') {
        report_violation("a blocking pop got an error: " + reply->text);
      } else if (reply != nullptr && !reply->elements.empty()) {
        const Delivery delivery{leading_number(reply->elements.at(1).text), sent_at};
        // A worker acknowledges a job by sending its next pop. In a pipeline of pops, only the job
        // from the last pop is acknowledged in this way, so the earlier jobs are not remembered.
        worker.last_delivery = pops_left == 1 ? delivery : Delivery();
        on_job(delivery, previous);
      }
      if (pops_left == 1) {
        schedule_pop(worker);
      }
    });
  }
}

// Records a delivered job. `previous` is the job that the worker received before on the same
// connection. By sending the current pop, the worker has implicitly acknowledged `previous`.
void BlockingPopWorkload::on_job(const Delivery& delivery, const Delivery& previous) {
  // An acknowledged job must not be delivered again. But a stalled worker may read an old reply
  // late, so report a violation only if the pop was sent after the job was acknowledged.
  const auto acknowledged = acknowledged_at_.find(delivery.job);
  if (acknowledged != acknowledged_at_.end() && acknowledged->second < delivery.sent_at) {
    report_violation(str_format("job {} was delivered after it was acknowledged", delivery.job));
  }
  world_.count(delivered_.insert(delivery.job).second ? "redis_job_delivered"
                                                      : "redis_job_delivered_again");
  undelivered_.erase(delivery.job);
  if (previous.job != 0 && world_.now() - previous.sent_at < kNoRedeliveryWindow) {
    acknowledged_at_.emplace(previous.job, world_.now());
  }
}

}  // namespace quorate::sim
