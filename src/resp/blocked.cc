// SPDX-License-Identifier: Apache-2.0
#include "resp/blocked.h"

#include <algorithm>
#include <utility>

#include "redis/collection.h"
#include "resp/client.h"
#include "state/slots.h"

namespace quorate::resp {
namespace {

// A client that fails with its node has at most this long to make a popped element safe.
constexpr Duration kReleaseAfter = Duration::seconds(1);
constexpr Duration kReleaseInterval = Duration::millis(250);
// A node that is so late with a release has stood still. For its client that was a failure: the
// command after the pop may have timed out, and the client may have dropped the element.
constexpr Duration kStandstill = Duration::seconds(1);
// A longer timeout is none.
constexpr uint64_t kTimeoutMillisMax = limits::kTtlMillisMax;
constexpr Revision kNotFollowed(UINT64_MAX);

redis::Type type_of(const redis::Command& command) {
  return command.group == "list"     ? redis::Type::kList
         : command.group == "stream" ? redis::Type::kStream
                                     : redis::Type::kSortedSet;
}

}  // namespace

// ---- one client ---------------------------------------------------------------------------------

Blocked::Blocked(Client& client, const redis::Command& command, Arguments arguments, Route route,
                 Ticket ticket)
    : client_(client),
      blockers_(client.context().blockers),
      command_(command),
      route_(route),
      ticket_(ticket),
      type_(type_of(command)),
      connection_(client.connection().shared_from_this()) {
  redis::append_command(arguments, words_);
}

void Blocked::begin() {
  for (const redis::KeyUse& use : client_.uses()) {
    if ((use.rights & rights::kRead) != 0) {
      const auto line =
          blockers_.lines_.try_emplace({client_.database(), std::string(use.key)}).first;
      if (line->second.empty() || line->second.back() != this) {
        places_.emplace_back(line, line->second.insert(line->second.end(), this));
      }
    }
  }
  ++blockers_.groups_[route_.group].clients;
  // In a pipeline, a pop does not show that the response to the last one has arrived.
  client_.pop_series += connection_->has_delivered(client_.last_pop_end) ? 0 : 1;
  attempt(client_.pops_at_once);
}

// The user may have lost its rights during the wait.
void Blocked::attempt(bool as_write) {
  is_asking_ = true;
  if (!is_waiting() || client_.caller() == nullptr) {
    return send(as_write);
  }
  client_.with_present_rights([this, self = shared_from_this(), as_write] {
    Reader reader(words_);
    std::vector<std::string_view> words;
    const Status status =
        redis::read_command(reader, words)
            ? kv::Api::permit(client_.caller(), client_.keyspace(), command_, words)
            : Status(Code::kInternal, "the command cannot be read");
    status.ok() ? send(as_write) : on_answer(status, {});
  });
}

void Blocked::send(bool as_write) {
  pop_id_ = client_.next_pop_id();
  client_.pipeline_of(route_.group)
      .start(
          {.commands = words_,
           .slot = route_.slot,
           .writes = as_write && (command_.flags & kWrite) != 0,
           .done = [self = shared_from_this()](
                       const Status& status, const kv::Ran& ran) { self->on_answer(status, ran); },
           .run = {.kind = kv::Run::Kind::kBlocking, .pop_id = pop_id_}});
}

void Blocked::on_answer(const Status& status, const kv::Ran& ran) {
  is_asking_ = false;
  const bool is_blocked = status.ok() && ran.end == kv::Ran::End::kBlocked;
  client_.pops_at_once = !is_blocked && !is_waiting();
  if (is_blocked) {
    return wait(ran);
  }
  // A key was replaced during the wait. A consumer has then lost its group. Others go on waiting,
  // unless the error may be that of a target, or would hide their other keys.
  if (status.ok() && is_waiting() &&
      (ran.replies.starts_with("-WRONGTYPE") || ran.replies.starts_with("-NOGROUP"))) {
    if (type_ == redis::Type::kStream && command_.may_change()) {
      return end_wait("NOGROUP the consumer group this client was blocked on no longer exists");
    }
    if (places_.size() == 1 && (command_.flags & kDenyOom) == 0) {
      return wait(ran);
    }
  }
  if (ran.has_unacked_pop && (has_left_ || connection_->is_closed())) {
    blockers_.send_release(route_.group, {pop_id_}, true);
    return end(Status(Code::kUnavailable, "the client has left"), {});
  }
  const std::shared_ptr<Connection> connection = connection_;  // owns the client
  end(status, ran.replies);
  if (ran.has_unacked_pop) {
    blockers_.add_unacked_pop(client_, route_.group, pop_id_);
  }
}

void Blocked::wait(const kv::Ran& ran) {
  Context& context = client_.context();
  if (!is_waiting()) {
    at_timeout_ = ran.replies;
    ++blockers_.size_;
    context.tracking.resume(connection_->id());
    if (ran.timeout_millis > 0 && ran.timeout_millis <= kTimeoutMillisMax) {
      timer_ = context.wake_at(
          connection_->used_at() + Duration::millis(static_cast<int64_t>(ran.timeout_millis)),
          [weak = weak_from_this()] {
            if (const auto self = weak.lock()) {
              self->timer_ = {};
              self->end_wait();
            }
          });
    }
  }
  if (!ran.again.empty()) {
    words_ = ran.again;
  }
  if (is_over_) {
    return end_wait(std::string(error_));
  }
  Revision& after = blockers_.groups_[route_.group].after;
  if (after == kNotFollowed) {
    after = ran.revision;
    context.feed.follow(route_.group, after, blockers_);
  }
  if (std::max(std::exchange(seen_, {}), after) > ran.revision) {
    attempt(false);
  }
}

void Blocked::end_wait(std::string_view error) {
  is_over_ = true;
  error_ = error;
  if (!is_asking_) {
    end(Status(), error.empty() ? at_timeout_ : "-" + error_ + "\r\n");
  }
}

void Blocked::abandon() {
  has_left_ = true;
  end_wait();
}

// A change that this client was to take may be left, so the next one of each line looks.
void Blocked::end(const Status& status, std::string_view reply) {
  const std::shared_ptr<Blocked> self = shared_from_this();
  Context& context = client_.context();
  if (timer_ != env::TimerId()) {
    context.timer.cancel(timer_);
  }
  std::vector<std::shared_ptr<Blocked>> heirs;
  for (const auto& [line, place] : places_) {
    line->second.erase(place);
    const auto idle =
        std::ranges::find_if(line->second, [](Blocked* it) { return !it->is_asking_; });
    if (idle != line->second.end() && (!is_over_ || !seen_.none())) {
      heirs.push_back((*idle)->shared_from_this());
    }
    if (line->second.empty()) {
      blockers_.lines_.erase(line);
    }
  }
  blockers_.size_ -= is_waiting() ? 1 : 0;
  if (--blockers_.groups_[route_.group].clients == 0) {
    blockers_.groups_.erase(route_.group);
    context.feed.leave(route_.group, blockers_);
  }
  const std::shared_ptr<Connection> connection = std::move(connection_);
  client_.end_blocking();
  client_.finish(ticket_, status, true, [&](Reply& out) { out.out().append(reply); });
  for (const std::shared_ptr<Blocked>& heir : heirs) {
    if (heir->connection_ != nullptr && !heir->is_asking_) {
      heir->attempt(false);
    }
  }
}

// ---- all clients --------------------------------------------------------------------------------

Blockers::~Blockers() {
  for (const auto& [group, followed] : groups_) {
    context_.feed.leave(group, *this);
  }
}

// One client asks for each element. Every reader of a stream may want a new entry.
void Blockers::on_change(GroupId, kv::KeyspaceId keyspace, const kv::Change& change) {
  const bool is_put = change.kind == kv::Change::Kind::kPut;
  const auto line = change.kind > kv::Change::Kind::kExpire
                        ? lines_.end()
                        : lines_.find(std::tuple(keyspace, change.key));
  if (line == lines_.end()) {
    return;
  }
  std::vector<std::shared_ptr<Blocked>> woken;
  uint64_t left = change.count;
  for (Blocked* const client : line->second) {
    const bool is_reader = client->type_ == redis::Type::kStream;
    if (!is_reader && (!is_put || client->type_ != change.type)) {
      continue;
    }
    if (client->is_asking_ || is_reader || left > 0) {
      client->seen_ = std::max(client->seen_, change.revision);
      woken.push_back(client->shared_from_this());
      left -= left > 0 ? 1 : 0;
    }
  }
  for (const std::shared_ptr<Blocked>& client : woken) {
    if (client->connection_ != nullptr && !client->is_asking_) {
      client->attempt(client->type_ != redis::Type::kStream);
    }
  }
}

void Blockers::on_gap(GroupId group) {
  std::vector<std::shared_ptr<Blocked>> woken;
  for (const auto& [subject, line] : lines_) {
    for (Blocked* const client : line) {
      if (client->route_.group == group) {
        client->seen_ = client->is_asking_ ? Revision(UINT64_MAX) : client->seen_;
        woken.push_back(client->shared_from_this());
      }
    }
  }
  for (const std::shared_ptr<Blocked>& client : woken) {
    if (client->connection_ != nullptr && !client->is_asking_) {
      client->attempt(false);
    }
  }
}

// ---- holds --------------------------------------------------------------------------------------

bool Blockers::UnackedPop::has_arrived() const {
  const std::shared_ptr<Connection> open = connection.lock();
  return open != nullptr && open->has_delivered(end);
}

bool Blockers::UnackedPop::goes_back(Instant now) const {
  return now > due + kStandstill || !has_arrived();
}

// REQUIRES: the response is in the output.
void Blockers::add_unacked_pop(Client& client, GroupId group, std::string pop_id) {
  Connection& connection = client.connection();
  client.last_pop_end = connection.output_end();
  unacked_pops_[{client.id(), client.pop_series, group}] = {
      std::move(pop_id), connection.weak_from_this(), client.last_pop_end,
      context_.clock.now() + kReleaseAfter};
  if (!std::exchange(is_release_planned_, true)) {
    context_.wake_at(context_.clock.now() + kReleaseAfter, [this] { release_due(); });
  }
}

void Blockers::release(uint64_t connection) {
  for (auto at = unacked_pops_.lower_bound({connection, 0, GroupId()});
       at != unacked_pops_.end() && std::get<0>(at->first) == connection;) {
    const auto unacked = unacked_pops_.extract(at++);
    send_release(std::get<GroupId>(unacked.key()), {unacked.mapped().pop_id},
                 unacked.mapped().goes_back(context_.clock.now()));
  }
}

void Blockers::release_due() {
  const Instant now = context_.clock.now();
  std::map<std::pair<GroupId, bool>, std::vector<std::string>> due;
  for (auto at = unacked_pops_.begin(); at != unacked_pops_.end();) {
    UnackedPop& unacked = at->second;
    if (unacked.due <= now && !unacked.connection.expired() && !unacked.has_arrived()) {
      unacked.due = now + kReleaseAfter;
    }
    if (unacked.due > now) {
      ++at;
      continue;
    }
    due[{std::get<GroupId>(at->first), unacked.goes_back(now)}].push_back(
        std::move(unacked.pop_id));
    at = unacked_pops_.erase(at);
  }
  is_release_planned_ = !unacked_pops_.empty();
  if (is_release_planned_) {
    context_.wake_at(now + kReleaseInterval, [this] { release_due(); });
  }
  for (const auto& [kind, pop_ids] : due) {
    send_release(kind.first, pop_ids, kind.second);
  }
}

// If the release gets lost, the elements go back when their hold ends: twice, but never lost.
void Blockers::send_release(GroupId group, const std::vector<std::string>& pop_ids,
                            bool gives_back) {
  for (auto at = pop_ids.begin(); at != pop_ids.end();) {
    const auto begin = at;
    at += std::min<ptrdiff_t>(pop_ids.end() - at, limits::kExpireItemsMax);
    context_.kv.send_control(group, kv::Release{{begin, at}, gives_back},
                             {.session = state::kOwnSession},
                             [](const Result<kv::Settled>&, const state::Origin&) {});
  }
}

}  // namespace quorate::resp
