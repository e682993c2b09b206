// SPDX-License-Identifier: Apache-2.0
// Secrets: creates, hashes and compares passwords and tokens. Nothing here is ever logged.
//
//   a token's hash      "sha256$<hex>". A fast hash is enough, because a token has 256 random bits.
//   a password's hash   "scrypt$<log2 n>$<r>$<p>$<salt>$<hash>", with salt and hash in base64. To
//                       slow down guessing, each attempt takes tens of milliseconds and 16 MiB.
#pragma once

#include <condition_variable>
#include <deque>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>

#include "base/function.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "os/loop.h"

namespace quorate::server {

[[nodiscard]] std::string sha256(std::string_view bytes);  // 32 bytes
[[nodiscard]] std::string random_bytes(size_t size);       // cryptographically secure

// Compares two secrets in a time that does not depend on where they differ, which prevents timing
// attacks.
[[nodiscard]] bool equal_in_constant_time(std::string_view left, std::string_view right);

[[nodiscard]] std::string hash_token(std::string_view secret);
// These two functions are slow, and must not be called on the event loop.
[[nodiscard]] Result<std::string> hash_password(std::string_view password);
[[nodiscard]] bool password_matches(std::string_view password, std::string_view hash);

// PasswordHashWorker: hashes and checks passwords on its own thread, because that is deliberately
// slow and must not block the loop. The callbacks run on the loop, in order.

class PasswordHashWorker {
 public:
  // The maximum number of queued jobs. More are refused, because a client is probably guessing
  // passwords.
  static constexpr size_t kQueueMax = 64;

  // The loop must outlive the worker.
  explicit PasswordHashWorker(os::Loop& loop) : loop_(loop) {}
  ~PasswordHashWorker();
  PasswordHashWorker(const PasswordHashWorker&) = delete;
  PasswordHashWorker& operator=(const PasswordHashWorker&) = delete;

  // Both return false, and drop `done`, if the queue is full.
  [[nodiscard]] bool check(std::string password, std::string hash, UniqueFunction<void(bool)> done);
  [[nodiscard]] bool hash(std::string password, UniqueFunction<void(Result<std::string>)> done);

 private:
  // A Job runs on the worker's thread, and returns a callback that then runs on the event loop.
  using Job = UniqueFunction<UniqueFunction<void()>()>;

  [[nodiscard]] bool submit(Job job);
  void run();

  os::Loop& loop_;
  ObjectLifetime lifetime_;
  std::mutex mutex_;
  std::condition_variable wake_;
  std::deque<Job> jobs_;  // guarded by mutex_, as is stopping_
  bool stopping_ = false;
  std::thread thread_;  // started by the first job
};

}  // namespace quorate::server
