// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/plan.h"

#include <algorithm>
#include <sstream>
#include <variant>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "programs/sim/world/nemesis.h"

namespace quorate::sim {
namespace {

Status plan_error(const std::string& plan, size_t line, const std::string& message) {
  return {Code::kInvalidArgument, str_format("plan {}, line {}: {}", plan, line, message)};
}

// The name of a setting and the field that it sets.
using Field = std::variant<uint64_t*, uint32_t*, int64_t*, Duration*>;
struct PlanSetting {
  std::string_view name;
  Field field;
};

std::vector<PlanSetting> settings_of(SimulationPlan& plan) {
  return {
      {"nodes", &plan.nodes},
      {"spares", &plan.spares},
      {"placement", &plan.automatic_placement},
      {"groups", &plan.groups},
      {"replication", &plan.replication},
      {"zones", &plan.zones},
      {"replace_after", &plan.replace_after},
      {"lease", &plan.lease},
      {"quiet_after", &plan.quiet_after},
      {"snapshot_log_bytes", &plan.snapshot_log_bytes},
      {"segment_bytes", &plan.segment_bytes},
      {"append_bytes", &plan.append_bytes},
      {"cached_bytes", &plan.log_cache_bytes},
      {"chunk_bytes", &plan.snapshot_chunk_bytes},
      {"lease_reads", &plan.lease_reads},
      {"mixed_presets", &plan.mixed_election_timeouts},
      {"releases", &plan.mixed_releases},
      {"clients", &plan.clients},
      {"keys", &plan.keys},
      {"value_bytes", &plan.value_bytes},
      {"think", &plan.think_time},
      {"reads_percent", &plan.reads_percent},
      {"cached_percent", &plan.cached_percent},
      {"cache_lines", &plan.cache_capacity},
      {"write_back_is_lossless", &plan.write_back_is_lossless},
      {"volatile_clients", &plan.volatile_clients},
      {"write_back_clients", &plan.write_back_clients},
      {"idle_percent", &plan.idle_percent},
      {"lock_clients", &plan.lock_clients},
      {"lock_domains", &plan.lock_domains},
      {"locks", &plan.locks},
      {"document_clients", &plan.index_clients},
      {"queue_clients", &plan.queue_clients},
      {"stream_workers", &plan.stream_workers},
      {"task_workers", &plan.task_workers},
      {"store_clients", &plan.kv_clients},
      {"redis_clients", &plan.redis_clients},
      {"redis_cache_clients", &plan.redis_cache_clients},
      {"redis_volatile", &plan.redis_volatile},
      {"redis_local_reads", &plan.redis_local_reads},
      {"redis_undisturbed", &plan.redis_undisturbed},
      {"waiting_clients", &plan.waiting_clients},
      {"busy_groups", &plan.busy_groups},
      {"balance_writes_min", &plan.balance_writes_min},
      {"lateness_max", &plan.lateness_max},
      {"tend_items", &plan.cleanup_batch_size},
      {"attempt", &plan.attempt_timeout},
      {"write_p99_max", &plan.write_p99_max},
      {"heal", &plan.heal_timeout},
      {"duration", &plan.duration},
      {"drift_ppm", &plan.drift_ppm},
      {"loss_ppm", &plan.link.loss_ppm},
      {"duplicate_ppm", &plan.link.duplicate_ppm},
      {"reorder_ppm", &plan.link.reorder_ppm},
      {"delay_min", &plan.link.delay_min},
      {"delay_max", &plan.link.delay_max},
      {"delay_rare_max", &plan.link.delay_spike_max},
      {"rare_ppm", &plan.link.delay_spike_ppm},
      {"bytes_per_second", &plan.link.bytes_per_second},
      {"queue_bytes", &plan.link.queue_bytes_max},
      {"sync_min", &plan.disk.sync_min},
      {"sync_max", &plan.disk.sync_max},
      {"crash_keeps_per_mille", &plan.disk.crash_keeps_per_mille},
      {"crash_tears_per_mille", &plan.disk.crash_tears_per_mille},
      {"reach_seeds", &plan.must_reach_seeds},
  };
}

bool set_field(const Field& field, const std::string& word) {
  if (Duration* const* duration = std::get_if<Duration*>(&field)) {
    const Result<Duration> parsed = parse_duration(word);
    if (parsed.ok()) {
      **duration = *parsed;
    }
    return parsed.ok();
  }
  uint64_t value = 0;
  if (!parse_whole_number(word, value)) {
    return false;
  }
  std::visit(
      [value](auto* target) {
        using T = std::remove_pointer_t<decltype(target)>;
        if constexpr (!std::is_same_v<T, Duration>) {
          *target = static_cast<T>(value);
        }
      },
      field);
  return true;
}

// Parses the rest of a "fault" line, such as "crash every 4s for 1s".
bool parse_fault(std::istringstream& words, FaultRule& rule) {
  std::string every, interval, for_word, length;
  words >> rule.kind >> every >> interval >> for_word >> length;
  const Result<Duration> mean = parse_duration(interval);
  if (every != "every" || !mean.ok() || !is_fault(rule.kind)) {
    return false;
  }
  rule.mean_interval = *mean;
  if (for_word.empty()) {
    return true;
  }
  const Result<Duration> span = parse_duration(length);
  if (for_word != "for" || !span.ok()) {
    return false;
  }
  rule.mean_duration = *span;
  return true;
}

Status parse_line(SimulationPlan& plan, size_t number, const std::string& line) {
  std::istringstream words(line);
  std::string name;
  if (!(words >> name)) {
    return {};
  }
  if (name == "fault") {
    FaultRule rule;
    if (!parse_fault(words, rule)) {
      return plan_error(plan.name, number, "expected: fault KIND every DURATION [for DURATION]");
    }
    plan.faults.push_back(rule);
    return {};
  }
  if (name == "must_reach") {
    for (std::string counter_name; words >> counter_name;) {
      plan.must_reach.push_back(counter_name);
    }
    return {};
  }
  std::string word;
  if (name == "distances") {
    while (words >> word && set_field(&plan.zone_round_trips.emplace_back(), word)) {
    }
    if (words) {
      return plan_error(plan.name, number, "bad value: " + word);
    }
    return Status();
  }
  words >> word;
  for (const PlanSetting& setting : settings_of(plan)) {
    if (setting.name == name) {
      if (!set_field(setting.field, word)) {
        return plan_error(plan.name, number, "bad value: " + word);
      }
      return Status();
    }
  }
  return plan_error(plan.name, number, "no such setting: " + name);
}

}  // namespace

uint64_t SimulationPlan::zone_of(NodeId node) const {
  const uint64_t node_index = node.value() - 1;
  if (zones == 0) {
    return 0;
  }
  if (node_index < nodes) {
    return node_index * zones / nodes;
  }
  return node_index % zones;
}

Duration SimulationPlan::round_trip(NodeId from, NodeId to) const {
  const uint64_t low = std::min(zone_of(from), zone_of(to));
  const uint64_t high = std::max(zone_of(from), zone_of(to));
  if (low == high || zone_round_trips.empty()) {
    return Duration();
  }
  return zone_round_trips[low * (2 * zones - low - 1) / 2 + high - low - 1];
}

Result<Duration> parse_duration(std::string_view text) {
  const std::optional<Duration> duration = quorate::parse_duration(text, DurationSyntax::kSetting);
  if (!duration.has_value() || *duration == kDurationOverflow) {
    return Status(Code::kInvalidArgument, "not a duration with a unit: " + std::string(text));
  }
  return *duration;
}

Result<SimulationPlan> parse_plan(const std::string& name, std::string_view text) {
  SimulationPlan plan;
  plan.name = name;
  std::istringstream lines{std::string(text)};
  size_t number = 0;
  for (std::string line; std::getline(lines, line);) {
    RETURN_IF_ERROR(parse_line(plan, ++number, line.substr(0, line.find('#'))));
  }
  if (plan.replication == 0) {
    plan.replication = plan.nodes;
  }
  if (plan.nodes == 0 || plan.nodes + plan.spares > 64 || plan.zones > plan.nodes ||
      (!plan.zone_round_trips.empty() &&
       2 * plan.zone_round_trips.size() != plan.zones * (plan.zones - 1)) ||
      plan.groups == 0 || plan.keys == 0 || plan.clients == 0 || plan.lock_domains == 0 ||
      plan.locks == 0 || plan.replication > plan.nodes) {
    return Status(
        Code::kInvalidArgument,
        str_format("plan {}: nodes, groups, keys, clients, locks and lock domains must be "
                   "positive; nodes plus spares must not exceed 64; zones and replication must not "
                   "exceed nodes; distances, if given, need one value per pair of zones",
                   name));
  }
  return plan;
}

Result<std::vector<SimulationPlan>> load_plans() {
  std::vector<SimulationPlan> plans;
  for (const EmbeddedPlan& embedded : embedded_plans()) {
    Result<SimulationPlan> plan = parse_plan(std::string(embedded.name), embedded.text);
    RETURN_IF_ERROR(plan);
    plans.push_back(std::move(*plan));
  }
  return plans;
}

}  // namespace quorate::sim
