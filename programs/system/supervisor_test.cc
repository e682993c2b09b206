// SPDX-License-Identifier: Apache-2.0
#include "programs/system/supervisor.h"

#include <gtest/gtest.h>

#include <thread>

namespace quorate::system {
namespace {

Supervisor::Exit next_exit(Supervisor& supervisor) {
  std::vector<Supervisor::Exit> exits;
  while ((exits = supervisor.poll()).empty()) {
    std::this_thread::yield();
  }
  return exits.front();
}

Result<Subprocess> start_idle_process(size_t) { return Subprocess::fork(::pause); }

TEST(supervisor, an_exit_is_reported_and_the_slot_can_be_started_again) {
  Supervisor supervisor(2, [](size_t slot) {
    return Subprocess::fork([slot] { return 10 + static_cast<int>(slot); });
  });
  for (int round = 0; round < 2; ++round) {
    supervisor.schedule_start(1);
    const Supervisor::Exit exit = next_exit(supervisor);
    EXPECT_EQ(exit.slot, 1U);
    EXPECT_EQ(exit.status->code, 11);
    EXPECT_FALSE(supervisor.is_active());
  }
}

TEST(supervisor, a_failed_start_is_reported_as_an_exit) {
  Supervisor supervisor(1, [](size_t) { return Subprocess::start({{"/nowhere"}}); });
  supervisor.schedule_start(0);
  EXPECT_EQ(next_exit(supervisor).status.status().code(), Code::kNotFound);
}

TEST(supervisor, a_stop_signals_the_processes_and_cancels_scheduled_starts) {
  Supervisor supervisor(2, start_idle_process);
  supervisor.schedule_start(0);
  supervisor.schedule_start(1, Duration::seconds(3'600));
  EXPECT_TRUE(supervisor.poll().empty());
  EXPECT_EQ(supervisor.pid(1), 0);
  supervisor.stop(SIGTERM);
  EXPECT_EQ(next_exit(supervisor).status->signal, SIGTERM);
  supervisor.schedule_start(0);
  EXPECT_FALSE(supervisor.is_active());
}

}  // namespace
}  // namespace quorate::system
