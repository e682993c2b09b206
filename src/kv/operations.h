// SPDX-License-Identifier: Apache-2.0
// Operations: translates requests of HTTP and the embedded API into Redis commands
// (redis/plain/kv.cc), and their replies into typed answers.
//
// Such a request, for example a Delete, has its limits and rights checked like any command. But it
// never enters the Raft log: the Api proposes the equivalent Redis commands instead.
#pragma once

#include <cstdint>
#include <string>
#include <variant>
#include <vector>

#include "kv/answers.h"
#include "kv/commands.h"

namespace quorate::kv {

// Translates one request, such as a Delete or a Txn, into a Run: a batch of Redis commands that the
// state machine can execute.
class Operations {
 public:
  // Converts the replies of the Redis commands to the typed answer of the original request. A
  // Decoder has no pointers into the request, so the caller can copy it and use it after the
  // request is gone.
  class Decoder {
   public:
    // The result points into `ran`.
    [[nodiscard]] RequestAnswer decode(const Ran& ran) const;

   private:
    friend class Operations;
    enum class Shape : uint8_t { kOneKey, kDeleteMany, kTouchMany, kTxn };
    // The answer type of an operation.
    enum class Kind : uint8_t { kFound, kWritten, kRemoved, kTouched, kCounted };

    [[nodiscard]] static OpAnswer decode_reply(Kind kind, std::string_view reply);

    Shape shape_ = Shape::kOneKey;
    std::vector<Kind> then_;
    std::vector<Kind> otherwise_;
  };

  // REQUIRES: the request passed check(), and the bytes that it points to outlive this object.
  explicit Operations(const Request& request);
  Operations(const Operations&) = delete;
  Operations& operator=(const Operations&) = delete;

  // Returns the batch of Redis commands for the request. It is valid only while this object lives.
  [[nodiscard]] const Run& run() const { return run_; }
  [[nodiscard]] const Decoder& decoder() const { return decoder_; }

 private:
  void add(const Txn& txn);
  void add(const DeleteMany& request);
  void add(const TouchMany& request);
  void add(const Txn::Op& op);
  [[nodiscard]] static Decoder::Kind append(const Txn::Op& op, std::string& commands);

  std::string then_;
  std::string otherwise_;
  Run run_;
  Decoder decoder_;
};

}  // namespace quorate::kv
