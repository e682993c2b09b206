// SPDX-License-Identifier: Apache-2.0
// WAIT and WAITAOF. Every acknowledged write is already on the disks of a majority, so
// WAIT waits only if the client asks for more followers than that. That majority need not include
// the leader, whose disk is the local one of WAITAOF. So WAITAOF always asks the leader.
#include <algorithm>

#include "base/codec.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

// The pause between two queries to a leader doubles from the first of these to the second.
constexpr Duration kFollowerPollPauseMin = Duration::micros(250);
constexpr Duration kFollowerPollPauseMax = Duration::millis(100);
// A longer timeout counts as none, because the deadline could overflow.
constexpr int64_t kWaitMillisMax = int64_t{365} * 24 * 3'600 * 1'000;

// The replicas that have a write on their disks.
struct SyncedReplicas {
  bool leader = false;
  int64_t followers = 0;
};

struct WaitRequest {
  bool is_aof = false;  // WAITAOF
  bool needs_leader = false;
  int64_t followers = 0;
  int64_t timeout_millis = 0;  // zero: no timeout
};

// Returns the error text, or an empty string on success.
std::string_view parse_wait(Client& client, Arguments arguments, WaitRequest& request) {
  request.is_aof = arguments.size() == 4;
  int64_t first_argument = 0;
  if (!parse_integer(arguments[1], first_argument)) {
    return kNotAnInteger;
  }
  request.followers = first_argument;
  request.needs_leader = request.is_aof && first_argument == 1;
  if (request.is_aof && (first_argument < 0 || first_argument > 1)) {
    return "ERR value is out of range, value must between 0 and 1";
  }
  if (request.is_aof &&
      (!parse_integer(arguments[2], request.followers) || request.followers < 0)) {
    return redis::kNotPositive;
  }
  if (!parse_integer(arguments.back(), request.timeout_millis)) {
    return "ERR timeout is not an integer or out of range";
  }
  if (request.timeout_millis < 0) {
    return "ERR timeout is negative";
  }
  if (request.is_aof && client.context().kv.is_volatile(client.keyspace())) {
    return "ERR WAITAOF cannot be used in a volatile keyspace, which is never written to disk";
  }
  if (request.is_aof && !client.context().syncs_writes) {
    return "ERR WAITAOF cannot be used unless storage.sync is always";
  }
  return "";
}

void write_wait_reply(const WaitRequest& request, SyncedReplicas synced, ReplyWriter& reply) {
  if (request.is_aof) {
    reply.array(2);
    reply.integer(synced.leader ? 1 : 0);
  }
  reply.integer(synced.followers);
}

// Returns the number of followers of the smallest Raft group.
int64_t follower_count(Client& client) {
  if (client.context().kv.is_volatile(client.keyspace())) {
    return 0;
  }
  std::optional<int64_t> minimum;
  for (const SlotRangeView& slots : client.context().topology.view().slots) {
    minimum = std::min(minimum.value_or(INT64_MAX), std::ssize(slots.followers));
  }
  return minimum.value_or(0);
}

// Returns how many followers are guaranteed to have each acknowledged write: a majority minus the
// leader.
int64_t followers_in_majority(Client& client) { return (follower_count(client) + 1) / 2; }

// Waits until enough followers have all writes that were acknowledged before the command. For each
// group of the keyspace, a read yields a log index that is not before those writes. The group's
// leader is then asked repeatedly how many followers have that entry.
class FollowerWait : public std::enable_shared_from_this<FollowerWait> {
 public:
  FollowerWait(ReplyTarget target, const WaitRequest& request)
      : target_(std::move(target)), context_(target_.client().context()), request_(request) {}

  void start(int64_t guaranteed_followers) {
    const auto finish_wait = [weak = weak_from_this()] {
      if (const std::shared_ptr<FollowerWait> self = weak.lock()) {
        self->finish();
      }
    };
    target_.client().begin_wait(finish_wait);
    if (request_.timeout_millis > 0 && request_.timeout_millis <= kWaitMillisMax) {
      timer_ =
          context_.timer.start(context_.clock.now() + Duration::millis(request_.timeout_millis),
                               context_.lifetime.guard(finish_wait));
    }
    for (const GroupId group : context_.kv.groups_of(target_.client().keyspace(), {})) {
      groups_.push_back({.id = group, .synced = {.followers = guaranteed_followers}});
    }
    for (GroupProgress& group : groups_) {
      poll(group);
    }
  }

 private:
  struct GroupProgress {
    GroupId id;
    std::optional<Index> index = {};
    SyncedReplicas synced;
    bool is_done = false;
    Duration pause = kFollowerPollPauseMin;
  };

  void poll(GroupProgress& group) {
    if (is_finished_) {
      return;
    }
    if (group.index.has_value()) {
      return count_followers(group);
    }
    context_.kv.stats_of(group.id, {}, {},
                         context_.lifetime.guard([self = shared_from_this(), &group](
                                                     const Result<kv::KeyspaceUsage>& usage,
                                                     const state::AnswerOrigin& origin) {
                           if (!usage.ok()) {
                             return self->poll_later(group);
                           }
                           group.index = origin.index;
                           self->poll(group);
                         }));
  }

  void count_followers(GroupProgress& group) {
    std::string body(state::kReplicationQuery);
    Writer(body).id(*group.index);
    context_.kv.proposer().query(
        {.group = group.id, .service = state::ServiceId::kKv, .mode = {}, .body = body},
        context_.lifetime.guard([self = shared_from_this(), &group](const Status& status,
                                                                    std::string_view answer,
                                                                    const state::AnswerOrigin&) {
          self->on_count(group, status.ok() ? decode_synced(answer) : SyncedReplicas());
        }));
  }

  static SyncedReplicas decode_synced(std::string_view answer) {
    std::string ok;
    state::encode_status(Status(), ok);
    if (!answer.starts_with(ok)) {
      return {};
    }
    Reader reader(answer.substr(ok.size()));
    const auto followers = static_cast<int64_t>(reader.varint());
    return {reader.boolean(), followers};
  }

  void on_count(GroupProgress& group, SyncedReplicas synced) {
    group.synced = {group.synced.leader || synced.leader,
                    std::max(group.synced.followers, synced.followers)};
    group.is_done = group.synced.followers >= request_.followers &&
                    (group.synced.leader || !request_.needs_leader);
    if (!group.is_done) {
      poll_later(group);
    } else if (std::ranges::all_of(groups_, &GroupProgress::is_done)) {
      finish();
    }
  }

  void poll_later(GroupProgress& group) {
    context_.run_after(group.pause, [self = shared_from_this(), &group] { self->poll(group); });
    group.pause = std::min(group.pause * 2, kFollowerPollPauseMax);
  }

  [[nodiscard]] SyncedReplicas synced_in_all_groups() const {
    SyncedReplicas all = groups_.front().synced;
    for (const GroupProgress& group : groups_) {
      all = {all.leader && group.synced.leader, std::min(all.followers, group.synced.followers)};
    }
    return all;
  }

  void finish() {
    if (std::exchange(is_finished_, true)) {
      return;
    }
    context_.timer.cancel(timer_);
    target_.end_wait();
    target_.finish(
        [this](ReplyWriter& reply) { write_wait_reply(request_, synced_in_all_groups(), reply); });
  }

  const ReplyTarget target_;
  Context& context_;
  const WaitRequest request_;
  std::vector<GroupProgress> groups_;  // not resized after start(), because callbacks refer to it
  env::TimerId timer_ = env::TimerId::kNone;
  bool is_finished_ = false;
};

// As in Redis, the commands do not wait inside a MULTI.
void run_wait(Client& client, Arguments arguments, ReplyWriter& reply) {
  WaitRequest request;
  if (const std::string_view error = parse_wait(client, arguments, request); !error.empty()) {
    return reply.error(error);
  }
  write_wait_reply(request, {.followers = followers_in_majority(client)}, reply);
}

void start_wait(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  const int64_t guaranteed_followers = followers_in_majority(client);
  WaitRequest request;
  const bool is_valid = parse_wait(client, arguments, request).empty();
  request.followers = std::min(request.followers, follower_count(client));
  const bool must_ask = request.is_aof || request.followers > guaranteed_followers;
  if (!is_valid || !must_ask || client.is_disconnected()) {
    return target.finish([&](ReplyWriter& reply) { run_wait(client, arguments, reply); });
  }
  std::make_shared<FollowerWait>(target, request)->start(guaranteed_followers);
}

constexpr CommandSpec kWaitCommands[] = {
    {"wait", 3, kNoScript, 0, 0, 0, "generic", "3.0.0",
     "Waits until a number of followers have every acknowledged write.",
     DispatchSpec(start_wait, run_wait)},
    {"waitaof", 4, kNoScript, 0, 0, 0, "generic", "7.2.0",
     "Waits until a number of followers have synced every acknowledged write to disk.",
     DispatchSpec(start_wait, run_wait)},
};

}  // namespace

std::span<const CommandSpec> wait_specs() { return kWaitCommands; }

}  // namespace quorate::resp
