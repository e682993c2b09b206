// SPDX-License-Identifier: Apache-2.0
// Given: the tokens of locks that clients received, with their owners and locks.
//
// A token is granted once. An owner may receive it again if it enters a lock that it has. Clients
// do that when the lease has expired by their own clock but not by the cluster's. All of the
// following must hold then, or a token was granted twice:
//
//   owner    the same owner received the token before, and was not told since that it is lost
//   locks    for each requested lock, the owner has received this token or a smaller one, and for
//            one of them exactly this one. The same holds for permits, which are added up
//   nobody   since then no client received a token of such a lock that excludes the owner's hold:
//            that grant would have ended the hold, and the token with it
//
// Only the answers to clients are examined, not the state of any replica.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>

#include "base/ids.h"
#include "base/time.h"
#include "programs/sim/workloads/fenced.h"
#include "service/lock/commands.h"

namespace quorate::sim {

class Given {
 public:
  using LockKey = Fenced::LockKey;
  enum class Kind : uint8_t { kNew, kEntered, kTwice };

  // The owner receives the token now: it belongs to the group, and is the answer to this request.
  [[nodiscard]] Kind note(GroupId group, const service::lock::Acquire& asked, Token token,
                          Instant now);
  // True if the owner already had this item of the request with the new token, and entered it
  // before all waiters.
  [[nodiscard]] bool was_entered(const service::lock::Acquire& asked,
                                 const service::lock::Acquire::Item& item, Token token) const;
  // The owner, as requested at `asked`, does not exist any more: it has lost all locks that it
  // received until then.
  void lost(const std::string& owner, uint32_t domain, Instant asked);

 private:
  struct Told {
    std::string owner;
    service::lock::Mode mode = service::lock::Mode::kExclusive;
    Instant at;
    bool is_over = false;  // the owner was told that it is lost
  };
  using Tokens = std::map<Token, Told>;

  [[nodiscard]] bool may_have_entered(const service::lock::Acquire& asked, Token token) const;
  [[nodiscard]] static bool has_still(const Tokens& tokens, Tokens::const_iterator own);

  std::map<GroupId, std::set<Token>> tokens_;
  std::map<LockKey, Tokens> told_;
};

}  // namespace quorate::sim
