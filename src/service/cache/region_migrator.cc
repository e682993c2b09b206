// SPDX-License-Identifier: Apache-2.0
#include "service/cache/region_migrator.h"

#include <string>
#include <utility>
#include <vector>

namespace quorate::service::cache {
namespace {

using RegionStage = coherence::RegionEpoch::RegionStage;

// How long close() waits for a write-back cache to save its values to the backing store. This is
// shorter than a client's timeout, so that the client learns the reason for a failure.
constexpr Duration kDrainTimeout = Duration::seconds(3);

}  // namespace

void RegionMigrator::open(const Region& region, Done done) {
  tell_groups(region, RegionStage::kOpen, std::move(done));
}

void RegionMigrator::close(const Region& region, bool force, Done done) {
  tell_groups(region, RegionStage::kClosing,
              [this, region, force, done = std::move(done)](const Status& status) mutable {
                if (status.ok()) {
                  drain(region, force, std::move(done));
                } else {
                  done(status);
                }
              });
}

void RegionMigrator::drain(const Region& region, bool force, Done done) {
  homes_.sweep(
      region, {.verb = coherence::HomeRequest::Verb::kDrain, .waits = !force}, kDrainTimeout,
      lifetime_.guard([this, region, done = std::move(done)](const Status& status,
                                                             const coherence::HomeAnswer&,
                                                             const AnswerOrigin&) mutable {
        // The leaders were asked to save and drop the values in their memory. Two errors mean that
        // nothing is left to save. "Misrouted": another node has already done this step and closed
        // the region. kPreconditionFailed: leader leases are turned off, so leaders keep no values
        // in memory.
        if (status.ok() || is_misrouted(status) || status.code() == Code::kPreconditionFailed) {
          return tell_groups(region, RegionStage::kClosed, std::move(done));
        }
        done(Status(
            Code::kUnavailable,
            "the settings of the region are being removed, and some of its values are not saved "
            "yet; wait for its backing store, or discard them: quorate cache rm --force " +
                region.name));
      }));
}

void RegionMigrator::tell_groups(const Region& region, RegionStage stage, Done done) {
  struct BroadcastState {
    size_t left;
    Status failure;
    Done done;
  };
  const std::vector<GroupId> groups = keys_.groups_of(region.keyspace, {});
  const auto all =
      std::make_shared<BroadcastState>(BroadcastState{groups.size(), {}, std::move(done)});
  const std::string body = coherence::State::encode_command(
      {.region = region.keyspace.value(), .place = coherence::RegionEpoch{region.epoch(), stage}});
  for (const GroupId group : groups) {
    keys_.proposer().propose(
        {.group = group, .service = ServiceId::kCache, .session = {}, .body = body},
        [all, alive = lifetime_.observe()](const Status& status, std::string_view,
                                           const AnswerOrigin&) {
          if (!status.ok()) {
            all->failure = status;
          }
          if (--all->left == 0 && alive) {
            all->done(all->failure);
          }
        });
  }
}

}  // namespace quorate::service::cache
