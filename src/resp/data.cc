// SPDX-License-Identifier: Apache-2.0
// Redis's commands on keys: read from this node's replica, or sent through the lane of their group.
#include <algorithm>
#include <utility>

#include "base/limits.h"
#include "redis/messages.h"
#include "resp/client.h"

namespace quorate::resp {
namespace {

// There is always room for a reply of this size.
constexpr size_t kSmallReplyBytes = 16 * 1024;
constexpr char kNoRoom[] =
    "BUSY too many replies of this node wait for clients that do not read them; try again";

size_t size_of_words(Arguments arguments) {
  size_t bytes = 0;
  for (const std::string_view argument : arguments) {
    bytes += argument.size() + 1;
  }
  return bytes;
}

}  // namespace

// ---- rights and groups --------------------------------------------------------------------------

bool Client::may(uint8_t rights, std::string_view key) const {
  return caller_ == nullptr ||
         caller_->may(rights, {static_cast<uint8_t>(state::ServiceId::kKv), keyspace_.value()},
                      key);
}

std::string Client::dropped_error() { return error_text(Status(Reason::kKeyspaceDropped)); }

std::string Client::command_error(const redis::Command& command, Arguments arguments) {
  if (is_dropped_) {
    return dropped_error();
  }
  if (caller_ != nullptr) {
    if (const Status status = kv::Api::permit(caller(), keyspace_, command, arguments);
        !status.ok()) {
      note_refusal();
      return "NOPERM " + status.message();
    }
  }
  // The lane decides about a SET and a script, since they may also make room.
  if (redis::may_grow(command) && (command.flags & redis::kSpeculative) == 0 &&
      context_.kv.proposer().is_short_of_memory(state::ServiceId::kKv) &&
      !is_word(arguments[0], "set")) {
    return error_text(Status(Reason::kShortOfMemory));
  }
  return {};
}

// The messages of a channel keep their order because all go through the group of its slot. Any
// group can count its subscribers.
bool Client::add_route(const redis::Command& command, Arguments arguments, Route& route) {
  uses_.clear();
  command.add_keys(arguments, uses_);
  if (const GroupId only = context_.kv.only_group_of(keyspace_); !only.none()) {
    route = {.group = only, .slot = 0, .has_keys = true};
    return true;
  }
  const bool has_channels = command.group == redis::kMessageGroup && !command.may_change();
  for (const redis::KeyUse& use : uses_) {
    const uint16_t slot = slot_of(use.key);
    const GroupId group = context_.kv.group_of_slot(keyspace_, slot);
    if (!route.has_keys && (!has_channels || route.group.none())) {
      route = {group, slot, !has_channels};
    } else if (group != route.group && !has_channels) {
      return false;
    }
  }
  if (route.group.none()) {
    route.group = context_.kv.group_of_slot(keyspace_, 0);
  }
  return true;
}

void Client::track_reads(const redis::Command& command, const redis::KeyUses& uses) {
  if (is_tracking && (command.flags & (kReadOnly | redis::kSpeculative)) != 0) {
    context_.tracking.before_read(*this, uses);
  }
}

Pipeline& Client::pipeline_of(GroupId group) {
  const auto found = std::ranges::find_if(
      pipelines_, [group](const auto& pipeline) { return pipeline->group() == group; });
  return found != pipelines_.end()
             ? **found
             : *pipelines_.emplace_back(std::make_unique<Pipeline>(*this, group));
}

bool Client::send_gathered() {
  bool has_sent = false;
  for (size_t at = 0; at < pipelines_.size(); ++at) {
    has_sent = pipelines_[at]->flush() || has_sent;
  }
  return has_sent;
}

// ---- one command --------------------------------------------------------------------------------

Session::Taken Client::run_on_keys(Table::Entry& entry, Arguments arguments) {
  const redis::Command& command = *entry.command;
  if (connection_.in_flight() > 0 && running_ != Running::kPipelines) {
    return Taken::kLater;
  }
  if (const std::string error = command_error(command, arguments); !error.empty()) {
    return refuse(error);
  }
  Route route;
  if (!add_route(command, arguments, route)) {
    const bool lacks_value = command.keys.step == 2 && arguments.size() % 2 == 0;  // of MSET
    return refuse(lacks_value ? redis::wrong_arity(command.name) : kCrossSlot);
  }
  track_reads(command, uses_);
  Pipeline& pipeline = pipeline_of(route.group);
  const bool is_plain = once_.none() && fence_.none() &&
                        (command.flags & (kBlocking | kEveryGroup)) == 0 &&
                        !(entry.parent != nullptr && command.name == "kill");
  if (is_plain && (command.flags & kWrite) == 0 && pipeline.is_idle() &&
      read_here(entry, arguments, route.group)) {
    return Taken::kYes;
  }
  // A SET alone may make room while memory is short, and so must not fail with its neighbours.
  const bool is_short = context_.kv.proposer().is_short_of_memory(state::ServiceId::kKv);
  if (!is_plain || mode_.consistency != state::Consistency::kLinearizable) {
    return run_alone(entry, arguments, route);
  }
  if (!pipeline.has_room(route.slot, command, size_of_words(arguments)) ||
      (is_short && !pipeline.is_idle())) {
    return Taken::kLater;
  }
  running_ = Running::kPipelines;
  pipeline.add(command, arguments, route.slot, connection_.begin(&entry.stats));
  return Taken::kYes;
}

// Returns false if this replica may not answer, or if the command needs more than a short read.
bool Client::read_here(Table::Entry& entry, Arguments arguments, GroupId group) {
  if (entry.command->group == "scripting") {
    return false;
  }
  const state::LocalRead here =
      context_.kv.proposer().read_here(group, state::ServiceId::kKv, mode_);
  const kv::State* const state = state::typed<kv::State>(here.machine);
  if (state == nullptr) {
    return false;
  }
  kv::Run run{.keyspace = keyspace_, .db = db_, .seed = context_.random_state += 1 << 20};
  if (entry.command->name == "sort_ro") {
    run.access = context_.kv.access_of(caller(), keyspace_, 0, false);
  }
  std::string early;
  std::string& out = connection_.in_flight() == 0 ? connection_.reply().out() : early;
  const size_t begin = out.size();
  Reply reply(out, connection_.protocol(), limits::kRedisReplyBytesMax);
  if (state->read(run, arguments, here.now, reply) != redis::Outcome::kDone) {
    return false;
  }
  if (const size_t bytes = out.size() - begin;
      bytes > kSmallReplyBytes && !connection_.has_room_for(&out == &early ? bytes : 0)) {
    out.resize(begin);
    reply.error(kNoRoom);
  }
  if (out[begin] == '-') {
    entry.stats.failed += &out == &early ? 0 : 1;
  } else if (!uses_.empty() && (entry.command->flags & kReadOnly) != 0) {
    context_.lookups.add(std::string_view(out).substr(begin));
  }
  ++context_.reads_here;
  if (&out == &early) {
    connection_.finish(connection_.begin(&entry.stats),
                       [&](Reply& place) { place.out().append(early); });
  } else if (entry.stats.seconds != nullptr) {
    entry.stats.seconds->record(context_.clock.now() - connection_.used_at());
  }
  return true;
}

Session::Taken Client::run_alone(Table::Entry& entry, Arguments arguments, Route route) {
  if (connection_.in_flight() > 0) {
    return Taken::kLater;
  }
  running_ = Running::kAlone;
  const redis::Command& command = *entry.command;
  const Ticket ticket = connection_.begin(&entry.stats);
  const bool is_plain = once_.none() && fence_.none();
  auto write_reply = [this, ticket, is_plain](const Status& status, std::string_view bytes) {
    finish(ticket, status, is_plain, [&](Reply& reply) { reply.out().append(bytes); });
  };
  if (entry.parent != nullptr && command.name == "kill") {
    stop_speculations(ticket);
  } else if ((command.flags & kEveryGroup) != 0) {
    run_everywhere(arguments, write_reply);
  } else if ((command.flags & kBlocking) != 0 && is_plain &&
             mode_.consistency == state::Consistency::kLinearizable) {
    blocked_ = std::make_shared<Blocked>(*this, command, arguments, route, ticket);
    const std::shared_ptr<Blocked> blocked = blocked_;
    blocked->begin();
    if (is_gone_ && blocked_ != nullptr) {
      blocked->abandon();
    }
  } else {
    Batch batch{.slot = route.slot};
    // A repetition of ONCE must have the same bytes, however it spells the name.
    std::vector<std::string_view> words(arguments.begin(), arguments.end());
    words.front() = entry.parent == nullptr ? command.name : entry.parent->name;
    batch.add(command, words);
    start(route.group, std::move(batch), [write_reply](const Status& status, const kv::Ran& ran) {
      write_reply(status, ran.replies);
    });
  }
  return Taken::kYes;
}

void Client::start(GroupId group, Batch batch, Batch::Done done) {
  auto lock = std::make_unique<const std::string>(fence_.lock);
  batch.options = {.key = once_, .fence = fence_};
  batch.options.fence.lock = *lock;
  batch.mode = mode_;
  batch.done = [done = std::move(done), lock = std::move(lock)](
                   const Status& status, const kv::Ran& ran) mutable { done(status, ran); };
  pipeline_of(group).start(std::move(batch));
}

void Client::finish(Ticket ticket, const Status& status, bool is_plain,
                    UniqueFunction<void(Reply&)> write) {
  if (is_plain && is_unanswered(status)) {
    return connection_.close();
  }
  if (status.code() == Code::kPermissionDenied) {
    note_refusal();
  }
  connection_.finish(
      ticket, [&](Reply& reply) { status.ok() ? write(reply) : write_refusal(status, reply); });
}

// ---- several groups -----------------------------------------------------------------------------

void Client::run_everywhere(Arguments words, Answered done) {
  run_in(context_.kv.groups_of(keyspace_, {}), words, std::move(done));
}

void Client::ask(Arguments words, Answered done) {
  run_in({context_.kv.group_of_slot(keyspace_, 0)}, words, std::move(done));
}

// The reply is an error if one group has given one, and otherwise that of any.
void Client::run_in(const std::vector<GroupId>& groups, Arguments words, Answered done) {
  std::string error;
  const redis::Command* const command = redis::find_command(words, error);
  ASSERT(command != nullptr);
  struct Parts {
    size_t left;
    Answered done;
    Status failure = {};
    std::string reply = {};
  };
  const auto parts = std::make_shared<Parts>(Parts{groups.size(), std::move(done)});
  for (const GroupId group : groups) {
    Batch batch;
    batch.add(*command, words);
    start(group, std::move(batch), [parts](const Status& status, const kv::Ran& ran) {
      parts->failure = status.ok() || is_unanswered(parts->failure) ? parts->failure : status;
      parts->reply = parts->reply.starts_with('-') ? parts->reply : std::string(ran.replies);
      if (--parts->left == 0) {
        parts->done(parts->failure, parts->reply);
      }
    });
  }
}

// SCRIPT KILL and FUNCTION KILL may stop the script of any user.
void Client::stop_speculations(Ticket ticket) {
  if (!may(rights::kWrite, "")) {
    return connection_.finish(ticket, [](Reply& reply) {
      reply.error("NOPERM to stop a script needs the right to write all keys");
    });
  }
  const std::vector<GroupId> groups = context_.kv.groups_of(keyspace_, {});
  const auto left = std::make_shared<size_t>(groups.size());
  for (const GroupId group : groups) {
    context_.kv.proposer().query(
        {.group = group,
         .service = state::ServiceId::kKv,
         .mode = {},
         .body = state::kStopSpeculationQuery},
        [left, ticket, connection = connection_.shared_from_this()](
            const Status& status, std::string_view answer, const state::Origin&) {
          const bool has_stopped = status.ok() && state::code_of(answer) == Code::kOk;
          if (--*left == 0 || has_stopped) {
            connection->finish(ticket, [&](Reply& reply) {
              has_stopped ? reply.ok() : reply.error("NOTBUSY No scripts in execution right now.");
            });
          }
        });
  }
}

}  // namespace quorate::resp
