// SPDX-License-Identifier: Apache-2.0
// quorate kv: commands on many keys.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <utility>

#include "base/limits.h"
#include "cli/files.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "service/kv/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;
using client::Call;

namespace {

Result<json::array> items_of_lines(std::string_view text) {
  json::array items;
  for (int line = 1; !text.empty(); ++line) {
    const size_t end = text.find('\n');
    const std::string_view part = text.substr(0, end);
    text = end == std::string_view::npos ? std::string_view() : text.substr(end + 1);
    if (part.find_first_not_of(" \t\r") == std::string_view::npos) {
      continue;
    }
    json::value item = parse_json(part);
    if (!item.is_object()) {
      return Status(Code::kInvalidArgument,
                    "line " + std::to_string(line) + " is not a JSON object");
    }
    items.push_back(std::move(item));
  }
  return items;
}

Result<json::array> items_to_put(Session& session) {
  const Arguments& arguments = session.arguments();
  if (const std::optional<std::string> file = arguments.value("--file")) {
    if (!arguments.words.empty()) {
      return Status(Code::kInvalidArgument, "give KEY=VALUE or --file, not both");
    }
    const Result<std::string> text = read_file(*file);
    RETURN_IF_ERROR(text);
    return items_of_lines(*text);
  }
  if (arguments.words.empty() || arguments.words[0] == "-") {
    const Result<std::string> text = session.io().read_input();
    RETURN_IF_ERROR(text);
    return items_of_lines(*text);
  }
  json::array items;
  for (const std::string& word : arguments.words) {
    const size_t equals = word.find('=');
    if (equals == std::string::npos) {
      return Status(Code::kInvalidArgument, "'" + word + "' is not KEY=VALUE");
    }
    json::object item;
    put_bytes(item, "key", std::string_view(word).substr(0, equals));
    put_bytes(item, "value", std::string_view(word).substr(equals + 1));
    items.push_back(std::move(item));
  }
  return items;
}

// Sets the TTL of items that have none of their own.
void set_ttl(const std::string& ttl, json::array& items) {
  for (json::value& item : items) {
    item.get_object().emplace("ttl", ttl);
  }
}

// Prints the exact bytes, except on a terminal, which would interpret some of them.
std::string line_of(Session& session, const json::object& item, bool keys_only) {
  const auto text = [&session](const std::string& bytes) {
    return session.io().out_is_terminal ? shown(bytes) : bytes;
  };
  return text(get_bytes(item, "key")) + (keys_only ? "" : "\t" + text(value_or_type(item))) + "\n";
}

Result<Answer> ask_for(Session& session, const std::vector<std::string>& keys, bool keys_only) {
  const json::object body = {{"keys", key_list(keys)}, {"keys_only", keys_only}};
  Target target = target_of(session, "/v1/kv:get_many");
  return session.call({.method = "POST",
                       .target = pass_read_flags(session, target).text(),
                       .body = json::serialize(body),
                       .reads = true});
}

// Reads PREFIX or --prefix, or --start and --end; returns false if several were given.
bool put_range(const Arguments& arguments, json::object& query) {
  const auto flag = arguments.value("--prefix");
  const bool has_word = !arguments.words.empty();
  const bool has_ends = arguments.has("--start") || arguments.has("--end");
  if ((has_word ? 1 : 0) + (flag ? 1 : 0) + (has_ends ? 1 : 0) > 1) {
    return false;
  }
  if (has_ends) {
    put_bytes(query, "start", arguments.value("--start").value_or(""));
    put_bytes(query, "end", arguments.value("--end").value_or(""));
  } else if (has_word || flag) {
    put_bytes(query, "prefix", flag ? *flag : arguments.words[0]);
  }
  return true;
}

constexpr std::string_view kRangeUsage = "give a prefix, or --start and --end, not both";

// Prints the page that `target` answers to `query` and takes that on behind it; false at the end.
Result<bool> print_page(Session& session, const Target& target, json::object& query,
                        uint64_t& left) {
  query["limit"] = std::min<uint64_t>(left, limits::kBatchItemsMax);
  const Result<Answer> answer = session.call(
      {.method = "POST", .target = target.text(), .body = json::serialize(query), .reads = true});
  RETURN_IF_ERROR(answer);
  const json::object page = object_of(answer);
  if (!page.contains("items")) {
    return Status(Code::kInternal, "the answer is no page of keys");
  }
  const json::array& items = get_list(page, "items");
  for (const json::value& item : items) {
    session.print(
        session.json() || !item.is_object()
            ? json::serialize(item) + "\n"
            : line_of(session, item.get_object(), session.arguments().has("--keys-only")));
  }
  left -= std::min<uint64_t>(left, items.size());
  const std::string after = get_bytes(page, "resume");
  query.erase("resume");
  query.erase("resume_base64");
  put_bytes(query, "resume", after);
  return !after.empty();
}

}  // namespace

std::string value_or_type(const json::object& item) {
  const std::string type = get_bytes(item, item.contains("key_type") ? "key_type" : "type");
  return item.contains("count")
             ? "(" + type + " of " + std::to_string(get_number(item, "count")) + ")"
             : get_bytes(item, "value");
}

// Sends batches of a size that the server accepts. Each is one request, stored atomically per
// group.
Exit kv_put_many(Session& session) {
  Result<json::array> items = items_to_put(session);
  if (!items.ok()) {
    return session.fail_input(items.status());
  }
  if (const std::optional<std::string> ttl = session.arguments().value("--ttl")) {
    set_ttl(*ttl, *items);
  }
  const bool is_conditional = session.arguments().has("--if-all-absent");
  const size_t bytes_most = limits::kRequestBytesMax / (is_conditional ? 1 : 4);
  uint64_t count = 0;
  for (size_t begin = 0; begin < items->size();) {
    std::string body = is_conditional ? "{\"if_all_absent\":true,\"items\":[" : "{\"items\":[";
    size_t end = begin;
    while (end < items->size() && end - begin < limits::kBatchItemsMax &&
           body.size() < bytes_most) {
      body += (end == begin ? "" : ",") + json::serialize((*items)[end]);
      ++end;
    }
    // The condition holds for one request. An earlier one could store its part before a later one
    // is refused.
    if (is_conditional && end < items->size()) {
      return session.usage_error("--if-all-absent: only the first " + std::to_string(end) + " of " +
                                 std::to_string(items->size()) + " items fit into one request");
    }
    begin = end;
    const Result<Answer> answer =
        session.write({.method = "POST",
                       .target = target_of(session, "/v1/kv:put_many").text(),
                       .body = body + "]}"});
    if (!answer.ok()) {
      session.tell_done("stored", count);
      return session.fail(answer.status());
    }
    count += get_number(object_of(answer), "count");
  }
  session.print(session.json() ? "{\"count\":" + std::to_string(count) + "}\n"
                               : "ok, " + std::to_string(count) + " stored\n");
  return Exit::kDone;
}

Exit kv_get_many(Session& session) {
  return show(session, ask_for(session, session.arguments().words, false),
              [&session](const json::object& answer) {
                std::string lines;
                for (const json::value& item : get_list(answer, "items")) {
                  lines += item.is_object() ? line_of(session, item.get_object(), false) : "";
                }
                return lines;
              });
}

Exit kv_exists(Session& session) {
  const std::vector<std::string>& keys = session.arguments().words;
  const Result<Answer> answer = ask_for(session, keys, true);
  const json::object found = object_of(answer);
  const json::array& items = get_list(found, "items");
  size_t absent = 0;
  std::string lines;
  for (size_t at = 0; at < items.size() && at < keys.size(); ++at) {
    absent += items[at].is_object() ? 0 : 1;
    lines += keys[at] + "\t" + (items[at].is_object() ? "yes" : "no") + "\n";
  }
  const Exit shown = show(session, answer, [&](const json::object&) { return lines; });
  return absent > 0 ? Exit::kRefused : shown;
}

Exit kv_touch_many(Session& session) {
  const Arguments& arguments = session.arguments();
  if (arguments.has("--ttl") == arguments.has("--persist")) {
    return session.usage_error("give either --ttl or --persist");
  }
  json::object body = {{"keys", key_list(arguments.words)}};
  if (const auto ttl = arguments.value("--ttl")) {
    body["ttl"] = *ttl;
  } else {
    body["persist"] = true;
  }
  return show(session, post(session, target_of(session, "/v1/kv:touch_many").text(), body),
              [](const json::object& answer) {
                return std::to_string(get_number(answer, "count")) + " touched\n";
              });
}

Exit print_pages(Session& session, const std::string& path, json::object query, uint64_t limit) {
  Target target = target_of(session, path);
  pass_read_flags(session, target);
  query["keys_only"] = session.arguments().has("--keys-only");
  query["reverse"] = session.arguments().has("--reverse");
  while (limit > 0) {
    const Result<bool> more = print_page(session, target, query, limit);
    if (!more.ok()) {
      return session.fail(more.status());
    }
    if (!*more) {
      break;
    }
  }
  return Exit::kDone;
}

Result<uint64_t> read_limit(const Session& session) {
  const auto text = session.arguments().value("--limit");
  return text ? parse_whole(*text, "--limit") : UINT64_MAX;
}

Exit kv_scan(Session& session) {
  const Arguments& arguments = session.arguments();
  const Result<uint64_t> limit = read_limit(session);
  json::object query;
  if (!limit.ok() || !put_range(arguments, query)) {
    return session.usage_error(limit.ok() ? kRangeUsage : limit.status().message());
  }
  return print_pages(session, "/v1/kv:scan", std::move(query), *limit);
}

// Deletes in steps until nothing is left, so that no step blocks other requests.
Exit kv_delete_range(Session& session) {
  const Arguments& arguments = session.arguments();
  json::object query;
  if (!put_range(arguments, query)) {
    return session.usage_error(kRangeUsage);
  }
  if (query.empty() != arguments.has("--all")) {
    return session.usage_error("give --prefix, --start, --end; or --all to delete every key");
  }
  if (query.empty()) {
    query["all"] = true;
  }
  uint64_t count = 0;
  bool more = true;
  while (more) {
    const Result<Answer> answer =
        post(session, target_of(session, "/v1/kv:delete_range").text(), query);
    if (!answer.ok()) {
      session.tell_done("deleted", count);
      return session.fail(answer.status());
    }
    const json::object deleted = object_of(answer);
    count += get_number(deleted, "count");
    more = get_flag(deleted, "more");
  }
  session.print(session.json() ? "{\"count\":" + std::to_string(count) + "}\n"
                               : std::to_string(count) + " deleted\n");
  return Exit::kDone;
}

Exit kv_stats(Session& session) {
  Target target = target_of(session, "/v1/kv:stats");
  return show(session, session.call({.target = pass_read_flags(session, target).text()}),
              [](const json::object& body) {
                return std::to_string(get_number(body, "keys")) + " keys, " +
                       std::to_string(get_number(body, "bytes")) + " bytes of keys and values, " +
                       std::to_string(get_number(body, "expiring")) + " that expire\n";
              });
}

}  // namespace quorate::cli
