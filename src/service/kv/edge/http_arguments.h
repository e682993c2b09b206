// SPDX-License-Identifier: Apache-2.0
// Functions by which the rows of bind_kv read requests and write answers. Internal to the folder.
#pragma once

#include <boost/json/object.hpp>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "edge/http/arguments.h"
#include "edge/http/json.h"
#include "edge/http/message.h"
#include "service/kv/api.h"

namespace quorate::edge::http {

// Reads Idempotency-Key, timeout, fence (or the header Quorate-Fence) and fence_domain.
[[nodiscard]] Result<service::kv::WriteOptions> read_write_options(const Request& request);
// Reads consistency, bound and timeout.
[[nodiscard]] Result<service::kv::ReadOptions> read_read_options(const Request& request);
// Reads ttl (or the header Quorate-Ttl) and keep_ttl.
[[nodiscard]] Result<service::kv::Lifetime> read_lifetime(const Request& request);
// Reads if_absent (If-None-Match: *), if_present (If-Match: *), if_version (If-Match: "3"),
// if_modified, if_value, if_value_base64; the arena holds the last one.
[[nodiscard]] Result<service::kv::Condition> read_condition(const Request& request, Arena& arena);
// Refuses conditional headers in a write that supports no condition.
[[nodiscard]] Status refuse_tags(const Request& request);

// Reads the field "fence", with lock, token and domain; if it is missing, `options` stays
// unchanged.
[[nodiscard]] Status read_fence(const boost::json::object& object, Arena& arena,
                                service::kv::WriteOptions& options);

// Reads a list of keys: each a string, or {"key"} or {"key_base64"}.
[[nodiscard]] Result<std::vector<std::string_view>> read_keys(const boost::json::object& object,
                                                              Arena& arena);
// Reads the same conditions from the fields of a JSON object.
[[nodiscard]] Result<service::kv::Condition> read_condition(const boost::json::object& object,
                                                            Arena& arena);
// Reads "prefix", or "start" and "end", as a range whose views live in the arena.
[[nodiscard]] Result<service::kv::Range> read_range(const boost::json::object& object,
                                                    Arena& arena);
[[nodiscard]] Result<service::kv::Touch::When> parse_when(std::string_view text);
[[nodiscard]] Result<service::kv::PutMany::Item> read_item(const boost::json::value& value,
                                                           Arena& arena);

void write_expiry(Stamp expires, Stamp now, JsonWriter& json);
// Writes the fields of an item, without braces. A collection has a type and a count, and no value.
void write_item(const service::kv::Item& item, bool with_value, Stamp now, JsonWriter& json);
// Writes "previous" if the request asked for it and there was a previous value.
void write_previous(const service::kv::Item& previous, Stamp now, JsonWriter& json);

}  // namespace quorate::edge::http
