// SPDX-License-Identifier: Apache-2.0
#include "bench/common/bare.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <numeric>

#include "base/assert.h"
#include "bench/common/link.h"
#include "bench/common/report.h"
#include "programs/system/subprocess.h"

namespace quorate::bench {
namespace {

constexpr size_t kBlockBytes = 4096;
constexpr off_t kFileBytes = 16 * 1024 * 1024;
constexpr size_t kAckBytes = 128;

// A log file that is filled with zeros in advance. Later writes only overwrite existing blocks, so
// fdatasync has no file system metadata to write.
class PreallocatedLogFile {
 public:
  PreallocatedLogFile(const std::string& path, size_t bytes)
      : fd_(open(path.c_str(), O_CREAT | O_RDWR | O_TRUNC, 0600)),
        data_((bytes + kBlockBytes - 1) / kBlockBytes * kBlockBytes, 'x') {
    const std::string zeros(1 << 20, '\0');
    for (off_t at = 0; at < kFileBytes; at += static_cast<off_t>(zeros.size())) {
      ok_ = ok_ && pwrite(fd_, zeros.data(), zeros.size(), at) > 0;
    }
    ok_ = ok_ && fsync(fd_) == 0;
    unlink(path.c_str());
  }
  ~PreallocatedLogFile() { close(fd_); }
  PreallocatedLogFile(const PreallocatedLogFile&) = delete;
  PreallocatedLogFile& operator=(const PreallocatedLogFile&) = delete;

  bool write_and_sync() {
    const auto size = static_cast<off_t>(data_.size());
    if (offset_ + size > kFileBytes) {
      offset_ = 0;
    }
    const bool written =
        pwrite(fd_, data_.data(), data_.size(), offset_) == size && fdatasync(fd_) == 0;
    offset_ += size;
    return ok_ && written;
  }

 private:
  int fd_;
  bool ok_ = true;
  off_t offset_ = 0;
  std::string data_;
};

bool receive(int fd, std::string& message) {
  return recv(fd, message.data(), message.size(), MSG_WAITALL) ==
         static_cast<ssize_t>(message.size());
}

void run_follower(const std::string& path, uint16_t port, size_t bytes) {
  PreallocatedLogFile log(path, bytes);
  std::string message(bytes, '\0');
  const std::string ack(kAckBytes, '\0');
  const int fd = connect_to(port);
  while (receive(fd, message) && log.write_and_sync() && send_all(fd, ack)) {
  }
  close(fd);
}

// Runs one replication round. Like a Raft leader of three nodes, it waits for only one follower;
// the other's response is read in a later round. `pending_acks` counts each follower's outstanding
// responses.
bool run_leader_round(const int followers[2], int pending_acks[2], const std::string& message,
                      PreallocatedLogFile& log) {
  std::string ack(kAckBytes, '\0');
  for (int i = 0; i < 2; ++i) {
    if (!send_all(followers[i], message)) {
      return false;
    }
    ++pending_acks[i];
  }
  if (!log.write_and_sync()) {
    return false;
  }
  while (true) {
    pollfd sockets[2] = {{followers[0], POLLIN, 0}, {followers[1], POLLIN, 0}};
    if (poll(sockets, 2, 5000) <= 0) {
      return false;
    }
    for (int i = 0; i < 2; ++i) {
      if ((sockets[i].revents & POLLIN) != 0) {
        if (!receive(followers[i], ack)) {
          return false;
        }
        --pending_acks[i];
      }
    }
    if (pending_acks[0] == 0 || pending_acks[1] == 0) {
      return true;
    }
  }
}

}  // namespace

LatencyPercentiles percentiles_of(std::vector<double> micros) {
  if (micros.empty()) {
    return {};
  }
  std::ranges::sort(micros);
  const double sum = std::accumulate(micros.begin(), micros.end(), 0.0);
  return {micros[micros.size() / 2], micros[micros.size() * 99 / 100],
          micros[micros.size() * 999 / 1'000], sum / static_cast<double>(micros.size())};
}

LatencyPercentiles measure_bare_sync(const std::string& directory, int rounds) {
  PreallocatedLogFile log(directory + "/bare-sync", kBlockBytes);
  std::vector<double> micros;
  for (int i = 0; i < rounds; ++i) {
    const Time::time_point started_at = Time::now();
    if (!log.write_and_sync()) {
      return {};
    }
    micros.push_back(micros_since(started_at));
  }
  return percentiles_of(std::move(micros));
}

LatencyPercentiles measure_bare_replication(const std::string& directory, int rounds,
                                            size_t bytes) {
  const auto [listener, port] = listen_on_free_port();
  std::vector<system::Subprocess> children;
  int followers[2];
  for (int i = 0; i < 2; ++i) {
    Result<system::Subprocess> child = system::Subprocess::fork([&, follower_port = port] {
      run_follower(directory + "/bare-follower-" + std::to_string(i), follower_port, bytes);
      return 0;
    });
    ASSERT(child.ok(), "cannot start a process");
    children.push_back(std::move(*child));
    followers[i] = accept(listener, nullptr, nullptr);
    const int enable = 1;
    setsockopt(followers[i], IPPROTO_TCP, TCP_NODELAY, &enable, sizeof(enable));
  }
  close(listener);
  std::vector<double> micros;
  {
    PreallocatedLogFile log(directory + "/bare-leader", bytes);
    const std::string message(bytes, '\0');
    int pending_acks[2] = {0, 0};
    for (int i = 0; i < rounds; ++i) {
      const Time::time_point started_at = Time::now();
      if (!run_leader_round(followers, pending_acks, message, log)) {
        micros.clear();
        break;
      }
      micros.push_back(micros_since(started_at));
    }
  }
  // The second child has inherited the socket of the first, so close both before waiting.
  for (const int follower : followers) {
    close(follower);
  }
  for (system::Subprocess& child : children) {
    child.join();
  }
  return percentiles_of(std::move(micros));
}

}  // namespace quorate::bench
