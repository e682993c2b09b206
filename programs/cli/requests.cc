// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/requests.h"

#include <array>
#include <boost/json/serialize.hpp>
#include <charconv>

#include "base/format.h"
#include "base/text.h"
#include "programs/system/files.h"

namespace quorate::cli {

namespace json = boost::json;

UrlBuilder& UrlBuilder::add(std::string_view name, std::string_view value) {
  text_ += std::exchange(separator_, '&');
  text_.append(name).append("=").append(percent_encode(value));
  return *this;
}

UrlBuilder& UrlBuilder::add_flag(const Arguments& arguments, std::string_view flag,
                                 std::string_view name) {
  if (const auto value = arguments.value(flag)) {
    add(name, *value);
  }
  return *this;
}

UrlBuilder make_url(const CommandContext& context, std::string path) {
  UrlBuilder url(std::move(path));
  url.add_flag(context.arguments(), "--keyspace", "keyspace");
  url.add_flag(context.arguments(), "--fence", "fence");
  url.add_flag(context.arguments(), "--fence-domain", "fence_domain");
  return url;
}

UrlBuilder make_key_url(const CommandContext& context, std::string_view key,
                        std::string_view verb) {
  return make_url(context, str_format("/v1/kv/{}{}", percent_encode(key), verb));
}

UrlBuilder& add_read_flags(const CommandContext& context, UrlBuilder& url) {
  // Always send a consistency level. If a request has none and consensus.minority_reads is on, a
  // node that is cut off from the majority may return a stale value.
  return url.add("consistency", context.arguments().value("--consistency").value_or("linearizable"))
      .add_flag(context.arguments(), "--bound", "bound");
}

uint64_t get_number(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains({name.data(), name.size()});
  const bool is_count =
      value != nullptr && (value->is_uint64() || (value->is_int64() && value->get_int64() >= 0));
  if (!is_count) {
    return 0;
  }
  return value->to_number<uint64_t>();
}

bool get_flag(const json::object& object, std::string_view name) {
  const json::value* const value = object.if_contains({name.data(), name.size()});
  return value != nullptr && value->is_bool() && value->get_bool();
}

const json::array& get_list(const json::object& object, std::string_view name) {
  static const json::array kNone;
  const json::value* const value = object.if_contains({name.data(), name.size()});
  if (value != nullptr && value->is_array()) {
    return value->get_array();
  }
  return kNone;
}

const json::object& get_object(const json::object& object, std::string_view name) {
  static const json::object kNone;
  const json::value* const value = object.if_contains({name.data(), name.size()});
  if (value != nullptr && value->is_object()) {
    return value->get_object();
  }
  return kNone;
}

json::object parse_object(std::string_view text) {
  json::value value = parse_json(text);
  if (value.is_object()) {
    return std::move(value.get_object());
  }
  return json::object();
}

json::object response_object(const Result<client::HttpResponse>& response) {
  if (!response.ok()) {
    return json::object();
  }
  return parse_object(response->body);
}

Result<client::HttpResponse> post(CommandContext& context, const std::string& target,
                                  const json::object& body) {
  return context.write({.method = "POST", .target = target, .body = json::serialize(body)});
}

json::array key_list(const std::vector<std::string>& keys) {
  json::array list;
  for (const std::string& key : keys) {
    json::object entry;
    put_bytes(entry, "key", key);
    list.push_back(std::move(entry));
  }
  return list;
}

Result<uint64_t> parse_unsigned_flag(std::string_view text, std::string_view flag) {
  uint64_t number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc() || end != text.data() + text.size()) {
    return Status(Code::kInvalidArgument, std::string(flag) + " must be a whole number");
  }
  return number;
}

std::string format_duration(uint64_t millis) {
  if (millis < 10'000 && millis % 1'000 != 0) {
    return str_format("{} ms", millis);
  }
  constexpr std::array<std::pair<uint64_t, std::string_view>, 4> kUnits = {
      {{86'400, " d"}, {3'600, " h"}, {60, " min"}, {1, " s"}}};
  const uint64_t seconds = (millis + 500) / 1'000;
  size_t at = 0;
  while (at + 1 < kUnits.size() && seconds < kUnits[at].first) {
    ++at;
  }
  std::string text = std::to_string(seconds / kUnits[at].first);
  text += kUnits[at].second;
  const uint64_t rest = seconds % kUnits[at].first;
  if (at + 1 < kUnits.size() && rest >= kUnits[at + 1].first) {
    text.append(" ").append(std::to_string(rest / kUnits[at + 1].first));
    text += kUnits[at + 1].second;
  }
  return text;
}

std::string format_size(uint64_t bytes) {
  const auto format_in_unit = [bytes](uint64_t unit) {
    return str_format("{}.{}", bytes / unit, bytes % unit * 10 / unit);
  };
  if (bytes < 1'000'000) {
    return format_in_unit(1'000) + " kB";
  }
  if (bytes < 1'000'000'000) {
    return format_in_unit(1'000'000) + " MB";
  }
  return format_in_unit(1'000'000'000) + " GB";
}

Result<std::string> read_value(CommandContext& context, size_t argument_index) {
  const Arguments& arguments = context.arguments();
  const std::optional<std::string> file = arguments.value("--file");
  if (file && arguments.words.size() > argument_index) {
    return Status(Code::kInvalidArgument, "give a value or --file, not both");
  }
  if (file && *file != "-") {
    return system::read_file(*file);
  }
  if (arguments.words.size() <= argument_index || arguments.words[argument_index] == "-") {
    return context.io().read_input();
  }
  return arguments.words[argument_index];
}

}  // namespace quorate::cli
