// SPDX-License-Identifier: Apache-2.0
#include "meta/grant_parser.h"

#include <algorithm>

#include "base/caller.h"
#include "base/format.h"
#include "base/text.h"

namespace quorate::meta {
namespace {

Result<uint8_t> rights_of(std::string_view role) {
  if (role == "reader") {
    return rights::kRead;
  }
  if (role == "writer") {
    return static_cast<uint8_t>(rights::kRead | rights::kWrite);
  }
  if (role == "admin") {
    return rights::kAll;
  }
  return Status(Code::kInvalidArgument,
                str_format("'{}' is not a role; the roles are reader, writer, admin", role));
}

// Returns the service that a grant names, or "" if it names none. `rest` is the part of the grant
// after the role, such as "SERVICE:PREFIX". An unknown service is an error, because treating a
// misspelt service as part of the prefix would grant access to the wrong names.
Result<std::string> service_of(std::string_view role, std::string_view rest) {
  const size_t colon = rest.find(':');
  const std::string name(rest.substr(0, colon == std::string_view::npos ? 0 : colon));
  if (name.empty() || std::ranges::count(verb::kClientServices, name) != 0) {
    return name;
  }
  return Status(
      Code::kInvalidArgument,
      str_format(
          "'{}' is not a service; the services are {}; if it is part of a prefix, write {}::{}",
          name, known_services(), role, rest));
}

}  // namespace

Result<Grant> parse_grant(std::string_view text, const std::string& scope) {
  const size_t colon = text.find(':');
  const std::string_view role = text.substr(0, colon);
  const Result<uint8_t> granted = rights_of(role);
  RETURN_IF_ERROR(granted);
  std::string_view rest = "";
  if (colon != std::string_view::npos) {
    rest = text.substr(colon + 1);
  }
  const Result<std::string> service = service_of(role, rest);
  RETURN_IF_ERROR(service);
  if (const size_t second_colon = rest.find(':'); second_colon != std::string_view::npos) {
    rest.remove_prefix(second_colon + 1);
  }
  Grant grant{state::ServiceId::kNode, std::string(rest), *granted, scope};
  if (!service->empty() || !scope.empty()) {
    const std::string name = service->empty() ? "kv" : *service;
    const auto& names = verb::kNamesOf<state::ServiceId>;
    grant.service = static_cast<state::ServiceId>(std::ranges::find(names, name) - names.begin());
  }
  return grant;
}

std::string known_services() { return join(verb::kClientServices, ", "); }

}  // namespace quorate::meta
