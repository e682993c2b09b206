// SPDX-License-Identifier: Apache-2.0
// quorate-dev: only the two commands of `quorate` that a local cluster needs. The first ./dev up
// runs this program, so that the cluster starts before the other commands are compiled. Its server
// is linked from the same objects as that of `quorate`.
#include <cstdio>
#include <string_view>

#include "programs/server/commands.h"
#include "programs/system/crash_report.h"

int main(int count, char** arguments) {
  quorate::system::install_crash_report();
  const std::string_view command = count > 1 ? arguments[1] : "";
  if (command == "dev") {
    return quorate::server::dev_main({arguments + 2, arguments + count});
  }
  if (command == "server") {
    return quorate::server::server_main({arguments + 2, arguments + count});
  }
  if (command == "--version") {
    std::puts("quorate-dev " QUORATE_VERSION);
    return 0;
  }
  std::fputs("usage: quorate-dev dev|server [ARGUMENTS]\nThe program quorate has all commands.\n",
             stderr);
  return quorate::server::kExitUsage;
}
