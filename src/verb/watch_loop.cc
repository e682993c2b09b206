// SPDX-License-Identifier: Apache-2.0
#include "verb/watch_loop.h"

#include <algorithm>

#include "base/limits.h"

namespace quorate::verb {
namespace {

constexpr Duration kWatchCheckInterval = Duration::seconds(1);
// How often to retry a client with a full output buffer, if its connection cannot signal when there
// is space again.
constexpr Duration kShortagePause = Duration::millis(20);
// Limits one poll() to a few milliseconds: it sends about this many bytes to watchers, or a single
// change if that is larger.
constexpr size_t kPollBytes = limits::kHttpStreamBytesMax / 2;
// Checking a watch for changes is charged as this many bytes against kPollBytes. This bounds the
// duration of poll() even if thousands of watches have nothing to send.
constexpr size_t kTurnBytes = 64;

}  // namespace

Watch::Watch(const std::vector<GroupId>& groups, std::shared_ptr<WatchClient> client)
    : client_(std::move(client)) {
  for (const GroupId group : groups) {
    places_.push_back({.group = group});
  }
}

WatchLoop::WatchLoop(Proposer& proposer, ServiceId service, Duration heartbeat_interval)
    : proposer_(proposer), service_(service), heartbeat_interval_(heartbeat_interval) {}

WatchLoop::~WatchLoop() {
  if (last_id_ != 0) {
    proposer_.remove_listener(*this);
  }
}

Status WatchLoop::admit() const {
  // Disconnected clients are removed only once a second, so they may still be in the map.
  const auto is_in_use = [](const auto& each) {
    return each.second->phase_ == Watch::Phase::kStarting || !each.second->client_->has_left();
  };
  const auto in_use = [&] {
    return static_cast<size_t>(std::ranges::count_if(watches_, is_in_use));
  };
  if (watches_.size() >= limits::kWatchesMax && in_use() >= limits::kWatchesMax) {
    return Status(Code::kResourceExhausted, "too many watches at this node");
  }
  return Status::success();
}

uint64_t WatchLoop::add(std::shared_ptr<Watch> watch) {
  if (last_id_ == 0) {
    proposer_.add_listener(*this);
  }
  watch->id_ = ++last_id_;
  watches_.emplace(last_id_, std::move(watch));
  return last_id_;
}

// Marks the watch as running. Its groups are checked for changes immediately, because they may have
// applied entries while the watch was starting.
void WatchLoop::begin(Watch& watch) {
  watch.phase_ = Watch::Phase::kRunning;
  for (size_t place = 0; place < watch.places_.size(); ++place) {
    followers_[watch.places_[place].group].push_back({watch.weak_from_this(), place});
  }
  resume_all(watch);
}

// Only marks the watch as ended. A large event may be partly written to the connection, so
// take_turn() removes the watch later, after the rest of that event has been sent.
void WatchLoop::end(Watch& watch, const Status& status) {
  if (std::exchange(watch.phase_, Watch::Phase::kOver) != Watch::Phase::kOver) {
    resume(watch, 0);
    watch.client_->on_end(status);
  }
}

void WatchLoop::stop(uint64_t id) {
  if (const auto stopped = watches_.extract(id); !stopped.empty()) {
    stopped.mapped()->phase_ = Watch::Phase::kOver;
  }
}

// ---- wake-ups -----------------------------------------------------------------------------------

// A group may have thousands of watches, and the node calls this for every entry. So it only marks
// the group, and the next poll handles all new entries together.
void WatchLoop::on_applied(GroupId group) {
  if (followers_.contains(group) && changed_.insert(group).second) {
    wake();
  }
}

void WatchLoop::resume(Watch& watch, size_t place) {
  if (!std::exchange(watch.places_.at(place).is_ready, true)) {
    ready_.push_back({watch.weak_from_this(), place});
    wake();
  }
}

void WatchLoop::resume_all(Watch& watch) {
  for (size_t place = 0; place < watch.places_.size(); ++place) {
    resume(watch, place);
  }
}

void WatchLoop::resume_at(Watch& watch, size_t place, Instant when) {
  if (when < watch.places_[place].at) {
    watch.places_[place].at = when;
    planned_.emplace(when, WatchGroupKey{watch.weak_from_this(), place});
  }
}

void WatchLoop::await_room(Watch& watch, size_t place) {
  if (watch.awaits_room_) {
    return;
  }
  watch.awaits_room_ = watch.client_->notify_on_room([this, weak = watch.weak_from_this()] {
    if (const std::shared_ptr<Watch> held = weak.lock()) {
      held->awaits_room_ = false;
      resume_all(*held);
    }
  });
  if (!watch.awaits_room_) {
    resume_at(watch, place, now_ + kShortagePause);
  }
}

void WatchLoop::wake() {
  if (wake_) {
    wake_();
  }
}

Instant WatchLoop::next_poll() const {
  if (!ready_.empty() || !changed_.empty()) {
    return now_;
  }
  if (planned_.empty()) {
    return check_at_;
  }
  return std::min(check_at_, planned_.begin()->first);
}

// ---- sending changes ----------------------------------------------------------------------------

void WatchLoop::poll(Instant now) {
  now_ = now;
  bytes_left_ = kPollBytes;
  replicas_.clear();
  if (check_at_ == Instant::never()) {
    check_at_ = now + kWatchCheckInterval;
    heartbeat_at_ = now + heartbeat_interval_;
  } else if (now >= check_at_) {
    check_all();
  }
  for (const GroupId group : std::exchange(changed_, {})) {
    std::erase_if(followers_[group], [this](const WatchGroupKey& place) {
      const std::shared_ptr<Watch> watch = place.watch.lock();
      if (watch != nullptr) {
        watch->set_stale(place.number, true);
        resume(*watch, place.number);
      }
      return watch == nullptr;
    });
  }
  while (!planned_.empty() && planned_.begin()->first <= now) {
    const WatchGroupKey place = std::move(planned_.extract(planned_.begin()).mapped());
    if (const std::shared_ptr<Watch> watch = place.watch.lock()) {
      watch->places_[place.number].at = Instant::never();
      resume(*watch, place.number);
    }
  }
  // Only serve what is queued now. A watch that queues itself again waits for the next poll.
  for (size_t left = ready_.size(); left > 0 && bytes_left_ > 0; --left) {
    const WatchGroupKey place = std::move(ready_.front());
    ready_.pop_front();
    if (const std::shared_ptr<Watch> watch = place.watch.lock()) {
      watch->places_[place.number].is_ready = false;
      take_turn(*watch, place.number);
    }
  }
  if (watches_.empty()) {
    followers_.clear();
    planned_.clear();
    check_at_ = heartbeat_at_ = Instant::never();
  }
}

// The periodic check: removes disconnected clients, verifies rights and sends heartbeats. It also
// wakes all watches, because two situations cause no wake-up of their own: a replica begins to
// install a snapshot, or a client stops reading in the middle of a large event.
void WatchLoop::check_all() {
  check_at_ = now_ + kWatchCheckInterval;
  const bool is_heartbeat = now_ >= heartbeat_at_;
  if (is_heartbeat) {
    heartbeat_at_ = now_ + heartbeat_interval_;
  }
  // The loop iterates over a copy, because it removes watches.
  for (const auto& [id, watch] : std::map(watches_)) {
    if (watch->phase_ != Watch::Phase::kStarting && watch->client_->has_left()) {
      stop(id);
    } else if (may_send(*watch) && is_heartbeat) {
      watch->client_->on_heartbeat();
    }
  }
  for (const auto& [group, places] : followers_) {
    changed_.insert(group);
  }
}

void WatchLoop::take_turn(Watch& watch, size_t place) {
  WatchClient& client = *watch.client_;
  charge(kTurnBytes);
  if (client.has_backlog()) {
    charge(client.send_backlog(bytes_left_, now_));
    // The backlog is the unsent rest of a large event. The watch's other groups are skipped while
    // there is a backlog, so check them all once the backlog has been sent.
    if (!client.has_backlog()) {
      return resume_all(watch);
    }
    if (bytes_left_ == 0) {
      return resume(watch, place);
    }
    return await_room(watch, place);
  }
  if (watch.phase_ == Watch::Phase::kOver) {
    return stop(watch.id_);
  }
  const LocalReadView& here = replica_of(watch.places_[place].group);
  if (!watch.has_changes(place, here) || !may_send(watch)) {
    return;
  }
  if (!client.has_room()) {
    if (client.has_left()) {
      return stop(watch.id_);
    }
    return await_room(watch, place);
  }
  resume_at(watch, place, watch.advance(place, here, now_));
  if (client.has_backlog()) {
    resume(watch, place);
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

const LocalReadView& WatchLoop::replica_of(GroupId group) {
  const auto [found, is_new] = replicas_.try_emplace(group);
  if (is_new) {
    found->second = proposer_.read_here(group, service_, {Consistency::kEventual, {}});
  }
  return found->second;
}

}  // namespace quorate::verb
