// SPDX-License-Identifier: Apache-2.0
// Grants: the locks that a session was granted and has not released. Its own thread adds and
// removes them; its keeper thread learns from the cluster which were taken away (Break), and marks
// them.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <vector>

#include "quorate/locks.h"

namespace quorate {

// Guarded by the mutex of the Grants that created it.
struct Held::Grant {
  struct Lock {
    std::string name;
    uint64_t token = 0;
    bool is_broken = false;  // it was taken away
    bool is_old = false;     // ... as a later grant of it shows; the keeper has yet to tell it
  };
  std::vector<Lock> locks;  // of one acquire; never none
  uint64_t count = 1;       // permits
};

class Grants {
 public:
  using Grant = std::shared_ptr<Held::Grant>;

  // `token` is for the locks that have none in `own`.
  Grant add(const std::vector<std::string>& names, uint64_t count, uint64_t token,
            const std::map<std::string, uint64_t>& own = {});
  // True if one of them was granted before and is still in this list.
  [[nodiscard]] bool has_any(const std::vector<std::string>& names) const;
  // How often the lock was granted, or how many permits of it, and not released.
  [[nodiscard]] uint64_t count_of(const std::string& name) const;
  void remove(const Grant& grant);
  [[nodiscard]] uint64_t token_of(const Grant& grant) const;
  // True if one of its locks was taken away.
  [[nodiscard]] bool is_broken(const Grant& grant) const;

  // During an upgrade the cluster may have granted a token that is not yet known here.
  void begin_upgrade(const std::string& name);
  void end_upgrade();
  // Sets the new token in all grants of the lock.
  void set_token(const std::string& name, uint64_t token);

  // Call this before the request to the cluster, whose answer does not cover later grants.
  [[nodiscard]] std::set<Grant> all() const;
  // Marks the grants of `asked` that are still here and have lost a lock. `held` has the names and
  // tokens that the owner holds. Returns true if there are any.
  bool mark_broken(const std::set<Grant>& asked, const std::map<std::string, uint64_t>& held);

 private:
  // Grants of the lock with a smaller token were taken away in between.
  void mark_older(const Held::Grant::Lock& newest);

  mutable std::mutex mutex_;
  std::set<Grant> grants_;
  std::string upgrading_;
};

}  // namespace quorate
