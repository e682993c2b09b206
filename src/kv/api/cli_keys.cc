// SPDX-License-Identifier: Apache-2.0
// quorate kv: the commands on one key, on many keys, and for transactions and watches.
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <string>
#include <utility>

#include "base/limits.h"
#include "base/text.h"
#include "cli/client/json_bytes.h"
#include "cli/files.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "cli/typed.h"
#include "cli/verb_commands.h"
#include "kv/api/cli.h"
#include "kv/request_builder.h"

namespace quorate::cli {

// Sends the request V with these fields, and parses the response into its declared type
// (kv/responses.h).

template <class V>
[[nodiscard]] auto ask_about_keys(CommandContext& session, const boost::json::object& fields) {
  return client::received<kv::ResponseOf<V>>(
      client::body_of(send_verb(session, kv::kInfoOf<V>, fields)));
}

// Returns the text to print for a key: the value if the key holds a string, or the type and element
// count if it holds a collection, as in "(list of 3)".
[[nodiscard]] inline std::string value_or_type(const kv::ResponseItem& item) {
  if (item.type.empty()) {
    return std::string(item.value);
  }
  return "(" + std::string(item.type) + " of " + std::to_string(item.count) + ")";
}

namespace json = boost::json;
using client::HttpRequest;
using client::HttpResponse;

namespace {

auto count_conditions(const CommandContext& session) {
  return std::ranges::count_if(session.arguments().flags,
                               [](const auto& flag) { return flag.first.starts_with("--if-"); });
}

// Uses the remaining time that the server reports (ttl_ms) instead of the expiry time, because the
// clock of this machine may be wrong.
template <class T>
std::string describe_expiry(const DecodedResponse<T>& answer) {
  if (answer.expires == Stamp::never()) {
    return "no expiry";
  }
  return "expires in " + shown_span(get_number(answer.body->tree.get_object(), "ttl_ms"));
}

std::string describe_item(const DecodedResponse<kv::ResponseItem>& item,
                          const HttpResponse& answer) {
  return value_or_type(item) + "\nversion " + std::to_string(item.version) + ", created at " +
         std::to_string(item.created.value()) + ", modified at " +
         std::to_string(item.modified.value()) + ", " + describe_expiry(item) + "\nfrom node " +
         std::string(answer.header("Quorate-Node").value_or("?")) + ", group " +
         std::string(answer.header("Quorate-Group").value_or("?")) + ", index " +
         std::string(answer.header("Quorate-Index").value_or("?")) + ", stale by " +
         std::string(answer.header("Quorate-Staleness-Ms").value_or("?")) + " ms\n";
}

// Formats an element of a collection: its "id", "field", "value" and "score", where present. Each
// is followed by a tab.
std::string parts_of(CommandContext& session, const json::object& element) {
  std::string line;
  for (const std::string name : {"id", "field", "value", "score"}) {
    if (element.contains(name) || element.contains(name + "_base64")) {
      const std::string bytes = get_bytes(element, name);
      line += (session.io().out_is_terminal ? shown(bytes) : bytes) + "\t";
    }
  }
  for (const json::value& field : get_list(element, "fields")) {
    line += parts_of(session, field.as_object());
  }
  return line;
}

// Prints all elements of a collection, such as a list. `answer` holds the first page, and the
// remaining pages are fetched here. With --json, each page is one line.
ExitCode print_elements(CommandContext& session, const UrlBuilder& target,
                        Result<HttpResponse> answer) {
  const std::string type(answer->header("Quorate-Type").value_or(""));
  while (answer.ok() && answer->header("Quorate-Type") == type) {
    const json::object page = object_of(answer);
    std::string lines;
    for (const json::value& element : get_list(page, "elements")) {
      lines += parts_of(session, element.as_object());
      lines.back() = '\n';
    }
    session.print(session.json() ? answer->body : lines);
    if (!page.contains("next")) {
      return ExitCode::kDone;
    }
    UrlBuilder next = target;
    next.add("cursor", get_bytes(page, "next")).add("limit", "1000");
    answer = session.call({.target = next.text()});
  }
  return session.fail(answer.ok() ? Status(Code::kPreconditionFailed, "the key was replaced")
                                  : answer.status());
}

ExitCode increment(CommandContext& session, bool down) {
  const Arguments& arguments = session.arguments();
  const verb::VerbInfo& verb = kv::kInfoOf<kv::Increment>;
  const std::string text = arguments.words.size() > 1 ? arguments.words[1] : "1";
  int64_t by = 0;
  if (!read_whole(text, by) || (down && by == INT64_MIN)) {
    return session.usage_error("'" + text + "' is not a whole number");
  }
  // Reading the fields cannot fail: --ttl is passed on as text, and the server checks it.
  json::object fields = fields_given(session, verb).value();
  fields["by"] = down ? -by : by;
  return show(session, send_verb(session, verb, fields),
              [&verb](const json::object& answer) { return summary_text_of(verb.verb, answer); });
}

ExitCode touch(CommandContext& session, const Result<json::object>& fields) {
  if (!fields.ok()) {
    return session.usage_error(fields.status().message());
  }
  return show(session, ask_about_keys<kv::Touch>(session, *fields), [](const auto& touched) {
    return (touched.count == 0 ? "unchanged, " : "ok, ") + describe_expiry(touched) + "\n";
  });
}

Result<DecodedResponse<kv::ResponseItem>> item_in(const Result<HttpResponse>& answer) {
  return client::received<kv::ResponseItem>(client::body_of(answer));
}

}  // namespace

ExitCode kv_put(CommandContext& session) {
  if (count_conditions(session) > 1) {
    return session.usage_error("give at most one of the --if- flags");
  }
  return run_declared(session, kv::kInfoOf<kv::Put>);
}

ExitCode kv_cas(CommandContext& session) {
  if (count_conditions(session) != 1) {
    return session.usage_error("give exactly one of the --if- flags");
  }
  return run_declared(session, kv::kInfoOf<kv::Put>);
}

ExitCode kv_get(CommandContext& session) {
  const Arguments& arguments = session.arguments();
  const bool details = session.json() || arguments.has("--meta");
  UrlBuilder target = target_of_key(session, arguments.words[0]);
  HttpRequest call{.target = pass_read_flags(session, target).text()};
  if (details) {
    call.headers.emplace_back("Accept", "application/json");
  }
  const Result<HttpResponse> answer = session.call(call);
  if (answer.ok() && answer->header("Quorate-Type") && !arguments.has("--meta")) {
    return print_elements(session, target, answer);
  }
  if (answer.ok() && !details) {
    session.print(answer->body);
    session.print(session.io().out_is_terminal && !answer->body.ends_with('\n') ? "\n" : "");
    return ExitCode::kDone;
  }
  return show(session, item_in(answer),
              [&answer](const auto& item) { return describe_item(item, *answer); });
}

ExitCode kv_ttl(CommandContext& session) {
  UrlBuilder target = target_of_key(session, session.arguments().words[0]);
  pass_read_flags(session, target).add("meta", "true");
  return show(session, item_in(session.call({.target = target.text()})),
              [](const auto& item) { return describe_expiry(item) + "\n"; });
}

ExitCode kv_del(CommandContext& session) {
  const bool is_one = session.arguments().words.size() == 1;
  if (count_conditions(session) > (is_one ? 1 : 0)) {
    return session.usage_error("give at most one --if- flag, and only when deleting a single key");
  }
  return run_declared(session, is_one ? kv::kInfoOf<kv::Delete> : kv::kInfoOf<kv::DeleteMany>);
}

ExitCode kv_touch(CommandContext& session) {
  return touch(session, fields_given(session, kv::kInfoOf<kv::Touch>));
}

ExitCode kv_persist(CommandContext& session) {
  return touch(session, json::object{{"key", session.arguments().words[0]}, {"persist", true}});
}

ExitCode kv_incr(CommandContext& session) { return increment(session, false); }
ExitCode kv_decr(CommandContext& session) { return increment(session, true); }

// The exit code says whether the tokens were granted, so that a script need not parse the output.
ExitCode kv_rate_limit(CommandContext& session) {
  const Result<json::object> fields = fields_given(session, kv::kInfoOf<kv::RateLimit>);
  if (!fields.ok()) {
    return session.usage_error(fields.status().message());
  }
  const auto answer = ask_about_keys<kv::RateLimit>(session, *fields);
  const ExitCode shown = show(session, answer, [](const kv::RateLimitResult& rated) {
    if (rated.allowed) {
      return "allowed, " + std::to_string(rated.tokens_left) + " left\n";
    }
    return "refused, try again in " + shown_span(rated.retry_after) + "\n";
  });
  if (answer.ok() && !answer->allowed) {
    return ExitCode::kRefused;
  }
  return shown;
}

// ---- many keys ----------------------------------------------------------------------------------

namespace json = boost::json;
using client::HttpResponse;

namespace {

Result<json::array> items_of_lines(std::string_view text) {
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
      return item.status().saying("line " + std::to_string(line) + " " + item.status().message());
    }
    items.push_back(std::move(*item));
  }
  return items;
}

Result<json::array> items_to_put(CommandContext& session) {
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

// Formats a key and its value as one line. The bytes are written unchanged, unless the output is a
// terminal. For a terminal they are escaped, because it would interpret control characters.
std::string line_of(CommandContext& session, const kv::ResponseItem& item, bool keys_only) {
  const auto text = [&session](const std::string& bytes) {
    return session.io().out_is_terminal ? shown(bytes) : bytes;
  };
  return text(std::string(item.key)) + (keys_only ? "" : "\t" + text(value_or_type(item))) + "\n";
}

auto ask_for(CommandContext& session, bool keys_only) {
  return ask_about_keys<kv::GetMany>(
      session, {{"keys", key_list(session.arguments().words)}, {"keys_only", keys_only}});
}

// Builds a scan or delete-range request from the command line. The key prefix may be given with
// --prefix, or as a positional argument.
Result<json::object> range_given(const CommandContext& session, const verb::VerbInfo& verb) {
  const Arguments& arguments = session.arguments();
  const bool has_ends = arguments.has("--start") || arguments.has("--end");
  if (arguments.words.size() + (arguments.has("--prefix") ? 1 : 0) + (has_ends ? 1 : 0) > 1) {
    return Status(Code::kInvalidArgument, "give a prefix, or --start and --end, not both");
  }
  Result<json::object> fields = fields_given(session, verb);
  if (fields.ok() && !arguments.words.empty()) {
    put_bytes(*fields, "prefix", arguments.words[0]);
  }
  return fields;
}

// Fetches and prints one page, and updates `query` to request the next page. Returns false if there
// is no next page.
Result<bool> print_page(CommandContext& session, const verb::VerbInfo& verb, json::object& query,
                        uint64_t& left) {
  query["limit"] = std::min<uint64_t>(left, limits::kBatchItemsMax);
  const auto page =
      client::received<kv::PageResponse>(client::body_of(send_verb(session, verb, query)));
  RETURN_IF_ERROR(print_items(session, page, "items"));
  for (const kv::ResponseItem& item : page->items) {
    session.print(session.json() ? ""
                                 : line_of(session, item, session.arguments().has("--keys-only")));
  }
  left -= std::min<uint64_t>(left, page->items.size());
  query.erase("resume");
  query.erase("resume_base64");
  put_bytes(query, "resume", page->resume);
  return !page->resume.empty();
}

// Fetches and prints page after page. --limit applies to the total; without it, all keys are
// printed.
ExitCode print_pages(CommandContext& session, const verb::VerbInfo& verb,
                     Result<json::object> query) {
  if (!query.ok()) {
    return session.usage_error(query.status().message());
  }
  uint64_t left = query->contains("limit") ? get_number(*query, "limit") : UINT64_MAX;
  for (Result<bool> more = true; *more && left > 0;) {
    more = print_page(session, verb, *query, left);
    if (!more.ok()) {
      return session.fail(more.status());
    }
  }
  return ExitCode::kDone;
}

// Prints `count`, the number of affected keys, summed over all requests that a command has sent.
ExitCode print_count(CommandContext& session, const verb::Verb& verb, uint64_t count) {
  const json::object sum = {{"count", count}};
  session.print(session.json() ? json::serialize(sum) + "\n" : summary_text_of(verb, sum));
  return ExitCode::kDone;
}

std::string index_line(const kv::IndexesResponse::Index& index) {
  return std::string(index.name) + " on " + std::string(index.path) +
         (index.unique ? ", unique: " : ": ") + word_for(index.stage) + ", " +
         std::to_string(index.entries) + " entries" +
         (index.conflict.empty()
              ? ""
              : "; duplicate or oversized value in key " + std::string(index.conflict)) +
         "\n";
}

}  // namespace

// Splits the items into batches within the server's size limits, and sends one request per batch.
// Each Raft group stores its part of a batch atomically.
ExitCode kv_put_many(CommandContext& session) {
  Result<json::array> items = items_to_put(session);
  if (!items.ok()) {
    return session.fail_input(items.status());
  }
  if (const std::optional<std::string> ttl = session.arguments().value("--ttl")) {
    set_ttl(*ttl, *items);
  }
  const bool is_conditional = session.arguments().has("--if-all-absent");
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
      return session.usage_error("--if-all-absent: only the first " + std::to_string(end) + " of " +
                                 std::to_string(items->size()) + " items fit into one request");
    }
    begin = end;
    const Result<HttpResponse> answer =
        session.write({.method = "POST",
                       .target = target_of(session, "/v1/kv:put_many").text(),
                       .body = body + "]}"});
    if (!answer.ok()) {
      session.tell_done("stored", count);
      return session.fail(answer.status());
    }
    count += get_number(object_of(answer), "count");
  }
  return print_count(session, kv::PutMany::kVerb, count);
}

ExitCode kv_get_many(CommandContext& session) {
  return show(session, ask_for(session, false), [&session](const kv::ItemsResponse& found) {
    std::string lines;
    for (const kv::ResponseItem& item : found.items) {
      if (item.version != 0) {
        lines += line_of(session, item, false);
      }
    }
    return lines;
  });
}

ExitCode kv_exists(CommandContext& session) {
  const std::vector<std::string>& keys = session.arguments().words;
  const auto found = ask_for(session, true);
  if (!found.ok()) {
    return session.fail(found.status());
  }
  bool all_exist = true;
  std::string lines;
  for (size_t at = 0; at < keys.size(); ++at) {
    const bool exists = at < found->items.size() && found->items[at].version != 0;
    all_exist = all_exist && exists;
    lines += keys[at] + (exists ? "\tyes\n" : "\tno\n");
  }
  session.print(session.json() ? found->body->text : lines);
  return all_exist ? ExitCode::kDone : ExitCode::kRefused;
}

ExitCode kv_scan(CommandContext& session) {
  return print_pages(session, kv::kInfoOf<kv::Scan>, range_given(session, kv::kInfoOf<kv::Scan>));
}

ExitCode kv_find(CommandContext& session) {
  return print_pages(session, kv::kInfoOf<kv::Find>, fields_given(session, kv::kInfoOf<kv::Find>));
}

// Repeats the request until the range is empty. The server deletes a limited number of keys per
// request, so that other clients are not blocked.
ExitCode kv_delete_range(CommandContext& session) {
  const verb::VerbInfo& verb = kv::kInfoOf<kv::DeleteRange>;
  const Result<json::object> fields = range_given(session, verb);
  if (!fields.ok()) {
    return session.usage_error(fields.status().message());
  }
  if (fields->empty() || (fields->contains("all") && fields->size() > 1)) {
    return session.usage_error(
        "give either a range (--prefix, --start, --end) or --all to delete every key");
  }
  uint64_t count = 0;
  for (bool more = true; more;) {
    const auto answer = ask_about_keys<kv::DeleteRange>(session, *fields);
    if (!answer.ok()) {
      session.tell_done("deleted", count);
      return session.fail(answer.status());
    }
    count += answer->count;
    more = answer->more;
  }
  return print_count(session, verb.verb, count);
}

ExitCode kv_indexes(CommandContext& session) {
  return show(session, ask_about_keys<kv::Indexes>(session, {}), [](const auto& list) {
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
constexpr Duration kSilence = Duration::seconds(15);

std::string describe_answers(const json::object& body, bool held) {
  std::string text = held ? "then" : "else";
  text += ", revision " + std::to_string(get_number(body, "revision")) + "\n";
  for (const json::value& each : get_list(body, "answers")) {
    text += "  " + json::serialize(each) + "\n";
  }
  return text;
}

// Reads the response stream of a watch: splits it into lines, prints and counts the changes, and
// remembers the last cursor so that the watch can resume.
class WatchPrinter {
 public:
  WatchPrinter(CommandContext& session, uint64_t max) : session_(session), left_(max) {}

  // Returns false when enough events were printed, or the watch has ended with an error.
  bool handle_chunk(std::string_view piece) {
    size_t begin = 0;
    size_t from = rest_.size();  // the earlier bytes contain no line feed
    rest_ += piece;
    for (size_t end; (end = rest_.find('\n', from)) != std::string::npos; from = begin) {
      const std::string line = rest_.substr(begin, end - begin);
      begin = end + 1;
      if (!show_line(line)) {
        return false;
      }
    }
    rest_.erase(0, begin);
    return true;
  }
  void begin_again() { rest_.clear(); }

  [[nodiscard]] const std::string& cursor() const { return cursor_; }
  [[nodiscard]] const Status& failure() const { return failure_; }
  [[nodiscard]] bool is_enough() const { return left_ == 0; }
  [[nodiscard]] bool moved() { return std::exchange(moved_, false); }

 private:
  bool show_line(const std::string& line) {
    const json::value parsed = parse_json(line);
    if (!parsed.is_object()) {
      return true;
    }
    const json::object& event = parsed.get_object();
    moved_ = true;
    if (const json::value* error = event.if_contains("error")) {
      const json::object fields = error->is_object() ? error->get_object() : json::object();
      const Code code = get_bytes(fields, "code") == "precondition_failed"
                            ? Code::kPreconditionFailed
                            : Code::kUnavailable;
      failure_ = Status(code, get_bytes(fields, "message"));
      return false;
    }
    cursor_ = get_bytes(event, "cursor");
    const std::string type = get_bytes(event, "type");
    if (type == "ready" || type == "progress") {
      return true;
    }
    session_.print(session_.json() ? line + "\n" : describe(type, event));
    return --left_ > 0;
  }

  static std::string describe(const std::string& type, const json::object& event) {
    std::string text = type + "\t" + get_bytes(event, "key");
    if (event.contains("value_omitted")) {
      return text + "\t(value omitted)\n";
    }
    const std::string value = value_or_type({.value = get_bytes(event, "value"),
                                             .type = get_bytes(event, "key_type"),
                                             .count = get_number(event, "count")});
    return text + (type == "put" ? "\t" + value : "") + "\n";
  }

  CommandContext& session_;
  uint64_t left_;
  std::string rest_;
  std::string cursor_;
  Status failure_;
  bool moved_ = false;
};

}  // namespace

ExitCode kv_txn(CommandContext& session) {
  Result<std::string> text = read_value(session, 0);
  if (!text.ok()) {
    return session.fail_input(text.status());
  }
  if (!parse_json(*text).is_object()) {
    return session.usage_error("the transaction is not a JSON object");
  }
  const Result<HttpResponse> answer =
      session.write({.method = "POST",
                     .target = target_of(session, "/v1/kv:txn").text(),
                     .body = std::move(*text)});
  const bool held = get_flag(object_of(answer), "held");
  const ExitCode shown =
      show(session, answer, [&](const json::object& body) { return describe_answers(body, held); });
  return shown == ExitCode::kDone && !held ? ExitCode::kRefused : shown;
}

// If the node fails, the watch resumes on another node from the last cursor. The command gives up
// if no node accepts the watch within --timeout.
ExitCode kv_watch(CommandContext& session) {
  const Arguments& arguments = session.arguments();
  const Result<uint64_t> count = parse_whole(arguments.value("--count").value_or("0"), "--count");
  if (!count.ok() || (!arguments.words.empty() && arguments.has("--prefix"))) {
    return session.usage_error(count.ok() ? "give either PREFIX or --prefix, not both"
                                          : count.status().message());
  }
  const std::string prefix =
      arguments.words.empty() ? arguments.value("--prefix").value_or("") : arguments.words[0];
  WatchPrinter follower(session, *count == 0 ? UINT64_MAX : *count);
  std::string after = arguments.value("--after").value_or("");
  for (RetryTimer retry_timer = session.retry_timer();;) {
    UrlBuilder target = target_of(session, "/v1/kv:watch");
    target.add("prefix_base64", base64_encode(prefix)).add("format", "lines");
    if (!after.empty()) {
      target.add("after", after);
    }
    follower.begin_again();
    const Status status =
        session.stream({.target = target.text()}, kSilence,
                       [&](std::string piece) { return follower.handle_chunk(piece); });
    if (!follower.failure().ok()) {
      return session.fail(follower.failure());
    }
    if (row_of(status.code()).retry == RetrySafety::kNo && !status.ok()) {
      return session.fail(status);
    }
    if (status.ok() && follower.is_enough()) {
      return ExitCode::kDone;
    }
    // The node has stopped or failed, so reconnect. If the watch has made progress, resume from the
    // new cursor and restart the retry timeout.
    if (follower.moved()) {
      retry_timer = session.retry_timer();
      after = follower.cursor();
    }
    if (!retry_timer.wait()) {
      return session.fail(status.ok() ? Status(Code::kUnavailable, "the watch ended") : status);
    }
  }
}

}  // namespace quorate::cli
