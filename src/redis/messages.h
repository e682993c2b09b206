// SPDX-License-Identifier: Apache-2.0
// Messages: publishing, subscriptions, and keyspace notifications.
//
// Every Raft group of a keyspace stores a copy of all subscriptions in that keyspace, so that any
// group can count the receivers of a message in the whole cluster. Subscriptions are stored per
// node process, which is called a listener. A listener's id is a random number that changes with
// each restart. Each subscription is one metadata row (see store.h), shown here as name -> value:
//
//   row = kind u8, channel or pattern as bytes, listener u64 big-endian -> count of clients varint
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "redis/call.h"

namespace quorate::redis {

// The command category (Command::group) of the Pub/Sub commands. These commands are routed by
// channel name, as if it were a key. The channel's hash slot selects the Raft group that publishes
// its messages.
inline constexpr std::string_view kPubsubCommandGroup = "pubsub";

enum class SubscriptionKind : char { kChannel = 'c', kPattern = 'p', kShard = 's' };

// The settings of a keyspace that CONFIG SET changes.
inline constexpr std::string_view kNotifySetting = "notify-keyspace-events";
inline constexpr std::string_view kPopDeliverySetting = "pops";
inline constexpr std::string_view kEvictionPolicySetting = "maxmemory-policy";
inline constexpr std::string_view kFenceTtlSetting = "fence-lifetime";  // in seconds
// Returns the value of a setting, or an empty string if it was never set.
[[nodiscard]] std::string_view setting_of(const StoreView& view, std::string_view name);

// Publishes the keyspace notifications for an event, if notify-keyspace-events enables them. Calls
// `charge` with the work done, so that it counts towards the command's work limit (WorkBudget).
void notify(Store& store, KeyspaceEventClass event, std::string_view name, DbKey key,
            const std::function<void(uint64_t steps)>& charge);
// Each subscription is stored as a row whose key ends with the id of the subscribed node process
// (the listener). Returns that id.
[[nodiscard]] uint64_t subscriber_process_id_of(std::string_view table_key);

}  // namespace quorate::redis
