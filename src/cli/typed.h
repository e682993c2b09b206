// SPDX-License-Identifier: Apache-2.0
// The typed client (src/cli/client/verbs.h) for commands that are more than one verb, or that show
// an answer in their own way. All other commands come from verb_commands.h.
#pragma once

#include <initializer_list>
#include <string>
#include <string_view>

#include "cli/client/verbs.h"
#include "cli/session.h"

namespace quorate::cli {

using client::Received;
using client::word_for;
using FlagNames = std::initializer_list<std::string_view>;

// Those of the flags that were given, as fields for the node to parse: --time-limit is time_limit.
[[nodiscard]] client::Texts passed(const Session& session, FlagNames flags,
                                   client::Texts more = {});

// Sends a query, or a command with a key, so that its retries count once.
template <class V>
[[nodiscard]] client::Answered<V> ask(Session& session, const V& verb, FlagNames flags = {}) {
  const bool is_query = V::kVerb.http.starts_with("GET");
  return client::ask(session, verb, is_query ? client::Call() : client::with_key(),
                     passed(session, flags));
}

// Prints the body unchanged with --json, otherwise the text that `line` makes of the answer.
template <class T, class Line>
Exit show(Session& session, const Result<Received<T>>& answer, Line line) {
  if (!answer.ok()) {
    return session.fail(answer.status());
  }
  session.print(session.json() ? answer->body->text : std::string(line(*answer)));
  return Exit::kDone;
}

// Checks that a page has its list, and with --json prints each item on a line.
[[nodiscard]] Status print_items(Session& session, const client::Body& page, std::string_view list);
template <class T>
[[nodiscard]] Status print_items(Session& session, const Result<Received<T>>& page,
                                 std::string_view list) {
  return page.ok() ? print_items(session, *page->body, list) : page.status();
}

[[nodiscard]] std::string shown_span(Duration span);

}  // namespace quorate::cli
