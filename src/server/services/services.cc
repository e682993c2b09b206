// SPDX-License-Identifier: Apache-2.0
#include "server/services/services.h"

#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "base/format.h"
#include "server/monitors/set_metric.h"
#include "server/services/all_services.h"
#include "verb/form.h"

namespace quorate::server {
namespace {

// Adds up a service's statistics over several Raft groups. It counts only the fields that are
// declared as metrics.
class StatsAccumulator final : public verb::NullFieldSink {
 public:
  void number(const verb::Field& field, uint64_t value) override {
    if (!field.rule.metric.empty()) {
      sums_[field.rule.metric] = {&field.rule, sums_[field.rule.metric].second + value};
    }
  }

  void export_to(Metrics& metrics, const std::string& prefix) const {
    for (const auto& [name, sum] : sums_) {
      const auto& [rule, value] = sum;
      std::string help(rule->text);
      help.replace(help.size() - 1, 1, ", in the groups that this node leads.");
      const std::string full_name = prefix + std::string(name) + (rule->is_counter ? "_total" : "");
      if (rule->is_counter) {
        set_counter(metrics, full_name, help, value);
      } else {
        set_gauge(metrics, full_name, help, value);
      }
    }
  }

 private:
  std::map<std::string_view, std::pair<const verb::Rule*, uint64_t>> sums_;
};

void collect_speculation_metrics(const node::Counters& node, Metrics& metrics) {
  set_counter(metrics, "quorate_node_speculations_total",
              "Batches with scripts that this node executed speculatively.", node.speculations);
  set_counter(metrics, "quorate_node_speculation_seconds_total",
              "Time that groups were blocked by speculative execution.",
              Duration::micros(static_cast<int64_t>(node.speculation_micros)));
  set_counter(metrics, "quorate_node_speculations_stopped_total",
              "Scripts stopped by their time limit, a client or a change of leader.",
              node.speculations_stopped);
  set_counter(metrics, "quorate_node_yields_total",
              "Times that a long command or a speculative execution yielded to other groups.",
              node.command_yields);
  set_counter(metrics, "quorate_node_forward_retries_total",
              "Forwarded commands that were retried with deduplication after a failure.",
              node.commands_resent);
}

// Returns the state machines of a service in the groups that this node leads, and in their
// volatile groups.
std::vector<state::LocalReadView> led_machines(node::Node& node, state::ServiceId service) {
  std::vector<state::LocalReadView> machines;
  for (const GroupId id : node.group_ids()) {
    const state::LocalReadView view = node.peek(id, service);
    if (view.machine != nullptr && std::as_const(node).group(id)->is_leader()) {
      machines.push_back(view);
    }
    if (const state::LocalReadView volatile_view = node.peek(state::volatile_group_of(id), service);
        !id.none() && volatile_view.machine != nullptr) {
      machines.push_back(volatile_view);
    }
  }
  return machines;
}

}  // namespace

Services::Services(node::Node& node, const env::Clock& clock, env::Timer& timer) : node_(node) {
  for (const verb::ServiceInfo& service : all_services()) {
    if (service.make_api == nullptr) {
      continue;
    }
    apis_.push_back(service.make_api(node));
    timers_.push_back(
        std::make_unique<listener::PollTimer>(apis_.back().polled_api(), clock, timer));
    if (std::unique_ptr<verb::BackgroundTask> task = service.make_background_task(node)) {
      timers_.push_back(std::make_unique<listener::PollTimer>(*task, clock, timer));
      background_tasks_.emplace(service.id, std::move(task));
    }
  }
}

void Services::collect_metrics(Metrics& metrics) {
  collect_speculation_metrics(node_.counters(), metrics);
  for (const verb::AnyApi& api : apis_) {
    const verb::ServiceInfo& service = service_info(api.service());
    StatsAccumulator sums;
    // Start with the metrics of an empty state machine, so that every metric is exported even if
    // this node leads no group.
    service.report(*service.make(nullptr), Stamp(), sums);
    for (const state::LocalReadView& view : led_machines(node_, service.id)) {
      service.report(*view.machine, view.now, sums);
    }
    if (const auto task = background_tasks_.find(service.id); task != background_tasks_.end()) {
      task->second->report(sums);
    }
    const std::string prefix = str_format("quorate_{}_", service.name.singular);
    sums.export_to(metrics, prefix);
    set_gauge(metrics, prefix + "waiting_clients",
              "Clients that are blocked in a request on this node.",
              api.polled_api().waiting_count());
  }
}

void Services::collect_object_metrics(Metrics& metrics) {
  for (const verb::ServiceInfo& service : all_services()) {
    service.report_objects({.machines = led_machines(node_, service.id),
                            .catalogue = node_.peek(GroupId(), state::ServiceId::kMeta)},
                           metrics);
  }
}

}  // namespace quorate::server
