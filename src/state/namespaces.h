// SPDX-License-Identifier: Apache-2.0
// Namespaces follow folders, and code normally qualifies names from other folders. State machines
// and their commands use the names of `state` and `verb` all the time, so this header imports those
// names into their namespaces.
#pragma once

namespace quorate {

namespace state {}

namespace verb {
using namespace state;
// The public headers declare another type named quorate::Fence. `using namespace verb` does not
// hide that type, so the services below also need an explicit `using verb::Fence`.
struct Fence;
}  // namespace verb

namespace meta {
using namespace verb;
}

namespace kv {
using namespace verb;
using verb::Fence;
}  // namespace kv

namespace service {
using namespace verb;
using verb::Fence;
}  // namespace service

}  // namespace quorate
