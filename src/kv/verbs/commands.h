// SPDX-License-Identifier: Apache-2.0
// The commands of the key-value state machine. Their encoding, limits and rights are derived from
// their declarations (verb/rules.h), and so are their HTTP routes and CLI flags
// (request_builder.h).
//
// A command's position in the variant below is its tag on disk, so new commands must be appended.
// Decoded commands point into the input bytes. Decoding also checks the limits, so the state
// machine does not check them again.
//
// Commands identify a keyspace by number; 0 is the default keyspace. The catalogue maps keyspace
// names to these numbers.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>

#include "base/ids.h"
#include "base/status.h"
#include "kv/verbs/batch_verbs.h"
#include "kv/verbs/key_verbs.h"
#include "kv/verbs/queries.h"
#include "kv/verbs/redis_verbs.h"
#include "verb/check.h"
#include "verb/fence.h"
#include "verb/permit.h"

namespace quorate::kv {

// The lock domain of the tokens with which a backing keyspace rejects the writes of a former
// leader. Only internal writes may use it, so clients cannot forge such a token.
inline constexpr DomainId kCacheFenceDomain{UINT32_MAX};

// The advice in an error about fences that fill the memory.
inline constexpr std::string_view kFenceSettingAdvice = "CONFIG SET fence-lifetime";

// A command guarded by a fencing token (fence.h). It fails with precondition_failed if a later
// holder of the lock has written to this keyspace in this group. If the token passes this check, it
// is recorded even if the inner command fails. Older tokens are rejected from then on.
struct Fenced {
  // Each type has the same variant index in Op as in Command, and so the same tag on disk. A Fenced
  // command can therefore be encoded as the fence followed by the ordinary encoding of the inner
  // command.
  using Op = std::variant<Put, PutMany, DeleteRange, RedisBatch>;
  Fence fence = {};
  Op op = {};
  static void fields(auto& self, auto& io) {
    io("", self.fence);
    io("op", self.op);
  }
  bool operator==(const Fenced&) const = default;
};

using Command = std::variant<Put, PutMany, DeleteRange, RedisBatch, RateLimit, ExpireDue,
                             SetKeyspace, DropKeyspace, Cleanup, SetCompression, CreateIndex,
                             DropIndex, Fenced, AcknowledgePops, SweepDeleted, DropSubscriptions,
                             Evict, SetEvictionTarget, ResetFence, Flush>;

// The writes that have no command of their own in the state machine. The Api translates each into a
// batch of Redis commands (a RedisBatch); see redis_translator.h.
using TranslatedRequest =
    std::variant<Delete, Touch, Increment, Append, SetRange, DeleteMany, TouchMany, Txn>;

template <class Verb>
inline constexpr bool kIsTranslatedRequest =
    std::is_constructible_v<TranslatedRequest, const Verb&>;
template <class Verb>
inline constexpr bool kMayBeFenced =
    std::is_constructible_v<Fenced::Op, const Verb&> || kIsTranslatedRequest<Verb>;

// Appends the command. Returns the oldest format version (level) that a replica must support to
// decode it (machine.h).
uint8_t encode(const Command& command, std::string& out);
// These write the same bytes as encoding a Command or Query, but avoid constructing the variant for
// the most frequent requests.
uint8_t encode(const Put& put, std::string& out);
uint8_t encode(const RedisBatch& batch, std::string& out);
void encode(const Query& query, std::string& out);
void encode(const Get& get, std::string& out);

// If `command` is a batch of Redis commands (a RedisBatch), possibly wrapped in a Fenced, returns
// that batch. Otherwise returns null.
[[nodiscard]] const RedisBatch* redis_batch_of(const Command& command);

// Appends the beginning of a Fenced command: its tag and the fence. The caller completes it by
// appending the encoded inner command.
void begin_fenced(const Fence& fence, std::string& out);

// Returns kCorrupted for malformed bytes, and another error for a command that exceeds a limit.
[[nodiscard]] Result<Command> decode_command(std::string_view bytes);
[[nodiscard]] Result<Query> decode_query(std::string_view bytes);

// Decodes a Put without constructing a Command, for speed. Returns false unless the bytes are a Put
// that decode_command() would accept.
[[nodiscard]] bool decode(std::string_view bytes, Put& put);
// Reads the keyspace and key of a Put; returns false for other commands.
[[nodiscard]] bool decode_key(std::string_view bytes, KeyspaceId& keyspace, std::string_view& key);

// Checks that `caller` has the rights for this command or query. A null caller has all rights.
template <class V>
[[nodiscard]] Status permit(const Caller* caller, const V& verb) {
  return verb::permit(caller, ServiceId::kKv, verb);
}

}  // namespace quorate::kv
