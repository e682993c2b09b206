// SPDX-License-Identifier: Apache-2.0
// StateDescription: says which state a job has, and what each part of it depends on. Each
// checkpoint stores one, so that an edited script can be checked against it (edit.h).
//
// These structs are stored records (verb/bytes.h).
#pragma once

#include <map>
#include <string>
#include <vector>

#include "programs/stream/plan/job_plan.h"

namespace quorate::stream {

inline constexpr const char* kAtLeastOnceSuffix = " at least once";

struct InputColumns {
  std::vector<std::string> names = {};
  std::vector<std::string> types = {};
  static void fields(auto& self, auto& io) {
    io("names", self.names);
    io("types", self.types);
  }
  bool operator==(const InputColumns&) const = default;
};

// The names of the traits of a step. A trait that is missing is unknown, and matches any value.
namespace trait {
inline constexpr const char* kKeyPrefix = "key ";   // with a source: see kernel::Derivations
inline constexpr const char* kShape = "shape";      // a hash of the definition without its keys
inline constexpr const char* kLookups = "lookups";  // the fixed tables joined with its updates
inline constexpr const char* kFixedRows = "fixed";  // the fixed tables whose rows it has received
inline constexpr const char* kScript = "script";    // a hash of the script; only with kFixedRows
inline constexpr const char* kCode = "code";        // the fingerprints of its Python functions
inline constexpr const char* kUpstreamCode = "upstream";
}  // namespace trait

// A plan node that keeps state. See kernel::PlanNode::Step for the fields that they share.
struct StepDescription {
  std::string name = {};  // for users: the name of its view, or else of its sink
  std::string view = {};
  std::string definition = {};
  std::vector<InputColumns> inputs = {};  // the columns of the stored rows, if they may change
  bool is_auxiliary = false;
  bool is_portable = false;  // the state does not depend on the version of DuckDB
  uint64_t query = 0;
  uint64_t node = 0;
  // The next three fields help to recognize a step that the user has not named.
  std::string function = {};
  uint64_t lineage = 0;                 // a hash of this node and all nodes upstream
  std::vector<std::string> sinks = {};  // the names and destinations of the tables downstream
  std::vector<uint64_t> retracting_steps = {};  // the steps whose updates this one receives
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("view", self.view);
    io("definition", self.definition);
    io("inputs", self.inputs);
    io("auxiliary", self.is_auxiliary);
    io("portable", self.is_portable);
    io("query", self.query);
    io("node", self.node);
    io("function", self.function);
    io("lineage", self.lineage);
    io("sinks", self.sinks);
    io("retracting_steps", self.retracting_steps);
  }
  bool operator==(const StepDescription&) const = default;

  // Traits are further facts about the step. They are stored as entries of `sinks`, because 0.3.0
  // refuses a record with more fields, but ignores a sink that it does not know.
  [[nodiscard]] static bool is_trait(const std::string& sink) { return sink.starts_with('\0'); }
  void add_trait(const std::string& trait_name, const std::string& value);  // unless it is empty
  [[nodiscard]] std::map<std::string, std::string> traits() const;
};

struct TableDescription {
  std::string name = {};
  std::string location = {};  // says what a source reads, or where a sink writes
  std::string kind = {};      // of a sink; determines the format of its rows in a checkpoint
  std::string layout = {};    // the keys and values of a result that updates
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("location", self.location);
    io("kind", self.kind);
    io("layout", self.layout);
  }
  bool operator==(const TableDescription&) const = default;
};

struct StateDescription {
  std::vector<TableDescription> sources = {};
  std::vector<TableDescription> sinks = {};
  std::vector<StepDescription> steps = {};
  uint64_t plan_hash = 0;  // covers all nodes of all queries
  static void fields(auto& self, auto& io) {
    io("sources", self.sources);
    io("sinks", self.sinks);
    io("steps", self.steps);
    io("plan_hash", self.plan_hash);
  }
  bool operator==(const StateDescription&) const = default;
};

[[nodiscard]] StateDescription describe_state(const JobPlan& job);
[[nodiscard]] std::string kind_of_sink(const JobPlan& job, const std::string& target);

// Releases up to 0.2.0 stored no description, but these texts, which cover a whole table or query.
// A savepoint or a stopped job may still have such a checkpoint.
[[nodiscard]] std::string table_signature(const kernel::ConnectorTable& table);
// Returns "" for a stateless query.
[[nodiscard]] std::string query_signature(const JobPlan& job, const kernel::Plan& plan);

}  // namespace quorate::stream
