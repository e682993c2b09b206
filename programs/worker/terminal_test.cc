// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/terminal.h"

#include <fcntl.h>
#include <gtest/gtest.h>
#include <unistd.h>

#include <fstream>
#include <string>
#include <thread>

#include "programs/system/descriptor.h"

namespace quorate::worker {
namespace {

// Returns true once the thread is blocked in the kernel, and false if it keeps running.
bool becomes_blocked(pid_t thread) {
  constexpr int kChecksMax = 100'000;
  for (int check = 0; check < kChecksMax; ++check) {
    std::ifstream file("/proc/self/task/" + std::to_string(thread) + "/stat");
    std::string line;
    if (std::getline(file, line) && line.contains(") S ")) {
      return true;
    }
    std::this_thread::yield();
  }
  return false;
}

TEST(terminal, a_write_to_a_full_non_blocking_pipe_waits_without_spinning) {
  Result<system::Pipe> ends = system::make_pipe();
  ASSERT_TRUE(ends.ok());
  ASSERT_EQ(fcntl(ends->write.get(), F_SETFL, O_NONBLOCK), 0);
  const std::string sent(4 * 1024 * 1024, 'x');
  size_t received = 0;
  std::thread reader([&, writer = gettid()] {
    char buffer[4096];
    for (ssize_t count; (count = ::read(ends->read.get(), buffer, sizeof(buffer))) > 0;) {
      if (received == 0) {
        EXPECT_TRUE(becomes_blocked(writer));
      }
      received += static_cast<size_t>(count);
    }
  });
  EXPECT_TRUE(system::write_all(ends->write.get(), sent));
  ends->write.close();
  reader.join();
  EXPECT_EQ(received, sent.size());
}

}  // namespace
}  // namespace quorate::worker
