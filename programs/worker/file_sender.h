// SPDX-License-Identifier: Apache-2.0
// FileSender: sends the files of a project to workers that do not see its folder. Each worker has a
// thread of its own, so that one that does not respond delays no other.
#pragma once

#include <condition_variable>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "base/status.h"
#include "programs/worker/bundle.h"
#include "programs/worker/keyed_stream.h"

namespace quorate::tasks {

// Collector: fetches the files that tests have made or changed on workers, for --collect.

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

struct SessionEnds {
  std::vector<std::string> logs;    // one for each pytest process, for the controller
  std::vector<std::string> errors;  // one for each worker where something failed after the tests
};

class FileSender {
 public:
  // `list` finds the files when the first worker wants them, and again after a worker did not get
  // them all. `key`: of the run.
  FileSender(std::string key, std::function<Result<Bundle>()> list)
      : key_(std::move(key)), list_(std::move(list)) {}
  // Does not wait for workers.
  ~FileSender();
  FileSender(const FileSender&) = delete;
  FileSender& operator=(const FileSender&) = delete;

  // The worker at this address has a task of the run.
  void serve(const std::string& address, const std::string& attempt);
  // Ends the pytest processes of the run on all its workers.
  [[nodiscard]] SessionEnds end_sessions();
  // Fetches files from the workers that got those of the project.
  void collect(Collector& collector);
  // Returns what went wrong since the last call.
  [[nodiscard]] std::vector<std::string> take_problems();
  // A failure if the files of the project must not be sent as they are.
  [[nodiscard]] Status refusal();

 private:
  using Files = std::shared_ptr<const Result<Bundle>>;

  void serve_one(const std::string& address, const std::string& run);
  [[nodiscard]] Status send(const std::string& address, const std::string& run);
  [[nodiscard]] Status send_contents(const KeyedStream& worker, const Files& files,
                                     std::set<std::string> missing);
  [[nodiscard]] Files files();
  // The next worker gets a new list, unless there is one already.
  void forget(const Files& files);
  [[nodiscard]] bool ends_within(Duration time);

  const std::string key_;
  const std::function<Result<Bundle>()> list_;
  Hangup hangup_;
  std::mutex listing_;  // of files_; held while the files are listed
  Files files_;
  std::mutex mutex_;  // of everything below
  std::condition_variable ended_;
  std::set<std::string> known_;     // addresses of all workers
  std::set<std::string> supplied_;  // of those that have received the files
  std::string run_;                 // its number
  std::vector<std::string> problems_;
  Status refusal_;
  bool ends_ = false;
  std::vector<std::thread> threads_;
};

}  // namespace quorate::tasks
