// SPDX-License-Identifier: Apache-2.0
// The process of one job: a worker starts it, and ends it by a signal.
#pragma once

namespace quorate::stream {

// Reads an assignment from standard input, which is a socket to the worker: its size, then its
// bytes. Runs the job and tells the cluster how it ended. The exit code of the process: 0 if the
// cluster knows.
[[nodiscard]] int run_assigned_job();

}  // namespace quorate::stream
