// SPDX-License-Identifier: Apache-2.0
// quorate kv: the commands on one key, on many keys, and for transactions and watches.
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <string>
#include <utility>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "clients/http/json_bytes.h"
#include "kv/verbs/request_builder.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/cli/verb_call.h"
#include "programs/cli/verb_commands.h"
#include "programs/system/files.h"

namespace quorate::cli {

// Sends the request V with these fields, and parses the response into its declared type
// (kv/verbs/http_bodies.h).

template <class V>
[[nodiscard]] auto call_kv_verb(CommandContext& context, const boost::json::object& fields) {
  return client::decode_response<kv::ResponseOf<V>>(
      client::body_of(send_verb(context, kv::kInfoOf<V>, fields)));
}

// Returns the text to print for a key: the value if the key holds a string, or the type and element
// count if it holds a collection, as in "(list of 3)".
[[nodiscard]] inline std::string value_or_type(const kv::ResponseItem& item) {
  if (item.type.empty()) {
    return std::string(item.value);
  }
  return str_format("({} of {})", item.type, item.count);
}

namespace json = boost::json;
using client::HttpRequest;
using client::HttpResponse;

namespace {

auto count_conditions(const CommandContext& context) {
  return std::ranges::count_if(context.arguments().flags,
                               [](const auto& flag) { return flag.first.starts_with("--if-"); });
}

// Uses the remaining time that the server reports (ttl_ms) instead of the expiry time, because the
// clock of this machine may be wrong.
template <class T>
std::string describe_expiry(const DecodedResponse<T>& answer) {
  if (answer.expires == Stamp::never()) {
    return "no expiry";
  }
  return "expires in " + format_duration(get_number(answer.body->tree.get_object(), "ttl_ms"));
}

std::string describe_item(const DecodedResponse<kv::ResponseItem>& item,
                          const HttpResponse& response) {
  return str_format(
      "{}\nversion {}, created at {}, modified at {}, {}\nfrom node {}, group {}, index {}, stale "
      "by {} ms\n",
      value_or_type(item), item.version, item.created, item.modified, describe_expiry(item),
      response.header("Quorate-Node").value_or("?"), response.header("Quorate-Group").value_or("?"),
      response.header("Quorate-Index").value_or("?"),
      response.header("Quorate-Staleness-Ms").value_or("?"));
}

// Formats an element of a collection: its "id", "field", "value" and "score", where present. Each
// is followed by a tab.
std::string format_element(CommandContext& context, const json::object& element) {
  std::string line;
  for (const std::string name : {"id", "field", "value", "score"}) {
    if (element.contains(name) || element.contains(name + "_base64")) {
      const std::string bytes = get_bytes(element, name);
      line += (context.io().out_is_terminal ? escape_for_terminal(bytes) : bytes) + "\t";
    }
  }
  for (const json::value& field : get_list(element, "fields")) {
    line += format_element(context, field.as_object());
  }
  return line;
}

// Prints all elements of a collection, such as a list. `response` holds the first page, and the
// remaining pages are fetched here. With --json, each page is one line.
ExitCode print_elements(CommandContext& context, const UrlBuilder& url,
                        Result<HttpResponse> response) {
  const std::string type(response->header("Quorate-Type").value_or(""));
  while (response.ok() && response->header("Quorate-Type") == type) {
    const json::object page = response_object(response);
    std::string lines;
    for (const json::value& element : get_list(page, "elements")) {
      lines += format_element(context, element.as_object());
      lines.back() = '\n';
    }
    context.print(context.json() ? response->body : lines);
    if (!page.contains("next")) {
      return ExitCode::kDone;
    }
    UrlBuilder next = url;
    next.add("cursor", get_bytes(page, "next")).add("limit", "1000");
    response = context.call({.target = next.text()});
  }
  return context.fail(response.ok() ? Status(Code::kPreconditionFailed, "the key was replaced")
                                    : response.status());
}

ExitCode increment(CommandContext& context, bool is_decrement) {
  const Arguments& arguments = context.arguments();
  const verb::VerbInfo& verb = kv::kInfoOf<kv::Increment>;
  const std::string text = arguments.words.size() > 1 ? arguments.words[1] : "1";
  int64_t delta = 0;
  if (!parse_whole_number(text, delta) || (is_decrement && delta == INT64_MIN)) {
    return context.usage_error(str_format("'{}' is not a whole number", text));
  }
  // Reading the fields cannot fail: --ttl is passed on as text, and the server checks it.
  json::object fields = fields_from_arguments(context, verb).value();
  fields["by"] = is_decrement ? -delta : delta;
  return print_response(
      context, send_verb(context, verb, fields),
      [&verb](const json::object& answer) { return summary_text_of(verb.verb, answer); });
}

ExitCode touch(CommandContext& context, const Result<json::object>& fields) {
  if (!fields.ok()) {
    return context.usage_error(fields.status().message());
  }
  return print_response(context, call_kv_verb<kv::Touch>(context, *fields),
                        [](const auto& touched) {
                          return str_format("{}{}\n", touched.count == 0 ? "unchanged, " : "ok, ",
                                            describe_expiry(touched));
                        });
}

Result<DecodedResponse<kv::ResponseItem>> decode_item(const Result<HttpResponse>& response) {
  return client::decode_response<kv::ResponseItem>(client::body_of(response));
}

}  // namespace

ExitCode kv_put(CommandContext& context) {
  if (count_conditions(context) > 1) {
    return context.usage_error("give at most one of the --if- flags");
  }
  return run_declared_verb(context, kv::kInfoOf<kv::Put>);
}

ExitCode kv_cas(CommandContext& context) {
  if (count_conditions(context) != 1) {
    return context.usage_error("give exactly one of the --if- flags");
  }
  return run_declared_verb(context, kv::kInfoOf<kv::Put>);
}

ExitCode kv_get(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const bool wants_details = context.json() || arguments.has("--meta");
  UrlBuilder url = make_key_url(context, arguments.words[0]);
  HttpRequest request{.target = add_read_flags(context, url).text()};
  if (wants_details) {
    request.headers.emplace_back("Accept", "application/json");
  }
  const Result<HttpResponse> response = context.call(request);
  if (response.ok() && response->header("Quorate-Type") && !arguments.has("--meta")) {
    return print_elements(context, url, response);
  }
  if (response.ok() && !wants_details) {
    context.print(response->body);
    context.print(context.io().out_is_terminal && !response->body.ends_with('\n') ? "\n" : "");
    return ExitCode::kDone;
  }
  return print_response(context, decode_item(response),
                        [&response](const auto& item) { return describe_item(item, *response); });
}

ExitCode kv_ttl(CommandContext& context) {
  UrlBuilder url = make_key_url(context, context.arguments().words[0]);
  add_read_flags(context, url).add("meta", "true");
  return print_response(context, decode_item(context.call({.target = url.text()})),
                        [](const auto& item) { return describe_expiry(item) + "\n"; });
}

ExitCode kv_del(CommandContext& context) {
  const bool is_single_key = context.arguments().words.size() == 1;
  if (count_conditions(context) > (is_single_key ? 1 : 0)) {
    return context.usage_error("give at most one --if- flag, and only when deleting a single key");
  }
  return run_declared_verb(context,
                           is_single_key ? kv::kInfoOf<kv::Delete> : kv::kInfoOf<kv::DeleteMany>);
}

ExitCode kv_touch(CommandContext& context) {
  return touch(context, fields_from_arguments(context, kv::kInfoOf<kv::Touch>));
}

ExitCode kv_persist(CommandContext& context) {
  return touch(context, json::object{{"key", context.arguments().words[0]}, {"persist", true}});
}

ExitCode kv_incr(CommandContext& context) { return increment(context, false); }
ExitCode kv_decr(CommandContext& context) { return increment(context, true); }

// The exit code says whether the tokens were granted, so that a script need not parse the output.
ExitCode kv_rate_limit(CommandContext& context) {
  const Result<json::object> fields = fields_from_arguments(context, kv::kInfoOf<kv::RateLimit>);
  if (!fields.ok()) {
    return context.usage_error(fields.status().message());
  }
  const auto answer = call_kv_verb<kv::RateLimit>(context, *fields);
  const ExitCode exit_code = print_response(context, answer, [](const kv::RateLimitResult& result) {
    if (result.allowed) {
      return str_format("allowed, {} left\n", result.tokens_left);
    }
    return str_format("refused, try again in {}\n", format_duration(result.retry_after));
  });
  if (answer.ok() && !answer->allowed) {
    return ExitCode::kRefused;
  }
  return exit_code;
}

// ---- many keys ----------------------------------------------------------------------------------

namespace json = boost::json;
using client::HttpResponse;

namespace {

Result<json::array> parse_item_lines(std::string_view text) {
  json::array items;
  for (int line = 1; !text.empty(); ++line) {
    const size_t end = text.find('\n');
    const std::string_view part = text.substr(0, end);
    if (end == std::string_view::npos) {
      text = std::string_view();
    } else {
      text = text.substr(end + 1);
    }
    if (part.find_first_not_of(" \t\r") == std::string_view::npos) {
      continue;
    }
    Result<json::object> item = client::parse_user_object(part);
    if (!item.ok()) {
      return item.status().with_message(str_format("line {} {}", line, item.status().message()));
    }
    items.push_back(std::move(*item));
  }
  return items;
}

Result<json::array> items_to_put(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  if (const std::optional<std::string> file = arguments.value("--file")) {
    if (!arguments.words.empty()) {
      return Status(Code::kInvalidArgument, "give KEY=VALUE or --file, not both");
    }
    const Result<std::string> text = system::read_file(*file);
    RETURN_IF_ERROR(text);
    return parse_item_lines(*text);
  }
  if (arguments.words.empty() || arguments.words[0] == "-") {
    const Result<std::string> text = context.io().read_input();
    RETURN_IF_ERROR(text);
    return parse_item_lines(*text);
  }
  json::array items;
  for (const std::string& word : arguments.words) {
    const size_t equals = word.find('=');
    if (equals == std::string::npos) {
      return Status(Code::kInvalidArgument, str_format("'{}' is not KEY=VALUE", word));
    }
    json::object item;
    put_bytes(item, "key", std::string_view(word).substr(0, equals));
    put_bytes(item, "value", std::string_view(word).substr(equals + 1));
    items.push_back(std::move(item));
  }
  return items;
}

// Sets the TTL of items that have none of their own.
void set_default_ttl(const std::string& ttl, json::array& items) {
  for (json::value& item : items) {
    item.get_object().emplace("ttl", ttl);
  }
}

// Formats a key and its value as one line. The bytes are written unchanged, unless the output is a
// terminal. For a terminal they are escaped, because it would interpret control characters.
std::string format_item(CommandContext& context, const kv::ResponseItem& item, bool keys_only) {
  const auto text = [&context](const std::string& bytes) {
    return context.io().out_is_terminal ? escape_for_terminal(bytes) : bytes;
  };
  return str_format("{}{}\n", text(std::string(item.key)),
                    keys_only ? "" : "\t" + text(value_or_type(item)));
}

auto get_many(CommandContext& context, bool keys_only) {
  return call_kv_verb<kv::GetMany>(
      context, {{"keys", key_list(context.arguments().words)}, {"keys_only", keys_only}});
}

// Builds a scan or delete-range request from the command line. The key prefix may be given with
// --prefix, or as a positional argument.
Result<json::object> range_from_arguments(const CommandContext& context,
                                          const verb::VerbInfo& verb) {
  const Arguments& arguments = context.arguments();
  const bool has_bounds = arguments.has("--start") || arguments.has("--end");
  if (arguments.words.size() + (arguments.has("--prefix") ? 1 : 0) + (has_bounds ? 1 : 0) > 1) {
    return Status(Code::kInvalidArgument, "give a prefix, or --start and --end, not both");
  }
  Result<json::object> fields = fields_from_arguments(context, verb);
  if (fields.ok() && !arguments.words.empty()) {
    put_bytes(*fields, "prefix", arguments.words[0]);
  }
  return fields;
}

// Fetches and prints one page, and updates `query` to request the next page. Returns false if there
// is no next page.
Result<bool> print_page(CommandContext& context, const verb::VerbInfo& verb, json::object& query,
                        uint64_t& remaining) {
  query["limit"] = std::min<uint64_t>(remaining, limits::kBatchItemsMax);
  const auto page =
      client::decode_response<kv::PageResponse>(client::body_of(send_verb(context, verb, query)));
  RETURN_IF_ERROR(print_items(context, page, "items"));
  for (const kv::ResponseItem& item : page->items) {
    context.print(
        context.json() ? "" : format_item(context, item, context.arguments().has("--keys-only")));
  }
  remaining -= std::min<uint64_t>(remaining, page->items.size());
  query.erase("resume");
  query.erase("resume_base64");
  put_bytes(query, "resume", page->resume);
  return !page->resume.empty();
}

// Fetches and prints page after page. --limit applies to the total; without it, all keys are
// printed.
ExitCode print_pages(CommandContext& context, const verb::VerbInfo& verb,
                     Result<json::object> query) {
  if (!query.ok()) {
    return context.usage_error(query.status().message());
  }
  uint64_t remaining = query->contains("limit") ? get_number(*query, "limit") : UINT64_MAX;
  for (Result<bool> more = true; *more && remaining > 0;) {
    more = print_page(context, verb, *query, remaining);
    if (!more.ok()) {
      return context.fail(more.status());
    }
  }
  return ExitCode::kDone;
}

// Prints `count`, the number of affected keys, summed over all requests that a command has sent.
ExitCode print_count(CommandContext& context, const verb::Verb& verb, uint64_t count) {
  const json::object summary = {{"count", count}};
  context.print(context.json() ? json::serialize(summary) + "\n" : summary_text_of(verb, summary));
  return ExitCode::kDone;
}

std::string index_line(const kv::IndexesResponse::Index& index) {
  return str_format("{} on {}{}{}, {} entries{}\n", index.name, index.path,
                    index.unique ? ", unique: " : ": ", enum_name(index.stage), index.entries,
                    index.conflicting_key.empty() ? ""
                                                  : "; duplicate or oversized value in key " +
                                                        std::string(index.conflicting_key));
}

}  // namespace

// Splits the items into batches within the server's size limits, and sends one request per batch.
// Each Raft group stores its part of a batch atomically.
ExitCode kv_put_many(CommandContext& context) {
  Result<json::array> items = items_to_put(context);
  if (!items.ok()) {
    return context.fail_input(items.status());
  }
  if (const std::optional<std::string> ttl = context.arguments().value("--ttl")) {
    set_default_ttl(*ttl, *items);
  }
  const bool is_conditional = context.arguments().has("--if-all-absent");
  const size_t bytes_max = limits::kRequestBytesMax / (is_conditional ? 1 : 4);
  uint64_t count = 0;
  for (size_t begin = 0; begin < items->size();) {
    std::string body = is_conditional ? "{\"if_all_absent\":true,\"items\":[" : "{\"items\":[";
    size_t end = begin;
    while (end < items->size() && end - begin < limits::kBatchItemsMax && body.size() < bytes_max) {
      if (end != begin) {
        body += ",";
      }
      body += json::serialize((*items)[end]);
      ++end;
    }
    // --if-all-absent only works within one request. With several, an earlier request could store
    // its keys before a later one is refused.
    if (is_conditional && end < items->size()) {
      return context.usage_error(
          str_format("--if-all-absent: only the first {} of {} items fit into one request", end,
                     items->size()));
    }
    begin = end;
    const Result<HttpResponse> response =
        context.write({.method = "POST",
                       .target = make_url(context, "/v1/kv:put_many").text(),
                       .body = body + "]}"});
    if (!response.ok()) {
      context.report_partial_progress("stored", count);
      return context.fail(response.status());
    }
    count += get_number(response_object(response), "count");
  }
  return print_count(context, kv::PutMany::kVerb, count);
}

ExitCode kv_get_many(CommandContext& context) {
  return print_response(context, get_many(context, false),
                        [&context](const kv::ItemsResponse& found) {
                          std::string lines;
                          for (const kv::ResponseItem& item : found.items) {
                            if (item.version != 0) {
                              lines += format_item(context, item, false);
                            }
                          }
                          return lines;
                        });
}

ExitCode kv_exists(CommandContext& context) {
  const std::vector<std::string>& keys = context.arguments().words;
  const auto found = get_many(context, true);
  if (!found.ok()) {
    return context.fail(found.status());
  }
  bool all_exist = true;
  std::string lines;
  for (size_t at = 0; at < keys.size(); ++at) {
    const bool exists = at < found->items.size() && found->items[at].version != 0;
    all_exist = all_exist && exists;
    lines += keys[at] + (exists ? "\tyes\n" : "\tno\n");
  }
  context.print(context.json() ? found->body->text : lines);
  return all_exist ? ExitCode::kDone : ExitCode::kRefused;
}

ExitCode kv_scan(CommandContext& context) {
  return print_pages(context, kv::kInfoOf<kv::Scan>,
                     range_from_arguments(context, kv::kInfoOf<kv::Scan>));
}

ExitCode kv_find(CommandContext& context) {
  return print_pages(context, kv::kInfoOf<kv::Find>,
                     fields_from_arguments(context, kv::kInfoOf<kv::Find>));
}

// Repeats the request until the range is empty. The server deletes a limited number of keys per
// request, so that other clients are not blocked.
ExitCode kv_delete_range(CommandContext& context) {
  const verb::VerbInfo& verb = kv::kInfoOf<kv::DeleteRange>;
  const Result<json::object> fields = range_from_arguments(context, verb);
  if (!fields.ok()) {
    return context.usage_error(fields.status().message());
  }
  if (fields->empty() || (fields->contains("all") && fields->size() > 1)) {
    return context.usage_error(
        "give either a range (--prefix, --start, --end) or --all to delete every key");
  }
  uint64_t count = 0;
  for (bool more = true; more;) {
    const auto answer = call_kv_verb<kv::DeleteRange>(context, *fields);
    if (!answer.ok()) {
      context.report_partial_progress("deleted", count);
      return context.fail(answer.status());
    }
    count += answer->count;
    more = answer->more;
  }
  return print_count(context, verb.verb, count);
}

ExitCode kv_indexes(CommandContext& context) {
  return print_response(context, call_kv_verb<kv::Indexes>(context, {}), [](const auto& list) {
    std::string lines;
    for (const kv::IndexesResponse::Index& index : list.indexes) {
      lines += index_line(index);
    }
    return lines;
  });
}

// ---- transactions and watches -------------------------------------------------------------------

namespace json = boost::json;
using client::HttpResponse;

namespace {

// The server sends a progress event every 5 s, so a longer silence means that the node is lost.
constexpr Duration kWatchIdleTimeout = Duration::seconds(15);

std::string describe_txn_results(const json::object& body, bool conditions_held) {
  std::string text = conditions_held ? "then" : "else";
  text += str_format(", revision {}\n", get_number(body, "revision"));
  for (const json::value& answer : get_list(body, "answers")) {
    text += str_format("  {}\n", json::serialize(answer));
  }
  return text;
}

// Reads the response stream of a watch: splits it into lines, prints and counts the changes, and
// remembers the last cursor so that the watch can resume.
class WatchPrinter {
 public:
  WatchPrinter(CommandContext& context, uint64_t max) : context_(context), remaining_(max) {}

  // Returns false when enough events were printed, or the watch has ended with an error.
  bool handle_chunk(std::string_view chunk) {
    size_t begin = 0;
    size_t from = partial_line_.size();  // the earlier bytes contain no line feed
    partial_line_ += chunk;
    for (size_t end; (end = partial_line_.find('\n', from)) != std::string::npos; from = begin) {
      const std::string line = partial_line_.substr(begin, end - begin);
      begin = end + 1;
      if (!print_line(line)) {
        return false;
      }
    }
    partial_line_.erase(0, begin);
    return true;
  }
  void reset_buffer() { partial_line_.clear(); }

  [[nodiscard]] const std::string& cursor() const { return cursor_; }
  [[nodiscard]] const Status& failure() const { return failure_; }
  [[nodiscard]] bool is_limit_reached() const { return remaining_ == 0; }
  [[nodiscard]] bool take_progress_flag() { return std::exchange(made_progress_, false); }

 private:
  bool print_line(const std::string& line) {
    const json::value parsed = parse_json(line);
    if (!parsed.is_object()) {
      return true;
    }
    const json::object& event = parsed.get_object();
    if (const json::value* error = event.if_contains("error")) {
      const json::object fields = error->is_object() ? error->get_object() : json::object();
      if (get_bytes(fields, "code") == "unavailable") {
        return true;  // the node ends the stream, and the watch continues at another one
      }
      const Code code = get_bytes(fields, "code") == "precondition_failed"
                            ? Code::kPreconditionFailed
                            : Code::kUnavailable;
      failure_ = Status(code, get_bytes(fields, "message"));
      return false;
    }
    made_progress_ = true;
    cursor_ = get_bytes(event, "cursor");
    const std::string type = get_bytes(event, "type");
    if (type == "ready" || type == "progress") {
      return true;
    }
    context_.print(context_.json() ? line + "\n" : describe(type, event));
    return --remaining_ > 0;
  }

  static std::string describe(const std::string& type, const json::object& event) {
    std::string text = str_format("{}\t{}", type, get_bytes(event, "key"));
    if (event.contains("value_omitted")) {
      return text + "\t(value omitted)\n";
    }
    const std::string value = value_or_type({.value = get_bytes(event, "value"),
                                             .type = get_bytes(event, "key_type"),
                                             .count = get_number(event, "count")});
    return str_format("{}{}\n", text, type == "put" ? "\t" + value : "");
  }

  CommandContext& context_;
  uint64_t remaining_;
  std::string partial_line_;
  std::string cursor_;
  Status failure_;
  bool made_progress_ = false;
};

}  // namespace

ExitCode kv_txn(CommandContext& context) {
  Result<std::string> text = read_value(context, 0);
  if (!text.ok()) {
    return context.fail_input(text.status());
  }
  if (!parse_json(*text).is_object()) {
    return context.usage_error("the transaction is not a JSON object");
  }
  const Result<HttpResponse> response =
      context.write({.method = "POST",
                     .target = make_url(context, "/v1/kv:txn").text(),
                     .body = std::move(*text)});
  const bool conditions_held = get_flag(response_object(response), "held");
  const ExitCode exit_code = print_response(context, response, [&](const json::object& body) {
    return describe_txn_results(body, conditions_held);
  });
  return exit_code == ExitCode::kDone && !conditions_held ? ExitCode::kRefused : exit_code;
}

// If the node fails, the watch resumes on another node from the last cursor. The command gives up
// if no node accepts the watch within --timeout.
ExitCode kv_watch(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const Result<uint64_t> count =
      parse_unsigned_flag(arguments.value("--count").value_or("0"), "--count");
  if (!count.ok() || (!arguments.words.empty() && arguments.has("--prefix"))) {
    return context.usage_error(count.ok() ? "give either PREFIX or --prefix, not both"
                                          : count.status().message());
  }
  const std::string prefix =
      arguments.words.empty() ? arguments.value("--prefix").value_or("") : arguments.words[0];
  WatchPrinter printer(context, *count == 0 ? UINT64_MAX : *count);
  std::string after = arguments.value("--after").value_or("");
  for (RetryTimer retry_timer = context.retry_timer();;) {
    UrlBuilder url = make_url(context, "/v1/kv:watch");
    url.add("prefix_base64", base64_encode(prefix)).add("format", "lines");
    if (!after.empty()) {
      url.add("after", after);
    }
    printer.reset_buffer();
    const Status status =
        context.stream({.target = url.text()}, kWatchIdleTimeout,
                       [&](std::string chunk) { return printer.handle_chunk(chunk); });
    if (!printer.failure().ok()) {
      return context.fail(printer.failure());
    }
    if (info_of(status.code()).retry == RetrySafety::kNo && !status.ok()) {
      return context.fail(status);
    }
    if (status.ok() && printer.is_limit_reached()) {
      return ExitCode::kDone;
    }
    // The node has stopped or failed, so reconnect. If the watch has made progress, resume from the
    // new cursor and restart the retry timeout.
    if (printer.take_progress_flag()) {
      retry_timer = context.retry_timer();
      after = printer.cursor();
    }
    if (!retry_timer.wait()) {
      return context.fail(status.ok() ? Status(Code::kUnavailable, "the watch ended") : status);
    }
  }
}

}  // namespace quorate::cli
