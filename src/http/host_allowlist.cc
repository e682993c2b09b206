// SPDX-License-Identifier: Apache-2.0
#include "http/host_allowlist.h"

#include <algorithm>
#include <boost/asio/ip/address.hpp>

namespace quorate::http {
namespace {

// Normalizes a name. A trailing dot is removed, because "db1.example." is the same host.
std::string normalize_host(std::string_view name) {
  std::string text(name);
  for (char& c : text) {
    if (c >= 'A' && c <= 'Z') {
      c = static_cast<char>(c - 'A' + 'a');
    }
  }
  if (text.ends_with('.')) {
    text.pop_back();
  }
  return text;
}

std::string_view without_port(std::string_view host) {
  if (host.starts_with('[')) {
    const size_t end = host.find(']');
    const std::string_view rest = host.substr(end == std::string_view::npos ? host.size() : end);
    if (rest == "]" || rest.starts_with("]:")) {
      return host.substr(1, end - 1);
    }
    return host;
  }
  return host.substr(0, host.find(':'));
}

}  // namespace

HostAllowlist::HostAllowlist(const std::vector<std::string>& names) {
  for (const std::string& name : names) {
    allows_all_ = allows_all_ || name == "*";
    names_.push_back(normalize_host(name));
  }
}

bool HostAllowlist::allows(std::string_view host) const {
  const std::string name = normalize_host(without_port(host));
  if (allows_all_ || !name.contains('.') || name.ends_with(".localhost")) {
    return true;
  }
  boost::system::error_code error;
  if (!name.contains(':')) {
    boost::asio::ip::make_address_v4(name, error);
  } else {
    boost::asio::ip::make_address_v6(name, error);
  }
  return !error || std::ranges::contains(names_, name);
}

}  // namespace quorate::http
