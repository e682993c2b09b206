// SPDX-License-Identifier: Apache-2.0
// Collector: fetches the files that tests have made or changed on workers, for --collect.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/status.h"
#include "programs/worker/bundle.h"
#include "programs/worker/keyed_stream.h"

namespace quorate::tasks {

class Collector {
 public:
  // The globs are relative to `folder`, an absolute path.
  Collector(std::string folder, std::vector<std::string> globs)
      : folder_(std::move(folder)), globs_(std::move(globs)) {}

  // Writes the files of one worker to their paths. If an earlier worker had other contents for a
  // path, the name gets a number: "log.txt", "log.2.txt".
  [[nodiscard]] Status fetch(const KeyedStream& worker);
  [[nodiscard]] size_t count() const { return digests_.size(); }

 private:
  [[nodiscard]] Status fetch_file(const KeyedStream& worker, const BundleFile& file);

  const std::string folder_;
  const std::vector<std::string> globs_;
  std::map<std::string, std::string> digests_;  // of the files that were written, by path
};

}  // namespace quorate::tasks
