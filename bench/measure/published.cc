// SPDX-License-Identifier: Apache-2.0
#include "bench/measure/published.h"

#include <algorithm>
#include <array>
#include <boost/json/array.hpp>

#include "base/format.h"
#include "programs/cli/requests.h"

namespace quorate::bench {
namespace {

struct OriginalLoad {
  std::string_view load;
  std::string_view source;
  std::string_view about;  // completes the sentence "The source is ..."
  std::string_view conditions;
  std::string_view settings;  // as JSON: those that must be equal for a comparison
};

constexpr std::string_view kMesiReport = "the MESI report";
constexpr std::string_view kMesiAbout =
    "a report on a system of distributed locks, queues and caches, whose caches use the MESI "
    "protocol";
constexpr std::string_view kMesiConditions =
    "The MESI report ran in Docker Compose, and gives each node four cores of a Xeon at 2.4 GHz, "
    "8 GB of memory and a network of 1 Gbit/s.";

constexpr OriginalLoad kOriginalLoads[] = {
    {"keys", "Concord", "a replicated key-value store for Elixir applications",
     "Concord names no hardware. It runs inside the application, so its calls cross no socket, and "
     "its get may be stale.",
     R"({"clients":1})"},
    {"locks", kMesiReport, kMesiAbout, kMesiConditions, R"({"clients":100,"objects":50})"},
    {"queues", kMesiReport, kMesiAbout, kMesiConditions,
     R"({"clients":150,"objects":10,"size":1024})"},
    {"cache", kMesiReport, kMesiAbout, kMesiConditions, R"({"clients":200,"objects":10000})"},
    {"tasks", "the coordinator",
     "the replicated service that gives tasks to the workers of a distributed testing framework",
     "Each node of the coordinator had four vCPUs, 16 GB of memory and a network of 10 Gbit/s. Its "
     "queries are not compared, because its document does not say what they return.",
     R"({"clients":50})"},
    {"streams", "the stream platform", "a distributed engine that processes records from Kafka",
     "The stream platform's document gives these figures only as an example of how to report a "
     "benchmark. That example has Kafka, 12 slots on four cores with 16 GB of memory, and a "
     "checkpoint every 10 seconds. Here, each result waits for a checkpoint.",
     R"({"clients":4,"size":100})"}};

struct PublishedValue {
  std::string_view load;
  std::string_view operation;  // empty: the load as a whole
  std::string_view field;
  std::array<double, 5> by_nodes;  // 1, 3, 5, 7 and 9; 0 if it is not published

  [[nodiscard]] double on(size_t nodes) const {
    return nodes % 2 == 1 && nodes / 2 < by_nodes.size() ? by_nodes[nodes / 2] : 0;
  }
};

constexpr PublishedValue kPublishedValues[] = {
    {"keys", "put", "mean", {0.19, 0.78, 1.25, 1.75}},
    {"keys", "get", "mean", {0.035, 0.035, 0.035, 0.035}},
    {"locks", "", "per_second", {2'500, 1'200, 1'800, 2'100, 2'300}},
    {"locks", "acquire", "mean", {3.2, 8.3}},
    {"locks", "acquire", "p50", {0, 7.2}},
    {"locks", "acquire", "p99", {0, 15.8}},
    {"queues", "", "per_second", {4'000, 6'500, 10'200, 13'800, 16'500}},
    {"queues", "enqueue", "mean", {1.5, 2.1}},
    {"cache", "", "per_second", {15'000, 8'000, 12'500, 16'200, 18'900}},
    {"tasks", "register", "per_second", {5'120, 4'280, 3'850}},
    {"tasks", "submit", "per_second", {3'960, 3'320, 2'980}},
    {"tasks", "update", "per_second", {6'250, 5'240, 4'720}},
    {"tasks", "register", "mean", {5.2, 12.8, 18.4}},
    {"tasks", "submit", "mean", {8.7, 17.5, 26.2}},
    {"tasks", "update", "mean", {4.1, 9.8, 14.7}},
    {"streams", "", "per_second", {45'000, 45'000, 45'000, 45'000, 45'000}},
    {"streams", "process", "p50", {12, 12, 12, 12, 12}},
    {"streams", "process", "p99", {45, 45, 45, 45, 45}}};

// Returns true if `rate` is the published one of this value's operation, or of its whole load.
bool is_published_rate(const PublishedValue& value, size_t nodes, double rate) {
  return std::ranges::any_of(kPublishedValues, [&](const PublishedValue& other) {
    return other.load == value.load && other.field == "per_second" && other.on(nodes) == rate &&
           (other.operation.empty() || other.operation == value.operation);
  });
}

// Returns null if the operation was not measured.
const boost::json::value* find_measured(const boost::json::object& load,
                                        const PublishedValue& published) {
  if (published.operation.empty()) {
    return cli::get_list(load, "operations").empty() ? nullptr : load.if_contains(published.field);
  }
  for (const boost::json::value& value : cli::get_list(load, "operations")) {
    const boost::json::object& operation = value.as_object();
    if (cli::get_bytes(operation, "name") == published.operation) {
      const bool is_rate = published.field == "per_second";
      return (is_rate ? operation : cli::get_object(operation, "latency_ms"))
          .if_contains(published.field);
    }
  }
  return nullptr;
}

}  // namespace

boost::json::object compare_with_published(const boost::json::object& load, size_t nodes,
                                           double fixed_rate) {
  const std::string name = cli::get_bytes(load, "name");
  const OriginalLoad& original = *std::ranges::find(kOriginalLoads, name, &OriginalLoad::load);
  const boost::json::object settings = cli::parse_object(original.settings);
  const bool has_same_settings = std::ranges::all_of(settings, [&load](const auto& setting) {
    return cli::get_object(load, "settings").at(setting.key()) == setting.value();
  });
  boost::json::array rows;
  for (const PublishedValue& published : kPublishedValues) {
    if (!has_same_settings || published.load != name || published.on(nodes) == 0 ||
        (fixed_rate > 0 && !is_published_rate(published, nodes, fixed_rate))) {
      continue;
    }
    if (const boost::json::value* const measured = find_measured(load, published)) {
      rows.push_back({{"operation", published.operation},
                      {"field", published.field},
                      {"published", published.on(nodes)},
                      {"measured", *measured}});
    }
  }
  const bool is_same_load = has_same_settings && (fixed_rate == 0 || !rows.empty());
  return {{"source", original.source},         {"about", original.about},
          {"conditions", original.conditions}, {"settings", settings},
          {"is_same_load", is_same_load},      {"rows", std::move(rows)}};
}

}  // namespace quorate::bench
