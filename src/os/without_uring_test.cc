// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cstddef>
#include <cstdlib>
#include <filesystem>

#include "os/disk.h"

namespace quorate::os {
namespace {

// Blocks io_uring with a seccomp filter, as container runtimes do.
bool forbid_io_uring() {
  sock_filter filter[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_io_uring_setup, 0, 1),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
  };
  const sock_fprog program{4, filter};
  return ::prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 &&
         ::prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) == 0;
}

TEST(Disk, disk_writes_fall_back_to_plain_system_calls_if_io_uring_is_forbidden) {
  char root[] = "/tmp/quorate-disk-XXXXXX";
  ASSERT_NE(::mkdtemp(root), nullptr);
  const pid_t child = ::fork();
  if (child == 0) {
    if (!forbid_io_uring()) {
      ::_exit(77);
    }
    Loop loop;
    Result<std::unique_ptr<Disk>> disk = Disk::open(loop, root);
    if (!disk.ok() || (*disk)->engine() != Disk::EngineKind::kBlocking) {
      ::_exit(1);
    }
    Result<std::unique_ptr<env::File>> file = (*disk)->open("f", env::OpenMode::kCreate);
    (*file)->write(0, {"x"}, env::SyncMode::kData,
                   [](Status status) { ::_exit(status.ok() ? 0 : 2); });
    loop.turn();
    ::_exit(3);
  }
  int status = 0;
  ASSERT_EQ(::waitpid(child, &status, 0), child);
  std::filesystem::remove_all(root);
  ASSERT_TRUE(WIFEXITED(status));
  if (WEXITSTATUS(status) == 77) {
    GTEST_SKIP() << "no seccomp here";
  }
  EXPECT_EQ(WEXITSTATUS(status), 0);
}

}  // namespace
}  // namespace quorate::os
