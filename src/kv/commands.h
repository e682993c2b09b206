// SPDX-License-Identifier: Apache-2.0
// The commands of the key-value machine. Bytes, limits and rights follow from their declarations
// (verb/rules.h says how), and so do their HTTP routes and their flags (form.h).
//
// The position in the variant below is in the bytes, so alternatives are only ever added at the
// end. Everything decoded is a view of the bytes given. decode_... also checks the limits, so the
// machine need not ask.
//
// A keyspace is a number here; its name is the catalogue's. 0 is the default keyspace.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>

#include "base/ids.h"
#include "base/status.h"
#include "kv/batch_verbs.h"
#include "kv/key_verbs.h"
#include "kv/queries.h"
#include "kv/redis_verbs.h"
#include "verb/check.h"
#include "verb/fence.h"
#include "verb/permit.h"

namespace quorate::kv {

// Does what a holder of a lock asks for, unless a later holder has written to this keyspace, in
// this group (fence.h): precondition_failed. From then on earlier ones are refused, also if the
// command itself is.
struct Fenced {
  // These are the first alternatives of Command, so that a command's own bytes may follow the
  // fence.
  using Op = std::variant<Put, PutMany, DeleteRange, Run>;
  Fence fence = {};
  Op op = {};
  static void fields(auto& self, auto& io) {
    io("", self.fence);
    io("op", self.op);
  }
  bool operator==(const Fenced&) const = default;
};

using Command = std::variant<Put, PutMany, DeleteRange, Run, RateLimit, ExpireDue, SetKeyspace,
                             DropKeyspace, Cleanup, SetCompression, CreateIndex, DropIndex, Fenced,
                             Release, Sweep, Forget, Evict>;

// The writes that clients request, but the machine does not know. The Api sends each of them as a
// Run of Redis commands (operations.h).
using Request =
    std::variant<Delete, Touch, Increment, Append, SetRange, DeleteMany, TouchMany, Txn>;

template <class Verb>
inline constexpr bool kIsRequest = std::is_constructible_v<Request, const Verb&>;
template <class Verb>
inline constexpr bool kMayBeFenced =
    std::is_constructible_v<Fenced::Op, const Verb&> || kIsRequest<Verb>;

// The format level that a release must know to read the bytes (machine.h).
uint8_t encode(const Command& command, std::string& out);
// The same bytes for the hot path, without the variant.
uint8_t encode(const Put& put, std::string& out);
uint8_t encode(const Run& run, std::string& out);
void encode(const Query& query, std::string& out);
void encode(const Get& get, std::string& out);

// Appends what stands before the bytes of a Fenced::Op; the same bytes as of a Fenced with it.
void begin_fenced(const Fence& fence, std::string& out);

// kCorrupted if the bytes are no command; another code if they are one over the limits.
[[nodiscard]] Result<Command> decode_command(std::string_view bytes);
[[nodiscard]] Result<Query> decode_query(std::string_view bytes);

// For the hot path: returns false if the bytes are another command, or one that decode_command()
// refuses.
[[nodiscard]] bool decode(std::string_view bytes, Put& put);
// Reads the keyspace and key of a Put; returns false for other commands.
[[nodiscard]] bool decode_key(std::string_view bytes, KeyspaceId& keyspace, std::string_view& key);

// Ok if the caller may do this, or if `caller` is null.
template <class V>
[[nodiscard]] Status permit(const Caller* caller, const V& verb) {
  return verb::permit(caller, ServiceId::kKv, verb);
}

}  // namespace quorate::kv
