// SPDX-License-Identifier: Apache-2.0
#include "server/access/secrets.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <openssl/sha.h>

#include <vector>

#include "base/assert.h"
#include "base/format.h"
#include "base/text.h"

namespace quorate::server {
namespace {

constexpr size_t kSaltBytes = 16;
constexpr size_t kHashBytes = 32;
constexpr uint64_t kScryptMemoryBytesMax = 64 * 1024 * 1024;

struct ScryptCost {
  uint64_t log2_n = 14;
  uint64_t r = 8;
  uint64_t p = 1;
};

const unsigned char* bytes_of(std::string_view text) {
  return reinterpret_cast<const unsigned char*>(text.data());
}

std::string scrypt(std::string_view password, std::string_view salt, const ScryptCost& cost) {
  std::string out(kHashBytes, '\0');
  const int result =
      EVP_PBE_scrypt(password.data(), password.size(), bytes_of(salt), salt.size(),
                     uint64_t{1} << cost.log2_n, cost.r, cost.p, kScryptMemoryBytesMax,
                     reinterpret_cast<unsigned char*>(out.data()), out.size());
  return result == 1 ? out : "";
}

bool read_number(std::string_view text, uint64_t max, uint64_t& number) {
  return parse_whole_number(text, number) && number > 0 && number <= max;
}

}  // namespace

std::string sha256(std::string_view bytes) {
  std::string out(SHA256_DIGEST_LENGTH, '\0');
  SHA256(bytes_of(bytes), bytes.size(), reinterpret_cast<unsigned char*>(out.data()));
  return out;
}

std::string random_bytes(size_t size) {
  std::string out(size, '\0');
  const int result =
      RAND_bytes(reinterpret_cast<unsigned char*>(out.data()), static_cast<int>(size));
  ASSERT(result == 1, "RAND_bytes() failed");
  return out;
}

bool equal_in_constant_time(std::string_view left, std::string_view right) {
  return left.size() == right.size() && CRYPTO_memcmp(left.data(), right.data(), left.size()) == 0;
}

std::string hash_token(std::string_view secret) { return "sha256$" + hex(sha256(secret)); }

Result<std::string> hash_password(std::string_view password) {
  const ScryptCost cost;
  const std::string salt = random_bytes(kSaltBytes);
  const std::string hash = scrypt(password, salt, cost);
  if (hash.empty()) {
    return Status(Code::kInternal, "a password could not be hashed");
  }
  return str_format("scrypt${}${}${}${}${}", cost.log2_n, cost.r, cost.p, base64_encode(salt),
                    base64_encode(hash));
}

bool password_matches(std::string_view password, std::string_view hash) {
  const std::vector<std::string_view> parts = split(hash, '$');
  ScryptCost cost;
  const bool is_well_formed =
      parts.size() == 6 && parts[0] == "scrypt" && read_number(parts[1], 20, cost.log2_n) &&
      read_number(parts[2], 32, cost.r) && read_number(parts[3], 16, cost.p);
  if (!is_well_formed) {
    return false;
  }
  const auto salt = base64_decode(parts[4]);
  const auto expected = base64_decode(parts[5]);
  if (!salt || !expected || expected->size() != kHashBytes) {
    return false;
  }
  const std::string actual = scrypt(password, *salt, cost);
  return !actual.empty() && equal_in_constant_time(actual, *expected);
}

PasswordHashWorker::~PasswordHashWorker() {
  lifetime_.end();
  {
    const std::lock_guard lock(mutex_);
    stopping_ = true;
  }
  wake_.notify_one();
  if (thread_.joinable()) {
    thread_.join();
  }
}

bool PasswordHashWorker::check(std::string password, std::string hash,
                               UniqueFunction<void(bool)> done) {
  return submit([password = std::move(password), hash = std::move(hash),
                 done = std::move(done)]() mutable -> UniqueFunction<void()> {
    const bool matches = password_matches(password, hash);
    return [matches, done = std::move(done)]() mutable { done(matches); };
  });
}

bool PasswordHashWorker::hash(std::string password,
                              UniqueFunction<void(Result<std::string>)> done) {
  return submit(
      [password = std::move(password), done = std::move(done)]() mutable -> UniqueFunction<void()> {
        return [hash = hash_password(password), done = std::move(done)]() mutable {
          done(std::move(hash));
        };
      });
}

bool PasswordHashWorker::submit(Job job) {
  {
    const std::lock_guard lock(mutex_);
    if (jobs_.size() >= kQueueMax) {
      return false;
    }
    jobs_.push_back(std::move(job));
  }
  if (!thread_.joinable()) {
    thread_ = std::thread([this] { run(); });
  }
  wake_.notify_one();
  return true;
}

void PasswordHashWorker::run() {
  while (true) {
    Job job;
    {
      std::unique_lock lock(mutex_);
      wake_.wait(lock, [this] { return stopping_ || !jobs_.empty(); });
      if (stopping_) {
        return;
      }
      job = std::move(jobs_.front());
      jobs_.pop_front();
    }
    loop_.post(lifetime_.guard(job()));
  }
}

}  // namespace quorate::server
