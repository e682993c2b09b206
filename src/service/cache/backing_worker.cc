// SPDX-License-Identifier: Apache-2.0
#include "service/cache/backing_worker.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/mutant.h"
#include "base/when_all.h"
#include "kv/verbs/markers.h"
#include "service/cache/backing_client.h"

namespace quorate::service::cache {
namespace {

constexpr Duration kWorkerPollInterval = Duration::millis(20);
constexpr Duration kSaveRetryPause = Duration::millis(200);
// The saves of a partition run in rounds of at most this many writes and bytes.
constexpr size_t kSavesPerRoundMax = 500;
constexpr size_t kSavedBytesPerRoundMax = 1024 * 1024;
// A former leader gives up after this many failed rounds.
constexpr uint64_t kOrphanFailuresMax = 3;
// This node's catalogue may lag. After this many polls without the region, its clients get errors.
constexpr uint64_t kPollsWithoutRegionMax = 100;

}  // namespace

BackingWorker::~BackingWorker() {
  if (front_ != nullptr) {
    front_->set_write_buffer_delegate(nullptr);
  }
}

void BackingWorker::set_front(coherence::NodeCacheApi& front) {
  front_ = &front;
  front.set_write_buffer_delegate(this);
}

void BackingWorker::expedite() {
  is_expedited_ = true;
  on_work(true);
}

void BackingWorker::on_work(bool is_urgent) {
  if (next_poll_ == Instant::never() || (is_urgent && next_poll_ != Instant())) {
    next_poll_ = Instant();
    if (wake_) {
      wake_();
    }
  }
}

Status BackingWorker::check_backing(uint32_t keyspace, bool is_delayed) {
  if (is_closed_) {
    return Status(Code::kUnavailable, "the leader of the key is stopping; retry");
  }
  const Region* const region =
      is_delayed ? nullptr : regions_.find_backed(kv::KeyspaceId(keyspace));
  return region == nullptr ? Status() : store_of(*region).check_ready(*region);
}

size_t BackingWorker::unsaved_count() const {
  size_t count = 0;
  if (front_ != nullptr) {
    for (const auto& buffer : front_->write_buffers()) {
      count += buffer->unsaved_count();
    }
  }
  return count;
}

void BackingWorker::poll(Instant now) {
  if (now < next_poll_ || front_ == nullptr) {
    return;
  }
  now_ = now;
  next_poll_ = Instant::never();
  has_large_backlog_ = state::is_too_much_for_a_stop(front_->write_buffers());
  std::vector<Partition> partitions;
  for (const auto& buffer : front_->write_buffers()) {
    for (const auto& [keyspace, backlog] : buffer->backlogs) {
      partitions.push_back({buffer, kv::KeyspaceId(keyspace)});
    }
  }
  for (const Partition& partition : partitions) {
    poll_partition(partition);
  }
}

void BackingWorker::poll_partition(const Partition& partition) {
  state::WriteBuffer& buffer = *partition.buffer;
  state::Backlog& backlog = partition.backlog();
  const bool is_finished = backlog.size() == 0 || backlog.failure_count >= kOrphanFailuresMax;
  if (!backlog.is_busy && (backlog.is_dropped || (buffer.is_orphaned && is_finished))) {
    front_->count_lost_writes(backlog.size());
    buffer.backlogs.erase(partition.keyspace.value());
    return;
  }
  if (backlog.size() == 0 && backlog.loads.empty()) {
    return;
  }
  next_poll_ = std::min(next_poll_, now_ + kWorkerPollInterval);
  const Region* const found = regions_.find_backed(partition.keyspace);
  if (found == nullptr) {
    if (++backlog.polls_without_settings >= kPollsWithoutRegionMax && !backlog.is_busy) {
      const Status error(Code::kUnavailable, "the leader does not know the region's settings");
      for (const state::Backlog::Load& load : std::exchange(backlog.loads, {})) {
        fill(partition, load, error, {});
      }
      end_round(partition, error);
    }
    return;
  }
  backlog.polls_without_settings = 0;
  const Region region = *found;  // a copy, because the calls below may change the catalogue
  for (const state::Backlog::Load& load : std::exchange(backlog.loads, {})) {
    if (!buffer.is_orphaned) {
      fetch(partition, region, load);
    }
  }
  if (!is_due(partition, region)) {
    return;
  }
  backlog.is_busy = true;
  if (!buffer.is_orphaned) {
    return save(partition, region);
  }
  // The region may have been removed without this node, and its backing be used for other things.
  regions_.confirm(region, lifetime_.guard([this, partition, region](const Status& status) {
    if (status.ok()) {
      save(partition, region);
    } else {
      end_round(partition, status);
    }
  }));
}

// ---- reading ------------------------------------------------------------------------------------

void BackingWorker::fetch(const Partition& partition, const Region& region,
                          const state::Backlog::Load& load) {
  const state::Backlog::Write* const unsaved = partition.backlog().find(load.key);
  if (unsaved != nullptr && !MUTANT(cache_fetches_ignore_unsaved_values)) {  // [18]
    return fill(partition, load, Status(), value_of(*unsaved));
  }
  store_of(region).load(
      {region, partition.buffer->group, load.key, partition.buffer->fencing_token},
      lifetime_.guard([this, partition, load, ttl = region.settings.ttl](
                          const Status& status, BackingStore::Value value) {
        // Other programs may write to the store, so the value expires after the region's TTL.
        if (ttl != Duration() && (value.ttl == Duration() || ttl < value.ttl)) {
          value.ttl = ttl;
        }
        if (kv::marker_of(value.value) == kv::Marker::kNone) {
          fill(partition, load, status, value);
        } else {
          fill(partition, load, reserved_value_error(), {});
        }
      }));
}

// Replaces the marker kFetching, unless a client has written the key meanwhile [26].
void BackingWorker::fill(const Partition& partition, const state::Backlog::Load& load,
                         const Status& status, const BackingStore::Value& value) {
  kv::Put put{partition.keyspace, load.key, value.value, expiration_after(value.ttl)};
  put.condition = {kv::WriteCondition::Kind::kModRevision, load.marker_revision};
  if (MUTANT(cache_fills_overwrite_writes)) {
    put.condition = {};
  }
  std::string marker = kv::value_of(status.ok() ? kv::Marker::kAbsent : kv::Marker::kFailed);
  if (!status.ok()) {
    const bool is_too_large = status.code() == Code::kTooLarge;
    state::encode_status(is_too_large ? status : with_code(status, Code::kUnavailable), marker);
  }
  if (!value.found) {
    put.value = marker;
    put.expiration = expiration_after(kv::kResultMarkerTtl);
  }
  // A value that does not fit into the keyspace's quota becomes an error.
  propose_internal(
      cluster_, partition.buffer->group, put,
      lifetime_.guard([this, partition, load, is_value = value.found](
                          const Result<kv::PutResult>& written, const AnswerOrigin&) {
        if (is_value && !written.ok() && written.status().code() != Code::kPreconditionFailed) {
          fill(partition, load, written.status(), {});
        }
      }));
}

// ---- saving -------------------------------------------------------------------------------------

bool BackingWorker::is_due(const Partition& partition, const Region& region) const {
  const state::Backlog& backlog = partition.backlog();
  if (backlog.size() == 0 || backlog.is_busy || now_ < backlog.retry_at) {
    return false;
  }
  return !backlog.is_delayed || !backlog.saving().empty() || backlog.is_half_full() ||
         has_large_backlog_ || is_expedited_ || partition.buffer->is_draining ||
         partition.buffer->is_orphaned ||
         backlog.pending_since() + region.settings.write_back_delay <= regions_.now();
}

void BackingWorker::save(const Partition& partition, const Region& region) {
  state::Backlog& backlog = partition.backlog();
  if (backlog.saving().empty()) {
    backlog.begin_batch();
  }
  WhenAll<SaveResults> all;
  size_t count = 0;
  size_t bytes = 0;
  for (auto at = backlog.saving().begin();
       at != backlog.saving().end() && count < kSavesPerRoundMax && bytes < kSavedBytesPerRoundMax;
       ++at, ++count) {
    bytes += at->second.value.size();
    store_of(region).save(
        {region, partition.buffer->group, at->first, partition.buffer->fencing_token},
        value_of(at->second),
        all.add([key = at->first](SaveResults& results, const Status& status) {
          results.emplace_back(key, status);
        }));
  }
  all.then(lifetime_.guard(
      [this, partition, region](SaveResults& results) { on_saved(partition, region, results); }));
}

void BackingWorker::on_saved(const Partition& partition, const Region& region,
                             const SaveResults& results) {
  Status failure;
  for (const auto& [key, status] : results) {
    partition.backlog().end_save(key, status.ok());
    keep_first_error(failure, status);
  }
  if (!failure.ok()) {
    cluster_.report_retry("cache_save", failure.with_message(str_format(
                                            "region {}: {}", region.name, failure.message())));
  }
  end_round(partition, failure);
}

void BackingWorker::end_round(const Partition& partition, const Status& status) {
  state::Backlog& backlog = partition.backlog();
  backlog.is_busy = false;
  if (!status.ok()) {
    backlog.retry_at = now_ + kSaveRetryPause;
    ++backlog.failure_count;
  } else {
    backlog.failure_count = 0;
  }
  if (!status.ok() || backlog.saving().empty()) {
    backlog.failure = backlog.size() == 0 ? Status() : status;
  }
  if (!backlog.is_delayed && !partition.buffer->is_orphaned) {
    front_->report_change(partition.buffer->group, {kv::save_tag(partition.keyspace)});
  }
  on_work(status.ok());
}

BackingStore::Value BackingWorker::value_of(const state::Backlog::Write& write) const {
  if (write.expires == Stamp::never()) {
    return {!write.is_removal, write.value};
  }
  const Stamp now = regions_.now();
  if (write.expires <= now) {
    return {};
  }
  return {true, write.value,
          std::min(write.expires, now + Duration::millis(limits::kTtlMillisMax)) - now};
}

BackingStore& BackingWorker::store_of(const Region& region) const {
  if (region.settings.backing != BackingKind::kRedis) {
    return keyspace_store_;
  }
  ASSERT(redis_store_ != nullptr);
  return *redis_store_;
}

}  // namespace quorate::service::cache
