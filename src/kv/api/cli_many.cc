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
#include "cli/verb_commands.h"
#include "kv/api/cli_typed.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;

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
std::string line_of(Session& session, const kv::ShownItem& item, bool keys_only) {
  const auto text = [&session](const std::string& bytes) {
    return session.io().out_is_terminal ? shown(bytes) : bytes;
  };
  return text(std::string(item.key)) + (keys_only ? "" : "\t" + text(value_or_type(item))) + "\n";
}

auto ask_for(Session& session, bool keys_only) {
  return ask_about_keys<kv::GetMany>(
      session, {{"keys", key_list(session.arguments().words)}, {"keys_only", keys_only}});
}

// Reads the fields of a verb on a range, whose prefix may also be a word.
Result<json::object> range_given(const Session& session, const verb::VerbInfo& verb) {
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

// Prints one page, and sets the query to the next one. Returns false at the end.
Result<bool> print_page(Session& session, const verb::VerbInfo& verb, json::object& query,
                        uint64_t& left) {
  query["limit"] = std::min<uint64_t>(left, limits::kBatchItemsMax);
  const auto page =
      client::received<kv::PageResponse>(client::body_of(send_verb(session, verb, query)));
  RETURN_IF_ERROR(print_items(session, page, "items"));
  for (const kv::ShownItem& item : page->items) {
    session.print(session.json() ? ""
                                 : line_of(session, item, session.arguments().has("--keys-only")));
  }
  left -= std::min<uint64_t>(left, page->items.size());
  query.erase("resume");
  query.erase("resume_base64");
  put_bytes(query, "resume", page->resume);
  return !page->resume.empty();
}

// The limit counts for all pages together; without one, all keys are printed.
Exit print_pages(Session& session, const verb::VerbInfo& verb, Result<json::object> query) {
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
  return Exit::kDone;
}

// Prints the sum over all requests of a command.
Exit print_count(Session& session, const verb::Verb& verb, uint64_t count) {
  const json::object sum = {{"count", count}};
  session.print(session.json() ? json::serialize(sum) + "\n" : said_of(verb, sum));
  return Exit::kDone;
}

std::string index_line(const kv::IndexesResponse::Index& index) {
  return std::string(index.name) + " on " + std::string(index.path) +
         (index.unique ? ", unique: " : ": ") + word_for(index.stage) + ", " +
         std::to_string(index.entries) + " entries" +
         (index.conflict.empty() ? "" : "; not unique at " + std::string(index.conflict)) + "\n";
}

}  // namespace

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
  const size_t bytes_max = limits::kRequestBytesMax / (is_conditional ? 1 : 4);
  uint64_t count = 0;
  for (size_t begin = 0; begin < items->size();) {
    std::string body = is_conditional ? "{\"if_all_absent\":true,\"items\":[" : "{\"items\":[";
    size_t end = begin;
    while (end < items->size() && end - begin < limits::kBatchItemsMax && body.size() < bytes_max) {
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
  return print_count(session, kv::PutMany::kVerb, count);
}

Exit kv_get_many(Session& session) {
  return show(session, ask_for(session, false), [&session](const kv::ItemsResponse& found) {
    std::string lines;
    for (const kv::ShownItem& item : found.items) {
      lines += item.version != 0 ? line_of(session, item, false) : "";
    }
    return lines;
  });
}

Exit kv_exists(Session& session) {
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
  return all_exist ? Exit::kDone : Exit::kRefused;
}

Exit kv_scan(Session& session) {
  return print_pages(session, kv::kInfoOf<kv::Scan>, range_given(session, kv::kInfoOf<kv::Scan>));
}

Exit kv_find(Session& session) {
  return print_pages(session, kv::kInfoOf<kv::Find>, fields_given(session, kv::kInfoOf<kv::Find>));
}

// Deletes in steps until nothing is left, so that no step blocks other requests.
Exit kv_delete_range(Session& session) {
  const verb::VerbInfo& verb = kv::kInfoOf<kv::DeleteRange>;
  const Result<json::object> fields = range_given(session, verb);
  if (!fields.ok()) {
    return session.usage_error(fields.status().message());
  }
  if (fields->empty() || (fields->contains("all") && fields->size() > 1)) {
    return session.usage_error("give --prefix, --start, --end; or --all to delete every key");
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

Exit kv_indexes(Session& session) {
  return show(session, ask_about_keys<kv::Indexes>(session, {}), [](const auto& list) {
    std::string lines;
    for (const kv::IndexesResponse::Index& index : list.indexes) {
      lines += index_line(index);
    }
    return lines;
  });
}

}  // namespace quorate::cli
