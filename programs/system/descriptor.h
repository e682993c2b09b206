// SPDX-License-Identifier: Apache-2.0
// Descriptor: an owned file descriptor. Also pipes, socket pairs and complete writes.
#pragma once

#include <string_view>
#include <utility>

#include "base/status.h"

namespace quorate::system {

// Owns a file descriptor and closes it on destruction.
class Descriptor {
 public:
  Descriptor() = default;
  explicit Descriptor(int number) : fd_(number) {}
  Descriptor(Descriptor&& other) noexcept : fd_(std::exchange(other.fd_, -1)) {}
  Descriptor& operator=(Descriptor&& other) noexcept {
    std::swap(fd_, other.fd_);
    return *this;
  }
  ~Descriptor() { close(); }
  void close();
  [[nodiscard]] int get() const { return fd_; }
  [[nodiscard]] bool is_open() const { return fd_ >= 0; }

 private:
  int fd_ = -1;
};

struct Pipe {
  Descriptor read;
  Descriptor write;
};
// Both ends are close-on-exec.
[[nodiscard]] Result<Pipe> make_pipe();

struct SocketPair {
  Descriptor parent;
  Descriptor child;
};
// Returns two connected stream sockets, which are close-on-exec.
[[nodiscard]] Result<SocketPair> make_socket_pair();

// Returns an in-memory file with these contents, as the standard input of a child process. Unlike
// a pipe, it takes all bytes up front without blocking.
[[nodiscard]] Result<Descriptor> make_input_file(std::string_view bytes);

// Blocks until all bytes are written. Returns false, with errno set, if a write fails.
bool write_all(int descriptor, std::string_view bytes);

// Returns kUnavailable with the message "WHAT: REASON", where the reason comes from errno.
[[nodiscard]] Status errno_status(std::string_view what);

}  // namespace quorate::system
