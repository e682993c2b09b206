// SPDX-License-Identifier: Apache-2.0
#include "service/cache/write_back_flusher.h"

#include <algorithm>
#include <string>
#include <utility>

namespace quorate::service::cache {
namespace {

constexpr Duration kSaveCheckInterval = Duration::millis(20);
// The maximum number of a region's dirty values that one poll starts writing to the backing store.
constexpr size_t kSavesPerPollMax = 500;
// The maximum number of running saves for one region. Each holds a copy of its value in memory.
constexpr size_t kSavesInFlightMax = 4 * kSavesPerPollMax;
constexpr int kOrphanSaveAttempts = 3;
// The pause after the backing store has rejected a value. Such a rejection, for example for an
// exceeded quota, usually lasts until an operator acts, so a fast retry would not help.
constexpr Duration kRejectionBackoff = Duration::seconds(1);

constexpr std::string_view kSaveRetryLabel = "cache_save";

}  // namespace

void WriteBackFlusher::set_front(coherence::NodeCacheApi& front) {
  front_ = &front;
  front.set_dirty_callback([this] {
    const bool is_idle = next_poll_ == Instant::never();
    if (is_idle) {
      next_poll_ = Instant();
    }
    if (is_idle && wake_) {
      wake_();
    }
  });
}

void WriteBackFlusher::expedite() {
  is_expedited_ = true;
  next_poll_ = Instant();
  if (wake_) {
    wake_();
  }
}

void WriteBackFlusher::poll(Instant now) {
  if (now < next_poll_ || front_ == nullptr) {
    return;
  }
  now_ = now;
  std::erase_if(paused_until_, [now](const auto& pause) { return pause.second <= now; });
  for (const DirtyValue& dirty_value : front_->store().take_orphaned_writes()) {
    save_orphan(dirty_value, kOrphanSaveAttempts);
  }
  for (const auto& [region_id, name, epoch] : front_->store().unsaved_regions()) {
    if (paused_until_.contains(region_id)) {
      continue;
    }
    regions_.find_with_min_epoch(
        name, epoch, lifetime_.guard([this](const Status& status, const Region& region) {
          if (!status.ok()) {
            proposer_.report_retry(kSaveRetryLabel, status);
          } else {
            save_region(region);
          }
        }));
  }
  if (front_->store().has_unsaved()) {
    next_poll_ = now + kSaveCheckInterval;
  } else {
    next_poll_ = Instant::never();
  }
}

void WriteBackFlusher::save_region(const Region& region) {
  const BackingStore* const backing = unlogged_regions_.backing_of(region);
  const Stamp now = regions_.now();
  const Stamp dirty_before =
      is_expedited_ || region.settings.is_dropping ? now : now - region.settings.write_back_delay;
  if (backing == nullptr) {
    return;
  }
  const uint32_t region_id = region.keyspace.value();
  const size_t in_flight = in_flight_.contains(region_id) ? in_flight_.at(region_id) : 0;
  const size_t free_slots = kSavesInFlightMax - std::min(in_flight, kSavesInFlightMax);
  for (const DirtyValue& dirty_value : front_->store().take_unsaved(
           region_id, dirty_before, std::min(free_slots, kSavesPerPollMax))) {
    save(region, dirty_value, lifetime_.guard([this, dirty_value](const Status& status, bool) {
      on_save_done(dirty_value, status);
    }));
  }
}

void WriteBackFlusher::on_save_done(const DirtyValue& dirty_value, const Status& status) {
  using WriteBackOutcome = coherence::HomeStore::WriteBackOutcome;
  if (status.ok()) {
    return front_->store().on_save_result(dirty_value, WriteBackOutcome::kSaved);
  }
  // kPreconditionFailed is not a lasting rejection. It only means that the store has seen a larger
  // fencing number, and the next attempt uses a new number.
  const bool is_refused = status.code() == Code::kResourceExhausted ||
                          (info_of(status.code()).retry == RetrySafety::kNo &&
                           status.code() != Code::kPreconditionFailed);
  if (is_refused) {
    paused_until_[dirty_value.region] = now_ + kRejectionBackoff;
  }
  proposer_.report_retry(kSaveRetryLabel, status.with_message("region " + dirty_value.region_name +
                                                              ": " + status.message()));
  front_->store().on_save_result(
      dirty_value, is_refused ? WriteBackOutcome::kRefused : WriteBackOutcome::kFailed,
      status.message());
}

// Saves a write-back value that was still dirty when this node lost the group's leadership. To
// leave time for that, the new leader waits for one cache lease period before it accesses the
// backing store. After that access, the store rejects this node's older fencing number, and the
// value is lost.
void WriteBackFlusher::save_orphan(const DirtyValue& dirty_value, int tries_left) {
  regions_.find_with_min_epoch(
      dirty_value.region_name, dirty_value.epoch,
      lifetime_.guard([this, dirty_value, tries_left](const Status& status, const Region& region) {
        if (!status.ok() && info_of(status.code()).retry != RetrySafety::kNo && tries_left > 1) {
          return save_orphan(dirty_value, tries_left - 1);
        }
        if (!status.ok() || unlogged_regions_.backing_of(region) == nullptr) {
          return front_->store().count_lost_write();
        }
        save(region, dirty_value,
             lifetime_.guard([this, dirty_value, tries_left](const Status& save_status, bool) {
               if (save_status.ok()) {
                 return;
               }
               if (info_of(save_status.code()).retry != RetrySafety::kNo && tries_left > 1) {
                 save_orphan(dirty_value, tries_left - 1);
               } else {
                 front_->store().count_lost_write();
               }
             }));
      }));
}

void WriteBackFlusher::save(const Region& region, const DirtyValue& dirty_value,
                            BackingStore::SaveCallback done) {
  // Reject the write if the region's settings have changed since it was made, because it may be
  // meant for another backing store. This only happens on a leader that has not yet noticed that it
  // was deposed.
  if (dirty_value.epoch != region.epoch()) {
    return done(Status(Reason::kSettingsChanged), false);
  }
  const bool never_expires = dirty_value.expires_at == Stamp::never();
  Duration ttl;
  if (!never_expires) {
    ttl = dirty_value.expires_at - regions_.now();
  }
  const bool is_removal = dirty_value.is_removal || (!never_expires && ttl <= Duration());
  ++in_flight_[dirty_value.region];
  unlogged_regions_.backing_of(region)->save(
      {region, dirty_value.group, dirty_value.key, dirty_value.attempt},
      {!is_removal, dirty_value.value, ttl},
      [this, alive = lifetime_.observe(), region_id = dirty_value.region, done = std::move(done)](
          const Status& status, bool existed) mutable {
        if (alive && --in_flight_.at(region_id) == 0) {
          in_flight_.erase(region_id);
        }
        done(status, existed);
      });
}

}  // namespace quorate::service::cache
