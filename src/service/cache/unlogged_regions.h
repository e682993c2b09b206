// SPDX-License-Identifier: Apache-2.0
// UnloggedRegions: reads and writes the cache regions whose values are not in the Raft log. Such a
// value lives in the memory of its group's leader (its "home"), and possibly in a backing store
// (backing.h).
//
// A read tries this node's memory, then the home, then the store. Only one node at a time loads a
// given key from the store. The steps of a write depend on the region:
//
//   no store        write to the home
//   write-through   claim the key at the home, write to the store, then write to the home
//   write-back      write to the home, which saves the value later (write_back_flusher.h)
//
// Everything runs on one loop. The kv::Api, the NodeCacheApi and the backings must outlive this
// object.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/lifetime.h"
#include "coherence/front.h"
#include "coherence/home_store.h"
#include "kv/client/api.h"
#include "service/cache/backing.h"
#include "service/cache/region_catalog.h"
#include "service/cache/verbs.h"
#include "verb/call.h"

namespace quorate::service::cache {

class UnloggedRegions {
 public:
  using HomeAnswer = coherence::HomeAnswer;
  using HomeRequest = coherence::HomeRequest;
  // `answer` is the response of the key's group leader. After a read, its state is kValue if the
  // key has a value.
  using Done = UniqueFunction<void(const Status&, const HomeAnswer& answer, const AnswerOrigin&)>;

  // A key with its region and group, shared by the steps of one call.
  struct KeyLocation {
    Region region;
    GroupId group;
    std::string key;
    Duration timeout;
  };
  using KeyLocationRef = std::shared_ptr<const KeyLocation>;

  explicit UnloggedRegions(kv::Api& kv_api) : kv_(kv_api) {}
  UnloggedRegions(const UnloggedRegions&) = delete;
  UnloggedRegions& operator=(const UnloggedRegions&) = delete;

  void set_front(coherence::NodeCacheApi& front) { front_ = &front; }
  void set_backing(BackingKind kind, BackingStore& backing) {
    backings_[static_cast<size_t>(kind)] = &backing;
  }
  [[nodiscard]] BackingStore* backing_of(const Region& region) const {
    return backings_[static_cast<size_t>(region.settings.backing)];
  }

  [[nodiscard]] KeyLocationRef locate(const Region& region, std::string_view key,
                                      Duration timeout) const;
  void get(const KeyLocationRef& location, Done done);
  struct Write {
    std::string_view value = {};
    Duration ttl = {};  // zero means no expiry
    bool is_delete = false;
    HomeRequest::Condition condition = HomeRequest::Condition::kNone;
    uint64_t expected_version = 0;
    coherence::WriteId write_id = {};
    // The value was read from the backing store, not written by a client.
    bool is_from_backing_store = false;
    int fence_retries = 0;  // retries so far because the store had seen a larger fencing number
  };
  // Writes or removes a value. `succeeded` in the response says whether the condition held.
  void write(const KeyLocationRef& location, const Write& write, Done done);
  // Requests the exclusive right to load a missing value. The request is denied while another
  // client holds that right.
  void claim_load(const KeyLocationRef& location, Duration lease, Done done);
  void release_claim(const KeyLocationRef& location, uint64_t claim_token);
  // Makes every group leader drop the cached values whose keys begin with `request.key`. One
  // request (kRemovePrefix or kDrain) drops only a limited number, so it is repeated until none are
  // left. The values in the backing store are not deleted.
  void sweep_all_groups(const Region& region, const HomeRequest& request, Duration timeout,
                        Done done);

 private:
  void send_to_leader(const KeyLocationRef& location, HomeRequest request, Done done);
  void load(const KeyLocationRef& location, int fence_retries, Done done);
  void write_to_leader(const KeyLocationRef& location, const Write& write, Done done);
  void put_if_absent(const KeyLocationRef& location, const Write& write, Done done);
  void put_if_absent_claimed(const KeyLocationRef& location, const Write& write, Done done);
  void write_through(const KeyLocationRef& location, const Write& write, Done done);
  void write_through_claimed(const KeyLocationRef& location, const Write& write,
                             uint64_t claim_token, Done done);
  void retry_write_through(const KeyLocationRef& location, const Write& write, uint64_t claim_token,
                           Done done);
  void end_claim(const KeyLocationRef& location, HomeRequest::Verb verb, uint64_t claim_token,
                 const coherence::WriteId& write_id = {});
  void cache_at_leader(const KeyLocationRef& location, const Write& write, uint64_t claim_token,
                       Done done);

  kv::Api& kv_;
  coherence::NodeCacheApi* front_ = nullptr;
  std::array<BackingStore*, kBackingKinds> backings_ = {};
  // A node that shuts down completes its open requests after this object has been destroyed.
  ObjectLifetime lifetime_;
};

}  // namespace quorate::service::cache
