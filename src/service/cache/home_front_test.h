// SPDX-License-Identifier: Apache-2.0
// Test support: an in-process home for all groups, and a backing store that can be down.
#pragma once

#include <climits>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "coherence/front.h"
#include "coherence/home_store.h"
#include "kv/cluster_test.h"
#include "service/cache/backing.h"

namespace quorate::service::cache {

inline Registry with_places() {
  Registry registry;
  registry.add(ServiceId::kCache, [] { return make_machine_adapter<coherence::State>(); });
  return registry;
}

// The cluster as one node sees it. Its copy of the catalogue is not updated while it is paused.
class LaggingCatalog final : public Proposer {
 public:
  explicit LaggingCatalog(kv::Cluster& cluster) : cluster_(cluster) {}

  void pause() {
    std::string image;
    for (const auto source = cluster_.machine(GroupId()).freeze(); source->next(4'096, image);) {
    }
    Registry registry;
    registry.add(ServiceId::kMeta, [] { return make_machine_adapter<meta::State>(); });
    copy_.emplace(registry, GroupId());
    copy_->restore_begin();
    ASSERT_TRUE(copy_->restore_piece(image).ok() && copy_->restore_end().ok());
    paused_at_ = cluster_.index;
  }

  void propose(const state::Command& command, Done done) override {
    cluster_.propose(command, std::move(done));
  }
  void query(const state::Query& query, Done done) override {
    cluster_.query(query, std::move(done));
  }
  LocalReadView read_local(GroupId group, ServiceId service, ReadMode mode) override {
    if (!group.none() || !copy_.has_value()) {
      return cluster_.read_local(group, service, mode);
    }
    return {copy_->service(service), cluster_.now, {group, paused_at_, {}, NodeId(2)}};
  }
  [[nodiscard]] uint32_t groups() const override { return cluster_.groups(); }
  [[nodiscard]] GroupId group_of_slot(uint16_t slot) const override {
    return cluster_.group_of_slot(slot);
  }

 private:
  kv::Cluster& cluster_;
  std::optional<GroupMachine> copy_;
  Index paused_at_;
};

class HomeFront final : public coherence::NodeCacheApi {
 public:
  explicit HomeFront(kv::Cluster& cluster) : cluster_(cluster) { elect(); }

  // Simulates a new leader for each group, with nothing in its memory.
  void elect() {
    ++term_;
    for (uint32_t group = 1; group <= kv::kGroups; ++group) {
      store_.begin_leadership(GroupId(group), coherence::first_version_of(Term(term_)),
                              cluster_.now);
    }
    tell_unsaved();
  }

  void read(const coherence::CacheableRead& read, Done done) override {
    if (read.query.service != ServiceId::kCache) {
      return cluster_.query(read.query, std::move(done));
    }
    const auto request = coherence::decode_home_request(read.query.body);
    if (const Status status = refusal(read.query.group, *request); !status.ok()) {
      return done(status, {}, {});
    }
    std::string answer;
    coherence::encode(store_.get(read.query.group, *request, cluster_.now), answer);
    done(Status(), answer, {});
  }
  void write_unlogged(const state::Query& request, Done done) override {
    waiting_.push_back({request.group, std::string(request.body), std::move(done)});
    advance();
  }
  // Retries the requests that wait for a claim, after time has passed.
  void advance() {
    for (size_t left = waiting_.size(); left > 0; --left) {
      WaitingCall each = std::move(waiting_.front());
      waiting_.pop_front();
      const auto request = coherence::decode_home_request(each.body);
      if (const Status status = refusal(each.group, *request); !status.ok()) {
        each.done(status, {}, {});
        left = waiting_.size() + 1;
        continue;
      }
      if (store_.write_readiness(each.group, *request, cluster_.now) ==
          coherence::HomeStore::WriteReadiness::kBusy) {
        waiting_.push_back(std::move(each));
        continue;
      }
      std::string answer;
      coherence::encode(store_.apply(each.group, *request, cluster_.now), answer);
      tell_unsaved();
      each.done(Status(), answer, {});
      left = waiting_.size() + 1;
    }
  }
  [[nodiscard]] size_t waiting() const { return waiting_.size(); }

  bool try_read_cached(const coherence::CacheableRead&, std::string&) override { return false; }
  coherence::HomeStore& store() override { return store_; }
  void set_dirty_callback(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }
  void set_region(uint32_t, const coherence::RegionOptions&) override {}
  bool is_cached(coherence::LineId) const override { return false; }
  coherence::NodeCacheStats stats() const override { return {}; }
  coherence::CacheTotals totals() const override { return {}; }

 private:
  struct WaitingCall {
    GroupId group;
    std::string body;
    Done done;
  };

  Status refusal(GroupId group, const coherence::HomeRequest& request) {
    const auto* const state =
        machine_cast<coherence::State>(cluster_.machine(group).service(ServiceId::kCache));
    return store_.check_request(group, request, state->region_epoch(request.region), cluster_.now);
  }
  void tell_unsaved() {
    if (wake_ && store_.has_unsaved()) {
      wake_();
    }
  }

  kv::Cluster& cluster_;
  coherence::HomeStore store_;
  std::deque<WaitingCall> waiting_;
  UniqueFunction<void()> wake_;
  uint64_t term_ = 0;
};

// A fake backing store, which delays its responses if the test says so.
class FakeStore final : public BackingStore {
 public:
  Status check_ready(const Region&) override {
    return is_down ? Status(Code::kUnavailable, "down") : Status();
  }
  void load(const StoreRequest& access, LoadCallback done) override {
    ++loads;
    if (late_loads > 0) {
      --late_loads;
      return done(Status(Code::kPreconditionFailed, "late"), {});
    }
    if (!pass(access)) {
      return done(Status(Code::kPreconditionFailed, "late"), {});
    }
    const auto found = values.find(std::string(access.key));
    const bool is_there = found != values.end();
    done(Status(), {is_there, is_there ? std::string_view(found->second) : std::string_view()});
  }
  void save(const StoreRequest& access, const Value& value, SaveCallback done) override {
    ++saves;
    if (is_gone || saves > saves_max) {
      return done(Status(Code::kUnavailable, "gone"), false);
    }
    held.push_back([this, region = access.region, group = access.group,
                    key = std::string(access.key), number = access.fencing_token,
                    found = value.found, text = std::string(value.value),
                    done = std::move(done)]() mutable {
      if (!pass({region, group, key, number})) {
        return done(Status(Code::kPreconditionFailed, "late"), false);
      }
      const bool existed = values.erase(key) != 0;
      if (found) {
        values[key] = text;
      }
      done(Status(), existed);
    });
    if (!holds) {
      release();
    }
  }
  void release() {
    while (!held.empty()) {
      UniqueFunction<void()> next = std::move(held.front());
      held.pop_front();
      next();
    }
  }

  std::map<std::string, std::string> values;
  std::deque<UniqueFunction<void()>> held;
  bool holds = false;
  bool is_down = false;        // check_ready() reports the outage
  bool is_gone = false;        // check_ready() succeeds, but writes fail
  bool has_one_fence = false;  // all keys share one fence
  int late_loads = 0;
  int loads = 0;
  int saves = 0;
  int saves_max = INT_MAX;  // later saves fail

 private:
  bool pass(const StoreRequest& access) {
    uint64_t& seen = seen_[has_one_fence ? "" : std::string(access.key)];
    const bool is_late = access.fencing_token < seen;
    seen = std::max(seen, access.fencing_token);
    return !is_late;
  }

  std::map<std::string, uint64_t> seen_;
};

}  // namespace quorate::service::cache
