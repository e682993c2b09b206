// SPDX-License-Identifier: Apache-2.0
// HostAllowlist: the allowlist for the Host header, which a server checks if access control is off.
//
// A web page can make its own host name resolve to this machine (DNS rebinding). The browser then
// treats the node as the page's own site, and lets the page read every response. The only sign of
// this attack is the Host header, which contains the attacker's host name. So a name is accepted
// only if no attacker can own it: an IP address, a name without a dot, one under .localhost, or a
// configured one.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace quorate::http {

class HostAllowlist {
 public:
  // The names have no port, and their case is ignored. "*" accepts every name.
  explicit HostAllowlist(const std::vector<std::string>& names);

  // `host` is the value of a Host header, such as "[::1]:8001" or "db1.example:8001".
  [[nodiscard]] bool allows(std::string_view host) const;

 private:
  std::vector<std::string> names_;  // in lower case
  bool allows_all_ = false;
};

}  // namespace quorate::http
