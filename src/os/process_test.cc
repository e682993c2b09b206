// SPDX-License-Identifier: Apache-2.0
#include "os/process.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>

namespace quorate::os {
namespace {

class ControlGroups : public ::testing::Test {
 protected:
  ControlGroups() { EXPECT_NE(::mkdtemp(root_.data()), nullptr); }
  ~ControlGroups() override { std::filesystem::remove_all(root_); }

  void write(const std::string& path, const std::string& text) {
    std::filesystem::create_directories(std::filesystem::path(root_ + path).parent_path());
    std::ofstream(root_ + path) << text;
  }

  std::string root_ = "/tmp/quorate-cgroups-XXXXXX";
};

TEST_F(ControlGroups, the_memory_limit_is_the_lowest_in_the_cgroup_v2_hierarchy) {
  write("/proc/self/cgroup", "0::/system.slice/quorate.service\n");
  write("/sys/fs/cgroup/system.slice/quorate.service/memory.max", "max\n");
  write("/sys/fs/cgroup/system.slice/memory.max", "3000\n");
  EXPECT_EQ(memory_for_process(root_), 3'000u);
  write("/sys/fs/cgroup/system.slice/quorate.service/memory.max", "2000\n");
  EXPECT_EQ(memory_for_process(root_), 2'000u);
}

TEST_F(ControlGroups, the_memory_limit_is_read_from_the_cgroup_v1_memory_controller) {
  write("/proc/self/cgroup", "5:pids:/other\n4:memory:/system.slice/quorate.service\n0::/\n");
  write("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n");
  EXPECT_EQ(memory_for_process(root_), 3'000u) << "a container sees its own group as the root";
  write("/sys/fs/cgroup/memory/system.slice/quorate.service/memory.limit_in_bytes", "2000\n");
  EXPECT_EQ(memory_for_process(root_), 2'000u);
}

}  // namespace
}  // namespace quorate::os
