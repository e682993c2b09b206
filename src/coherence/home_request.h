// SPDX-License-Identifier: Apache-2.0
// HomeRequest: a request to the home of a key whose region has no log; the home answers from its
// HomeStore. The format is in docs/formats/cache.md.
//
// A claim makes one client the only one that may load or write the value of a key from or to the
// store behind the region. Each write and each claim has a number, larger than all before it in its
// group, whichever node was the home then.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "coherence/stats.h"
#include "state/batch.h"

namespace quorate::coherence {

// Numbers begin with the term of the home. At 50,000 writes per second those of one term last for
// eight months.
inline constexpr int kNumberBits = 40;
[[nodiscard]] constexpr uint64_t first_number_of(Term term) { return term.value() << kNumberBits; }
[[nodiscard]] constexpr Term term_of_number(uint64_t number) { return Term(number >> kNumberBits); }

struct HomeRequest {
  enum class Verb : uint8_t {
    kGet = 0,
    kPut = 1,
    kRemove = 2,
    kClaim = 3,    // if there is no value; the answer says how it stands
    kSeize = 4,    // a claim also if there is a value, which is put aside
    kSweep = 5,    // removes all keys that begin with `key`
    kLoad = 6,     // a claim of a client that knows that there is no value anywhere
    kRestore = 7,  // ends a claim that changed nothing: what kSeize has put aside is valid again
    kDrain = 8,    // a sweep of a closing region; it waits for unsaved values, or else drops them
  };
  // The condition of a change; if it does not hold, nothing is changed.
  enum class Condition : uint8_t { kNone = 0, kAbsent = 1, kNumber = 2 };

  Verb verb = Verb::kGet;
  uint32_t region = 0;
  std::string_view key = {};
  std::string_view value = {};
  Duration ttl = {};  // zero: for ever; of a claim: how long it lasts
  Condition condition = Condition::kNone;
  uint64_t number = 0;  // of the value or claim that kNumber means
  bool waits = false;   // until nobody else has a claim to the key, as long as the request may take
  // The store behind the region has yet to get this write: the name of the region. Empty: not so.
  std::string_view unsaved_of = {};
  RegionOptions room = {};
  // The idempotency key of the write that this is a step of. A home that has done the write says so
  // and changes nothing. None: the write is new.
  state::CommandKey once = {};
  uint64_t epoch = 0;  // of the settings by which the request was routed
  bool operator==(const HomeRequest&) const = default;

  [[nodiscard]] bool changes() const { return verb != Verb::kGet; }
  [[nodiscard]] bool is_dirty() const { return !unsaved_of.empty(); }
  [[nodiscard]] bool sweeps() const { return verb == Verb::kSweep || verb == Verb::kDrain; }
  [[nodiscard]] bool claims() const {
    return verb == Verb::kClaim || verb == Verb::kSeize || verb == Verb::kLoad;
  }
};

struct HomeAnswer {
  // How the key stands after the request, as far as the home knows.
  enum class State : uint8_t {
    kUnknown = 0,  // nothing is here; a store behind the region may have a value
    kAbsent = 1,   // there is no value anywhere
    kValue = 2,
    kClaimed = 3,
    kRepeated = 4,  // the write was done before; the rest is what was answered then
  };
  State state = State::kUnknown;
  bool is_done = false;  // the condition held, the claim was granted
  uint64_t number = 0;   // of the value or claim
  uint64_t count = 0;    // of removed values
  Stamp expires = Stamp::never();
  std::string_view value = {};
  bool operator==(const HomeAnswer&) const = default;
};

void encode(const HomeRequest& request, std::string& out);
void encode(const HomeAnswer& answer, std::string& out);
// Views into the bytes.
[[nodiscard]] Result<HomeRequest> decode_home_request(std::string_view bytes);
[[nodiscard]] Result<HomeAnswer> decode_home_answer(std::string_view bytes);

}  // namespace quorate::coherence
