// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/given_input.h"

#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>

namespace quorate::cli {

Result<std::string> read_given_input() {
  std::string input(kGivenInputMax + 1, '\0');
  size_t size = 0;
  while (size < input.size()) {
    const ssize_t count = read(STDIN_FILENO, input.data() + size, input.size() - size);
    if (count == 0) {
      input.resize(size);
      return input;
    }
    if (count < 0 && errno != EINTR) {
      return Status(Code::kInvalidArgument,
                    std::string("cannot read standard input: ") + std::strerror(errno));
    }
    size += count > 0 ? static_cast<size_t>(count) : 0;
  }
  return Status(Code::kInvalidArgument,
                "--stdin passes at most 128 KiB: put the input into a file that the worker sees");
}

bool has_unread_input() {
  struct stat own = {};
  struct stat callers = {};
  const std::string path = "/proc/" + std::to_string(getppid()) + "/fd/0";
  if (fstat(STDIN_FILENO, &own) != 0 || stat(path.c_str(), &callers) != 0 ||
      (own.st_dev == callers.st_dev && own.st_ino == callers.st_ino)) {
    return false;
  }
  int waiting = 0;
  return S_ISREG(own.st_mode)
             ? own.st_size > lseek(STDIN_FILENO, 0, SEEK_CUR)
             : S_ISFIFO(own.st_mode) && ioctl(STDIN_FILENO, FIONREAD, &waiting) == 0 && waiting > 0;
}

}  // namespace quorate::cli
