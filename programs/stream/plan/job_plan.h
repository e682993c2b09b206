// SPDX-License-Identifier: Apache-2.0
// JobPlan: the statements of a job's scripts, planned and checked, and the engine that evaluates
// them. It opens no source or sink. Each thread that reads input needs a plan of its own.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "programs/stream/connectors/cluster_connector.h"
#include "programs/stream/metrics/stall_detector.h"
#include "programs/stream/plan/resource_claims.h"
#include "programs/stream/python/udf_evaluator.h"

namespace quorate::stream {

struct SqlScript {
  std::string name;  // used in error messages
  std::string text;
};

// The resources that the owner of this machine grants to a job.
struct ResourceLimits {
  std::string python = {};    // Python interpreter; empty: Python functions are disabled
  uint64_t memory_bytes = 0;  // limit for state; 0: most of the machine's memory
};

// OutputMode says what happens to the rows of a query without INSERT.
enum class OutputMode {
  kLines,  // they are printed to standard output as JSON lines
  kTable,  // they are shown as a table on the terminal
  kDiscard,
  kReject,        // the query is rejected, because a job in a cluster has no standard output
  kValidateOnly,  // there are none: the job is only checked, as if its tables were unbounded
};

struct JobSpec {
  std::vector<SqlScript> scripts;  // later scripts can use the tables of earlier ones
  OutputMode output = OutputMode::kLines;
  // Provides the tables that are stored in Quorate, and must outlive the job.
  ClusterConnector* cluster = nullptr;
  ResourceLimits resources = {};
  // The steps and sources whose state an edit may drop, separated by commas (edit.h). The
  // list also has the steps of --keep-state; see service::stream::with_kept_steps().
  std::string drop_state = {};
};

// LateRowUse says what the steps downstream of a source do with a row behind its watermark.
struct LateRowUse {
  bool is_dropped = false;  // by at least one of them
  bool is_kept = false;     // another one may use it
  bool has_session = false;
};

class JobPlan {
 public:
  // `activity` is that of the calling thread, and must outlive the plan.
  JobPlan(JobSpec spec, Activity& activity) : spec_(std::move(spec)), activity_(activity) {}

  // Plans the scripts, and must be called first. If `engine` is null, the plan opens one, which
  // takes about 30 ms.
  [[nodiscard]] Status load(std::unique_ptr<kernel::Engine> engine = nullptr);

  [[nodiscard]] const JobSpec& spec() const { return spec_; }
  [[nodiscard]] Activity& activity() const { return activity_; }
  [[nodiscard]] kernel::Engine& engine() const { return *engine_; }
  [[nodiscard]] UdfEvaluator& functions() { return *functions_; }
  [[nodiscard]] const std::vector<kernel::Statement>& statements() const { return statements_; }
  [[nodiscard]] const std::map<std::string, kernel::ConnectorTable>& tables() const {
    return tables_;
  }
  [[nodiscard]] std::vector<const kernel::Statement*> queries() const;
  // Adds the steps that read this table or materialized view to `use`.
  void find_late_row_use(const std::string& table, LateRowUse& use) const;
  // Returns the plan of the materialized view with this name, or null.
  [[nodiscard]] const kernel::Plan* find_view(const std::string& name) const;
  // Returns the windows of the query, and of the queries that read its materialized view.
  [[nodiscard]] std::vector<kernel::WindowSpec> windows_of(const kernel::Statement& query) const;
  // Returns true if the cluster keeps a version of each table that the job changes. The versions
  // prevent the job from starting with a state that is older than the contents of its sinks
  // (connectors/cluster/table_version_guard.h).
  [[nodiscard]] bool has_table_versions() const {
    return spec_.cluster != nullptr && spec_.output != OutputMode::kDiscard;
  }
  // Describes the operators of each query.
  [[nodiscard]] std::string explain() const;
  // Returns one line for each query that waits for the end of an unbounded source, and will
  // therefore never emit a row.
  [[nodiscard]] std::vector<std::string> no_output_warnings() const;

 private:
  [[nodiscard]] Status check_statement(const kernel::Statement& statement) const;
  [[nodiscard]] Status check_table_access(const kernel::ConnectorTable& table) const;
  [[nodiscard]] Status claim_files(const kernel::Statement& query);
  // Checks that the query may write to its target table, and adapts the plan's output to that
  // table.
  [[nodiscard]] Status prepare_output(kernel::Statement& statement);
  // Fails if an option of a table has no effect, because no query reads or writes that table.
  [[nodiscard]] Status check_unused_options() const;
  // Must come last, because statements after a query may still fill the tables that it reads.
  [[nodiscard]] Status hash_fixed_rows();

  JobSpec spec_;
  Activity& activity_;
  std::optional<UdfEvaluator> functions_;  // declared before engine_, which uses it
  std::unique_ptr<kernel::Engine> engine_;
  std::vector<kernel::Statement> statements_;
  std::map<std::string, kernel::ConnectorTable> tables_;
  ResourceClaims claims_;
};

}  // namespace quorate::stream
