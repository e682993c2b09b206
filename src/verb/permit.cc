// SPDX-License-Identifier: Apache-2.0
#include "verb/permit.h"

#include "base/text.h"

namespace quorate::verb {

Status not_permitted(const Caller& caller, std::string_view verb, std::string_view name) {
  std::string text = (caller.name().empty() ? "this client" : caller.name()) + " may not call " +
                     std::string(verb);
  if (!name.empty() && is_plain_text(name)) {
    text += " on '" + std::string(name) + "'";
  }
  return Status(Code::kPermissionDenied, std::move(text));
}

Status permit_fence(const Caller* caller, const Fence& fence) {
  if (caller == nullptr || fence.none()) {
    return Status::success();
  }
  const Caller::AccessScope place{static_cast<uint8_t>(kFenceIssuer), fence.domain.value()};
  if (!caller->may(rights::kWrite, place, fence.lock)) {
    return Status(Code::kPermissionDenied, caller->name() + " may not use this lock as a fence");
  }
  return Status::success();
}

}  // namespace quorate::verb
