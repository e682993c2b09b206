// SPDX-License-Identifier: Apache-2.0
// Namespaces follow folders. State machines and their verbs are written in the vocabulary of
// `state` and `verb`, so their namespaces use those names without qualification. All other code
// qualifies them.
#pragma once

namespace quorate {

namespace state {}

namespace verb {
using namespace state;
// The public headers declare another Fence in `quorate`. Only a using-declaration hides that one.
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
