// SPDX-License-Identifier: Apache-2.0
// CachingProposer: a Proposer that sends linearizable reads of single keys through this node's
// cache, and everything else to the cluster. An API that sends its requests through a
// CachingProposer needs no caching code of its own:
//
//   kv::Api --Get--> CachingProposer --> coherence::NodeCacheApi   from memory, or from the leader
//           --rest-> CachingProposer --> Proposer                  unchanged
//
// A GetMany becomes one read per key. Requests for backed keyspaces pass through a BackingClient.
// Everything runs on one loop. The Proposer and the NodeCacheApi must outlive the CachingProposer.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "coherence/front.h"
#include "service/cache/backing_client.h"
#include "service/cache/region_catalog.h"
#include "state/proposer.h"

namespace quorate::service::cache {

class CachingProposer final : public Proposer {
 public:
  CachingProposer(Proposer& cluster, BackingClient& backing)
      : cluster_(cluster), backing_(backing) {}

  // Sets this node's cache. Without a cache, every read goes to the cluster.
  void set_front(coherence::NodeCacheApi& front) { front_ = &front; }

  void propose(const state::Command& command, Done done) override;
  void query(const state::Query& query, Done done) override;
  void heartbeat(const state::Query& query, Done done) override {
    cluster_.heartbeat(query, std::move(done));
  }
  void add_listener(AppliedListener& listener) override { cluster_.add_listener(listener); }
  void remove_listener(AppliedListener& listener) override { cluster_.remove_listener(listener); }
  [[nodiscard]] state::ObservedGroup observe(GroupId group, ServiceId service) override {
    return cluster_.observe(group, service);
  }
  [[nodiscard]] LocalReadView read_if_leader(GroupId group, ServiceId service) override {
    return cluster_.read_if_leader(group, service);
  }
  [[nodiscard]] uint8_t active_level() const override { return cluster_.active_level(); }
  [[nodiscard]] bool is_clock_skewed() const override { return cluster_.is_clock_skewed(); }
  [[nodiscard]] Duration round_trip() const override { return cluster_.round_trip(); }
  [[nodiscard]] bool has_memory_reserve() const override { return cluster_.has_memory_reserve(); }
  [[nodiscard]] Status check_room_for_producers() const override {
    return cluster_.check_room_for_producers();
  }
  [[nodiscard]] bool is_short_of_memory(ServiceId service) const override {
    return cluster_.is_short_of_memory(service);
  }
  [[nodiscard]] Status memory_shortage_error(ServiceId service) const override {
    return cluster_.memory_shortage_error(service);
  }
  [[nodiscard]] LocalReadView read_local(GroupId group, ServiceId service, ReadMode mode) override {
    return cluster_.read_local(group, service, mode);
  }
  [[nodiscard]] uint32_t groups() const override { return cluster_.groups(); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return cluster_.group_of_slot(slot);
  }

 private:
  class GetManyFanOut;

  void read_key(const state::Query& query, const kv::Get& get, Done done);

  Proposer& cluster_;
  BackingClient& backing_;
  coherence::NodeCacheApi* front_ = nullptr;
};

// The result of peek(). That function reads only this node's cache, and may be called on any thread
// of a program that embeds the node. A value that it finds is never stale.

enum class PeekResult : uint8_t {
  kNotCached,  // not cached: ask Caches instead
  kAbsent,     // there is no value
  kFound,
};

// Looks the key up in this node's cache, and sets `value` if it is found. `scratch` is a buffer for
// the request, so that a hit needs no allocation.
[[nodiscard]] PeekResult peek(coherence::NodeCacheApi& front, const Region& region,
                              std::string_view key, std::string& scratch, std::string& value);

}  // namespace quorate::service::cache
