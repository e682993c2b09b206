// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/waiter_workload.h"

#include <array>
#include <string_view>
#include <utility>

#include "base/format.h"
#include "programs/sim/workloads/services.h"
#include "service/queue/state.h"

namespace quorate::sim {
namespace {

namespace lock = service::lock;
namespace queue = service::queue;
using QueueFrontend = VerbFrontend<queue::State>;

constexpr Duration kWaitMax = Duration::seconds(20);
constexpr Duration kPauseMax = Duration::millis(1'500);
constexpr std::array<std::string_view, 7> kKindNames = {"lock",  "queue",    "pop",      "message",
                                                        "watch", "tracking", "own_write"};

}  // namespace

void WaiterWorkload::start() {
  for (uint64_t client = 0; client < cluster_.plan().waiting_clients; ++client) {
    schedule_wait(static_cast<Kind>(client % static_cast<uint64_t>(Kind::kCount)));
  }
}

bool WaiterWorkload::is_in_cluster(const Wait& wait) {
  return cluster_.is_alive(wait.node) && cluster_.incarnation(wait.node) == wait.incarnation &&
         cluster_.node(wait.node)->meta_state() != nullptr &&
         !cluster_.placement(wait.node)->is_removed();
}

void WaiterWorkload::schedule_wait(Kind kind) {
  world_.schedule_after(think_time(), [this, kind] {
    const NodeId node = cluster_.random_entry_node(prng_);
    const GroupId group(static_cast<uint32_t>(1 + prng_.below(cluster_.plan().groups)));
    const auto wait = std::make_shared<Wait>(
        Wait{kind, node, cluster_.incarnation(node), group,
             key_in_group(cluster_.plan(), group, "wait" + std::to_string(++wait_count_) + ".")});
    if (stopped_ || !is_in_cluster(*wait)) {
      return end(wait);
    }
    world_.schedule_after(kWaitMax, [this, wait] { end(wait); });  // its node may be retired
    if (kind == Kind::kLock) {
      world_.schedule_after(wait->incarnation, {}, [this, wait] { wait_for_lock(wait); });
    } else if (kind == Kind::kQueue) {
      world_.schedule_after(wait->incarnation, {},
                            [this, wait] { wait_for_message_in_queue(wait); });
    } else {
      wait_at_redis_port(wait);
    }
  });
}

void WaiterWorkload::wait_for_lock(const WaitRef& wait) {
  lock::Api& api = cluster_.frontend<LockFrontend>(wait->node)->api();
  wait->group = api.group_of(lock::DomainId());
  const std::string holder = wait->name + "holder";
  api.call(lock::Acquire{.owner = {{}, holder}, .items = {{wait->name}}, .lease = kWaitMax}, {},
           [this, wait, &api](const Result<lock::AcquireResult>& held, const auto&) {
             if (!held.ok()) {
               return end(wait);
             }
             api.call(lock::Acquire{.owner = {{}, wait->name},
                                    .items = {{wait->name}},
                                    .wait = kWaitMax,
                                    .lease = Duration::seconds(1)},
                      {}, [this, wait](const Result<lock::AcquireResult>& granted, const auto&) {
                        wait->has_event = granted.ok();
                        if (granted.status().code() == Code::kUnknownOutcome) {
                          end(wait);  // the leader has changed while the request was in flight
                        }
                      });
             on_armed(wait);
           });
}

void WaiterWorkload::wait_for_message_in_queue(const WaitRef& wait) {
  cluster_.frontend<QueueFrontend>(wait->node)
      ->api()
      .call(queue::Consume{.queue = wait->name, .limit = 1, .lease = kWaitMax},
            {.wait_until = cluster_.node(wait->node)->clock().now() + kWaitMax},
            [wait](const Result<queue::ConsumeResult>& delivered, const auto&) {
              wait->has_event = delivered.ok() && !delivered->messages.empty();
            });
  on_armed(wait);
}

void WaiterWorkload::wait_at_redis_port(const WaitRef& wait) {
  wait->waiter = RedisConnection::open(cluster_, wait->node, prng_, {.is_resp3 = true});
  wait->writer = RedisConnection::open(cluster_, wait->node, prng_, {});
  const std::weak_ptr<Wait> weak = wait;
  wait->waiter->on_push([this, weak](const RedisReply& push) {
    const WaitRef pushed = weak.lock();
    const std::string& type = push.elements.at(0).text;
    if (pushed != nullptr && type == "subscribe") {
      on_armed(pushed);
    } else if (pushed != nullptr && (type == "message" || type == "put" || type == "invalidate")) {
      pushed->has_event = true;
    }
  });
  if (wait->kind == Kind::kMessage) {
    wait->waiter->send({"SUBSCRIBE", wait->name}, nullptr);
  } else if (wait->kind == Kind::kPop) {
    wait->waiter->send({"BLPOP", wait->name, "0"}, [weak](const RedisReply* reply) {
      if (const WaitRef popped = weak.lock()) {
        popped->has_event = status_of(reply).ok();
      }
    });
    on_armed(wait);
  } else {
    std::vector<RedisConnection::Args> commands = {{"CLIENT", "TRACKING", "ON"},
                                                   {"GET", wait->name}};
    if (wait->kind == Kind::kWatch) {
      commands = {{"KV.WATCH", "PREFIX", wait->name}};
    }
    wait->waiter->send_all(commands, [this, weak](const RedisReply* reply) {
      if (const WaitRef started = weak.lock(); started != nullptr && status_of(reply).ok()) {
        on_armed(started);
      }
    });
  }
}

void WaiterWorkload::on_armed(const WaitRef& wait) {
  if (std::exchange(wait->is_armed, true) || !is_in_cluster(*wait)) {
    return;
  }
  world_.schedule_after(wait->incarnation, world_.random_between(Duration::millis(50), kPauseMax),
                        [this, wait] {
                          if (!wait->is_over) {
                            cause_event(wait);
                          }
                        });
}

void WaiterWorkload::cause_event(const WaitRef& wait) {
  const auto on_answer = [this, wait](const auto& answer, const auto&) {
    on_caused(wait, answer.status());
  };
  if (wait->kind == Kind::kLock) {
    const std::string holder = wait->name + "holder";
    cluster_.frontend<LockFrontend>(wait->node)
        ->api()
        .call(lock::Release{{{}, holder}, wait->name}, {}, on_answer);
    return;
  }
  if (wait->kind == Kind::kQueue) {
    cluster_.frontend<QueueFrontend>(wait->node)
        ->api()
        .call(queue::Produce{wait->name, {{.body = "x"}}}, {}, on_answer);
    return;
  }
  if (!wait->waiter->is_open() || !wait->writer->is_open()) {
    return check(wait, "was disconnected");
  }
  const char* command = wait->kind == Kind::kPop ? "RPUSH" : "SET";
  if (wait->kind == Kind::kMessage) {
    command = "PUBLISH";
  }
  (wait->kind == Kind::kOwnWrite ? wait->waiter : wait->writer)
      ->send({command, wait->name, "x"},
             [this, weak = std::weak_ptr(wait)](const RedisReply* reply) {
               if (const WaitRef caused = weak.lock()) {
                 on_caused(caused, status_of(reply));
               }
             });
}

void WaiterWorkload::on_caused(const WaitRef& wait, const Status& status) {
  if (!status.ok() || wait->is_over || !is_in_cluster(*wait)) {
    return end(wait);
  }
  const bool has_replica = cluster_.node(wait->node)->group(wait->group) != nullptr;
  world_.count("wait_for_" + std::string(kKindNames.at(static_cast<size_t>(wait->kind))) +
               (has_replica ? "" : "_without_replica"));
  if (wait->kind == Kind::kOwnWrite && wait->waiter->is_open()) {
    return wait->waiter->send({"PING"}, [this, weak = std::weak_ptr(wait)](const RedisReply*) {
      if (const WaitRef written = weak.lock()) {
        check(written, "has received a later reply before its invalidation");
      }
    });
  }
  world_.schedule_after(cluster_.plan().lateness_max,
                        [this, wait] { check(wait, "has not received its event in time"); });
}

void WaiterWorkload::check(const WaitRef& wait, const std::string& problem) {
  if (!wait->has_event && !wait->is_over && is_in_cluster(*wait)) {
    report_violation(str_format("the client that waits for {} {} at node {} {}",
                                kKindNames.at(static_cast<size_t>(wait->kind)), wait->name,
                                wait->node, problem));
  }
  end(wait);
}

void WaiterWorkload::end(const WaitRef& wait) {
  if (std::exchange(wait->is_over, true)) {
    return;
  }
  for (std::shared_ptr<RedisConnection>* const connection : {&wait->waiter, &wait->writer}) {
    if (*connection != nullptr) {
      std::exchange(*connection, nullptr)->reset_after({});
    }
  }
  if (!stopped_) {
    schedule_wait(wait->kind);
  }
}

}  // namespace quorate::sim
