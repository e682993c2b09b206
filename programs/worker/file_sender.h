// SPDX-License-Identifier: Apache-2.0
// File transfer between a test client and workers that have no access to its directory. FileSender
// uploads the project; ArtifactCollector downloads the files that tests produced.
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
#include "programs/worker/file_manifest.h"
#include "programs/worker/psk_stream.h"

namespace quorate::worker {

// Downloads the files that tests created or changed on workers, for --collect.
class ArtifactCollector {
 public:
  // The globs are relative to `folder`, an absolute path.
  ArtifactCollector(std::string folder, std::vector<std::string> globs)
      : folder_(std::move(folder)), globs_(std::move(globs)) {}

  // Downloads the matching files of one worker. If another worker delivered different contents for
  // the same path, a number is added to the name: "log.txt", "log.2.txt".
  [[nodiscard]] Status fetch(const PskStream& worker);
  [[nodiscard]] size_t count() const { return digests_.size(); }

 private:
  [[nodiscard]] Status fetch_file(const PskStream& worker, const ManifestFile& file);

  const std::string folder_;
  const std::vector<std::string> globs_;
  std::map<std::string, std::string> digests_;  // digests of the written files, by path
};

struct PytestSessionResults {
  // The log that each pytest process sends when it exits. The client passes it to
  // PytestController::add_log(), to verify the teardown of that process.
  std::vector<std::string> logs;
  std::vector<std::string> errors;  // one for each worker whose session teardown failed
};

// Uploads the project's files to the workers that need them. It uses one thread per worker, so that
// an unresponsive worker does not delay the others.
class FileSender {
 public:
  // `list_files` builds the file list. It is called when the first worker needs the files, and
  // again after a failed transfer. `key` is the secret key of the test run, with which the TLS
  // connections to the workers are authenticated.
  FileSender(std::string key, std::function<Result<FileManifest>()> list_files)
      : secret_key_(std::move(key)), list_files_(std::move(list_files)) {}
  // Aborts all transfers in progress, so an unresponsive worker does not block the destructor.
  ~FileSender();
  FileSender(const FileSender&) = delete;
  FileSender& operator=(const FileSender&) = delete;

  // Starts a thread that uploads the project's files to the worker at `address` whenever that
  // worker lacks them. Does nothing if the thread exists already. `attempt` is the ID of any task
  // execution on that worker. It is needed only because it contains the ID of the test run.
  void start_upload(const std::string& address, const std::string& attempt);
  // Asks all workers to end the pytest processes that they keep for this run, which tears down the
  // pytest sessions. Waits until they have exited, or until `should_stop` returns true. Returns the
  // addresses of the workers of 0.4.0, which do not know this request.
  [[nodiscard]] std::set<std::string> wait_for_pytest(const std::function<bool()>& should_stop);
  // Returns the logs and teardown errors of the sessions. A worker of 0.4.0 ends them only now.
  [[nodiscard]] PytestSessionResults end_sessions();
  // Downloads files from every worker that received the project.
  void collect(ArtifactCollector& collector);
  // Returns the errors that occurred since the last call.
  [[nodiscard]] std::vector<std::string> drain_errors();
  // Returns the error if the `list_files` callback has refused to list the project's files. For
  // example, the user may first have to say whether git-ignored files are sent. A retry would not
  // help.
  [[nodiscard]] Status listing_error();

 private:
  using SharedManifest = std::shared_ptr<const Result<FileManifest>>;

  void upload_loop(const std::string& address, const std::string& run);
  [[nodiscard]] Status send(const std::string& address, const std::string& run);
  [[nodiscard]] Status send_contents(const PskStream& worker, const SharedManifest& files,
                                     std::set<std::string> missing);
  [[nodiscard]] SharedManifest manifest();
  // Discards the cached file list `files`, so that the next transfer lists the files again. Does
  // nothing if another thread has already replaced that list.
  void invalidate_manifest(const SharedManifest& files);
  // Sleeps for `time`. Returns true, possibly early, if the sender is being destroyed.
  [[nodiscard]] bool sleep_unless_stopping(Duration time);

  const std::string secret_key_;
  const std::function<Result<FileManifest>()> list_files_;
  SocketCanceller canceller_;
  std::mutex listing_mutex_;  // guards manifest_; held while the files are listed
  SharedManifest manifest_;
  std::mutex mutex_;  // guards everything below
  std::condition_variable stop_requested_;
  std::set<std::string> known_workers_;       // addresses of all workers
  std::set<std::string> workers_with_files_;  // addresses of workers that have the files
  std::string run_number_;                    // the number of the run
  std::vector<std::string> errors_;
  Status listing_error_;
  bool is_stopping_ = false;
  std::vector<std::thread> threads_;
};

}  // namespace quorate::worker
