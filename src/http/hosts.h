// SPDX-License-Identifier: Apache-2.0
// Hosts: the host names that requests to a server without access control may have.
//
// A web page can make its own host name point to this machine (DNS rebinding). Its browser then
// considers the node part of the page's own site, lets the page read every answer, and sends no
// header that shows this. But the page cannot use another host name than its own. So a name is
// accepted only if no attacker can own it: an address, a name without a dot, one under .localhost,
// or a configured one.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace quorate::http {

class Hosts {
 public:
  // Names without a port, in any case; "*": every name is taken.
  explicit Hosts(const std::vector<std::string>& names);

  // `host` as a Host header has it: "[::1]:8001", "db1.example:8001".
  [[nodiscard]] bool takes(std::string_view host) const;

 private:
  std::vector<std::string> names_;  // in small letters
  bool all_ = false;
};

}  // namespace quorate::http
