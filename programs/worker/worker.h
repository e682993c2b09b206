// SPDX-License-Identifier: Apache-2.0
// Worker: runs tasks of a cluster on this machine.
//
// It is a process of its own and knows the cluster only through the public API, so nothing that a
// task does can harm a node. Its parts:
//   Link     talks to the cluster
//   Job      decides what a lease means: which processes run, and what their ends say
//   Machine  runs the processes (programs/runner)
//   Outputs  keeps what they write, and OutputServer serves it
//   Guard    ends them all if the worker is killed
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "programs/runner/plan/resources.h"
#include "programs/worker/calls.h"

namespace quorate::worker {

struct WorkerOptions {
  client::Options client;
  tasks::WorkerOffer offer;  // the address is filled in
  // The resources behind the slots of the offer, for tests with RESOURCE_GROUPS.
  runner::Resources resources;
  std::string folder;  // of its own: no other process may use it
  std::string listen;  // host:port for the output of tasks; empty: chosen by itself
  uint64_t output_bytes_max = uint64_t{1} << 30U;
  std::function<void(const std::string&)> log;  // one line for people; called by several threads
};

// Runs until a signal ends it. The first SIGTERM, SIGINT or SIGHUP lets running tasks end; the
// second one kills them.
[[nodiscard]] Status run_worker(WorkerOptions options);

}  // namespace quorate::worker
