// SPDX-License-Identifier: Apache-2.0
#include "embedded/watches.h"

#include <algorithm>
#include <atomic>
#include <utility>

#include "base/limits.h"
#include "clients/cpp/remote/changes.h"

namespace quorate {

namespace kv = service::kv;

namespace {

// The same interval as in the other interfaces: a change is seen within milliseconds. Without
// watches there is no polling.
constexpr Duration kPollInterval = Duration::millis(5);

Change::Kind kind_of(kv::Change::Kind kind) {
  return kind == kv::Change::Kind::kPut      ? Change::Kind::kPut
         : kind == kv::Change::Kind::kDelete ? Change::Kind::kDelete
                                             : Change::Kind::kExpire;
}

}  // namespace

// The program owns it until it leaves.
class LocalWatch final : public Watch::State {
 public:
  using State::State;
  void leave() override { has_left_ = true; }
  [[nodiscard]] bool has_left() const { return has_left_; }

 private:
  std::atomic<bool> has_left_ = false;
};

namespace {

class Sink final : public kv::Watches::Sink {
 public:
  Sink(kv::KeyspaceId keyspace, std::shared_ptr<LocalWatch> watch, LocalWatches::Done done)
      : keyspace_(keyspace), watch_(std::move(watch)), done_(std::move(done)) {}

  [[nodiscard]] bool has_room() const override { return watch_->takes_more(); }
  [[nodiscard]] bool has_left() const override { return watch_->has_left(); }
  void on_start(const kv::Watches::Positions& positions) override {
    positions_ = positions;
    watch_->move_to(kv::Watches::cursor_of(keyspace_, positions_));
    std::exchange(done_, nullptr)(std::make_unique<Watch>(watch_));
  }
  void on_changes(GroupId group, const kv::ChangeList& list) override {
    const auto at = std::find_if(positions_.begin(), positions_.end(),
                                 [group](const auto& it) { return it.group == group; });
    for (const kv::Change& each : list.changes) {
      at->after = each.revision;
      Change change;
      change.kind = kind_of(each.kind);
      change.key = each.key;
      change.value = each.value;
      change.type = redis::name_of(each.type);
      change.count = each.count;
      change.version = each.version;
      change.revision = each.revision.value();
      change.cursor = kv::Watches::cursor_of(keyspace_, positions_);
      if (each.had_previous) {
        change.previous = each.previous;
      }
      watch_->take(std::move(change));
    }
    at->after = list.through;
    watch_->move_to(kv::Watches::cursor_of(keyspace_, positions_));
  }
  void on_end(const Status& status) override {
    if (done_) {
      std::exchange(done_, nullptr)(status);
    }
    watch_->end_with(status);
  }

 private:
  const kv::KeyspaceId keyspace_;
  const std::shared_ptr<LocalWatch> watch_;
  LocalWatches::Done done_;  // until it has begun
  kv::Watches::Positions positions_;
};

}  // namespace

LocalWatches::~LocalWatches() {
  for (const std::weak_ptr<LocalWatch>& weak : started_) {
    if (const std::shared_ptr<LocalWatch> watch = weak.lock()) {
      watch->end_with(Status(Code::kUnavailable, "the node has stopped"));
    }
  }
}

void LocalWatches::start(kv::KeyspaceId keyspace, const std::string& prefix,
                         const std::string& after, Done done) {
  const Status status = service::check(kv::Changes{.keyspace = keyspace, .prefix = prefix});
  if (!status.ok()) {
    done(status);
    return;
  }
  if (watches_.size() >= limits::kWatchesMax) {
    done(Status(Code::kResourceExhausted, "too many watches at this node"));
    return;
  }
  kv::Watches::Spec spec{.keyspace = keyspace, .prefix = prefix};
  if (!after.empty()) {
    const std::string end = kv::prefix_end(prefix);
    Result<kv::Watches::Positions> positions =
        kv::Watches::parse_cursor(after, keyspace, api_.groups_of(keyspace, {prefix, end}));
    if (!positions.ok()) {
      done(positions.status());
      return;
    }
    spec.after = std::move(*positions);
  }
  const auto watch = std::make_shared<LocalWatch>(after);
  std::erase_if(started_, [](const auto& weak) { return weak.expired(); });
  started_.push_back(watch);
  watches_.start(std::move(spec), std::make_shared<Sink>(keyspace, watch, std::move(done)));
  if (!std::exchange(pumping_, true)) {
    pump();
  }
}

void LocalWatches::pump() {
  watches_.poll();
  pumping_ = !watches_.empty();
  if (pumping_) {
    loop_.start(loop_.clock().now() + kPollInterval, [this] { pump(); });
  }
}

}  // namespace quorate
