// SPDX-License-Identifier: Apache-2.0
#include "verb/watch_loop.h"

#include <algorithm>

#include "base/limits.h"

namespace quorate::verb {
namespace {

constexpr Duration kWatchCheckInterval = Duration::seconds(1);
// A heartbeat takes some microseconds, so this many keep idle watches below 1 % of a core.
constexpr size_t kWatchesPerCheck = 500;
// How often to retry a client with a full output buffer, if its connection cannot signal when there
// is space again.
constexpr Duration kOutputFullRetryInterval = Duration::millis(20);
// Limits one poll() to a few milliseconds: it sends about this many bytes to watchers, or a single
// change if that is larger.
constexpr size_t kPollBytes = limits::kHttpStreamBytesMax / 2;
// Checking a watch for changes is charged as this many bytes against kPollBytes. This bounds the
// duration of poll() even if thousands of watches have nothing to send.
constexpr size_t kWatchCheckCostBytes = 64;

}  // namespace

Watch::Watch(const std::vector<GroupId>& groups, std::shared_ptr<WatchClient> client)
    : client_(std::move(client)) {
  for (const GroupId group : groups) {
    schedules_.push_back({.group = group});
  }
}

WatchLoop::WatchLoop(Proposer& proposer, ServiceId service, Duration heartbeat_interval,
                     ChangeScanner scanner)
    : proposer_(proposer),
      service_(service),
      heartbeat_interval_(heartbeat_interval),
      scanner_(std::move(scanner)) {}

WatchLoop::~WatchLoop() {
  if (last_id_ != 0) {
    proposer_.remove_listener(*this);
  }
}

Status WatchLoop::check_admission(const std::vector<GroupId>& groups) {
  // Disconnected clients are removed only once in a round, so they may still be in the map.
  const auto is_in_use = [](const auto& each) {
    return each.second->phase_ == Watch::Phase::kStarting ||
           !each.second->client_->is_disconnected();
  };
  const auto count_in_use = [&] {
    return static_cast<size_t>(std::ranges::count_if(watches_, is_in_use));
  };
  if (watches_.size() >= limits::kWatchesMax && count_in_use() >= limits::kWatchesMax) {
    return Status(Code::kResourceExhausted, "too many watches at this node");
  }
  const auto is_lost = [this](GroupId id) { return proposer_.observe(id, service_).is_lost(); };
  if (std::ranges::any_of(groups, is_lost)) {
    return state::lost_group_error();
  }
  return Status::success();
}

uint64_t WatchLoop::add(std::shared_ptr<Watch> watch) {
  if (last_id_ == 0) {
    proposer_.add_listener(*this);
  }
  watch->id_ = ++last_id_;
  for (const Watch::Schedule& schedule : watch->schedules_) {
    ++watch_counts_[schedule.group];
  }
  watches_.emplace(last_id_, std::move(watch));
  return last_id_;
}

// Marks the watch as running. Its groups are checked for changes immediately, because they may have
// applied entries while the watch was starting.
void WatchLoop::begin(Watch& watch) {
  watch.phase_ = Watch::Phase::kRunning;
  resume_all(watch);
}

// Only marks the watch as ended. A large event may be partly written to the connection, so
// poll_group() removes the watch later, after the rest of that event has been sent.
void WatchLoop::end(Watch& watch, const Status& status) {
  if (std::exchange(watch.phase_, Watch::Phase::kEnded) != Watch::Phase::kEnded) {
    resume(watch, 0);
    watch.client_->on_end(status);
  }
}

void WatchLoop::stop(uint64_t id) {
  if (const auto stopped = watches_.extract(id); !stopped.empty()) {
    stopped.mapped()->phase_ = Watch::Phase::kEnded;
    for (const Watch::Schedule& schedule : stopped.mapped()->schedules_) {
      if (--watch_counts_[schedule.group] == 0) {
        watch_counts_.erase(schedule.group);
        subscribers_.erase(schedule.group);
      }
    }
  }
}

// ---- wake-ups -----------------------------------------------------------------------------------

// A group may have thousands of watches, and the node calls this for every entry. So it only marks
// the group, and the next poll handles all new entries together.
void WatchLoop::on_applied(GroupId group, const state::GroupChanges& changes) {
  if ((changes.empty() || changes.affects(service_)) && watch_counts_.contains(group)) {
    const auto [reported, is_new] = reported_groups_.try_emplace(group);
    GroupReport& report = reported->second;
    report.has_changed |= !changes.empty();
    report.is_periodic |= changes.empty();
    report.affects_all |= changes.affects_all_of(service_);
    for (const state::ChangeTag& tag : changes.tags) {
      if (!tag.name.empty()) {
        report.names.insert(tag.name);
      }
    }
    if (is_new) {
      wake();
    }
  }
}

void WatchLoop::resume(Watch& watch, size_t group_index) {
  if (!std::exchange(watch.schedules_.at(group_index).is_ready, true)) {
    ready_.push_back({watch.weak_from_this(), group_index});
    wake();
  }
}

void WatchLoop::resume_all(Watch& watch) {
  for (size_t group_index = 0; group_index < watch.schedules_.size(); ++group_index) {
    resume(watch, group_index);
  }
}

void WatchLoop::resume_at(Watch& watch, size_t group_index, Instant when) {
  if (when < watch.schedules_[group_index].next_advance_at) {
    watch.schedules_[group_index].next_advance_at = when;
    timers_.emplace(when, WatchGroupKey{watch.weak_from_this(), group_index});
  }
}

void WatchLoop::await_writable(Watch& watch, size_t group_index) {
  if (watch.awaits_writable_) {
    return;
  }
  watch.awaits_writable_ =
      watch.client_->notify_when_writable([this, weak = watch.weak_from_this()] {
        if (const std::shared_ptr<Watch> locked_watch = weak.lock()) {
          locked_watch->awaits_writable_ = false;
          resume_all(*locked_watch);
        }
      });
  if (!watch.awaits_writable_) {
    resume_at(watch, group_index, now_ + kOutputFullRetryInterval);
  }
}

void WatchLoop::wake() {
  if (wake_) {
    wake_();
  }
}

Instant WatchLoop::next_poll() const {
  if (!ready_.empty() || !reported_groups_.empty()) {
    return now_;
  }
  if (timers_.empty()) {
    return check_at_;
  }
  return std::min(check_at_, timers_.begin()->first);
}

// ---- sending changes ----------------------------------------------------------------------------

void WatchLoop::poll(Instant now) {
  now_ = now;
  bytes_left_ = kPollBytes;
  observed_groups_.clear();
  if (check_at_ == Instant::never()) {
    check_at_ = now + kWatchCheckInterval;
    heartbeat_at_ = now + heartbeat_interval_;
  } else if (now >= check_at_) {
    check_next_batch();
  }
  for (const auto& [group, report] : std::exchange(reported_groups_, {})) {
    if (observe(group).is_lost()) {
      end_watches_of(group);
    } else if (watch_counts_.contains(group)) {
      resume_subscribers(group, report);
    }
  }
  while (!timers_.empty() && timers_.begin()->first <= now) {
    const WatchGroupKey key = std::move(timers_.extract(timers_.begin()).mapped());
    if (const std::shared_ptr<Watch> watch = key.watch.lock()) {
      watch->schedules_[key.group_index].next_advance_at = Instant::never();
      resume(*watch, key.group_index);
    }
  }
  // Only serve what is queued now. A watch that queues itself again waits for the next poll.
  for (size_t left = ready_.size(); left > 0 && bytes_left_ > 0; --left) {
    const WatchGroupKey key = std::move(ready_.front());
    ready_.pop_front();
    if (const std::shared_ptr<Watch> watch = key.watch.lock()) {
      watch->schedules_[key.group_index].is_ready = false;
      poll_group(*watch, key.group_index);
    }
  }
  if (watches_.empty()) {
    timers_.clear();
    check_at_ = heartbeat_at_ = Instant::never();
    round_ = {};
  }
}

void WatchLoop::end_watches_of(GroupId group) {
  std::vector<std::shared_ptr<Watch>> lost;  // a copy, because a client may stop its watch
  for (const auto& [id, watch] : watches_) {
    if (std::ranges::count(watch->schedules_, group, &Watch::Schedule::group) != 0) {
      lost.push_back(watch);
    }
  }
  for (const std::shared_ptr<Watch>& watch : lost) {
    if (watch->phase_ == Watch::Phase::kRunning) {
      end(*watch, state::lost_group_error());
    }
  }
}

void WatchLoop::resume_subscribers(GroupId group, const GroupReport& report) {
  const LocalReadView& view = observe(group);
  std::erase_if(subscribers_[group], [&](const WatchGroupKey& key) {
    const std::shared_ptr<Watch> watch = key.watch.lock();
    if (watch == nullptr) {
      return true;
    }
    const bool is_affected =
        report.has_changed && (report.affects_all || watch->is_affected_by(report.names));
    if (!is_affected && !report.is_periodic) {
      return false;
    }
    watch->schedules_[key.group_index].is_stale |= is_affected;
    if (watch->try_park(key.group_index, view)) {
      watch->schedules_[key.group_index].is_subscribed = false;
      return true;
    }
    resume(*watch, key.group_index);
    return false;
  });
  if (scanner_) {
    scanner_(group, view, report.has_changed);
  }
}

void WatchLoop::begin_round() {
  auto checks = static_cast<int64_t>(1 + watches_.size() / kWatchesPerCheck);
  if (heartbeat_interval_ != Duration()) {
    checks = std::min(checks, heartbeat_interval_.millis() / kWatchCheckInterval.millis());
  }
  round_ = {.last_id = last_id_,
            .watches_per_check = 1 + watches_.size() / static_cast<size_t>(checks),
            .sends_heartbeats = now_ + kWatchCheckInterval * (checks - 1) >= heartbeat_at_};
  if (round_.sends_heartbeats) {
    heartbeat_at_ = now_ + heartbeat_interval_;
  }
}

// The periodic check. It also finds a client that has stopped reading in the middle of a large
// event, which causes no wake-up of its own.
void WatchLoop::check_next_batch() {
  check_at_ = now_ + kWatchCheckInterval;
  if (const auto next = watches_.lower_bound(round_.next_id);
      next == watches_.end() || next->first > round_.last_id) {
    begin_round();
  }
  std::vector<std::shared_ptr<Watch>> batch;  // a copy, because the checks remove watches
  for (auto at = watches_.lower_bound(round_.next_id);
       at != watches_.end() && batch.size() < round_.watches_per_check; ++at) {
    batch.push_back(at->second);
    round_.next_id = at->first + 1;
  }
  for (const std::shared_ptr<Watch>& watch : batch) {
    if (watch->phase_ != Watch::Phase::kStarting && watch->client_->is_disconnected()) {
      stop(watch->id_);
    } else if (may_send(*watch)) {
      watch->on_check();
      send_heartbeat(*watch);
    }
    if (watch->client_->has_backlog()) {
      resume(*watch, 0);
    }
  }
}

// A heartbeat that an election has prevented follows in the next round.
void WatchLoop::send_heartbeat(Watch& watch) {
  const auto is_confirmed = [this](const Watch::Schedule& schedule) {
    return observe(schedule.group).contact == state::LeaderContact::kConfirmed;
  };
  watch.is_heartbeat_due_ = watch.is_heartbeat_due_ || round_.sends_heartbeats;
  if (watch.is_heartbeat_due_ && std::ranges::all_of(watch.schedules_, is_confirmed)) {
    watch.is_heartbeat_due_ = false;
    watch.client_->on_heartbeat();
  }
}

void WatchLoop::poll_group(Watch& watch, size_t group_index) {
  WatchClient& client = *watch.client_;
  charge(kWatchCheckCostBytes);
  if (Watch::Schedule& schedule = watch.schedules_[group_index]; !schedule.is_subscribed) {
    schedule.is_subscribed = true;
    subscribers_[schedule.group].push_back({watch.weak_from_this(), group_index});
  }
  if (client.has_backlog()) {
    charge(client.send_backlog(bytes_left_, now_));
    // The backlog is the unsent rest of a large event. The watch's other groups are skipped while
    // there is a backlog, so check them all once the backlog has been sent.
    if (!client.has_backlog()) {
      return resume_all(watch);
    }
    if (bytes_left_ == 0) {
      return resume(watch, group_index);
    }
    return await_writable(watch, group_index);
  }
  if (watch.phase_ == Watch::Phase::kEnded) {
    return stop(watch.id_);
  }
  const LocalReadView& view = observe(watch.schedules_[group_index].group);
  if (!watch.has_changes(group_index, view) || !may_send(watch)) {
    return;
  }
  if (!client.is_writable()) {
    if (client.is_disconnected()) {
      return stop(watch.id_);
    }
    return await_writable(watch, group_index);
  }
  resume_at(watch, group_index, watch.advance(group_index, view, now_));
  if (client.has_backlog()) {
    resume(watch, group_index);
  }
}

bool WatchLoop::may_send(Watch& watch) {
  if (watch.phase_ != Watch::Phase::kRunning) {
    return false;
  }
  const Result<const Caller*> caller = watch.client_->caller();
  const Status status = caller.ok() ? watch.permit(*caller) : caller.status();
  if (!status.ok()) {
    end(watch, status);
  }
  return watch.phase_ == Watch::Phase::kRunning;
}

void WatchLoop::charge(size_t bytes) { bytes_left_ -= std::min(bytes_left_, bytes); }

const state::ObservedGroup& WatchLoop::observe(GroupId group) {
  const auto [found, is_new] = observed_groups_.try_emplace(group);
  if (is_new) {
    found->second = proposer_.observe(group, service_);
  }
  return found->second;
}

}  // namespace quorate::verb
