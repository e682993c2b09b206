// SPDX-License-Identifier: Apache-2.0
#include "server/catch_up.h"
#include "server/all_services.h"

#include <algorithm>
#include <utility>

namespace quorate::server {

void CatchUp::doubt(const std::vector<GroupId>& groups, Instant due) {
  for (const GroupId group : groups) {
    Doubt& doubt = doubts_.try_emplace(group, Doubt{due}).first->second;
    doubt.due = std::min(doubt.due, due);
  }
}

size_t CatchUp::behind(Instant now) {
  // A leader is level, and no group needs a replica that does not vote.
  std::erase_if(doubts_, [this](const auto& each) {
    const auto& [id, doubt] = each;
    const node::Group* const here = std::as_const(node_).group(id);
    return here == nullptr || here->leads() ||
           meta::contains(here->raft().config().learners, node_.id()) ||
           (doubt.target.has_value() && here->applied() >= *doubt.target);
  });
  size_t count = 0;
  for (auto& [id, doubt] : doubts_) {
    if (!std::exchange(doubt.is_asked, true)) {
      ask(id);
    }
    count += doubt.due <= now ? 1 : 0;
  }
  return count;
}

void CatchUp::ask(GroupId group) {
  const std::string nothing = state::encode_ready_query({});
  node_.query({.group = group,
               .service = group.none() ? state::ServiceId::kMeta : all_services().front().id,
               .mode = {},
               .body = nothing,
               .timeout = Duration::seconds(2)},
              [this, group, alive = alive_](const Status& status, std::string_view,
                                            const state::Origin& origin) {
                if (*alive && doubts_.contains(group)) {
                  Doubt& doubt = doubts_.at(group);
                  doubt.is_asked = status.ok();
                  doubt.target = status.ok() ? std::optional(origin.index) : std::nullopt;
                }
              });
}

}  // namespace quorate::server
