// SPDX-License-Identifier: Apache-2.0
#include "server/paced_proposer.h"

#include <algorithm>
#include <string>
#include <utility>

#include "server/kv_work.h"
#include "service/cache/kv_rule.h"
#include "state/routing.h"

namespace quorate::server {
namespace {

// Often enough that the pauses are as long as they should be.
constexpr Duration kPollInterval = Duration::millis(1);

// A request is refused if it would have less time than this, or than half of its own timeout, when
// it is its turn. If it were sent, its outcome could remain unknown.
constexpr Duration kTimeToEnd = Duration::seconds(3);

// Only the callers of keys may send a command before the last one has an outcome.
coherence::TouchedLines touched_by(const service::Command& command) {
  coherence::TouchedLines touched;
  if (command.service == service::ServiceId::kKv) {
    service::cache::kv_rule().add_touched(service::without_routing(command.body), touched);
  }
  return touched;
}

}  // namespace

void PacedProposer::propose(const service::Command& command, service::Done done) {
  const uint64_t work = work_of(command);
  const bool is_heavy = work >= node::HeavyCommands::kHeavyBytes;
  if (!is_heavy && writes_->is_idle()) {
    node_.propose(command, std::move(done));
    return;
  }
  coherence::TouchedLines touched = touched_by(command);
  if (!is_heavy && !writes_->holds(command.group, touched)) {
    node_.propose(command, std::move(done));
    return;
  }
  start(writes_, command, {.group = command.group, .touched = std::move(touched), .work = work},
        std::move(done));
}

void PacedProposer::query(const service::Query& query, service::Done done) {
  if (query.service != service::ServiceId::kKv || !may_read_much(query.body)) {
    node_.query(query, std::move(done));
    return;
  }
  // To know the size of a page takes a part of the time of reading it. One search alone disturbs
  // nobody, so it is only looked at if another one is under way.
  uint64_t work = 0;
  if (is_search(query.body)) {
    work = searches_->at(query.group.value() % searches_->size()) > 0 ? work_of(query) : 0;
    done = counted(query.group, std::move(done));
  } else {
    work = work_of(query);
  }
  if (work < node::HeavyCommands::kHeavyBytes) {
    node_.query(query, std::move(done));
    return;
  }
  start(reads_, query, {.work = work}, std::move(done));
}

uint64_t PacedProposer::work_of(const service::Command& command) {
  const uint64_t size = command.body.size();
  if (size >= node::HeavyCommands::kHeavyBytes || command.service != service::ServiceId::kKv ||
      !may_copy(command.body)) {
    return size;
  }
  const service::LocalRead here =
      node_.read_here(command.group, command.service, {service::Consistency::kEventual, {}});
  return size + (here.machine == nullptr ? 0 : copied_by(command.body, *here.machine, here.now));
}

uint64_t PacedProposer::work_of(const service::Query& query) {
  const service::LocalRead here =
      node_.read_here(query.group, query.service, {service::Consistency::kEventual, {}});
  return here.machine == nullptr ? 0 : read_by(query.body, *here.machine, here.now);
}

service::Done PacedProposer::counted(GroupId group, service::Done done) {
  const size_t place = group.value() % searches_->size();
  ++searches_->at(place);
  return [searches = searches_, place, done = std::move(done)](
             const Status& status, std::string_view answer, const service::Origin& origin) mutable {
    --searches->at(place);
    done(status, answer, origin);
  };
}

void PacedProposer::pass(const service::Command& command, service::Done done) {
  node_.propose(command, std::move(done));
}
void PacedProposer::pass(const service::Query& query, service::Done done) {
  node_.query(query, std::move(done));
}

// Sends the request at once, or keeps it until the others before it have an outcome.
template <class Request>
void PacedProposer::start(const Pace& pace, const Request& request,
                          node::HeavyCommands::Command weight, service::Done done) {
  const auto noted = [pace, &clock = clock_](uint64_t number,
                                             service::Done wanted) -> service::Done {
    return
        [pace, &clock, number, wanted = std::move(wanted)](
            const Status& status, std::string_view answer, const service::Origin& origin) mutable {
          pace->ended(number, clock.now());
          wanted(status, answer, origin);
        };
  };
  if (const std::optional<uint64_t> number = pace->start(weight.work, clock_.now())) {
    pass(request, noted(*number, std::move(done)));
    return;
  }
  auto held = std::make_unique<Held<Request>>(
      Held<Request>{request, std::string(request.body), std::move(done)});
  held->request.body = held->body;
  weight.size = held->body.size();
  const Instant deadline = clock_.now() + request.timeout;
  weight.latest = deadline - std::min(request.timeout / 2, kTimeToEnd);
  weight.go = [this, noted, deadline, held = std::move(held)](const Status& status,
                                                              uint64_t number) {
    if (!status.ok()) {
      held->done(status, {}, service::Origin{held->request.group, {}, {}, {}});
      return;
    }
    held->request.timeout = deadline - clock_.now();
    pass(held->request, noted(number, std::move(held->done)));
  };
  pace->add(std::move(weight));
  poll();
}

void PacedProposer::poll() {
  writes_->poll(clock_.now());
  reads_->poll(clock_.now());
  const bool is_idle = writes_->is_idle() && reads_->is_idle();
  if (!is_idle && !std::exchange(has_timer_, true)) {
    timer_.start(clock_.now() + kPollInterval, [this] {
      has_timer_ = false;
      poll();
    });
  }
}

}  // namespace quorate::server
