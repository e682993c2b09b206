// SPDX-License-Identifier: Apache-2.0
// ResourceClaims: detects two tables of a job that use the same resource in conflicting ways.
// Standard input can be read only once. A sink truncates its file, so no other table may read or
// write that file. Two readers of one queue would each get only some of the messages.
#pragma once

#include <map>
#include <string>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

class ResourceClaims {
 public:
  // Records that a query reads or writes the table. Fails if the table does not allow that use, or
  // if it conflicts with an earlier one.
  [[nodiscard]] Status claim(const kernel::ConnectorTable& table, bool is_written);

 private:
  struct Use {
    std::string table;
    bool is_written = false;
    bool operator==(const Use&) const = default;
  };
  std::map<std::string, Use> first_uses_;  // by location
};

}  // namespace quorate::stream
