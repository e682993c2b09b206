// SPDX-License-Identifier: Apache-2.0
#include "redis/messages.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/format.h"
#include "base/limits.h"
#include "redis/families.h"
#include "redis/member_collection.h"

namespace quorate::redis {
namespace {

std::string subscriptions_prefix(const StoreView& view, SubscriptionKind kind) {
  return meta_rows_prefix(view.keyspace()) + static_cast<char>(MetaRowKind::kSubscriptions) +
         static_cast<char>(kind);
}

// Calls visit(channel or pattern, count) for each subscription to `name`, or for all subscriptions
// if no name is given.
template <class Visit>
void for_each_subscription(const StoreView& view, SubscriptionKind kind,
                           const std::string_view* name, Visit&& visit) {
  std::string prefix = subscriptions_prefix(view, kind);
  const size_t begin = prefix.size();
  if (name != nullptr) {
    Writer(prefix).bytes(name->substr(0, limits::kRedisMemberBytesMax + 1));
  }
  for (auto at = view.table().at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at.next()) {
    visit(Reader(at.key().substr(begin)).bytes(), Reader(at.record()).varint());
  }
}

uint64_t count_subscribers(const StoreView& view, SubscriptionKind kind, std::string_view channel) {
  uint64_t sum = 0;
  for_each_subscription(view, kind, &channel,
                        [&](std::string_view, uint64_t count) { sum += count; });
  return sum;
}

// Returns false only if nobody is subscribed to the channel. The check must be quick, because it
// runs for each keyspace notification, and many keys may expire at a point where the state machine
// cannot pause. So it only compares the literal prefixes of a few patterns, and returns true if it
// is not sure. A false positive is harmless: each node matches a message again before it delivers
// it.
bool may_have_receivers(const StoreView& view, std::string_view channel) {
  constexpr size_t kPatternsMax = 32;
  const std::string prefix = subscriptions_prefix(view, SubscriptionKind::kPattern);
  size_t count = 0;
  for (auto at = view.table().at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at.next()) {
    const std::string_view pattern = Reader(at.key().substr(prefix.size())).bytes();
    if (++count > kPatternsMax || channel.starts_with(literal_prefix(pattern))) {
      return true;
    }
  }
  return count_subscribers(view, SubscriptionKind::kChannel, channel) > 0;
}

// Counts channel and pattern subscribers.
uint64_t count_receivers(Call& call, std::string_view channel) {
  const StoreView& view = call.context.view;
  call.maybe_yield(2 * kSeekSteps + channel.size() / 32);
  uint64_t sum = count_subscribers(view, SubscriptionKind::kChannel, channel);
  for_each_subscription(
      view, SubscriptionKind::kPattern, nullptr, [&](std::string_view pattern, uint64_t count) {
        call.maybe_yield(2 + pattern.size() / 32);
        if (channel.starts_with(literal_prefix(pattern))) {
          call.maybe_yield(GlobPattern::steps_to_compile(pattern.size()) +
                           GlobPattern::steps_to_match(pattern.size(), channel.size()));
          const std::optional<Glob> glob = Glob::compile(pattern);
          if (glob.has_value() && glob->matches(channel)) {
            sum += count;
          }
        }
      });
  return sum;
}

void check_channel(std::string_view channel) {
  Call::require(channel.size() <= limits::kRedisPatternBytesMax,
                "TOOLARGE a channel or a pattern must have at most 4096 bytes");
}

template <bool kIsSharded>
void publish(Call& call) {
  const StoreView& view = call.context.view;
  check_channel(call[1]);
  Call::require(call[2].size() <= limits::kValueBytesMax, "TOOLARGE a message has at most 8 MiB");
  const uint64_t receivers = kIsSharded ? count_subscribers(view, SubscriptionKind::kShard, call[1])
                                        : count_receivers(call, call[1]);
  if (receivers > 0) {
    call.store().publish_message(call[1], call[2], kIsSharded);
  }
  call.reply.integer(static_cast<int64_t>(receivers));
}

template <SubscriptionKind kKind>
void list_channels(Call& call) {
  Call::require(
      call.size() <= 3,
      str_format("ERR unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
                 call[1]));
  const GlobPattern pattern(call, call.size() == 3 ? call[2] : "*");
  const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
  std::optional<std::string_view> last;
  size_t count = 0;
  for_each_subscription(call.context.view, kKind, nullptr, [&](std::string_view channel, uint64_t) {
    call.maybe_yield();
    if (std::exchange(last, channel) != channel && pattern.matches(channel)) {
      call.reply.bulk(channel);
      ++count;
    }
  });
  call.reply.insert_array_header(savepoint, count);
}

template <SubscriptionKind kKind>
void pubsub_numsub(Call& call) {
  call.reply.array(2 * (call.size() - 2));
  for (const std::string_view channel : call.arguments.subspan(2)) {
    call.maybe_yield(kSeekSteps + channel.size() / 32);
    call.reply.field(channel, count_subscribers(call.context.view, kKind, channel));
  }
}

void count_patterns(Call& call) {
  std::optional<std::string_view> last;
  int64_t count = 0;
  for_each_subscription(call.context.view, SubscriptionKind::kPattern, nullptr,
                        [&](std::string_view pattern, uint64_t) {
                          call.maybe_yield();
                          if (std::exchange(last, pattern) != pattern) {
                            ++count;
                          }
                        });
  call.reply.integer(count);
}

void pubsub_help(Call& call) {
  write_help_reply(call, "PUBSUB", find_command("pubsub")->subcommands);
}

// The internal command `_subscribe listener kind name count`. A node process (the listener) reports
// that `count` of its clients are subscribed to the channel or pattern `name`.
void set_subscribers(Call& call) {
  uint64_t process_id = 0;
  uint64_t count = 0;
  Call::require(parse_whole_number(call[1], process_id) && parse_whole_number(call[4], count),
                kNotAnInteger);
  Call::require(call[2] == "c" || call[2] == "p" || call[2] == "s", kSyntaxError);
  check_channel(call[3]);
  const CollectionRows rows(call, MetaRowKind::kSubscriptions, call[2]);
  std::string name;
  Writer(name).bytes(call[3]);
  append_big_endian(process_id, name);
  std::string value;
  Writer(value).varint(std::min<uint64_t>(count, UINT32_MAX));
  if (count == 0) {
    rows.erase(name);
  } else {
    rows.put(name, value);
  }
  call.store().wake_followers();
  call.reply.integer(static_cast<int64_t>(call.context.view.revision()));
}

void add_publish_channel_key(Arguments arguments, KeyUses& uses) {
  uses.push_back({arguments[1], rights::kWrite});
}

void add_channel_argument_keys(Arguments arguments, KeyUses& uses) {
  for (const std::string_view channel : arguments.subspan(2)) {
    uses.push_back({channel, rights::kRead});
  }
}

// PUBSUB CHANNELS reveals the names of all channels, so it needs read permission for all names. The
// empty key means "all names".
void add_all_channels_key(Arguments, KeyUses& uses) { uses.push_back({"", rights::kRead}); }

constexpr uint32_t kLoadingOrStaleFlags = kLoading | kStale;
constexpr KeyPositions kAllChannelKeys = {.find_keys = add_all_channels_key};
constexpr KeyPositions kChannelArgumentKeys = {.find_keys = add_channel_argument_keys};

constexpr Command kPubsubSubcommands[] = {
    {"channels", -2, kLoadingOrStaleFlags, kAllChannelKeys, kPubsubCommandGroup, "2.8.0", kLevel1,
     "Lists the channels that have subscribers.", list_channels<SubscriptionKind::kChannel>},
    {"shardchannels", -2, kLoadingOrStaleFlags, kAllChannelKeys, kPubsubCommandGroup, "7.0.0",
     kLevel1, "Lists the shard channels that have subscribers.",
     list_channels<SubscriptionKind::kShard>},
    {"numsub", -2, kLoadingOrStaleFlags, kChannelArgumentKeys, kPubsubCommandGroup, "2.8.0",
     kLevel1, "Counts the subscribers of channels.", pubsub_numsub<SubscriptionKind::kChannel>},
    {"shardnumsub", -2, kLoadingOrStaleFlags, kChannelArgumentKeys, kPubsubCommandGroup, "7.0.0",
     kLevel1, "Counts the subscribers of shard channels.", pubsub_numsub<SubscriptionKind::kShard>},
    {"numpat", 2, kLoadingOrStaleFlags, kNoKey, kPubsubCommandGroup, "2.8.0", kLevel1,
     "Counts the patterns that have subscribers.", count_patterns},
    {"help", 2, kLoadingOrStaleFlags, kNoKey, kPubsubCommandGroup, "6.2.0", kLevel1,
     "Lists the subcommands.", pubsub_help},
};

constexpr uint32_t kPublishFlags = kLoadingOrStaleFlags | kFast | kMayReplicate;

constexpr Command kPubsubCommands[] = {
    {"publish",
     3,
     kPublishFlags,
     {.find_keys = add_publish_channel_key},
     kPubsubCommandGroup,
     "2.0.0",
     kLevel1,
     "Sends a message to the subscribers of a channel on all nodes.",
     publish<false>},
    {"spublish",
     3,
     kPublishFlags,
     {1, 1, 1, add_publish_channel_key},
     kPubsubCommandGroup,
     "7.0.0",
     kLevel1,
     "Sends a message to the subscribers of a shard channel.",
     publish<true>},
    {"pubsub", -2, 0, kNoKey, kPubsubCommandGroup, "2.8.0", kLevel1,
     "Shows the subscriptions of all nodes.", nullptr, kPubsubSubcommands},
    {"_subscribe", 5, kInternal | kMayReplicate, kNoKey, kPubsubCommandGroup, "", kLevel1, "",
     set_subscribers},
};

}  // namespace

std::span<const Command> pubsub_commands() { return kPubsubCommands; }

uint64_t subscriber_process_id_of(std::string_view table_key) {
  return read_big_endian(table_key.substr(table_key.size() - sizeof(uint64_t)));
}

std::string_view setting_of(const StoreView& view, std::string_view name) {
  std::string key = meta_rows_prefix(view.keyspace()) + static_cast<char>(MetaRowKind::kSettings);
  return view.table().find(key.append(name)).value_or("");
}

void notify(Store& store, KeyspaceEventClass event, std::string_view name, DbKey db_key,
            const std::function<void(uint64_t)>& charge) {
  const std::string flags(setting_of(store, kNotifySetting));
  const auto has_flag = [&](char flag) { return flags.contains(flag); };
  charge(1);
  if (!has_flag(static_cast<char>(event)) &&
      (event == KeyspaceEventClass::kNew || !has_flag('A'))) {
    return;
  }
  const std::string key(db_key.key);
  const auto send = [&](std::string channel, std::string_view subject, std::string_view message) {
    channel.append(std::to_string(db_key.db)).append("__:").append(subject);
    charge(4 * kSeekSteps + channel.size() / 32);
    if (may_have_receivers(store, channel)) {
      store.publish_message(channel, message, false);
    }
  };
  if (has_flag('K')) {
    send("__keyspace@", key, name);
  }
  if (has_flag('E')) {
    send("__keyevent@", name, key);
  }
}

}  // namespace quorate::redis
