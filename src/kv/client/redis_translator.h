// SPDX-License-Identifier: Apache-2.0
// RedisTranslator: translates requests of HTTP and the embedded API into Redis commands
// (redis/plain/kv.cc), and their replies into typed answers.
//
// Such a request, for example a Delete, has its limits and rights checked like any command. But it
// never enters the Raft log: the Api proposes the equivalent Redis commands instead.
#pragma once

#include <cstdint>
#include <string>
#include <variant>
#include <vector>

#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"

namespace quorate::kv {

// Translates one request, such as a Delete or a Txn, into a RedisBatch: a batch of Redis commands
// that the state machine can execute.
class RedisTranslator {
 public:
  // Converts the replies of the Redis commands to the typed answer of the original request. A
  // ReplyDecoder has no pointers into the request, so the caller can copy it and use it after the
  // request is gone.
  class ReplyDecoder {
   public:
    // The result points into `result`.
    [[nodiscard]] TranslatedResult decode(const RedisBatchResult& result) const;

   private:
    friend class RedisTranslator;
    enum class RequestShape : uint8_t { kOneKey, kDeleteMany, kTouchMany, kTxn };
    // The answer type of an operation.
    enum class ResultKind : uint8_t { kGet, kPut, kDelete, kTouch, kIncrement };

    [[nodiscard]] static TxnOpResult decode_reply(ResultKind kind, std::string_view reply);

    RequestShape shape_ = RequestShape::kOneKey;
    std::vector<ResultKind> then_kinds_;
    std::vector<ResultKind> else_kinds_;
  };

  // REQUIRES: the request passed check(), and the bytes that it points to outlive this object.
  explicit RedisTranslator(const TranslatedRequest& request);
  RedisTranslator(const RedisTranslator&) = delete;
  RedisTranslator& operator=(const RedisTranslator&) = delete;

  // Returns the batch of Redis commands for the request. It is valid only while this object lives.
  [[nodiscard]] const RedisBatch& batch() const { return batch_; }
  [[nodiscard]] const ReplyDecoder& decoder() const { return decoder_; }

 private:
  void add(const Txn& txn);
  void add(const DeleteMany& request);
  void add(const TouchMany& request);
  void add(const Txn::Op& op);
  [[nodiscard]] static ReplyDecoder::ResultKind append(const Txn::Op& op, std::string& commands);

  std::string then_commands_;
  std::string else_commands_;
  RedisBatch batch_;
  ReplyDecoder decoder_;
};

}  // namespace quorate::kv
