// SPDX-License-Identifier: Apache-2.0
#include "kv/api/cli_keyspace_list.h"

#include "base/text.h"
#include "cli/requests.h"

namespace quorate::cli {

namespace json = boost::json;

Status each_keyspace(Session& session, const std::function<void(const json::object&)>& take) {
  std::string after;
  do {
    const Result<client::Answer> answer =
        session.call({.target = "/v1/keyspaces?after=" + percent_encode(after)});
    RETURN_IF_ERROR(answer);
    const json::object page = object_of(answer);
    for (const json::value& each : get_list(page, "keyspaces")) {
      take(each.as_object());
    }
    after = get_bytes(page, "after");
  } while (!after.empty());
  return Status::success();
}

}  // namespace quorate::cli
