// SPDX-License-Identifier: Apache-2.0
// Functions that commands share to build request targets and JSON fields, and to read and print
// responses.
#pragma once

#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <string>
#include <string_view>

#include "clients/http/json_bytes.h"
#include "programs/cli/command_context.h"

namespace quorate::cli {

using client::get_bytes;
using client::put_bytes;

// UrlBuilder builds the path and query string of a request, such as "/v1/kv/KEY?a=b&c=d".
// add_flag() copies a command-line flag to the query string, if the flag was given.
class UrlBuilder {
 public:
  explicit UrlBuilder(std::string path) : text_(std::move(path)) {}
  UrlBuilder& add(std::string_view name, std::string_view value);
  UrlBuilder& add_flag(const Arguments& arguments, std::string_view flag, std::string_view name);
  [[nodiscard]] const std::string& text() const { return text_; }

 private:
  std::string text_;
  char separator_ = '?';
};

// Like make_url(), for the path "/v1/kv/KEY". A non-empty `verb` is appended to that path.
[[nodiscard]] UrlBuilder make_key_url(const CommandContext& context, std::string_view key,
                                      std::string_view verb = {});
// Returns a target with `path`, and with the values of --keyspace, --fence and --fence-domain if
// they were given.
[[nodiscard]] UrlBuilder make_url(const CommandContext& context, std::string path);
// Adds the values of --consistency and --bound to the target's query string.
UrlBuilder& add_read_flags(const CommandContext& context, UrlBuilder& url);

// These read a field of a response. A field that is missing or has another type is 0, false or
// empty.
[[nodiscard]] uint64_t get_number(const boost::json::object& object, std::string_view name);
[[nodiscard]] bool get_flag(const boost::json::object& object, std::string_view name);
[[nodiscard]] const boost::json::array& get_list(const boost::json::object& object,
                                                 std::string_view name);
[[nodiscard]] const boost::json::object& get_object(const boost::json::object& object,
                                                    std::string_view name);
// These parse `text`, or the body of a response, as a JSON object. They return an empty object if
// the input is anything else.
[[nodiscard]] boost::json::object parse_object(std::string_view text);
[[nodiscard]] boost::json::object response_object(const Result<client::HttpResponse>& response);
// Sends a write with a JSON body.
[[nodiscard]] Result<client::HttpResponse> post(CommandContext& context, const std::string& target,
                                                const boost::json::object& body);
// Returns a JSON list with an object for each key. The object has the field "key", or "key_base64"
// if the key is not plain text.
[[nodiscard]] boost::json::array key_list(const std::vector<std::string>& keys);
// Parses a non-negative integer. Fails with kInvalidArgument and a message that names `flag`.
[[nodiscard]] Result<uint64_t> parse_unsigned_flag(std::string_view text, std::string_view flag);
// Formats a duration with up to two units, such as "5 s" or "2 h 10 min". A duration below ten
// seconds that is not a whole number of seconds is shown as "4200 ms".
[[nodiscard]] std::string format_duration(uint64_t millis);
// Formats a size, such as "12.5 MB".
[[nodiscard]] std::string format_size(uint64_t bytes);
// Reads a command's value from the positional argument with the index `argument_index`, or from
// --file. In both places, "-" means standard input. Standard input is also the default.
[[nodiscard]] Result<std::string> read_value(CommandContext& context, size_t argument_index);

// Prints a response or its error, and returns the exit code. With --json it prints the body
// unchanged, and otherwise the text that `format_result` returns for the parsed body.
template <class Formatter>
ExitCode print_response(CommandContext& context, const Result<client::HttpResponse>& response,
                        Formatter format_result) {
  if (!response.ok()) {
    return context.fail(response.status());
  }
  if (context.json()) {
    context.print(response->body);
    return ExitCode::kDone;
  }
  context.print(format_result(response_object(response)));
  return ExitCode::kDone;
}

}  // namespace quorate::cli
