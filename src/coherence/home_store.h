// SPDX-License-Identifier: Apache-2.0
// HomeStore: values that no log has. They live in the memory of the home of their group, and are
// lost with its leadership: after that a key is unknown, and never has an older value.
//
//   region without backing     a lost value is a miss
//   backed by another store    a lost value is loaded again; a write that was not saved yet is gone
//
//           put                 take_unsaved()              saved()
//   unknown ---> value, dirty ------------------> saving ------------> value, clean ---> evicted
//
// Dirty values are never evicted. For some minutes a home remembers the writes with an idempotency
// key that it has done, and does none of them again. Pure: time enters as data.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "coherence/lines.h"
#include "coherence/region.h"
#include "coherence/state.h"
#include "coherence/stats.h"
#include "state/batch.h"

namespace quorate::coherence {

// HomeRequest: a request to the home of a key whose region has no log; the home answers from its
// HomeStore. The format is in docs/formats/cache.md.
//
// A claim makes one client the only one that may load or write the value of a key from or to the
// store behind the region. Each write and each claim has a number, larger than all before it in its
// group, whichever node was the home then.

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

// The line on which the answer to a read of the key depends.
[[nodiscard]] LineId line_of_key(uint32_t region, std::string_view key);

class HomeStore {
 public:
  // A write that the store behind a region has yet to get.
  struct Unsaved {
    GroupId group;
    uint32_t region = 0;
    std::string region_name = {};
    std::string key = {};
    uint64_t number = 0;   // of the write
    uint64_t attempt = 0;  // larger than the numbers of all requests before it
    bool is_removal = false;
    std::string value = {};
    Stamp expires = Stamp::never();
    uint64_t epoch = 0;  // of the settings under which it was written
  };
  // How the store behind a region has responded to such a write.
  enum class Saving : uint8_t { kSaved, kFailed, kRefused };

  // This node is the home of the group now. `first` is larger than all numbers of earlier homes.
  void begin(GroupId group, uint64_t first);
  // Unsaved writes are moved to take_orphans().
  void end(GroupId group);
  [[nodiscard]] bool serves(GroupId group) const { return groups_.contains(group); }
  // This node wants to hand the group over, or not any more. Until it has, unsaved writes are due
  // at once, and once few are left, others wait: check() calls them busy.
  void hand_over(GroupId group, bool hands_over);
  [[nodiscard]] bool is_handed_over(GroupId group) const;
  // Writes of the group that are not saved yet.
  [[nodiscard]] uint64_t unsaved(GroupId group) const;

  // The views of answers are good until the next change. REQUIRES: serves(group).
  [[nodiscard]] HomeAnswer get(GroupId group, const HomeRequest& request, Stamp now);
  enum class Readiness : uint8_t { kReady, kRefused, kBusy, kUnsavable };
  // Checks whether a change may be applied now. kBusy: another client has to finish first.
  // kUnsavable: the store behind the region refuses values.
  [[nodiscard]] Readiness check(GroupId group, const HomeRequest& request, Stamp now) const;
  // Refuses by itself what check() does not find ready.
  [[nodiscard]] HomeAnswer apply(GroupId group, const HomeRequest& request, Stamp now);
  // The refusal of a request that was routed by other settings than those of `place`, or that
  // check() finds unsavable. Ok for all others.
  [[nodiscard]] Status refusal(GroupId group, const HomeRequest& request, Place place,
                               Stamp now) const;
  // Another node may keep the value from now on.
  void was_given(GroupId group, const HomeRequest& request);

  struct UnsavedRegion {
    uint32_t number = 0;
    std::string name = {};
    uint64_t epoch = 0;
    bool operator==(const UnsavedRegion&) const = default;
  };
  [[nodiscard]] std::vector<UnsavedRegion> unsaved_regions() const;
  // Returns the unsaved writes of groups that this node has lost, each once. The store behind the
  // region accepts them until the next home has accessed it.
  [[nodiscard]] std::vector<Unsaved> take_orphans() { return std::exchange(orphans_, {}); }
  [[nodiscard]] bool has_unsaved() const { return dirty_ != 0 || !orphans_.empty(); }
  // Returns at most `max` unsaved writes of a region that are older than `before`, oldest first.
  // Each is returned once, until saved() reports its result.
  [[nodiscard]] std::vector<Unsaved> take_unsaved(uint32_t region, Stamp before, size_t max);
  // A write that was not saved is returned again. While the store refuses one, for the reason
  // `why`, the region accepts no values for further keys: they would only be lost.
  void saved(const Unsaved& write, Saving outcome, std::string_view why = {});
  // An orphan that the store behind the region did not take.
  void lost() { ++lost_; }
  [[nodiscard]] uint64_t unsaved() const { return dirty_ + orphans_.size(); }
  [[nodiscard]] uint64_t lost_writes() const { return lost_; }

  // Adds what is here to the counts of the holder's lines.
  void add_stats(std::map<uint32_t, RegionStats>& stats) const;

 private:
  struct Item final : Line {
    GroupId group = {};
    uint32_t region_number = 0;
    HomeAnswer::State state = HomeAnswer::State::kUnknown;  // never kClaimed
    uint64_t number = 0;
    Stamp expires = Stamp::never();
    uint64_t claim = 0;
    Stamp claimed_until = Stamp();
    bool is_put_aside = false;  // the value, while somebody has a claim
    bool is_dirty = false;
    bool is_refused = false;  // by the store behind the region, at the last attempt
    uint64_t epoch = 0;       // of the write that made it dirty
    uint64_t saving = 0;      // the attempt that is under way
    bool is_shared = false;   // another node may have it
    Stamp dirty_since = Stamp();

    [[nodiscard]] std::string_view key() const { return query; }
    [[nodiscard]] bool is_claimed(Stamp now) const { return claim != 0 && now < claimed_until; }
    [[nodiscard]] bool has_value(Stamp now) const {
      return state == HomeAnswer::State::kValue && now < expires;
    }
  };
  using Keys = std::map<std::string_view, std::unique_ptr<Item>>;  // the names are the items' own
  struct Finished {
    uint64_t number = 0;
    uint64_t count = 0;
    Stamp at = {};
  };
  struct Group {
    uint64_t next_number = 0;
    uint64_t unsaved = 0;
    bool is_handed_over = false;
    std::map<uint32_t, Keys> regions = {};
    std::map<uint32_t, uint64_t> unsaved_by_region = {};
    std::map<state::CommandKey, Finished> finished = {};
    std::deque<state::CommandKey> finish_order = {};
  };
  struct Room {
    Region clean;
    LineQueue dirty;  // and not being saved, oldest first
    uint64_t dirty_count = 0;
    uint64_t dirty_bytes = 0;
    std::string name = {};  // known once something was dirty
    uint64_t epoch = 0;     // likewise
    uint64_t refused = 0;   // dirty ones that the store has refused
    std::string refusal = {};
    uint64_t shared = 0;  // clean ones that another node may have
  };

  [[nodiscard]] const Item* find(GroupId group, const HomeRequest& request) const;
  [[nodiscard]] Item& item_of(GroupId group, const HomeRequest& request);
  [[nodiscard]] Room& room_of(uint32_t region) { return rooms_[region]; }
  [[nodiscard]] static bool holds(const HomeRequest& request, const Item* item, Stamp now);
  [[nodiscard]] static HomeAnswer answer_of(const Item* item, Stamp now);
  // Null if the write was not done before.
  [[nodiscard]] const Finished* finished(GroupId group, const HomeRequest& request,
                                         Stamp now) const;
  void remember(GroupId group, const HomeRequest& request, const HomeAnswer& answer, Stamp now);
  HomeAnswer sweep(GroupId group, const HomeRequest& request, Stamp now);
  void change(Item& item, const HomeRequest& request, uint64_t number, Stamp now);
  [[nodiscard]] Unsaved unsaved_of(Item& item);
  void leave_room(Item& item);
  void enter_room(Item& item);
  void erase(Item& item);
  void make_room(Room& room);

  std::map<GroupId, Group> groups_;
  std::map<uint32_t, Room> rooms_;
  uint64_t dirty_ = 0;        // values of all rooms
  uint64_t lost_ = 0;         // writes
  uint64_t handed_over_ = 0;  // groups
  std::vector<Unsaved> orphans_;
};

}  // namespace quorate::coherence
