// SPDX-License-Identifier: Apache-2.0
// Arguments: reads numbers, durations, bytes and JSON fields from requests, with errors that name
// the field, and writes the common parts of responses. All routes use these functions, so that
// their errors and responses are consistent.
#pragma once

#include <boost/json/object.hpp>
#include <cstdint>
#include <deque>
#include <initializer_list>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "base/time.h"
#include "http/json.h"
#include "http/message.h"
#include "http/router.h"
#include "state/proposer.h"
#include "verb/fence.h"

namespace quorate::http {

// Owns the bytes that base64 fields decode to. It must outlive the commands that refer to them.
using DecodedBytesArena = std::deque<std::string>;

// Unwraps results and keeps the first error, so that a function can read all parts of a
// request and check for an error once.
//
//   FirstErrorCollector read;
//   const uint64_t limit = read(number_field(body, "limit")).value_or(100);
//   const bool backwards = read(flag_field(body, "reverse")).value_or(false);
//   RETURN_IF_ERROR(read.status());
class FirstErrorCollector {
 public:
  // Returns a default value if the result is an error.
  template <class T>
  [[nodiscard]] T operator()(Result<T> result) {
    if (result.ok()) {
      return std::move(*result);
    }
    if (status_.ok()) {
      status_ = result.status();
    }
    return T();
  }
  [[nodiscard]] const Status& status() const { return status_; }

 private:
  Status status_;
};

// The options that are common to all service calls.
struct CallOptions {
  state::IdempotencyKey key = {};  // Idempotency-Key
  Duration timeout = {};
  const Caller* caller = nullptr;
};

// Makes the error for an invalid request.
[[nodiscard]] Status invalid_argument_error(std::string text);
[[nodiscard]] Result<CallOptions> read_call_options(const Request& request);
// Reads the query parameters `fence` and `fence_domain`. Returns an empty Fence if they are absent.
[[nodiscard]] Result<verb::Fence> read_fence(const Request& request);
// Reads the query parameters `consistency` and `staleness_bound`.
[[nodiscard]] Result<state::ReadMode> parse_read_mode(const Request& request);
[[nodiscard]] Result<bool> read_flag(const Request& request, std::string_view name);
// True if a watch should send server-sent events, false for lines of JSON.
[[nodiscard]] Result<bool> wants_sse(const Request& request);
// Returns the status and headers for a stream of server-sent events, or of JSON lines if `use_sse`
// is false.
[[nodiscard]] Response event_stream_head(bool use_sse);

[[nodiscard]] Result<uint64_t> parse_number(std::string_view text, std::string_view name);
// Parses "1500ms", "30s", "10m", "2h", "7d"; a number without a unit is in seconds.
[[nodiscard]] Result<Duration> parse_duration(std::string_view text, std::string_view name);
// Parses a flag: "true", "1" or an empty value ("?force") is true; "false" and "0" are false.
[[nodiscard]] Result<bool> parse_flag(std::string_view text, std::string_view name);

// Returns the query parameter `name`. If it is missing, returns the HTTP header named `header`, or
// nullopt if that is missing too.
[[nodiscard]] std::optional<std::string_view> query_or_header(const Request& request,
                                                              std::string_view name,
                                                              std::string_view header = {});

// Refuses query parameters that are not among the known ones, so that a typing error is not ignored
// silently.
[[nodiscard]] Status check_query(const Request& request,
                                 std::span<const ParameterDoc> known_parameters);

// Parses the body as a JSON object; an empty body is an empty object.
[[nodiscard]] Result<boost::json::object> parse_object(std::string_view body);
// Parses a body that may only have these fields.
[[nodiscard]] Result<boost::json::object> read_body(const Request& request,
                                                    std::initializer_list<std::string_view> fields);
[[nodiscard]] Status check_fields(const boost::json::object& object,
                                  std::initializer_list<std::string_view> known_fields);
// These return nothing if the field is missing.
[[nodiscard]] Result<std::optional<std::string>> text_field(const boost::json::object& object,
                                                            std::string_view name);
[[nodiscard]] Result<std::optional<uint64_t>> number_field(const boost::json::object& object,
                                                           std::string_view name);
[[nodiscard]] Result<std::optional<bool>> flag_field(const boost::json::object& object,
                                                     std::string_view name);
// Reads a number of seconds, which may have a fraction, or text in the format of parse_duration.
[[nodiscard]] Result<std::optional<Duration>> duration_field(const boost::json::object& object,
                                                             std::string_view name);

// Reads bytes that are given either as text in the field `name`, or encoded in the field
// "<name>_base64". Returns nullopt if both fields are missing. The result points into `arena`.
[[nodiscard]] Result<std::optional<std::string_view>> bytes_field(const boost::json::object& object,
                                                                  std::string_view name,
                                                                  DecodedBytesArena& arena);

// Writes the bytes as the string field `name`. If they are not plain text, it writes them in
// base64, in a field with the suffix "_base64".
void write_bytes(std::string_view name, std::string_view bytes, JsonWriter& json);
void add_origin_headers(const state::AnswerOrigin& origin, Response& response);
// Responds with a JSON object. The callback `write` adds the fields.
template <class Write>
void send_object(const Responder& responder, Write write) {
  Response response;
  JsonWriter json(response.body);
  json.begin_object();
  write(json);
  json.end_object();
  response.body += '\n';
  responder.send(std::move(response));
}
// Responds with an error. If a node has processed the request, headers such as Quorate-Node and
// Quorate-Group say where that happened.
void fail_with_origin(const Responder& responder, const Status& status,
                      const state::AnswerOrigin& origin);

}  // namespace quorate::http
