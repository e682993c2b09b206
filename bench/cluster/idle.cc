// SPDX-License-Identifier: Apache-2.0
// bench idle: the CPU time that a large cluster uses without any load.
#include <chrono>
#include <cstdlib>
#include <numeric>
#include <thread>

#include "base/format.h"
#include "bench/common/benches.h"
#include "bench/common/http.h"
#include "bench/common/link.h"
#include "bench/common/peers.h"
#include "bench/common/report.h"

namespace quorate::bench {
namespace {

// Measures the CPU use of many idle nodes, all started by one `quorate server --processes N`. They
// need more Raft ports than reserve_ports() reserves, so they listen on a loopback address that no
// other bench uses.
void measure_idle_nodes(Report& report, const Arguments& arguments, const std::string& directory) {
  const uint64_t nodes = arguments.by_mode(50, 10, 2);
  const uint16_t base = reserve_ports();
  const auto port = static_cast<uint16_t>(base + 1);
  const std::string loopback_host =
      "127.1." + std::to_string(base / 256) + "." + std::to_string(base % 256);
  const ChildProcess server(
      {quorate_program(), "server", "--processes", std::to_string(nodes), "--data",
       directory + "/idle", "--http-listen", "127.0.0.1:" + std::to_string(port), "--resp-listen",
       "", "--raft-listen", loopback_host + ":9001", "--storage-segment-bytes", "1MiB"},
      directory + "/idle.log");
  const auto cpu_seconds = [port] {
    const std::string text = http_retry({port}, http_request("GET", "/metrics"));
    const std::string_view name = "\nquorate_process_cpu_seconds_total{";
    std::vector<double> node_seconds;
    for (size_t at = text.find(name); at != std::string::npos; at = text.find(name, at + 1)) {
      node_seconds.push_back(std::atof(&text[text.find(' ', at)]));
    }
    return node_seconds;
  };
  http_retry({port}, http_request("GET", "/readyz"));
  const std::chrono::duration<double> duration(arguments.by_mode(20.0, 3, 0.1));
  std::this_thread::sleep_for(duration);  // wait for rebalancing
  std::vector<double> before;
  std::vector<double> after;
  wait_for("the metrics of all nodes", [&] { return (before = cpu_seconds()).size() == nodes; });
  std::this_thread::sleep_for(duration);
  wait_for("the metrics of all nodes", [&] { return (after = cpu_seconds()).size() == nodes; });
  const double cpu_seconds_used =
      std::reduce(after.begin(), after.end()) - std::reduce(before.begin(), before.end());
  report.add({"idle", str_format("{} idle nodes together", nodes),
              cpu_seconds_used / duration.count(), "cores", 1, BetterDirection::kLower, ""},
             {"nodes that report", after.size(), nodes});
}

}  // namespace

int run_idle(const Arguments& arguments) {
  return run_bench(arguments, "idle nodes, which all share this machine",
                   [&](Report& report, const std::string& directory) {
                     report.print_header();
                     measure_idle_nodes(report, arguments, directory);
                   });
}

}  // namespace quorate::bench
