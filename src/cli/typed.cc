// SPDX-License-Identifier: Apache-2.0
#include "cli/typed.h"

#include <algorithm>
#include <boost/json/serialize.hpp>

#include "cli/requests.h"

namespace quorate::cli {

client::ExtraFields passed(const CommandContext& session, FlagNames flags,
                           client::ExtraFields more) {
  for (const std::string_view flag : flags) {
    if (const auto value = session.arguments().value(flag)) {
      std::string name(flag.substr(2));
      std::replace(name.begin(), name.end(), '-', '_');
      more.emplace_back(std::move(name), *value);
    }
  }
  return more;
}

Status print_items(CommandContext& session, const client::ResponseBody& page,
                   std::string_view list) {
  if (!page.tree.get_object().contains(list)) {
    return Status(Code::kInternal, "the response has no " + std::string(list));
  }
  if (session.json()) {
    for (const boost::json::value& item : get_list(page.tree.get_object(), list)) {
      session.print(boost::json::serialize(item) + "\n");
    }
  }
  return Status::success();
}

std::string shown_span(Duration span) { return shown_span(static_cast<uint64_t>(span.millis())); }

}  // namespace quorate::cli
