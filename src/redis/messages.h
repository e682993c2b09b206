// SPDX-License-Identifier: Apache-2.0
// Messages: publishing, subscriptions, and keyspace notifications.
//
// Each group of a keyspace has all its subscriptions on a shelf, so that it can count the receivers
// of a message in the whole cluster. A listener is one run of a node, by its random number.
//
//   row = kind u8, channel or pattern as bytes, listener u64 big-endian -> count of clients varint
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "redis/call.h"

namespace quorate::redis {

// The group of the commands whose "keys" are channels: those need a slot only to publish.
inline constexpr std::string_view kMessageGroup = "pubsub";

enum class Subscription : char { kChannel = 'c', kPattern = 'p', kShard = 's' };

// The settings of a keyspace that CONFIG SET changes.
inline constexpr std::string_view kNotifySetting = "notify-keyspace-events";
inline constexpr std::string_view kPopsSetting = "pops";
inline constexpr std::string_view kPolicySetting = "maxmemory-policy";
// The value, or an empty text if it was never set.
[[nodiscard]] std::string_view setting_of(const View& view, std::string_view name);

// Publishes the notifications that the keyspace asks for. `charge` gets its work in steps.
void notify(Store& store, Event event, std::string_view name, Address at,
            const std::function<void(uint64_t steps)>& charge);
// The listener of a subscription, from the table key of its row.
[[nodiscard]] uint64_t listener_of(std::string_view table_key);

}  // namespace quorate::redis
