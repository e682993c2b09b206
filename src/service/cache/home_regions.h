// SPDX-License-Identifier: Apache-2.0
// HomeRegions: the verbs of regions whose values are in no log of Quorate: they live in the memory
// of the leader of their key's group, and perhaps in a store behind the region (backing.h).
//
//   read    memory of this node --> home --> the store, by one node at a time for each key
//   write   without a store                  home
//           write-through    claim the key at the home --> store --> home
//           write-back       home; the home's node saves it later (savings.h)
//
// All on one loop; both parts must outlive it.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "coherence/front.h"
#include "coherence/home_store.h"
#include "kv/api.h"
#include "service/cache/backing.h"
#include "service/cache/regions.h"
#include "service/cache/verbs.h"
#include "verb/call.h"

namespace quorate::service::cache {

class HomeRegions {
 public:
  using HomeAnswer = coherence::HomeAnswer;
  using HomeRequest = coherence::HomeRequest;
  // `answer` is what the home said; of a read its state is kValue if there is a value.
  using Done = UniqueFunction<void(const Status&, const HomeAnswer& answer, const Origin&)>;

  // One key, for as long as a call about it takes.
  struct Place {
    Region region;
    GroupId group;
    std::string key;
    Duration timeout;
  };
  using PlaceRef = std::shared_ptr<const Place>;

  explicit HomeRegions(kv::Api& keys) : keys_(keys) {}
  ~HomeRegions() { *alive_ = false; }
  HomeRegions(const HomeRegions&) = delete;
  HomeRegions& operator=(const HomeRegions&) = delete;

  void set_front(coherence::Front& front) { front_ = &front; }
  void set_backing(BackingKind kind, Backing& backing) {
    backings_[static_cast<size_t>(kind)] = &backing;
  }
  [[nodiscard]] Backing* backing_of(const Region& region) const {
    return backings_[static_cast<size_t>(region.settings.backing)];
  }

  [[nodiscard]] PlaceRef place_of(const Region& region, std::string_view key,
                                  Duration timeout) const;
  void get(const PlaceRef& place, Done done);
  struct Write {
    std::string_view value = {};
    Duration ttl = {};  // zero: for ever
    bool removes = false;
    HomeRequest::Condition condition = HomeRequest::Condition::kNone;
    uint64_t number = 0;
    CommandKey once = {};    // none: it has no idempotency key
    bool is_loaded = false;  // the value comes from the store
    int overtaken = 0;       // so often an access with a larger number came to the store before
  };
  // `is_done` of the answer says whether the condition held.
  void write(const PlaceRef& place, const Write& write, Done done);
  // Requests the right to load a value that does not exist; refused while another client has it.
  void claim(const PlaceRef& place, Duration lease, Done done);
  void release(const PlaceRef& place, uint64_t claim);
  // Sends a kSweep or kDrain to each home, until it has forgotten all values whose keys begin with
  // the key of the request. A store behind the region keeps them.
  void sweep(const Region& region, const HomeRequest& request, Duration timeout, Done done);

 private:
  void ask(const PlaceRef& place, HomeRequest request, Done done);
  void load(const PlaceRef& place, int overtaken, Done done);
  void write_home(const PlaceRef& place, const Write& write, Done done);
  void create(const PlaceRef& place, const Write& write, Done done);
  void create_claimed(const PlaceRef& place, const Write& write, Done done);
  void save(const PlaceRef& place, const Write& write, Done done);
  void save_claimed(const PlaceRef& place, const Write& write, uint64_t claim, Done done);
  void save_again(const PlaceRef& place, const Write& write, uint64_t claim, Done done);
  void end_claim(const PlaceRef& place, HomeRequest::Verb how, uint64_t claim,
                 const CommandKey& once = {});
  void keep(const PlaceRef& place, const Write& write, uint64_t claim, Done done);

  kv::Api& keys_;
  coherence::Front* front_ = nullptr;
  std::array<Backing*, kBackingKinds> backings_ = {};
  // A node that ends answers what is still open, when this object has ended already.
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::service::cache
