// SPDX-License-Identifier: Apache-2.0
// quorate kv: commands on one key, and on one bucket.
#include <algorithm>

#include "base/text.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "cli/verb_commands.h"
#include "kv/api/cli_typed.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;
using client::Call;

namespace {

auto count_conditions(const Session& session) {
  return std::ranges::count_if(session.arguments().flags,
                               [](const auto& flag) { return flag.first.starts_with("--if-"); });
}

// The node says how long it is until then, because the clock of this machine may be wrong.
template <class T>
std::string describe_expiry(const Received<T>& answer) {
  if (answer.expires == Stamp::never()) {
    return "no expiry";
  }
  return "expires in " + shown_span(get_number(answer.body->tree.get_object(), "ttl_ms"));
}

std::string describe_item(const Received<kv::ShownItem>& item, const Answer& answer) {
  return value_or_type(item) + "\nversion " + std::to_string(item.version) + ", created at " +
         std::to_string(item.created.value()) + ", modified at " +
         std::to_string(item.modified.value()) + ", " + describe_expiry(item) + "\nfrom node " +
         std::string(answer.header("Quorate-Node").value_or("?")) + ", group " +
         std::string(answer.header("Quorate-Group").value_or("?")) + ", index " +
         std::string(answer.header("Quorate-Index").value_or("?")) + ", stale by " +
         std::string(answer.header("Quorate-Staleness-Ms").value_or("?")) + " ms\n";
}

// The parts of an element, each with a tab after it.
std::string parts_of(Session& session, const json::object& element) {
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

// Prints this page of a collection and those that follow; with --json, each as a line.
Exit print_elements(Session& session, const Target& target, Result<Answer> answer) {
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
      return Exit::kDone;
    }
    Target next = target;
    next.add("cursor", get_bytes(page, "next")).add("limit", "1000");
    answer = session.call({.target = next.text()});
  }
  return session.fail(answer.ok() ? Status(Code::kPreconditionFailed, "the key was replaced")
                                  : answer.status());
}

Exit increment(Session& session, bool down) {
  const Arguments& arguments = session.arguments();
  const verb::VerbInfo& verb = kv::kInfoOf<kv::Increment>;
  const std::string text = arguments.words.size() > 1 ? arguments.words[1] : "1";
  int64_t by = 0;
  if (!read_whole(text, by) || (down && by == INT64_MIN)) {
    return session.usage_error("'" + text + "' is not a whole number");
  }
  json::object fields = fields_given(session, verb).value();  // only the server checks --ttl
  fields["by"] = down ? -by : by;
  return show(session, send_verb(session, verb, fields),
              [&verb](const json::object& answer) { return said_of(verb.verb, answer); });
}

Exit touch(Session& session, const Result<json::object>& fields) {
  if (!fields.ok()) {
    return session.usage_error(fields.status().message());
  }
  return show(session, ask_about_keys<kv::Touch>(session, *fields), [](const auto& touched) {
    return (touched.count == 0 ? "unchanged, " : "ok, ") + describe_expiry(touched) + "\n";
  });
}

Result<Received<kv::ShownItem>> item_in(const Result<Answer>& answer) {
  return client::received<kv::ShownItem>(client::body_of(answer));
}

}  // namespace

Exit kv_put(Session& session) {
  return count_conditions(session) > 1 ? session.usage_error("give at most one of the --if- flags")
                                       : run_declared(session, kv::kInfoOf<kv::Put>);
}

Exit kv_cas(Session& session) {
  return count_conditions(session) != 1 ? session.usage_error("give exactly one of the --if- flags")
                                        : run_declared(session, kv::kInfoOf<kv::Put>);
}

Exit kv_get(Session& session) {
  const Arguments& arguments = session.arguments();
  const bool details = session.json() || arguments.has("--meta");
  Target target = target_of_key(session, arguments.words[0]);
  Call call{.target = pass_read_flags(session, target).text()};
  if (details) {
    call.headers.emplace_back("Accept", "application/json");
  }
  const Result<Answer> answer = session.call(call);
  if (answer.ok() && answer->header("Quorate-Type") && !arguments.has("--meta")) {
    return print_elements(session, target, answer);
  }
  if (answer.ok() && !details) {
    session.print(answer->body);
    session.print(session.io().out_is_terminal && !answer->body.ends_with('\n') ? "\n" : "");
    return Exit::kDone;
  }
  return show(session, item_in(answer),
              [&answer](const auto& item) { return describe_item(item, *answer); });
}

Exit kv_ttl(Session& session) {
  Target target = target_of_key(session, session.arguments().words[0]);
  pass_read_flags(session, target).add("meta", "true");
  return show(session, item_in(session.call({.target = target.text()})),
              [](const auto& item) { return describe_expiry(item) + "\n"; });
}

Exit kv_del(Session& session) {
  const bool is_one = session.arguments().words.size() == 1;
  if (count_conditions(session) > (is_one ? 1 : 0)) {
    return session.usage_error("one condition, and that for one key");
  }
  return run_declared(session, is_one ? kv::kInfoOf<kv::Delete> : kv::kInfoOf<kv::DeleteMany>);
}

Exit kv_touch(Session& session) {
  return touch(session, fields_given(session, kv::kInfoOf<kv::Touch>));
}

Exit kv_persist(Session& session) {
  return touch(session, json::object{{"key", session.arguments().words[0]}, {"persist", true}});
}

Exit kv_incr(Session& session) { return increment(session, false); }
Exit kv_decr(Session& session) { return increment(session, true); }

// The exit code says whether the tokens were granted, so that a script needs no output.
Exit kv_rate_limit(Session& session) {
  const Result<json::object> fields = fields_given(session, kv::kInfoOf<kv::RateLimit>);
  if (!fields.ok()) {
    return session.usage_error(fields.status().message());
  }
  const auto answer = ask_about_keys<kv::RateLimit>(session, *fields);
  const Exit shown = show(session, answer, [](const kv::Rated& rated) {
    return rated.allowed ? "allowed, " + std::to_string(rated.tokens_left) + " left\n"
                         : "refused, try again in " + shown_span(rated.retry_after) + "\n";
  });
  return answer.ok() && !answer->allowed ? Exit::kRefused : shown;
}

}  // namespace quorate::cli
