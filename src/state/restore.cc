// SPDX-License-Identifier: Apache-2.0
#include "state/restore.h"

#include "base/codec.h"

namespace quorate::state {

std::string encode(const RestoreStep& step) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(static_cast<uint8_t>(step.kind));
  writer.u64(step.id);
  writer.varint(step.offset);
  writer.boolean(step.is_last);
  writer.boolean(step.only_users);
  writer.raw(step.bytes);
  return bytes;
}

std::optional<RestoreStep> decode_restore_step(std::string_view command) {
  using Kind = RestoreStep::Kind;
  Reader reader(command);
  const RestoreStep step{static_cast<Kind>(reader.u8()),
                         reader.u64(),
                         reader.varint(),
                         reader.boolean(),
                         reader.boolean(),
                         reader.rest()};
  const bool is_known = step.kind >= Kind::kBegin && step.kind <= Kind::kCancel;
  if (reader.ok() && is_known) {
    return step;
  }
  return std::nullopt;
}

}  // namespace quorate::state
