// SPDX-License-Identifier: Apache-2.0
#include "verb/permit.h"

#include "base/format.h"
#include "base/text.h"

namespace quorate::verb {

Status permission_error(const Caller& caller, std::string_view verb, std::string_view name) {
  std::string text =
      str_format("{} may not call {}", caller.name().empty() ? "this client" : caller.name(), verb);
  if (!name.empty() && is_plain_text(name)) {
    text += str_format(" on '{}'", name);
  }
  return Status(Code::kPermissionDenied, std::move(text));
}

Status permit_fence(const Caller* caller, const Fence& fence) {
  if (caller == nullptr || fence.none()) {
    return Status::success();
  }
  const Caller::AccessScope scope{static_cast<uint8_t>(kFenceIssuer), fence.domain.value()};
  if (!caller->is_allowed(rights::kWrite, scope, fence.lock)) {
    return Status(Code::kPermissionDenied, caller->name() + " may not use this lock as a fence");
  }
  return Status::success();
}

}  // namespace quorate::verb
