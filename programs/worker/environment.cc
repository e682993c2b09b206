// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/environment.h"

#include <algorithm>

#include "base/text.h"
#include "programs/runner/child.h"

namespace quorate::tasks {
namespace {

// Names, or the beginnings of names if they end with an underscore.
constexpr std::string_view kOfThisMachine[] = {
    "DISPLAY",        "HOSTNAME", "TMPDIR",        "SHLVL",    "_",        "TERM",
    "LINES",          "COLUMNS",  "INVOCATION_ID", "SSH_",     "DBUS_",    "XDG_RUNTIME_DIR",
    "XDG_SESSION_ID", "WAYLAND_", "SYSTEMD_",      "JOURNAL_", "QUORATE_", "MAKEFLAGS"};

bool belongs_here(std::string_view name) {
  return std::any_of(
      std::begin(kOfThisMachine), std::end(kOfThisMachine), [name](std::string_view each) {
        return each == name || (each.size() > 1 && each.ends_with('_') && name.starts_with(each));
      });
}

bool is_named(std::string_view name, std::string_view names) {
  return ("," + std::string(names) + ",").find("," + std::string(name) + ",") != std::string::npos;
}

}  // namespace

std::vector<std::string> environment_to_send(std::string_view which) {
  std::vector<std::string> lines;
  for (const auto& [name, value] : runner::inherited_environment()) {
    const bool is_wanted =
        which == "all" ? !belongs_here(name) : which != "none" && is_named(name, which);
    if (is_wanted && is_utf8(name) && is_utf8(value)) {
      lines.push_back(name + "=" + value);
    }
  }
  return lines;
}

}  // namespace quorate::tasks
