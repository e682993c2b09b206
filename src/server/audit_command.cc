// SPDX-License-Identifier: Apache-2.0
// quorate audit: looks at audit logs, without a server.
#include <algorithm>
#include <filesystem>
#include <iostream>

#include "cli/arguments.h"
#include "cli/files.h"
#include "server/access/audit.h"
#include "server/commands.h"

namespace quorate::server {
namespace {

constexpr std::string_view kAuditHelp = R"(quorate audit verify [FLAGS] DATA|FILE...

Checks that no line of an audit log was changed, removed or inserted. A node
writes DATA/audit.log and keeps older files as DATA/audit-N.log. Give the node's
directory, or files in their order:

  quorate audit verify data
  quorate audit verify data/audit-81234.log data/audit.log

Prints the numbers of the first and the last line, and the last chain value. If
you have moved older files away, check them first, and pass their last chain
value:

  quorate audit verify moved                      # prints CHAIN
  quorate audit verify data --after CHAIN

  --after CHAIN    the chain value of the line before the first one
  --with CHAIN     a chain value that the log had earlier (GET /access/audit
                   returns the newest). Without it, you cannot detect that the
                   newest lines were removed

Exit codes: 0 complete and unchanged; 1 changed, incomplete or unreadable; 2
wrong command line.
)";

constexpr cli::Flag kAuditFlags[] = {{"--after", "CHAIN", ""}, {"--with", "CHAIN", ""}};

bool is_chain(const std::string& text) {
  return text.size() == kAuditStart.size() &&
         text.find_first_not_of("0123456789abcdef") == std::string::npos;
}

Status add(const std::string& path, AuditCheck& check) {
  std::error_code error;
  const bool is_directory = std::filesystem::is_directory(path, error);
  const std::vector<std::string> files =
      is_directory ? audit_files(path) : std::vector<std::string>{path};
  if (files.empty()) {
    return Status(Code::kNotFound, "no audit log is in " + path);
  }
  for (const std::string& file : files) {
    const Result<std::string> text = cli::read_file(file);
    RETURN_IF_ERROR(text);
    const Status status = check.add(*text);
    if (!status.ok()) {
      return status.saying(file + ": " + status.message());
    }
  }
  return Status::success();
}

}  // namespace

int audit_main(const Words& words) {
  const bool helps =
      !words.empty() && (words[0] == "help" || words[0] == "--help" || words[0] == "-h");
  if (words.empty() || helps) {
    (helps ? std::cout : std::cerr) << kAuditHelp;
    return helps ? 0 : 2;
  }
  if (words[0] != "verify") {
    return wrong_usage("audit", "no such command: audit " + words[0]);
  }
  const Result<cli::Arguments> arguments =
      cli::parse_arguments({words.begin() + 1, words.end()}, kAuditFlags, {});
  if (!arguments.ok()) {
    return wrong_usage("audit", arguments.status().message());
  }
  const AuditCheck::Known known = {arguments->value("--after").value_or(""),
                                   arguments->value("--with").value_or("")};
  for (const auto& [flag, chain] : arguments->flags) {
    if (!is_chain(chain)) {
      return wrong_usage("audit", flag + " takes a chain: 64 digits from 0 to f");
    }
  }
  if (arguments->words.empty()) {
    return wrong_usage("audit", "audit verify: of which directory or files?");
  }
  AuditCheck check(known);
  for (const std::string& path : arguments->words) {
    if (const Status status = add(path, check); !status.ok()) {
      return failed(status);
    }
  }
  if (const Status status = check.finish(); !status.ok()) {
    return failed(status);
  }
  std::cout << "whole: lines " << check.first() << " to " << check.last() << ", chain "
            << check.chain() << "\n";
  return 0;
}

}  // namespace quorate::server
