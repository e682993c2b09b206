// SPDX-License-Identifier: Apache-2.0
#include "state/stand_in.h"

#include "base/codec.h"
#include "base/hash.h"
#include "base/mutant.h"

namespace quorate::service {
namespace {

// No verb has this tag, as with the mark of a routing.
constexpr char kStandInMark = '\xfd';
constexpr size_t kStandInBytes = 1 + sizeof(uint64_t);

bool is_stand_in(std::string_view body) {
  return body.size() >= kStandInBytes && body.front() == kStandInMark;
}

}  // namespace

uint64_t fingerprint_of(const BatchCommand& command) {
  if (is_stand_in(command.body) && !MUTANT(stand_ins_are_other_requests)) {
    return Reader(command.body.substr(1)).u64();
  }
  return hash64(command.body, static_cast<uint64_t>(command.service));
}

std::string begin_stand_in(const BatchCommand& original) {
  std::string bytes(1, kStandInMark);
  Writer(bytes).u64(fingerprint_of(original));
  return bytes;
}

std::string_view without_stand_in(std::string_view body) {
  return is_stand_in(body) ? body.substr(kStandInBytes) : body;
}

}  // namespace quorate::service
