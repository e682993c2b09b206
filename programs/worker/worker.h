// SPDX-License-Identifier: Apache-2.0
// Worker: runs tasks of a cluster on this machine.
//
// A worker is a separate process and uses only the cluster's public API, so a task cannot harm a
// node. Its parts are:
//
//   ClusterLink   communicates with the cluster
//   AssignedBatch turns leased tasks into processes, and their exits into results
//   ProcessPool   runs the processes (programs/runner)
//   OutputStore   stores their output, which OutputServer serves
//   orphan killer kills them all if the worker is killed
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "programs/runner/plan/resource_pool.h"
#include "programs/worker/task_client.h"

namespace quorate::worker {

struct WorkerOptions {
  client::Options client;
  WorkerOffer offer;  // run_worker() sets the address
  // The worker's resources by ID, such as GPU 0 and GPU 1, whereas offer.slots has only their
  // number. They are allocated to CTest tests that declare RESOURCE_GROUPS.
  runner::ResourcePool resources;
  std::string folder;          // state directory; must not be shared with another process
  std::string listen_address;  // host:port that serves task output; empty: automatic
  uint64_t output_bytes_max = uint64_t{1} << 30U;
  std::function<void(const std::string&)> log;  // prints one line; must be thread-safe
};

// Runs until it is signalled. After the first SIGTERM, SIGINT or SIGHUP, running tasks may finish;
// a second signal kills them.
[[nodiscard]] Status run_worker(WorkerOptions options);

}  // namespace quorate::worker
