// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/idleness.h"

#include <algorithm>

namespace quorate::stream {

InputWatermark WatermarkCombiner::combine(const std::vector<InputWatermark>& inputs,
                                          std::chrono::steady_clock::time_point now) {
  idle_ended_at_ = std::min(idle_ended_at_, now);
  InputWatermark combined{.time = kernel::kEndOfTime, .is_idle = true};
  kernel::Time latest = kernel::kBeginOfTime;
  bool has_ended = true;
  for (const InputWatermark& input : inputs) {
    if (input.time == kernel::kEndOfTime) {
      continue;
    }
    has_ended = false;
    latest = std::max(latest, input.time);
    combined.is_idle = combined.is_idle && input.is_idle;
    combined.idle_timeout = std::max(combined.idle_timeout, input.idle_timeout);
    if (!input.is_idle || now - idle_ended_at_ < input.idle_timeout) {
      combined.time = std::min(combined.time, input.time);
    }
  }
  if (combined.is_idle && !has_ended) {
    idle_ended_at_ = std::chrono::steady_clock::time_point::max();
    combined.time = latest;
  }
  return combined;
}

IdleTables::IdleTables(const std::vector<kernel::Statement>& statements) {
  // Maps each table or materialized view to the sources with an event time that it stands for.
  std::map<std::string, std::set<std::string>> sources;
  std::set<std::string> may_be_idle;
  for (const kernel::Statement& statement : statements) {
    const kernel::ConnectorTable& table = statement.table;
    if (!table.event_time.empty() && !table.is_view) {
      sources[table.name] = {table.name};
    }
    if (table.options.contains("idle")) {
      may_be_idle.insert(table.name);
    }
    if (statement.kind != kernel::Statement::Kind::kQuery) {
      continue;
    }
    std::set<std::string> combined;
    for (const kernel::PlanNode& node : statement.plan.nodes) {
      combined.insert(sources[node.table].begin(), sources[node.table].end());
    }
    for (const std::string& name : combined) {
      if (combined.size() > 1 && may_be_idle.contains(name)) {
        followers_[name].tables.insert(combined.begin(), combined.end());
      }
    }
    if (statement.plan.is_view) {
      sources[statement.target] = combined;
    }
  }
}

std::map<std::string, kernel::Time> IdleTables::advance(const Watermarks& watermarks,
                                                        std::chrono::steady_clock::time_point now) {
  std::map<std::string, kernel::Time> advanced;
  for (auto& [name, follower] : followers_) {
    std::vector<InputWatermark> inputs;
    for (const std::string& table : follower.tables) {
      inputs.push_back(watermarks.at(table));
    }
    const kernel::Time time = follower.combiner.combine(inputs, now).time;
    if (time > watermarks.at(name).time) {
      advanced[name] = time;
    }
  }
  return advanced;
}

}  // namespace quorate::stream
