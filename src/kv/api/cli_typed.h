// SPDX-License-Identifier: Apache-2.0
// The declared responses of verbs on keys (kv/responses.h), for the command line.
#pragma once

#include <string>

#include "cli/typed.h"
#include "kv/api/cli.h"
#include "kv/form.h"

namespace quorate::cli {

template <class V>
[[nodiscard]] auto ask_about_keys(Session& session, const boost::json::object& fields) {
  return client::received<kv::ResponseOf<V>>(
      client::body_of(send_verb(session, kv::kInfoOf<V>, fields)));
}

// For a collection, this is its type and count: "(list of 3)".
[[nodiscard]] inline std::string value_or_type(const kv::ShownItem& item) {
  return item.type.empty()
             ? std::string(item.value)
             : "(" + std::string(item.type) + " of " + std::to_string(item.count) + ")";
}

}  // namespace quorate::cli
