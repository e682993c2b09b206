// SPDX-License-Identifier: Apache-2.0
// quorate top: shows the nodes of a cluster and their metrics, and refreshes them.
//
// Each refresh asks one node for the members of the cluster, and then every node for its metrics.
// Rates are computed from the difference between two refreshes.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <boost/json/serialize.hpp>
#include <charconv>
#include <chrono>
#include <cmath>
#include <map>
#include <thread>

#include "base/format.h"
#include "programs/cli/commands.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"

namespace quorate::cli {
namespace {

namespace json = boost::json;
using SteadyTime = std::chrono::steady_clock::time_point;

constexpr Duration kMetricsRequestTimeout = Duration::millis(900);

struct MetricsSample {
  bool answered = false;
  SteadyTime sampled_at;
  MetricSums metrics;
};

struct MonitoredNode {
  uint64_t id = 0;
  std::string http;
  std::string state;
  MetricsSample previous;
  MetricsSample current;
};

double metric_value(const MetricsSample& sample, std::string_view name) {
  const auto at = sample.metrics.find(name);
  if (at == sample.metrics.end()) {
    return 0;
  }
  return at->second;
}

// Returns the rate of a counter per second. It is zero before the second refresh, and after a
// restart, which resets the counter.
double rate(const MonitoredNode& node, std::string_view name) {
  if (!node.previous.answered || !node.current.answered) {
    return 0;
  }
  const double seconds =
      std::chrono::duration<double>(node.current.sampled_at - node.previous.sampled_at).count();
  const double delta = metric_value(node.current, name) - metric_value(node.previous, name);
  if (seconds > 0 && delta > 0) {
    return delta / seconds;
  }
  return 0;
}

struct MetricColumnSpec {
  std::string_view title;
  std::string_view name;  // in JSON
  double (*value)(const MonitoredNode& node);
  enum class Unit : uint8_t { kCount, kBytes, kPercent } unit = Unit::kCount;
  bool has_total = true;
};

using Unit = MetricColumnSpec::Unit;
constexpr MetricColumnSpec kColumns[] = {
    {"leads", "leads",
     [](const MonitoredNode& n) { return metric_value(n.current, "quorate_node_groups_led"); }},
    {"writes/s", "writes_per_second",
     [](const MonitoredNode& n) { return rate(n, "quorate_node_proposals_total"); }},
    {"reads/s", "reads_per_second",
     [](const MonitoredNode& n) {
       return rate(n, "quorate_node_reads_local_total") +
              rate(n, "quorate_node_reads_quorum_total");
     }},
    {"http/s", "http_per_second",
     [](const MonitoredNode& n) { return rate(n, "quorate_http_requests_total"); }},
    {"resp/s", "resp_per_second",
     [](const MonitoredNode& n) { return rate(n, "quorate_resp_commands_total"); }},
    {"syncs/s", "syncs_per_second",
     [](const MonitoredNode& n) { return rate(n, "quorate_wal_syncs_total"); }},
    {"log/s", "log_bytes_per_second",
     [](const MonitoredNode& n) { return rate(n, "quorate_wal_written_bytes_total"); },
     Unit::kBytes},
    {"sent/s", "sent_bytes_per_second",
     [](const MonitoredNode& n) { return rate(n, "quorate_net_sent_bytes_total"); }, Unit::kBytes},
    {"lag", "lag_entries",
     [](const MonitoredNode& n) { return metric_value(n.current, "quorate_node_lag_entries_max"); },
     Unit::kCount, false},
    {"conns", "connections",
     [](const MonitoredNode& n) {
       return metric_value(n.current, "quorate_http_connections") +
              metric_value(n.current, "quorate_resp_connections");
     }},
    {"memory", "resident_bytes",
     [](const MonitoredNode& n) {
       return metric_value(n.current, "quorate_process_resident_bytes");
     },
     Unit::kBytes},
    {"cpu", "cpu_percent",
     [](const MonitoredNode& n) { return rate(n, "quorate_process_cpu_seconds_total") * 100; },
     Unit::kPercent},
};

// Columns that are hidden first if the terminal is too narrow.
constexpr std::string_view kLowPriorityColumns[] = {"sent/s", "log/s",  "syncs/s", "conns",
                                                    "http",   "resp/s", "http/s"};

// A lock metric, summed over the whole cluster. Per-node values would jump at every leader change,
// because each node reports only the locks of the groups that it leads.
struct LockMetricSpec {
  std::string_view title;
  std::string_view name;  // in JSON
  std::string_view metric;
  bool is_rate = false;
};
constexpr LockMetricSpec kLockRows[] = {
    {"held", "held", "quorate_lock_holds"},
    {"waiting", "waiting", "quorate_lock_waits"},
    {"grants/s", "grants_per_second", "quorate_lock_grants_total", true},
    {"deadlocks", "deadlocks", "quorate_lock_deadlocks_detected_total"},
};

// Formats three digits and a unit: 998, 1.2k, 34.5k, 7.8M.
std::string format_metric(double value, Unit unit) {
  if (unit == Unit::kPercent) {
    return str_format("{}%", std::lround(value));
  }
  const double step = unit == Unit::kBytes ? 1024 : 1000;
  static constexpr std::string_view kSuffixes[] = {"", "k", "M", "G", "T"};
  size_t at = 0;
  while (value >= step && at + 1 < std::size(kSuffixes)) {
    value /= step;
    ++at;
  }
  std::string text = std::to_string(std::lround(value));
  if (at > 0 && value < 100) {
    const long tenths = std::lround(value * 10);
    text = str_format("{}.{}", tenths / 10, tenths % 10);
  }
  return text + std::string(kSuffixes[at]);
}

class TopDashboard {
 public:
  explicit TopDashboard(CommandContext& context) : context_(context) {}

  // Returns false if no node answered; `problem` has the reason.
  [[nodiscard]] bool refresh(Status& problem) {
    const Result<client::HttpResponse> response = context_.call({.target = "/cluster/status"});
    if (!response.ok()) {
      problem = response.status();
      return false;
    }
    json::object status = response_object(response);
    if (!status.contains("nodes")) {
      problem = Status(Code::kInternal, "the response is not a cluster status");
      return false;
    }
    status_ = std::move(status);
    update_nodes(get_list(status_, "nodes"));
    for (auto& [id, node] : nodes_) {
      fetch_metrics(node);
    }
    return true;
  }

  [[nodiscard]] std::string render(size_t width) const {
    std::vector<std::vector<std::string>> rows;
    std::vector<std::string> header = {"node", "http", "state"};
    std::vector<std::string> total = {"all", "", ""};
    for (const MetricColumnSpec& column : kColumns) {
      header.emplace_back(column.title);
      double column_total = 0;
      for (const auto& [id, node] : nodes_) {
        column_total += column.value(node);
      }
      total.push_back(column.has_total ? format_metric(column_total, column.unit) : "");
    }
    rows.push_back(std::move(header));
    for (const auto& [id, node] : nodes_) {
      rows.push_back(row_of(node));
    }
    rows.push_back(std::move(total));
    std::string locks = "locks ";
    for (const LockMetricSpec& row : kLockRows) {
      locks +=
          str_format("  {} {}", format_metric(lock_metric_value(row), Unit::kCount), row.title);
    }
    rows = fit_to_width(std::move(rows), kLowPriorityColumns, width);
    const bool has_address = rows[0][1] == "http";
    return str_format("{}\n{}\n\n{}", summary(), locks, table(rows, has_address ? 3 : 2));
  }

  [[nodiscard]] std::string as_json() const {
    json::array list;
    for (const auto& [id, node] : nodes_) {
      json::object object = {{"node", id}, {"http", node.http}, {"state", state_of(node)}};
      for (const MetricColumnSpec& column : kColumns) {
        object[{column.name.data(), column.name.size()}] = std::lround(column.value(node));
      }
      list.push_back(std::move(object));
    }
    json::object locks;
    for (const LockMetricSpec& row : kLockRows) {
      locks[{row.name.data(), row.name.size()}] = std::lround(lock_metric_value(row));
    }
    return json::serialize(json::object{{"nodes", list}, {"locks", locks}}) + "\n";
  }

 private:
  [[nodiscard]] double lock_metric_value(const LockMetricSpec& row) const {
    double total = 0;
    double before = 0;
    double seconds = 0;
    for (const auto& [id, node] : nodes_) {
      total += metric_value(node.current, row.metric);
      before += metric_value(node.previous, row.metric);
      if (node.previous.answered && node.current.answered) {
        seconds = std::chrono::duration<double>(node.current.sampled_at - node.previous.sampled_at)
                      .count();
      }
    }
    if (!row.is_rate) {
      return total;
    }
    if (seconds > 0 && total > before) {
      return (total - before) / seconds;
    }
    return 0;
  }

  void update_nodes(const json::array& list) {
    std::map<uint64_t, MonitoredNode> updated_nodes;
    for (const json::value& value : list) {
      if (!value.is_object() || get_bytes(value.get_object(), "state") == "removed") {
        continue;
      }
      const json::object& object = value.get_object();
      const uint64_t id = get_number(object, "id");
      MonitoredNode& node = updated_nodes[id];
      node = std::move(nodes_[id]);
      node.id = id;
      node.http = get_bytes(object, "http");
      node.state = get_bytes(object, "state");
    }
    nodes_ = std::move(updated_nodes);
  }

  void fetch_metrics(MonitoredNode& node) {
    node.previous = std::move(node.current);
    node.current = {};
    client::Options options = context_.client_options();
    options.nodes = {node.http};
    options.discovery = nullptr;
    options.timeout = kMetricsRequestTimeout;
    options.attempt_timeout = kMetricsRequestTimeout;
    client::HttpClient& client = client_of(node, options);
    const Result<client::HttpResponse> response =
        client.call({.target = "/metrics", .idempotent = true});
    node.current.sampled_at = std::chrono::steady_clock::now();
    node.current.answered = response.ok();
    if (response.ok()) {
      node.current.metrics = sum_metrics(response->body);
    }
  }

  client::HttpClient& client_of(const MonitoredNode& node, const client::Options& options) {
    std::unique_ptr<client::HttpClient>& client = clients_[node.http];
    if (client == nullptr) {
      client = std::make_unique<client::HttpClient>(options);
    }
    return *client;
  }

  [[nodiscard]] static std::string state_of(const MonitoredNode& node) {
    if (!node.current.answered) {
      return "silent";
    }
    if (metric_value(node.current, "quorate_node_ready") == 0) {
      return "not ready";
    }
    return node.state == "active" ? "ready" : node.state;
  }

  [[nodiscard]] static std::vector<std::string> row_of(const MonitoredNode& node) {
    std::vector<std::string> row = {std::to_string(node.id), node.http, state_of(node)};
    for (const MetricColumnSpec& column : kColumns) {
      row.push_back(node.current.answered ? format_metric(column.value(node), column.unit) : "-");
    }
    return row;
  }

  [[nodiscard]] std::string summary() const {
    size_t responding = 0;
    for (const auto& [id, node] : nodes_) {
      if (node.current.answered) {
        ++responding;
      }
    }
    const json::array& groups = get_list(status_, "groups");
    const auto groups_with_leader = std::ranges::count_if(groups, [](const json::value& group) {
      return group.is_object() && get_number(group.get_object(), "leader") != 0;
    });
    return str_format("cluster {}   {} of {} nodes respond   {} of {} groups have a leader",
                      get_bytes(status_, "cluster"), responding, nodes_.size(), groups_with_leader,
                      groups.size());
  }

  CommandContext& context_;
  json::object status_;
  std::map<uint64_t, MonitoredNode> nodes_;
  std::map<std::string, std::unique_ptr<client::HttpClient>> clients_;
};

Result<uint64_t> read_positive_flag(const Arguments& arguments, std::string_view flag,
                                    uint64_t fallback) {
  const auto text = arguments.value(flag);
  uint64_t number = fallback;
  if (text) {
    const auto [end, error] = std::from_chars(text->data(), text->data() + text->size(), number);
    if (error != std::errc() || end != text->data() + text->size() || number == 0 ||
        number > 86'400) {
      return Status(Code::kInvalidArgument,
                    std::string(flag) + " must be a whole number from 1 to 86400");
    }
  }
  return number;
}

ExitCode run_top(CommandContext& context) {
  const Result<Duration> interval =
      parse_duration_flag(context.arguments().value("--interval").value_or("1s"), "--interval",
                          {.min = Duration::millis(100), .max = Duration::seconds(86'400)});
  const Result<uint64_t> count = read_positive_flag(context.arguments(), "--count", UINT64_MAX);
  if (!interval.ok() || !count.ok()) {
    return context.usage_error((interval.ok() ? count.status() : interval.status()).message());
  }
  TopDashboard top(context);
  const bool is_full_screen = context.io().out_is_terminal && !context.json();
  // The first sample has no rates yet, so it is not shown.
  for (uint64_t pages_shown = 0, polls = 0; pages_shown < *count; ++polls) {
    Status problem;
    const bool refreshed = top.refresh(problem);
    if (!refreshed && polls == 0) {
      return context.fail(problem);
    }
    if (polls > 0) {
      std::string page;
      if (!refreshed) {
        page = str_format("no node responds: {}\n", problem.message());
      } else if (context.json()) {
        page = top.as_json();
      } else {
        page = top.render(context.io().out_width());
      }
      context.print((is_full_screen ? "\033[H\033[J" : "") + page + (context.json() ? "" : "\n"));
      ++pages_shown;
    }
    if (pages_shown < *count) {
      std::this_thread::sleep_for(std::chrono::nanoseconds(interval->nanos()));
    }
  }
  return ExitCode::kDone;
}

constexpr FlagSpec kFlags[] = {
    {"--interval", "DURATION", "time between updates (default: 1s)"},
    {"--count", "N", "exit after N updates (default: run until Ctrl-C)"}};

const Command kCommand = {
    "top",
    "",
    "Show live statistics of all nodes.",
    "writes/s and reads/s count the writes and reads that a node handled. http/s and resp/s\n"
    "count HTTP and Redis requests, and conns counts client connections. lag is how many log\n"
    "entries the node's slowest follower is behind. Lock statistics cover the whole cluster;\n"
    "deadlocks is the total number resolved since the cluster was created. Examples:\n"
    "  quorate top --node 10.0.0.1:8001,10.0.0.2:8001\n"
    "  quorate top --count 1 --json",
    kFlags,
    0,
    0,
    run_top};

}  // namespace

std::span<const FlagSpec> top_flags() { return kFlags; }

ExitCode top_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_standalone_command(kCommand, words, io);
}

}  // namespace quorate::cli
