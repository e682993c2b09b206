// SPDX-License-Identifier: Apache-2.0
#include "resp/walk.h"

#include <algorithm>

namespace quorate::resp {

namespace {

// Returns the smallest key that is larger.
std::string behind(std::string_view key) { return std::string(key) + '\0'; }

}  // namespace

void Walk::start(kv::Api& kv, Plan plan, OnPage on_page, OnEnd on_end) {
  const std::string end = kv::prefix_end(plan.prefix);
  const kv::Scan whole{.keyspace = plan.keyspace, .range = {plan.prefix, end}};
  const Status permitted = kv::permit(plan.caller, whole);
  if (!permitted.ok()) {
    on_end(permitted);
    return;
  }
  std::make_shared<Walk>(kv, std::move(plan), std::move(on_page), std::move(on_end))->go_on();
}

Walk::Walk(kv::Api& kv, Plan plan, OnPage on_page, OnEnd on_end)
    : kv_(kv),
      plan_(std::move(plan)),
      on_page_(std::move(on_page)),
      on_end_(std::move(on_end)),
      begin_(plan_.after.empty() ? plan_.prefix : std::max(plan_.prefix, behind(plan_.after))),
      end_(kv::prefix_end(plan_.prefix)) {}

void Walk::go_on() {
  again_ = true;
  if (asking_) {
    return;
  }
  asking_ = true;
  while (again_) {
    again_ = false;
    ask();
  }
  asking_ = false;
}

void Walk::ask() {
  body_.clear();
  kv::encode(kv::Query(kv::Scan{.keyspace = plan_.keyspace,
                                .range = {begin_, end_},
                                .with_values = plan_.with_values,
                                .limit = plan_.page_items,
                                .random = plan_.random}),
             body_);
  kv_.proposer().query(
      {.group = plan_.groups[at_], .service = state::ServiceId::kKv, .mode = {}, .body = body_},
      [self = shared_from_this()](const Status& status, std::string_view answer,
                                  const state::Origin&) {
        self->on_answer(kv::result_of<kv::Page>(status, answer));
      });
}

void Walk::on_answer(const Result<kv::Page>& answer) {
  if (!answer.ok()) {
    on_end_(answer.status());
    return;
  }
  const kv::Page& page = *answer;
  const bool wants_more = on_page_(plan_.groups[at_], page);
  if (!page.resume.empty()) {
    begin_ = behind(page.resume);
  } else {
    begin_ = plan_.prefix;
    ++at_;
  }
  if (!wants_more || at_ == plan_.groups.size()) {
    on_end_(Status());
  } else {
    go_on();
  }
}

}  // namespace quorate::resp
