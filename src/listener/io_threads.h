// SPDX-License-Identifier: Apache-2.0
// IoThreads: threads that read, write, encrypt and decrypt for the clients that have logged in.
//
//   loop's thread                                    I/O thread
//   Connection -> Stream  --- read, write, close -->  SocketStream, Poller
//                         <------ completions ------
//
// The threads communicate only by messages, which travel in batches. So the loop needs at most one
// wake-up in each direction for a batch, and no lock or system call for a single request.
//
// Everything has one owner at a time:
//   1. A SocketStream belongs to the loop until Stream::on_authenticated(), and then to one I/O
//      thread, which also destroys it. So handshakes and login tickets never leave the loop.
//   2. The buffers of a read or write are lent to the I/O thread until the callback runs. Nothing
//      is copied or read ahead, so backpressure and memory budgets work as without threads.
//   3. A callback travels with its operation, but only the loop's thread calls or destroys it.
//   4. The I/O thread closes a descriptor only after Stream::close(). Until then, the loop may
//      query the kernel about it.
//
// Thread rule: this class and the streams that it returns must be used on the loop's thread.
#pragma once

#include <boost/asio/io_context.hpp>

#include <cstddef>
#include <memory>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "listener/stream.h"

namespace quorate::listener {

class SocketStream;

class IoThreads {
 public:
  // Each thread has two epoll sets, an eventfd and a timerfd.
  static constexpr size_t kDescriptorsPerThread = 4;

  // Starts `count` threads, which may be zero. `loop` must outlive the result.
  [[nodiscard]] static Result<std::unique_ptr<IoThreads>> start(boost::asio::io_context& loop,
                                                                size_t count);
  // Waits until the threads have closed their sockets. Outstanding callbacks are never called.
  // REQUIRES: all streams are closed, and the loop does not run again.
  ~IoThreads();

  // Returns a stream that moves, at its login, to the thread with the fewest streams. Without
  // threads, it returns its argument.
  [[nodiscard]] std::unique_ptr<Stream> wrap(std::unique_ptr<SocketStream> stream);
  // Sends the batched operations now, instead of when the loop next runs its handlers.
  void flush();

  // Returns the processor time that each thread has used.
  [[nodiscard]] std::vector<Duration> cpu_times() const;

 private:
  struct Worker;
  class ProxyStream;

  IoThreads();

  std::vector<std::unique_ptr<Worker>> workers_;
};

}  // namespace quorate::listener
