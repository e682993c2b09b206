// SPDX-License-Identifier: Apache-2.0
// Brings the copy of a stream up to date without copying it again, while the source is in use.
//
// A copy is "verified" if it has every entry of the source up to the copy's last ID. That stays
// true while the source adds and deletes entries. So a verified copy is equal to the source if it
// has the same length, last ID and groups, which compare_keys() can check without reading entries.
#pragma once

#include <functional>
#include <span>
#include <string>

#include "programs/cli/commands/migrate/redis_endpoint.h"

namespace quorate::cli {

// Returns true if the copy is verified, given that it was up to the ID `after`.
[[nodiscard]] bool verify_stream(RedisEndpoint& source, RedisEndpoint& target,
                                 const std::string& key, const std::string& after = "0-0");

// Returns those of the streams whose copies differ in anything but the contents of entries: in
// their counters, groups, consumers, pending entries or TTLs. The reads are pipelined.
[[nodiscard]] Result<Strings> streams_with_other_outline(RedisEndpoint& source,
                                                         RedisEndpoint& target,
                                                         std::span<const std::string> keys);

// Copies the new entries, the deletions and the groups. Returns true if the copy is verified again,
// and false if the key must be copied whole. `may_be_replaced` gets the length of the source.
// REQUIRES: the copy is verified, unless the source was replaced.
[[nodiscard]] bool update_stream(RedisEndpoint& source, RedisEndpoint& target,
                                 const std::string& key,
                                 const std::function<bool(uint64_t)>& may_be_replaced);

}  // namespace quorate::cli
