// SPDX-License-Identifier: Apache-2.0
// Tests of links between nodes that authenticate with TLS certificates.
#include <cstdlib>
#include <filesystem>

#include "os/threaded_node_test.h"

namespace quorate::os {
namespace {

class NetTls : public ::testing::Test {
 protected:
  static void SetUpTestSuite() {
    std::string pattern = ::testing::TempDir() + "/quorate-tls-XXXXXX";
    ASSERT_NE(::mkdtemp(pattern.data()), nullptr);
    directory_ = pattern;
    make_authority("ca");
    make_authority("other-ca");
    make_certificate("one", "ca", "/CN=node-1", "");
    make_certificate("two", "ca", "/CN=somebody", "subjectAltName=DNS:example.org,DNS:node-2");
    make_certificate("stranger", "other-ca", "/CN=node-2", "");
  }
  static void TearDownTestSuite() { std::filesystem::remove_all(directory_); }

  static void run(const std::string& command) {
    EXPECT_EQ(std::system(("cd " + directory_ + " && " + command + " >log 2>&1").c_str()), 0)
        << command;
  }
  static void make_authority(const std::string& name) {
    run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 "
        "-subj /CN=" +
        name + " -keyout " + name + ".key -out " + name + ".pem");
  }
  static void make_certificate(const std::string& name, const std::string& authority,
                               const std::string& subject, const std::string& extension) {
    run("openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj " + subject +
        " -keyout " + name + ".key -out " + name + ".csr && echo '" + extension + "' >" + name +
        ".ext && openssl x509 -req -days 2 -in " + name + ".csr -CA " + authority + ".pem -CAkey " +
        authority + ".key -CAcreateserial -extfile " + name + ".ext -out " + name + ".pem");
  }

  static Net::Options secured(uint32_t node, const std::string& certificate) {
    Net::Options options = options_of(node);
    options.tls = TlsFiles{directory_ + "/ca.pem", directory_ + "/" + certificate + ".pem",
                           directory_ + "/" + certificate + ".key"};
    return options;
  }

  static std::string directory_;
};

std::string NetTls::directory_;

TEST_F(NetTls, nodes_with_valid_certificates_exchange_frames) {
  ThreadedNode a(secured(1, "one"));
  ThreadedNode b(secured(2, "two"));
  b.echo = true;
  a.meet(b);
  b.meet(a);
  ASSERT_TRUE(linked_both_ways(a, b));
  std::vector<std::string> expected;
  for (int i = 0; i < 300; ++i) {
    const std::string frame(static_cast<size_t>(1 + i * i * 5), 'x');
    EXPECT_TRUE(a.send(NodeId(2), frame));
    expected.push_back("echo " + frame);
  }
  EXPECT_TRUE(wait_until([&] { return a.frames(NodeId(2)).size() == expected.size(); }));
  EXPECT_EQ(a.frames(NodeId(2)), expected);
}

TEST_F(NetTls, a_duplicate_process_learns_of_the_first_and_connects_after_it_exits) {
  ThreadedNode peer(secured(1, "one"));
  ThreadedNode second(secured(2, "two"));
  expect_that_the_second_waits(peer, std::make_unique<ThreadedNode>(secured(2, "two")), second);
}

TEST_F(NetTls, the_certificate_of_another_node_or_authority_is_refused) {
  ThreadedNode a(secured(1, "one"));
  for (const char* certificate : {"one", "stranger"}) {
    const uint64_t before = a.counters().refused_tls;
    ThreadedNode b(secured(2, certificate));
    b.meet(a);
    EXPECT_TRUE(wait_until([&] { return a.counters().refused_tls > before; })) << certificate;
    EXPECT_EQ(a.counters().links_up, 0u);
  }
}

TEST_F(NetTls, a_node_without_tls_is_refused) {
  ThreadedNode a(secured(1, "one"));
  ThreadedNode b(options_of(2));
  b.meet(a);
  EXPECT_TRUE(wait_until([&] { return a.counters().refused_tls >= 1; }));
  EXPECT_EQ(a.counters().links_up, 0u);
  EXPECT_EQ(b.counters().links_up, 0u);
}

// Nodes that start together dial each other, and then hang up the redundant connection.
TEST_F(NetTls, a_peer_that_disconnects_is_not_reported_as_lacking_a_certificate) {
  ThreadedNode a(secured(1, "one"));
  for (int i = 0; i < 3; ++i) {
    const RawPeer hangs_up(a.port());
  }
  ThreadedNode b(secured(2, "two"));
  b.meet(a);
  ASSERT_TRUE(linked_both_ways(a, b));
  EXPECT_EQ(a.counters().refused_tls, 0u);
}

TEST_F(NetTls, an_error_names_the_unusable_tls_file) {
  Loop loop;
  Net::Options options = secured(1, "one");
  options.tls->key = directory_ + "/two.key";
  EXPECT_FALSE(Net::open(loop, options).ok());
  options = secured(1, "missing");
  const Result<std::unique_ptr<Net>> net = Net::open(loop, options);
  ASSERT_FALSE(net.ok());
  EXPECT_NE(net.status().message().find("missing.pem"), std::string::npos);
}

}  // namespace
}  // namespace quorate::os
