// SPDX-License-Identifier: Apache-2.0
// Alive: a member that makes callbacks harmless once its owner is destroyed.
#pragma once

#include <memory>
#include <utility>

namespace quorate::resp {

class Alive {
 public:
  Alive() = default;
  Alive(const Alive&) = delete;
  Alive& operator=(const Alive&) = delete;

  template <class F>
  [[nodiscard]] auto guard(F callback) const {
    return [token = std::weak_ptr(token_),
            callback = std::move(callback)](auto&&... arguments) mutable {
      if (!token.expired()) {
        callback(std::forward<decltype(arguments)>(arguments)...);
      }
    };
  }

 private:
  const std::shared_ptr<bool> token_ = std::make_shared<bool>();
};

}  // namespace quorate::resp
