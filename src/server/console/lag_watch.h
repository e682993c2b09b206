// SPDX-License-Identifier: Apache-2.0
// LagWatch: measures for how long followers have lacked an entry that their leader has. Each look
// compares the present position of a follower with the last entry at the previous look.
#pragma once

#include <algorithm>
#include <map>
#include <utility>

#include "base/ids.h"
#include "base/time.h"

namespace quorate::server {

class LagWatch {
 public:
  void begin(Instant now) {
    before_ = std::exchange(marks_, {});
    now_ = now;
    worst_ = {};
  }
  void observe(GroupId group, NodeId follower, Index match, Index last) {
    if (match >= last) {
      return;  // what was known of it goes with begin()
    }
    const auto at = before_.find({group, follower});
    const bool still = at != before_.end() && match < at->second.index;
    const Mark mark = still ? at->second : Mark{last, now_};
    marks_.emplace(std::pair(group, follower), mark);
    worst_ = std::max(worst_, now_ - mark.since);
  }
  // The largest lag of the looks since begin(). A follower that keeps up is not behind.
  [[nodiscard]] Duration worst() const { return worst_; }
  // visit(group, follower, behind) for each follower that is behind.
  template <class Visit>
  void each(const Visit& visit) const {
    for (const auto& [who, mark] : marks_) {
      if (now_ > mark.since) {
        visit(who.first, who.second, now_ - mark.since);
      }
    }
  }

 private:
  struct Mark {
    Index index;  // that it lacked
    Instant since;
  };
  using Marks = std::map<std::pair<GroupId, NodeId>, Mark>;

  Marks before_;
  Marks marks_;
  Instant now_;
  Duration worst_;
};

}  // namespace quorate::server
