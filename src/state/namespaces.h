// SPDX-License-Identifier: Apache-2.0
// Lets state machines and their commands use the names of the namespaces `state` and `verb` without
// qualification, because they need these names all the time. This is an exception: each folder has
// its own namespace, and code normally qualifies names from other folders.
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
