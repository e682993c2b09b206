// SPDX-License-Identifier: Apache-2.0
#include "quorate/database.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <chrono>
#include <thread>

#include "clients/embedded/host.h"
#include "server/admin.h"

namespace quorate {
namespace {

// Finds a loopback port that is currently free. Another process may take it before it is used.
Result<uint16_t> free_port() {
  const int probe = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  sockaddr_in address{};
  address.sin_family = AF_INET;
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  socklen_t size = sizeof address;
  auto* generic_address = reinterpret_cast<sockaddr*>(&address);
  const bool found = probe >= 0 && bind(probe, generic_address, size) == 0 &&
                     getsockname(probe, generic_address, &size) == 0;
  if (probe >= 0) {
    close(probe);
  }
  if (!found) {
    return Status(Code::kUnavailable, "no free port");
  }
  return ntohs(address.sin_port);
}

Result<server::Config> config_of(const DatabaseOptions& options) {
  RETURN_IF_ERROR(wire::require_not_empty("directory", options.directory));
  server::ConfigSources sources;
  const auto set = [&sources](std::string_view key, const std::string& value) {
    sources.arguments.push_back(server::flag_of(key));
    sources.arguments.push_back(value);
  };
  // A single node needs no fixed ports, because no peer has to find it.
  set("raft.listen", "127.0.0.1:0");
  set("http.listen", "127.0.0.1:0");
  set("resp.listen", "");  // off unless the settings give an address
  set("node", std::to_string(options.node));
  set("data", options.directory);
  for (const auto& [key, value] : options.settings) {
    set(key, value);
  }
  return server::load_config(sources);
}

}  // namespace

Database::Database(std::unique_ptr<State> state) : state_(std::move(state)) {}
Database::~Database() = default;

Result<std::unique_ptr<Database>> Database::open(const DatabaseOptions& options) {
  Result<server::Config> config = config_of(options);
  RETURN_IF_ERROR(config);
  Result<std::shared_ptr<Host>> host = Host::start(std::move(*config), options.log, options.http);
  RETURN_IF_ERROR(host);
  return std::unique_ptr<Database>(new Database(std::make_unique<State>(std::move(*host))));
}

Result<std::vector<std::unique_ptr<Database>>> Database::open_cluster(
    const DatabaseOptions& options, uint32_t nodes) {
  RETURN_IF_ERROR(wire::require_not_empty("directory", options.directory));
  RETURN_IF_ERROR(wire::require_positive("nodes", uint64_t{nodes}));
  std::vector<std::string> addresses;
  std::string members;
  for (uint32_t n = 1; n <= nodes; ++n) {
    const Result<uint16_t> port = free_port();
    RETURN_IF_ERROR(port);
    addresses.push_back("127.0.0.1:" + std::to_string(*port));
    if (n != 1) {
      members += ",";
    }
    members += std::to_string(n) + "=" + addresses.back();
  }
  std::vector<std::unique_ptr<Database>> databases;
  for (uint32_t n = 1; n <= nodes; ++n) {
    DatabaseOptions node_options = options;
    node_options.node = n;
    node_options.directory = options.directory + "/node" + std::to_string(n);
    node_options.settings["cluster.nodes"] = members;
    node_options.settings["raft.listen"] = addresses[n - 1];
    Result<std::unique_ptr<Database>> database = open(node_options);
    RETURN_IF_ERROR(database);
    databases.push_back(std::move(*database));
  }
  return databases;
}

Status Database::wait_ready(Duration timeout) {
  RETURN_IF_ERROR(wire::check_may_block());
  const auto deadline = std::chrono::steady_clock::now() + timeout.to_chrono();
  while (true) {
    std::promise<std::string> reason_promise;
    state_->host->post([&host = *state_->host, &reason_promise] {
      std::string reason;
      reason_promise.set_value(host.runtime().admin().ready(reason) ? "" : reason);
    });
    const std::string reason = reason_promise.get_future().get();
    if (reason.empty()) {
      return Status::success();
    }
    if (std::chrono::steady_clock::now() >= deadline) {
      return Status(Code::kTimeout, "not ready: " + reason);
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
}

uint16_t Database::http_port() const { return state_->host->runtime().http_port(); }
uint16_t Database::resp_port() const { return state_->host->runtime().resp_port(); }

}  // namespace quorate
