// SPDX-License-Identifier: Apache-2.0
// KeyCommandExecutor: applies the writes that are not implemented as Redis commands. Put and
// PutMany are separate for speed, and DeleteRange and ExpireDue because they work incrementally.
// Like Redis commands, these writes use the class KeyStore and send keyspace notifications. This
// file also declares the functions for rate limits, for the comparisons of transactions, and for
// fencing tokens.
//
// Invariant: a rejected command changes nothing, except that it may remove an expired key and
// record a fencing token.
#pragma once

#include <string>

#include "base/status.h"
#include "kv/machine/key_store.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"

namespace quorate::kv {

class KeyCommandExecutor {
 public:
  explicit KeyCommandExecutor(KeyStore& keys) : keys_(keys) {}

  // Call this before each command. It frees the old value that the previous Put has returned, so
  // the views in that answer become invalid.
  void begin_command() {
    if (!previous_value_.empty()) {
      std::string().swap(previous_value_);
    }
  }
  // Does the same as run() for a Put, but avoids constructing an Answer. REQUIRES: `put_result` is
  // default-constructed.
  [[nodiscard]] Status put(const Put& command, const ApplyContext& context, PutResult& put_result);
  Answer run(const Put& command, const ApplyContext& context);
  Answer run(const PutMany& command, const ApplyContext& context);
  Answer run(const DeleteRange& command, const ApplyContext& context);
  Answer run(const ResetFence& command, const ApplyContext& context);
  Answer run(const ExpireDue& command, const ApplyContext& context);

  [[nodiscard]] size_t memory_bytes() const { return previous_value_.size(); }

 private:
  [[nodiscard]] Status find_and_check_condition(KeyHandle& handle, const WriteCondition& condition,
                                                bool with_previous, Stamp at);
  [[nodiscard]] Status check_put_many(const PutMany& command, const ApplyContext& context);
  void find_item(KeyHandle& handle, const ApplyContext& context);
  [[nodiscard]] Status check_work(const PutMany& command, Stamp at) const;
  void write(KeyHandle& handle, std::string_view value, const Expiration& expiration, Stamp at);
  [[nodiscard]] Revision revision() const { return keys_.sequencer().revision(); }

  KeyStore& keys_;
  std::string previous_value_;  // the replaced value, if the current Put returns it
};

// Returns true if this comparison of a transaction holds.
[[nodiscard]] bool compare_holds(const KeyStore& keys, const Compare& compare, KeyspaceId keyspace,
                                 Stamp at);
// Records a fencing token. Fails if a larger token of the same lock was recorded before.
[[nodiscard]] Status check_and_record_fence(KeyStore& keys, KeyspaceId keyspace, const Fence& fence,
                                            const ApplyContext& context);
[[nodiscard]] Answer take_tokens(KeyStore& keys, const RateLimit& command, Stamp at);

}  // namespace quorate::kv
