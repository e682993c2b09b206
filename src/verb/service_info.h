// SPDX-License-Identifier: Apache-2.0
// ServiceInfo: everything that generic code needs to know about a service. Each service describes
// itself in its folder `frontend`, and server/services/all_services.h lists the descriptions.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/metrics.h"
#include "base/time.h"
#include "state/namespaces.h"
#include "state/proposer.h"
#include "state/registry.h"
#include "state/spill_disk.h"
#include "verb/any_api.h"
#include "verb/fence.h"
#include "verb/polled.h"

namespace quorate::verb {

// The summary of a state machine that the web console displays. It contains object
// counts, and a number that changes when there is a new incident, such as a failed job.
struct ConsoleSummary {
  // Named counts. The console adds them up over all groups, and keeps the history of "hits" and
  // "misses".
  std::vector<std::pair<std::string_view, uint64_t>> counts = {};
  uint64_t incident_version = 0;  // changes whenever the list of incidents does
};

// Counts the incidents, such as failures, that one queue or job has had since its Raft group was
// created.
struct IncidentCount {
  std::string name = {};  // the affected queue or job; empty if no single object is affected
  uint64_t count = 0;
  std::string detail = {};
};

// Message templates for reporting incidents in the web console: `singular` for a single new
// incident, and `plural` for several. "{count}" stands for the number of new incidents, and
// "{name}" for the affected queue or job.
struct IncidentTemplates {
  std::string_view kind = {};  // a machine-readable name
  bool is_failure = false;     // an operator must act
  std::string_view singular = {};
  std::string_view plural = {};
  Duration report_interval = {};  // the minimum time between two reports for a group
};

// Describes the console's charts of a single object, such as a queue or a job.
struct ObjectCharts {
  static constexpr size_t kLinesMax = 6;
  struct Line {
    std::string_view name = {};
    bool is_counter = false;  // the chart shows its increase
  };
  struct Name {
    std::string_view pool = {};  // empty if the service has no pools
    std::string_view name = {};
  };
  struct Activity {
    Name object = {};
    uint64_t events = 0;  // such as messages or rows
  };
  struct Values {
    uint64_t partitions = 1;  // the values of so many groups add up to those of the object
    std::vector<std::optional<uint64_t>> by_line = {};
  };

  std::span<const Line> lines = {};  // empty if the service has no such charts
  // Returns the objects that were active since the previous call, which was `interval` ago. Its
  // cost must not grow with the number of idle objects.
  std::vector<Activity> (*find_active)(const AnyMachine& machine, Stamp now,
                                       Duration interval) = nullptr;
  // Returns nothing if this machine has no values of the object.
  std::optional<Values> (*sample)(const AnyMachine& machine, Name object, Stamp now) = nullptr;
};

}  // namespace quorate::verb

namespace quorate::coherence {
class NodeCacheApi;
}  // namespace quorate::coherence

namespace quorate::verb {

// The state machines of one service in all groups that this node leads.
struct LeaderMachines {
  std::vector<LocalReadView> machines = {};
  LocalReadView catalogue = {};  // the local replica of the meta group, if there is one
};

struct ServiceInfo {
  ServiceId id;
  ServiceName name;
  // Creates a state machine. A service whose state may be larger than memory spills some of it to
  // `disk`.
  std::unique_ptr<AnyMachine> (*make)(SpillDisk* disk) = nullptr;

  // `verbs` lists the service's commands and queries, and `make_api` creates the object through
  // which the protocols call them. The key-value service has a separate API, so its list is empty
  // and its make_api is null.
  std::span<const VerbInfo> (*verbs)() = [] { return std::span<const VerbInfo>(); };
  AnyApi (*make_api)(Proposer& proposer) = nullptr;
  // Creates the service's background task that runs on every node (see BackgroundTask), or returns
  // null if it has none.
  std::unique_ptr<BackgroundTask> (*make_background_task)(Proposer& proposer) = [](Proposer&) {
    return std::unique_ptr<BackgroundTask>();
  };

  // Reports the metrics of a state machine, which are the fields of the answer to its Stats query.
  void (*report)(const AnyMachine& machine, Stamp now, FieldSink& sink) = [](const AnyMachine&,
                                                                             Stamp, FieldSink&) {};
  // Adds metrics with one series for each object, such as a job. `metrics` must be a new, empty
  // Metrics for each scrape, so that the series of removed objects disappear.
  void (*report_objects)(const LeaderMachines& leader_machines,
                         Metrics& metrics) = [](const LeaderMachines&, Metrics&) {};
  // Returns the counts that the web console shows for one state machine.
  ConsoleSummary (*console_summary)(const AnyMachine& machine, Stamp now) =
      [](const AnyMachine&, Stamp) { return ConsoleSummary(); };
  // Returns the console's counts for a service that keeps its data in each node's memory instead of
  // in Raft groups, such as the cache.
  ConsoleSummary (*cache_console_summary)(const coherence::NodeCacheApi& cache) = nullptr;
  // Lists the incidents in a state machine, such as failed jobs. This is expensive.
  std::vector<IncidentCount> (*incidents)(const AnyMachine& machine, Stamp now) =
      [](const AnyMachine&, Stamp) { return std::vector<IncidentCount>(); };
  IncidentTemplates incident_text = {};
  ObjectCharts object_charts = {};
  // Returns the fences that a state machine remembers; null if the service stores none.
  // `fence_setting` tells an operator how to set their lifetime.
  FenceTotals (*fences)(const AnyMachine& machine) = nullptr;
  std::string_view fence_setting = {};
};

// These templates fill in the parts of a ServiceInfo that follow from a state machine and its
// verbs. Only the service's own source file should use them, because they instantiate the code of
// all its verbs, which is slow to compile.

template <class M>
[[nodiscard]] typename M::Stats::Answer stats_of(const AnyMachine& machine, Stamp now) {
  return std::get<typename M::Stats::Answer>(
      machine_cast<M>(&machine)->query(typename M::Stats(), now));
}

template <class M>
[[nodiscard]] std::unique_ptr<AnyMachine> make_machine(SpillDisk* disk) {
  if constexpr (requires(typename M::Options options) { options.disk = disk; }) {
    return make_machine_adapter<M>(typename M::Options{.disk = disk});
  } else {
    return make_machine_adapter<M>();
  }
}

template <class M>
[[nodiscard]] std::unique_ptr<BackgroundTask> make_background_task(Proposer& proposer) {
  if constexpr (requires { typename M::BackgroundTask; }) {
    return std::make_unique<typename M::BackgroundTask>(proposer);
  } else {
    return nullptr;
  }
}

// Describes a service's commands and queries. M is its state machine or, for a service without one,
// a struct with the same declarations.
template <class M>
[[nodiscard]] ServiceInfo describe_verbs() {
  return {.id = M::kService,
          .name = M::kName,
          .verbs = verbs_of<M>,
          .make_api = AnyApi::make<M>,
          .make_background_task = make_background_task<M>};
}

template <class M>
[[nodiscard]] ServiceInfo describe() {
  ServiceInfo info = describe_verbs<M>();
  info.make = make_machine<M>;
  info.report = [](const AnyMachine& machine, Stamp now, FieldSink& sink) {
    const typename M::Stats::Answer stats = stats_of<M>(machine, now);
    AnyAnswerRef(stats).print(sink);
  };
  return info;
}

}  // namespace quorate::verb
