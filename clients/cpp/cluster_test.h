// SPDX-License-Identifier: Apache-2.0
// Test fixture: three real nodes in this process, which tests can stop and restart.
#pragma once

#include <gtest/gtest.h>
#include <unistd.h>

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <filesystem>
#include <memory>
#include <string>
#include <vector>

#include "quorate/client.h"
#include "quorate/database.h"

namespace quorate {

// Returns free ports below the kernel's ephemeral range, so that no outgoing connection takes a
// node's port while the node restarts.
inline std::vector<uint16_t> free_ports(size_t count) {
  constexpr uint16_t kFirst = 20'000;
  constexpr uint16_t kSpan = 11'000;
  boost::asio::io_context loop;
  std::vector<uint16_t> ports;
  for (int attempted = 0; ports.size() < count && attempted < kSpan; ++attempted) {
    const auto port = static_cast<uint16_t>(kFirst + (::getpid() * 37 + attempted) % kSpan);
    boost::asio::ip::tcp::acceptor acceptor(loop, boost::asio::ip::tcp::v4());
    boost::system::error_code error;
    acceptor.bind({boost::asio::ip::address_v4::loopback(), port}, error);
    if (!error) {
      ports.push_back(port);
    }
  }
  return ports;
}

class ClusterTest : public ::testing::Test {
 protected:
  ClusterTest() : ports_(free_ports(6)) {
    directory_ =
        std::filesystem::temp_directory_path() / ("quorate-wire-" + std::to_string(ports_.front()));
    for (uint32_t node = 1; node <= 3; ++node) {
      addresses_ += (node > 1 ? "," : "") + std::to_string(node) +
                    "=127.0.0.1:" + std::to_string(ports_[node - 1]);
      nodes_.push_back("127.0.0.1:" + std::to_string(ports_[node + 2]));
    }
    for (uint32_t node = 1; node <= 3; ++node) {
      open(node);
    }
    for (auto& database : databases_) {
      EXPECT_TRUE(database->wait_ready(Duration::seconds(60)).ok());
    }
  }
  ~ClusterTest() override {
    databases_.clear();
    std::filesystem::remove_all(directory_);
  }

  void open(uint32_t node) {
    databases_.resize(3);
    auto opened = Database::open(
        {.directory = directory_ / ("node" + std::to_string(node)),
         .node = node,
         .settings = {{"cluster.nodes", addresses_},
                      {"cluster.groups", "4"},
                      {"cluster.partitions", "4"},
                      {"raft.listen", "127.0.0.1:" + std::to_string(ports_[node - 1])},
                      {"resp.listen", nodes_[node - 1]}},
         .http = true});
    ASSERT_TRUE(opened.ok()) << opened.status().to_string();
    databases_[node - 1] = std::move(*opened);
  }
  void close(uint32_t node) { databases_[node - 1].reset(); }

  std::vector<uint16_t> ports_;
  std::filesystem::path directory_;
  std::string addresses_;
  std::vector<std::string> nodes_;
  std::vector<std::unique_ptr<Database>> databases_;
};

}  // namespace quorate
