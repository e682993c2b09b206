// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/verb_call.h"

#include <algorithm>
#include <boost/json/serialize.hpp>

#include "programs/cli/requests.h"

namespace quorate::cli {

client::ExtraFields fields_from_flags(const CommandContext& context, FlagNames flags,
                                      client::ExtraFields extra_fields) {
  for (const std::string_view flag : flags) {
    if (const auto value = context.arguments().value(flag)) {
      std::string name(flag.substr(2));
      std::replace(name.begin(), name.end(), '-', '_');
      extra_fields.emplace_back(std::move(name), *value);
    }
  }
  return extra_fields;
}

Status print_items(CommandContext& context, const client::ResponseBody& page,
                   std::string_view list_field) {
  if (!page.tree.get_object().contains(list_field)) {
    return Status(Code::kInternal, "the response has no " + std::string(list_field));
  }
  if (context.json()) {
    for (const boost::json::value& item : get_list(page.tree.get_object(), list_field)) {
      context.print(boost::json::serialize(item) + "\n");
    }
  }
  return Status::success();
}

std::string format_duration(Duration duration) {
  return format_duration(static_cast<uint64_t>(duration.millis()));
}

}  // namespace quorate::cli
