// SPDX-License-Identifier: Apache-2.0
// quorate kv: secondary indexes, and what is found by them.
#include <boost/json/array.hpp>
#include <utility>

#include "cli/requests.h"
#include "service/kv/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

// A number, true, false, null or "text" as in JSON; what is none of them is text itself.
json::value scalar_of(const std::string& word) {
  json::value value = parse_json(word);
  const bool is_word = value.is_null() && word != "null";
  return is_word || value.is_object() || value.is_array() ? json::value(word) : value;
}

std::string index_line(const json::object& index) {
  std::string line = get_bytes(index, "index") + " on " + get_bytes(index, "field");
  line += get_flag(index, "unique") ? ", unique: " : ": ";
  line +=
      get_bytes(index, "state") + ", " + std::to_string(get_number(index, "entries")) + " entries";
  const std::string conflict = get_bytes(index, "conflict");
  return line + (conflict.empty() ? "" : "; not unique at " + conflict) + "\n";
}

// Returns "ok", or the text for a command that found nothing to do.
std::string done_or(const json::object& answer, std::string_view otherwise) {
  return get_flag(answer, "changed") ? "ok\n" : std::string(otherwise) + "\n";
}

}  // namespace

Exit kv_create_index(Session& session) {
  const Arguments& arguments = session.arguments();
  const json::object body = {{"index", arguments.words[0]},
                             {"field", arguments.words[1]},
                             {"unique", arguments.has("--unique")}};
  return show(session, post(session, target_of(session, "/v1/kv:create_index").text(), body),
              [](const json::object& answer) { return done_or(answer, "ok, it was there"); });
}

Exit kv_drop_index(Session& session) {
  const json::object body = {{"index", session.arguments().words[0]}};
  return show(
      session, post(session, target_of(session, "/v1/kv:drop_index").text(), body),
      [](const json::object& answer) { return done_or(answer, "there was no such index"); });
}

Exit kv_indexes(Session& session) {
  Target target = target_of(session, "/v1/kv:indexes");
  return show(session, session.call({.target = pass_read_flags(session, target).text()}),
              [](const json::object& answer) {
                std::string lines;
                for (const json::value& index : get_list(answer, "indexes")) {
                  lines += index.is_object() ? index_line(index.get_object()) : "";
                }
                return lines;
              });
}

Exit kv_find(Session& session) {
  const Arguments& arguments = session.arguments();
  const Result<uint64_t> limit = read_limit(session);
  if (!limit.ok()) {
    return session.usage_error(limit.status().message());
  }
  json::object query = {{"index", arguments.words[0]}};
  if (arguments.words.size() > 1) {
    query["equals"] = scalar_of(arguments.words[1]);
  }
  for (const char* const name : {"from", "above", "to", "below"}) {
    if (const auto text = arguments.value(std::string("--") + name)) {
      query[name] = scalar_of(*text);
    }
  }
  return print_pages(session, "/v1/kv:find", std::move(query), *limit);
}

}  // namespace quorate::cli
