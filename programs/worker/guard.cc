// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/guard.h"

#include <sys/prctl.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>
#include <cstring>

namespace quorate::worker {

Result<Guard> Guard::start(const std::string& mark) {
  Result<runner::Pipe> lifeline = runner::make_pipe();
  RETURN_IF_ERROR(lifeline);
  const pid_t process = fork();
  if (process < 0) {
    return Status(Code::kUnavailable,
                  std::string("cannot start a process: ") + std::strerror(errno));
  }
  if (process > 0) {
    return Guard(std::move(lifeline->write));
  }
  // A session of its own: what a terminal or a supervisor sends to the worker must not end it.
  setsid();
  prctl(PR_SET_NAME, "quorate-guard");
  for (const int number : {SIGINT, SIGTERM, SIGHUP, SIGPIPE}) {
    std::signal(number, SIG_IGN);
  }
  // The guard closes all inherited descriptors: other programs may wait for the end of the worker's
  // output, or for its locks, and must not wait for the guard.
  const auto kept = static_cast<unsigned>(lifeline->read.get());
  close_range(0, kept - 1, 0);
  close_range(kept + 1, ~0U, 0);
  char byte = 0;
  while (read(lifeline->read.get(), &byte, 1) < 0 && errno == EINTR) {
  }
  runner::end_marked(mark);
  _exit(0);
}

}  // namespace quorate::worker
