// SPDX-License-Identifier: Apache-2.0
// Interpreter: runs the scripts of one group on its leader. Nothing in it is replicated state.
#pragma once

namespace quorate::redis {

class Interpreter {
 public:
  virtual ~Interpreter() = default;
};

}  // namespace quorate::redis
