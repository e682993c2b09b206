// SPDX-License-Identifier: Apache-2.0
#include "programs/server/commands.h"

#include <algorithm>
#include <charconv>
#include <filesystem>
#include <iostream>

#include "base/format.h"
#include "base/text.h"
#include "programs/cli/arguments.h"
#include "programs/cli/command_context.h"
#include "programs/system/files.h"
#include "server/access/audit.h"
#include "server/access/certificates.h"

namespace quorate::server {

int report_failure(const Status& status) {
  std::cerr << "quorate: " << status.message() << "\n";
  return kExitFailed;
}

int report_usage_error(const std::string& command, const std::string& text) {
  std::cerr << "quorate: " << text << "\nSee: quorate help " << command << "\n";
  return kExitUsage;
}

// quorate audit: verifies audit logs offline.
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

The node removes the oldest files at access.audit_log_max, and records that in
the log. Such a log needs no --after. DATA/audit_rejected*.log and
DATA/audit_started*.log have their own chains, which are checked too if you give
one directory.

  --after CHAIN    the chain value of the line before the first one
  --contains CHAIN a chain value that the log had earlier (GET /access/audit
                   returns the newest). Without it, you cannot detect that the
                   newest lines were removed

Exit codes: 0 complete and unchanged; 1 changed, incomplete or unreadable; 2
wrong command line.
)";

constexpr cli::FlagSpec kAuditFlags[] = {{"--after", "CHAIN", ""}, {"--contains", "CHAIN", ""}};

bool is_chain_hash(const std::string& text) {
  return text.size() == kInitialChainHash.size() &&
         text.find_first_not_of("0123456789abcdef") == std::string::npos;
}

Status add_audit_files(const std::vector<std::string>& files, AuditLogVerifier& verifier) {
  for (const std::string& file : files) {
    const Result<std::string> text = system::read_file(file);
    RETURN_IF_ERROR(text);
    const Status status = verifier.add(*text);
    if (!status.ok()) {
      return status.with_message(str_format("{}: {}", file, status.message()));
    }
  }
  return Status::success();
}

Status check_audit_file(const std::string& path, AuditLogVerifier& verifier) {
  std::error_code error;
  const bool is_directory = std::filesystem::is_directory(path, error);
  const std::vector<std::string> files =
      is_directory ? audit_files(path) : std::vector<std::string>{path};
  if (files.empty()) {
    return Status(Code::kNotFound, "no audit log found in " + path);
  }
  return add_audit_files(files, verifier);
}

// Unlike the chain of changes, the other chains may be empty or absent.
Status check_optional_chain(const std::string& directory, std::string_view name) {
  AuditLogVerifier verifier({});
  RETURN_IF_ERROR(add_audit_files(audit_files(directory, name), verifier));
  if (verifier.last_line_number() == 0) {
    return Status::success();
  }
  const Status status = verifier.finish();
  if (!status.ok()) {
    return status.with_message(str_format("{}*.log: {}", name, status.message()));
  }
  return Status::success();
}

}  // namespace

bool has_help_argument(const Args& args) {
  return std::any_of(args.begin(), std::ranges::find(args, "--"), [&args](const std::string& arg) {
    return arg == "--help" || arg == "-h" || (arg == "help" && &arg == &args.front());
  });
}

int audit_main(const Args& args) {
  if (args.empty() || has_help_argument(args)) {
    (args.empty() ? std::cerr : std::cout) << kAuditHelp;
    return args.empty() ? 2 : 0;
  }
  if (args[0] != "verify") {
    return report_usage_error("audit", "no such command: audit " + args[0]);
  }
  const Result<cli::Arguments> arguments =
      cli::parse_arguments({args.begin() + 1, args.end()}, kAuditFlags, {});
  if (!arguments.ok()) {
    return report_usage_error("audit", arguments.status().message());
  }
  const AuditLogVerifier::KnownHashes known_hashes = {arguments->value("--after").value_or(""),
                                                      arguments->value("--contains").value_or("")};
  for (const auto& [flag, chain_hash] : arguments->flags) {
    if (!is_chain_hash(chain_hash)) {
      return report_usage_error("audit", flag + " must be a chain value of 64 hexadecimal digits");
    }
  }
  if (arguments->words.empty()) {
    return report_usage_error("audit", "audit verify needs a directory or files");
  }
  AuditLogVerifier verifier(known_hashes);
  for (const std::string& path : arguments->words) {
    if (const Status status = check_audit_file(path, verifier); !status.ok()) {
      return report_failure(status);
    }
  }
  if (const Status status = verifier.finish(); !status.ok()) {
    return report_failure(status);
  }
  if (arguments->words.size() == 1) {
    for (const std::string_view name : {kAuditDenials, kAuditStarts}) {
      if (const Status status = check_optional_chain(arguments->words[0], name); !status.ok()) {
        return report_failure(status);
      }
    }
  }
  std::cout << "whole: lines " << verifier.first_line_number() << " to "
            << verifier.last_line_number() << ", chain " << verifier.chain_hash() << "\n";
  return 0;
}

// quorate certs: creates and lists the cluster's certificates.
namespace {

constexpr std::string_view kCertsHelp = R"(quorate certs COMMAND

Creates certificates for a cluster, and an authority that signs them.

  node N... [--hosts HOST,...]  node certificates (TLS server and client)
  client NAME...                certificates of clients (tls.clients = required)
  list                          list the certificates

  --dir DIR         directory for the certificates and the CA. Default: certs
  --hosts HOST,...  names and addresses by which clients reach the nodes.
                    Default: localhost,127.0.0.1

'quorate init' creates the certificates of a new cluster. Use this command to
renew one, or to add a node:
  quorate certs node 1 --hosts db1.example,10.0.0.1 --dir quorate-cluster
Copy node-1.pem and node-1.key to the node, which loads them within seconds.

Exit codes: 0 done; 1 failed; 2 wrong command line.
)";

constexpr cli::FlagSpec kCertsFlags[] = {{"--dir", "DIR", ""}, {"--hosts", "HOST,...", ""}};

bool is_number(const std::string& text) {
  uint32_t number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  return error == std::errc() && end == text.data() + text.size() && number > 0;
}

// A client's name becomes part of its certificate's file name, so only safe characters are allowed.
bool is_safe_name(const std::string& text) {
  return text.size() <= 64 && !text.empty() && text[0] != '.' &&
         text.find_first_not_of(
             "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
             ".-_@") == std::string::npos;
}

int list_certificates(const std::string& directory) {
  std::vector<std::string> files;
  std::error_code error;
  for (const auto& entry : std::filesystem::directory_iterator(directory, error)) {
    if (entry.path().extension() == ".pem") {
      files.push_back(entry.path().filename());
    }
  }
  if (error) {
    return report_failure(
        Status(Code::kNotFound, str_format("{}: {}", directory, error.message())));
  }
  std::ranges::sort(files);
  for (const std::string& file : files) {
    const Result<std::string> text = describe_certificate(str_format("{}/{}", directory, file));
    std::cout << file << "  " << (text.ok() ? *text : text.status().message()) << "\n";
  }
  return 0;
}

int create_certificate(const std::string& directory, const CertificateSpec& request) {
  Status status = ensure_authority(directory);
  if (status.ok()) {
    status = make_certificate(directory, request);
  }
  if (!status.ok()) {
    return report_failure(status);
  }
  const std::string stem = str_format("{}/{}", directory, request.file);
  std::cout << "made " << stem << ".pem and " << stem << ".key\n";
  return 0;
}

}  // namespace

int certs_main(const Args& args) {
  if (args.empty() || has_help_argument(args)) {
    (args.empty() ? std::cerr : std::cout) << kCertsHelp;
    return args.empty() ? 2 : 0;
  }
  const Result<cli::Arguments> arguments =
      cli::parse_arguments({args.begin() + 1, args.end()}, kCertsFlags, {});
  if (!arguments.ok()) {
    return report_usage_error("certs", arguments.status().message());
  }
  const std::string directory = arguments->value("--dir").value_or("certs");
  if (args[0] == "show") {
    return report_usage_error("certs", "no such command: certs show; did you mean list?");
  }
  if (args[0] == "list") {
    if (arguments->words.empty()) {
      return list_certificates(directory);
    }
    return report_usage_error("certs", "certs list takes no arguments");
  }
  const bool is_node_cert = args[0] == "node";
  if (!is_node_cert && args[0] != "client") {
    return report_usage_error("certs", "no such command: certs " + args[0]);
  }
  if (arguments->words.empty()) {
    return report_usage_error(
        "certs", is_node_cert ? "certs node needs a node number" : "certs client needs a name");
  }
  for (const std::string& arg : arguments->words) {
    if (is_node_cert ? !is_number(arg) : !is_safe_name(arg)) {
      return report_usage_error(
          "certs", str_format("'{}' is not a {}", arg,
                              is_node_cert ? "valid node number" : "valid client name"));
    }
  }
  const std::vector<std::string> hosts =
      split_list(arguments->value("--hosts").value_or("localhost,127.0.0.1"));
  for (const std::string& arg : arguments->words) {
    const std::string stem = (is_node_cert ? "node-" : "client-") + arg;
    const CertificateSpec request = {stem, is_node_cert ? stem : arg,
                                     is_node_cert ? hosts : std::vector<std::string>(),
                                     is_node_cert};
    if (const int code = create_certificate(directory, request); code != 0) {
      return code;
    }
  }
  return 0;
}

}  // namespace quorate::server
