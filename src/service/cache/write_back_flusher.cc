// SPDX-License-Identifier: Apache-2.0
#include "service/cache/write_back_flusher.h"

#include <algorithm>
#include <string>
#include <utility>

namespace quorate::service::cache {
namespace {

constexpr Duration kSaveCheckInterval = Duration::millis(20);
// The maximum number of a region's dirty values that one poll starts writing to the backing store.
constexpr size_t kSavedTogether = 500;
// The maximum number of running saves for one region. Each holds a copy of its value in memory.
constexpr size_t kSavesInFlightMax = 4 * kSavedTogether;
constexpr int kOrphanTries = 3;
// The pause after the backing store has rejected a value. Such a rejection, for example for an
// exceeded quota, usually lasts until an operator acts, so a fast retry would not help.
constexpr Duration kPauseAfterRefusal = Duration::seconds(1);

constexpr std::string_view kSavingWork = "cache_save";

}  // namespace

void WriteBackFlusher::set_front(coherence::CacheFront& front) {
  front_ = &front;
  front.on_unsaved([this] {
    const bool is_asleep = next_ == Instant::never();
    if (is_asleep) {
      next_ = Instant();
    }
    if (is_asleep && wake_) {
      wake_();
    }
  });
}

void WriteBackFlusher::expedite() {
  is_expedited_ = true;
  next_ = Instant();
  if (wake_) {
    wake_();
  }
}

void WriteBackFlusher::poll(Instant now) {
  if (now < next_ || front_ == nullptr) {
    return;
  }
  now_ = now;
  std::erase_if(paused_until_, [now](const auto& pause) { return pause.second <= now; });
  for (const DirtyValue& write : front_->store().take_orphans()) {
    save_orphan(write, kOrphanTries);
  }
  for (const auto& [number, name, epoch] : front_->store().unsaved_regions()) {
    if (paused_until_.contains(number)) {
      continue;
    }
    regions_.find_since(name, epoch,
                        lifetime_.guard([this](const Status& status, const Region& region) {
                          if (!status.ok()) {
                            node_.note_retry(kSavingWork, status);
                          } else {
                            save_region(region);
                          }
                        }));
  }
  if (front_->store().has_unsaved()) {
    next_ = now + kSaveCheckInterval;
  } else {
    next_ = Instant::never();
  }
}

void WriteBackFlusher::save_region(const Region& region) {
  const BackingStore* const backing = homes_.backing_of(region);
  const Stamp now = regions_.now();
  const Stamp old =
      is_expedited_ || region.settings.is_leaving ? now : now - region.settings.write_back;
  if (backing == nullptr) {
    return;
  }
  const uint32_t number = region.keyspace.value();
  const size_t in_flight = in_flight_.contains(number) ? in_flight_.at(number) : 0;
  const size_t room = kSavesInFlightMax - std::min(in_flight, kSavesInFlightMax);
  for (const DirtyValue& write :
       front_->store().take_unsaved(number, old, std::min(room, kSavedTogether))) {
    save(region, write,
         lifetime_.guard([this, write](const Status& status, bool) { note(write, status); }));
  }
}

void WriteBackFlusher::note(const DirtyValue& write, const Status& status) {
  using WriteBackOutcome = coherence::HomeStore::WriteBackOutcome;
  if (status.ok()) {
    return front_->store().saved(write, WriteBackOutcome::kSaved);
  }
  // kPreconditionFailed is not a lasting rejection. It only means that the store has seen a larger
  // fencing number, and the next attempt uses a new number.
  const bool is_refused = status.code() == Code::kResourceExhausted ||
                          (row_of(status.code()).retry == RetrySafety::kNo &&
                           status.code() != Code::kPreconditionFailed);
  if (is_refused) {
    paused_until_[write.region] = now_ + kPauseAfterRefusal;
  }
  node_.note_retry(kSavingWork,
                   status.saying("region " + write.region_name + ": " + status.message()));
  front_->store().saved(write, is_refused ? WriteBackOutcome::kRefused : WriteBackOutcome::kFailed,
                        status.message());
}

// Saves a write-back value that was still dirty when this node lost the group's leadership. To
// leave time for that, the new leader waits for one cache lease period before it accesses the
// backing store. After that access, the store rejects this node's older fencing number, and the
// value is lost.
void WriteBackFlusher::save_orphan(const DirtyValue& write, int tries_left) {
  regions_.find_since(
      write.region_name, write.epoch,
      lifetime_.guard([this, write, tries_left](const Status& status, const Region& region) {
        if (!status.ok() && row_of(status.code()).retry != RetrySafety::kNo && tries_left > 1) {
          return save_orphan(write, tries_left - 1);
        }
        if (!status.ok() || homes_.backing_of(region) == nullptr) {
          return front_->store().lost();
        }
        save(region, write, lifetime_.guard([this, write, tries_left](const Status& saved, bool) {
          if (saved.ok()) {
            return;
          }
          if (row_of(saved.code()).retry != RetrySafety::kNo && tries_left > 1) {
            save_orphan(write, tries_left - 1);
          } else {
            front_->store().lost();
          }
        }));
      }));
}

void WriteBackFlusher::save(const Region& region, const DirtyValue& write,
                            BackingStore::Saved done) {
  // Reject the write if the region's settings have changed since it was made, because it may be
  // meant for another backing store. This only happens on a leader that has not yet noticed that it
  // was deposed.
  if (write.epoch != region.epoch()) {
    return done(Status(Reason::kSettingsChanged), false);
  }
  const bool is_forever = write.expires == Stamp::never();
  Duration left;
  if (!is_forever) {
    left = write.expires - regions_.now();
  }
  const bool is_removal = write.is_removal || (!is_forever && left <= Duration());
  ++in_flight_[write.region];
  homes_.backing_of(region)->save(
      {region, write.group, write.key, write.attempt}, {!is_removal, write.value, left},
      [this, alive = lifetime_.observe(), number = write.region, done = std::move(done)](
          const Status& status, bool existed) mutable {
        if (alive && --in_flight_.at(number) == 0) {
          in_flight_.erase(number);
        }
        done(status, existed);
      });
}

}  // namespace quorate::service::cache
