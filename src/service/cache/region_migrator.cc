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
  broadcast_stage(region, RegionStage::kOpen, std::move(done));
}

void RegionMigrator::close(const Region& region, bool force, Done done) {
  broadcast_stage(region, RegionStage::kClosing,
                  [this, region, force, done = std::move(done)](const Status& status) mutable {
                    if (status.ok()) {
                      drain(region, force, std::move(done));
                    } else {
                      done(status);
                    }
                  });
}

void RegionMigrator::drain(const Region& region, bool force, Done done) {
  regions_.sweep_all_groups(
      region, {.verb = coherence::HomeRequest::Verb::kDrain, .wait_if_claimed = !force},
      kDrainTimeout,
      lifetime_.guard([this, region, done = std::move(done)](const Status& status,
                                                             const coherence::HomeAnswer&,
                                                             const AnswerOrigin&) mutable {
        // The leaders were asked to save and drop the values in their memory. Two errors mean that
        // nothing is left to save. "Misrouted": another node has already done this step and closed
        // the region. kPreconditionFailed: leader leases are turned off, so leaders keep no values
        // in memory.
        if (status.ok() || is_misrouted(status) || status.code() == Code::kPreconditionFailed) {
          return broadcast_stage(region, RegionStage::kClosed, std::move(done));
        }
        done(Status(
            Code::kUnavailable,
            "the settings of the region are being removed, and some of its values are not saved "
            "yet; wait for its backing store, or discard them: quorate cache rm --force " +
                region.name));
      }));
}

void RegionMigrator::broadcast_stage(const Region& region, RegionStage stage, Done done) {
  struct BroadcastState {
    size_t pending;
    Status failure;
    Done done;
  };
  const std::vector<GroupId> groups = kv_.groups_of(region.keyspace, {});
  const auto broadcast =
      std::make_shared<BroadcastState>(BroadcastState{groups.size(), {}, std::move(done)});
  const std::string body = coherence::State::encode_command(
      {.region = region.keyspace.value(),
       .region_epoch = coherence::RegionEpoch{region.epoch(), stage}});
  for (const GroupId group : groups) {
    kv_.proposer().propose(
        {.group = group, .service = ServiceId::kCache, .session = {}, .body = body},
        [broadcast, alive = lifetime_.observe()](const Status& status, std::string_view,
                                                 const AnswerOrigin&) {
          if (!status.ok()) {
            broadcast->failure = status;
          }
          if (--broadcast->pending == 0 && alive) {
            broadcast->done(broadcast->failure);
          }
        });
  }
}

}  // namespace quorate::service::cache
