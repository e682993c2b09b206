// SPDX-License-Identifier: Apache-2.0
// ObjectHistory: the last hour of the most active queues and stream jobs, for the console's charts.
// A second instance has the last hour of the nodes.
//
// Every object that is reported as active gets a score, which decays. The objects with the highest
// scores are tracked: the node asks for their values, and stores them. An idle object stays tracked
// until more active ones displace it, so that a backlog that nobody consumes keeps its history.
#pragma once

#include <array>
#include <compare>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "http/json.h"
#include "meta/types.h"
#include "verb/service_info.h"

namespace quorate::server {

struct ObjectId {
  state::ServiceId service = {};
  std::string pool = {};  // empty for a queue
  std::string name = {};
  static void fields(auto& self, auto& io) {
    io("service", self.service);
    io("pool", self.pool);
    io("name", self.name);
  }
  auto operator<=>(const ObjectId&) const = default;
};

// A node is an object of ServiceId::kNode, whose name is its id. It has these lines.
inline constexpr verb::ObjectCharts::Line kNodeLines[] = {
    {"cpu_percent"}, {"memory_kib"}, {"sent_kib_per_second"}, {"received_kib_per_second"}};

struct ObjectActivity {
  ObjectId object = {};
  uint64_t events = 0;  // the messages or rows of one step
  static void fields(auto& self, auto& io) {
    io("object", self.object);
    io("events", self.events);
  }
  bool operator==(const ObjectActivity&) const = default;
};

// The values of a job, or of one partition of a queue.
struct ObjectSample {
  ObjectId object = {};
  uint64_t partitions = 1;                           // so many samples make up the object
  std::vector<std::optional<uint64_t>> values = {};  // see verb::ObjectCharts::lines
  static void fields(auto& self, auto& io) {
    io("object", self.object);
    io("partitions", self.partitions);
    io("values", self.values);
  }
  bool operator==(const ObjectSample&) const = default;
};

// The report of the leaders of some or all groups. Format: docs/formats/console.md.
struct ObjectReport {
  std::vector<ObjectActivity> active = {};
  std::vector<ObjectSample> samples = {};
  static void fields(auto& self, auto& io) {
    io("active", self.active);
    io("samples", self.samples);
  }
};

class ObjectHistory {
 public:
  // Together, these limit the history to 5 MB.
  static constexpr size_t kTrackedMax = 100;
  static constexpr size_t kPointsMax = 1'800;
  static constexpr int64_t kStepSeconds = 2;

  // Adds the report of all nodes for the step that includes `second` (Unix time). Ignores a step
  // that is not later than the last one.
  void add(int64_t second, const ObjectReport& report);

  // Returns the objects whose samples the next report should have.
  [[nodiscard]] std::vector<ObjectId> tracked() const;
  [[nodiscard]] bool is_tracked(const ObjectId& object) const { return lines_.contains(object); }
  // Writes {"step","end","points":{name:[...]}}. A missing point is null. REQUIRES: is_tracked().
  void write(const ObjectId& object, http::JsonWriter& json) const;

 private:
  static constexpr size_t kValuesMax = verb::ObjectCharts::kLinesMax;
  using Totals = std::array<std::optional<uint64_t>, kValuesMax>;
  using Point = std::array<uint32_t, kValuesMax>;
  struct Lines {
    std::deque<Point> points = {};  // the last one is that of step_
    Totals last_totals = {};
    int64_t last_reported_step = 0;

    void append(state::ServiceId service, const Totals& totals);
  };

  [[nodiscard]] static std::map<ObjectId, Totals> sum_partitions(const ObjectReport& report);
  void choose_tracked(const std::vector<ObjectActivity>& active);

  int64_t step_ = 0;  // the newest step, counted from 1970
  std::map<ObjectId, double> scores_;
  std::map<ObjectId, Lines> lines_;  // the tracked objects, all of which have a score
};

}  // namespace quorate::server
