// SPDX-License-Identifier: Apache-2.0
// Test fixture for jobs that read and write files in a temporary directory.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <string>
#include <utility>
#include <vector>

#include "programs/stream/checkpoint/checkpoint_storage.h"
#include "programs/stream/job/job.h"

namespace quorate::stream {

class Jobs : public testing::Test {
 protected:
  Jobs() : folder_(testing::TempDir() + "/quorate-jobs-XXXXXX") {
    EXPECT_NE(::mkdtemp(folder_.data()), nullptr);
  }
  ~Jobs() override { std::filesystem::remove_all(folder_); }

  [[nodiscard]] std::string path(const std::string& name) const { return folder_ + "/" + name; }
  // Returns the CREATE TABLE statement for a table whose rows are the lines of a file.
  [[nodiscard]] std::string table(const std::string& name, const std::string& columns,
                                  const std::string& options = "") const {
    return "CREATE TABLE " + name + " (" + columns + ") WITH (connector = 'file', path = '" +
           path(name) + "'" + options + "); ";
  }
  void write(const std::string& name, const std::vector<std::string>& lines) const {
    std::ofstream file(path(name));
    for (const std::string& line : lines) {
      file << line << "\n";
    }
  }
  // The lines of a file, sorted.
  [[nodiscard]] std::vector<std::string> read(const std::string& name) const {
    std::ifstream file(path(name));
    std::vector<std::string> lines;
    for (std::string line; std::getline(file, line);) {
      lines.push_back(line);
    }
    std::sort(lines.begin(), lines.end());
    return lines;
  }

  [[nodiscard]] Status run(const std::string& script, bool with_checkpoints = false,
                           size_t threads = 1) {
    const auto job = Job::make({{{"job.sql", script}}, OutputMode::kLines});
    RETURN_IF_ERROR(job);
    (*job)->set_reader_count(threads);
    if (with_checkpoints) {
      auto checkpoints = open_checkpoints(path("state"));
      RETURN_IF_ERROR(checkpoints);
      (*job)->enable_checkpoints(std::move(*checkpoints), std::chrono::milliseconds(1));
    }
    Status status = (*job)->run();
    notes_ = (*job)->dataflow().final_warnings();
    return status;
  }

  std::vector<std::string> notes_;  // the notes of the last job

 private:
  std::string folder_;
};

}  // namespace quorate::stream
