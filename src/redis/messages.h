// SPDX-License-Identifier: Apache-2.0
// Messages: publishing, subscriptions, and keyspace notifications.
//
// Each group of a keyspace stores all subscriptions of the keyspace in metadata rows, so that it
// can count the receivers of a message in the whole cluster. A listener is a node process,
// identified by a random number that changes with each restart.
//
//   row = kind u8, channel or pattern as bytes, listener u64 big-endian -> count of clients varint
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "redis/call.h"

namespace quorate::redis {

// The command group whose "keys" are channels. A channel's slot only matters for publishing.
inline constexpr std::string_view kMessageGroup = "pubsub";

enum class Subscription : char { kChannel = 'c', kPattern = 'p', kShard = 's' };

// The settings of a keyspace that CONFIG SET changes.
inline constexpr std::string_view kNotifySetting = "notify-keyspace-events";
inline constexpr std::string_view kPopsSetting = "pops";
inline constexpr std::string_view kPolicySetting = "maxmemory-policy";
// Returns the value of a setting, or an empty string if it was never set.
[[nodiscard]] std::string_view setting_of(const View& view, std::string_view name);

// Publishes the keyspace notifications that are enabled. Reports its work to `charge`, in steps.
void notify(Store& store, Event event, std::string_view name, Address at,
            const std::function<void(uint64_t steps)>& charge);
// The listener of a subscription, from the table key of its row.
[[nodiscard]] uint64_t listener_of(std::string_view table_key);

}  // namespace quorate::redis
