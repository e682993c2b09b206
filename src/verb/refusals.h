// SPDX-License-Identifier: Apache-2.0
// Messages by which a client tells a refusal of a node from others with the same code.
#pragma once

namespace quorate::service {

// The message of kUnauthenticated for a request over HTTP that has no credentials at all.
inline constexpr char kNoCredentials[] = "show who you are: Authorization: Bearer TOKEN, or Basic";

}  // namespace quorate::service
