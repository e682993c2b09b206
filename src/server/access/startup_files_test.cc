// SPDX-License-Identifier: Apache-2.0
#include "server/access/startup_files.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "server/access/certificates.h"

namespace quorate::server {
namespace {

class StartupFilesTest : public ::testing::Test {
 protected:
  // Tests run in parallel, so each has its own directory.
  StartupFilesTest() : folder_(::testing::TempDir() + "/quorate-files-XXXXXX") {
    EXPECT_NE(mkdtemp(folder_.data()), nullptr);
    EXPECT_TRUE(ensure_authority(folder_).ok());
    for (const char* name : {"node-1", "node-2"}) {
      EXPECT_TRUE(make_certificate(folder_, {name, name, {"localhost"}, true}).ok());
    }
    std::ofstream(folder_ + "/token") << std::string(40, 'x') << "\n";
    std::filesystem::permissions(folder_ + "/token", std::filesystem::perms::owner_read);
  }
  ~StartupFilesTest() override { std::filesystem::remove_all(folder_); }

  [[nodiscard]] StartupFiles whole() const {
    return {folder_ + "/new/data", folder_ + "/ca.pem", folder_ + "/node-1.pem",
            folder_ + "/node-1.key", folder_ + "/token"};
  }

  std::string folder_;
};

TEST_F(StartupFilesTest, valid_startup_files_pass_the_check) {
  EXPECT_EQ(check_files(whole()).message(), "");
  EXPECT_TRUE(check_files({.data_directory = folder_}).ok());
  EXPECT_FALSE(std::filesystem::exists(folder_ + "/new")) << "a check makes nothing";
}

TEST_F(StartupFilesTest, each_invalid_file_is_named_in_the_error) {
  StartupFiles files = whole();
  files.key = folder_ + "/node-2.key";
  EXPECT_NE(check_files(files).message().find("tls: "), std::string::npos);
  files = whole();
  files.certificate = folder_ + "/none.pem";
  EXPECT_NE(check_files(files).message().find("/none.pem"), std::string::npos);
  files = whole();
  files.root_token_file = folder_ + "/ca.pem";
  EXPECT_NE(check_files(files).message().find("is accessible to other users"), std::string::npos);
  files = whole();
  files.data_directory = folder_ + "/token/data";
  EXPECT_NE(check_files(files).message().find("is not a directory"), std::string::npos);
}

TEST_F(StartupFilesTest, a_certificate_of_another_node_or_authority_is_refused) {
  StartupFiles files = whole();
  files.node = NodeId(1001);
  EXPECT_EQ(check_files(files).message(), "") << "a further process of node 1";
  files.node = NodeId(2);
  EXPECT_TRUE(check_files(files).message().ends_with("because it does not name node-2"));
  files = whole();
  ASSERT_TRUE(ensure_authority(folder_ + "/other").ok());
  files.ca_certificate = folder_ + "/other/ca.pem";
  EXPECT_NE(check_files(files).message().find("it does not verify against the authority"),
            std::string::npos);
  EXPECT_FALSE(make_certificate(folder_, {"client", "node-1", {}, false}).ok());
  ASSERT_TRUE(make_certificate(folder_, {"other/node-1", "node-1", {}, false}).ok());
  files = whole();
  files.certificate = folder_ + "/other/node-1.pem";
  files.key = folder_ + "/other/node-1.key";
  EXPECT_NE(check_files(files).message().find("purpose"), std::string::npos);
}

TEST_F(StartupFilesTest, all_errors_are_reported_together) {
  StartupFiles files = whole();
  files.data_directory = folder_ + "/token";
  files.ca_certificate = folder_ + "/none.pem";
  files.root_token_file = folder_ + "/none";
  const std::string message = check_files(files).message();
  EXPECT_EQ(std::count(message.begin(), message.end(), '\n'), 2) << message;
}

}  // namespace
}  // namespace quorate::server
