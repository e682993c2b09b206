// SPDX-License-Identifier: Apache-2.0
// Secrets: creates, hashes and compares passwords and tokens. Nothing here is ever logged.
//
//   a token's hash      "sha256$<hex>": a token has 256 random bits, which cannot be guessed
//   a password's hash   "scrypt$<log2 n>$<r>$<p>$<salt>$<hash>", base64: slow on purpose, some tens
//                       of milliseconds and 16 MiB a try
#pragma once

#include <condition_variable>
#include <deque>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>

#include "base/function.h"
#include "base/status.h"
#include "os/loop.h"

namespace quorate::server {

[[nodiscard]] std::string sha256(std::string_view bytes);  // 32 bytes
[[nodiscard]] std::string hex(std::string_view bytes);
[[nodiscard]] std::string random_bytes(size_t size);  // of the system's generator

// Takes as long whatever the difference.
[[nodiscard]] bool equal_in_constant_time(std::string_view left, std::string_view right);

[[nodiscard]] std::string hash_token(std::string_view secret);
// Slow: not on a loop.
[[nodiscard]] Result<std::string> hash_password(std::string_view password);
[[nodiscard]] bool password_matches(std::string_view password, std::string_view hash);

// PasswordWorker: hashes and checks passwords on a thread of its own, because that is slow on
// purpose and the loop must not wait. Answers come back on the loop, in order.

class PasswordWorker {
 public:
  // Further requests are refused: a client is probably guessing passwords.
  static constexpr size_t kQueueMax = 64;

  // The loop must outlive it.
  explicit PasswordWorker(os::Loop& loop) : loop_(loop) {}
  ~PasswordWorker();
  PasswordWorker(const PasswordWorker&) = delete;
  PasswordWorker& operator=(const PasswordWorker&) = delete;

  // False, and `done` is dropped, if too many wait.
  [[nodiscard]] bool check(std::string password, std::string hash, UniqueFunction<void(bool)> done);
  [[nodiscard]] bool hash(std::string password, UniqueFunction<void(Result<std::string>)> done);

 private:
  using Job = UniqueFunction<UniqueFunction<void()>()>;  // on the thread; its result on the loop

  [[nodiscard]] bool submit(Job job);
  void run();

  os::Loop& loop_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);  // used on the loop only
  std::mutex mutex_;
  std::condition_variable wake_;
  std::deque<Job> jobs_;  // under the mutex, as is the next
  bool stopping_ = false;
  std::thread thread_;  // begun by the first job
};

}  // namespace quorate::server
