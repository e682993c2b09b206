// SPDX-License-Identifier: Apache-2.0
#include "state/proposer.h"

#include <string>

#include "state/registry.h"

namespace quorate::state {

// Only a refusal in the answer is retried. Each attempt then takes a log entry, so it needs no
// pause.
void Proposer::propose_despite_overload(Command command, Done done) {
  propose(command,
          [this, command, body = std::string(command.body), done = std::move(done)](
              const Status& status, std::string_view answer, const AnswerOrigin& origin) mutable {
            Reader reader(answer);
            if (!status.ok() || decode_status(reader).reason() != Reason::kOverloaded) {
              return done(status, answer, origin);
            }
            command.body = body;
            command.claim = {};
            propose_despite_overload(command, std::move(done));
          });
}

}  // namespace quorate::state
