// SPDX-License-Identifier: Apache-2.0
// StateLayout: the names under which Flink saves the state of a job's operators. It is a stored
// record (verb/bytes.h).
//
// A source, a sink and a keyed Python function each get a name when they first appear, and keep it
// through every edit in which the engine would keep their state (plan/edit.h). The operators that
// Flink plans for SQL have no such identity. java/Executor.java names them by the fingerprint and
// their position, so they all lose their state if any query changes.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/format.h"
#include "programs/stream/plan/state_description.h"

namespace quorate::stream::flink {

struct StateName {
  std::string part = {};           // the result of source_part(), sink_part() or step_part()
  std::string name = {};           // it has an @, which the names of Flink's own operators lack
  std::string start_offsets = {};  // where a Kafka source begins until Flink has saved a position
  bool is_new = false;             // not stored
  static void fields(auto& self, auto& io) {
    io("part", self.part);
    io("name", self.name);
    io("start_offsets", self.start_offsets);
  }
  bool operator==(const StateName&) const = default;
};

[[nodiscard]] inline std::string source_part(const std::string& table) { return "source " + table; }
[[nodiscard]] inline std::string sink_part(const std::string& table) { return "sink " + table; }
[[nodiscard]] inline std::string step_part(size_t query, size_t node) {
  return str_format("step {}.{}", query, node);
}

struct StateLayout {
  StateDescription description = {};
  std::vector<StateName> names = {};
  std::vector<std::string> sql_steps = {};  // the steps whose state is in Flink's own operators
  uint64_t fingerprint = 0;                 // a checksum of the translated queries
  static void fields(auto& self, auto& io) {
    io("description", self.description);
    io("names", self.names);
    io("sql_steps", self.sql_steps);
    io("fingerprint", self.fingerprint);
  }
  bool operator==(const StateLayout&) const = default;

  // REQUIRES: the job has this part.
  [[nodiscard]] StateName& state_of(const std::string& part);
  // Returns a text that the fingerprint must cover. It changes when a step of SQL starts empty.
  [[nodiscard]] std::string sql_state_name() const;
};

// Returns the layout without its fingerprint. Fails if the edit would lose state in the engine.
[[nodiscard]] Result<StateLayout> plan_layout(const JobPlan& job,
                                              const std::optional<StateLayout>& saved,
                                              uint64_t submitted_at_ms);
// Fails if the edit would lose further state in Flink.
[[nodiscard]] Status check_sql_state(const JobPlan& job, const StateLayout& saved,
                                     const StateLayout& current);

}  // namespace quorate::stream::flink
