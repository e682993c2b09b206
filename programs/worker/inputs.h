// SPDX-License-Identifier: Apache-2.0
// UploadedInputs: the files that clients have uploaded for their runs (see
// programs/worker/file_manifest.h).
//
// Contents are cached by their SHA-256 for later runs. Each run gets its own copy, because tests
// write into their directories. A mount namespace makes the copy appear at the same path as on the
// client's machine.
//
// Thread-safe: the main thread asks for the files, and the threads of OutputServer receive them.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/format.h"
#include "base/status.h"
#include "base/time.h"
#include "programs/system/descriptor.h"
#include "programs/worker/file_manifest.h"

namespace quorate::worker {

// A directory to mount in a "view": a private mount namespace for the processes of one test run.
struct MountPoint {
  std::string path;    // mount point in the view; need not exist
  std::string source;  // the real directory
};

// Creates a view, which is a mount namespace in which `mounts` are mounted. Returns descriptors for
// its user namespace (if one was needed) and its mount namespace, in the order in which a process
// must enter them. The namespaces exist as long as a descriptor or a process refers to them.
// `scratch` is an unused path prefix for temporary mount points.
[[nodiscard]] Result<std::vector<system::Descriptor>> create_mount_namespace(
    const std::vector<MountPoint>& mounts, const std::string& scratch);

// Translates an absolute path as tests see it, inside the mount namespace with `mounts`, to the
// path of the same file as the worker process sees it.
[[nodiscard]] std::string to_host_path(const std::vector<MountPoint>& mounts,
                                       const std::string& path);

// Returns the start of an nsenter command line that runs a command inside `namespaces`. The caller
// must append the working directory and then the command.
[[nodiscard]] std::vector<std::string> nsenter_command(
    const std::vector<system::Descriptor>& namespaces);

class UploadedInputs {
 public:
  // `bytes_max` limits the size of the content cache.
  UploadedInputs(std::string folder, uint64_t bytes_max);

  enum class State : uint8_t { kMissing, kReady, kFailed };
  struct LookupResult {
    State state = State::kMissing;
    std::string error = {};
    // The nsenter command prefix that runs a command in the mount namespace with these files (see
    // nsenter_command()). It is valid until remove_unused() removes the run.
    std::vector<std::string> command_prefix = {};
    Duration idle_time = {};  // time since the last message from the client
    std::vector<MountPoint> mounts = {};
    bool is_set_up = false;
  };
  // Returns the state of the files of test run number `run`. The first call registers the run and
  // its secret `key`; uploads are rejected before that. If `key` differs from the registered key,
  // the stored files belong to another cluster's run with the same number, and are discarded.
  [[nodiscard]] LookupResult find(const std::string& run, const std::string& key);
  // Records that the project's setup command (such as `npm ci`) has succeeded in this run's copy of
  // the files, so that it does not run again for later tasks.
  void confirm_setup(const std::string& run);
  // Removes the files of runs that have been idle for a while. `busy_runs` lists the runs that have
  // tasks.
  void remove_unused(const std::set<std::string>& busy_runs);

  // Returns the secret key with which the run's client authenticates, or "" if find() has not
  // registered the run.
  [[nodiscard]] std::string key_of(const std::string& run) const;
  // Returns true if a task is waiting for the run's files. The call also resets the run's idle
  // timer, so the files are not removed while the client keeps polling.
  [[nodiscard]] bool poll_needs_upload(const std::string& run);
  // The first step of an upload: accepts the client's list of files, and returns the digests of the
  // contents that this worker still needs.
  [[nodiscard]] Result<std::vector<std::string>> accept_manifest(const std::string& run,
                                                                 std::string_view text);
  [[nodiscard]] Status accept_contents(const std::string& run, std::string_view chunks);
  // Returns the files that the run's tests created or modified, for --collect. Only files below
  // `folder` that match one of `globs` are included.
  [[nodiscard]] Result<FileManifest> find_artifacts(const std::string& run,
                                                    const std::string& folder,
                                                    const std::vector<std::string>& globs) const;
  // Returns a chunk of one of the run's files, or "" at the end of the file or on error.
  [[nodiscard]] std::string read(const std::string& run, const std::string& path,
                                 uint64_t offset) const;

 private:
  struct RunInputs {
    std::string key;
    State state = State::kMissing;
    std::string error = {};
    std::vector<system::Descriptor> namespaces = {};
    int digest_mismatches = 0;  // how often an uploaded file did not match its digest
    Instant last_message_at = {};
    Instant used_at = {};
    std::vector<MountPoint> mounts = {};
    std::shared_ptr<const FileManifest> manifest = {};
    bool is_set_up = false;
  };
  struct Upload {
    FileManifest manifest = {};
    // The size of each file that has not been uploaded yet, keyed by digest.
    std::map<std::string, uint64_t> missing = {};
  };

  [[nodiscard]] std::string cache_path_of(std::string_view digest) const;
  [[nodiscard]] bool has_contents(const std::string& digest);
  [[nodiscard]] std::string run_folder(const std::string& run) const {
    return str_format("{}/{}", runs_folder_, run);
  }
  [[nodiscard]] bool record_upload_activity(const std::string& run);
  [[nodiscard]] Status store_chunk(const std::string& run, const FileChunk& chunk);
  [[nodiscard]] Status reject_digest_mismatch(const std::string& run_number,
                                              std::string_view digest);
  void finish_upload(const std::string& run_number, const FileManifest& manifest);
  // Stores the namespaces in which the run's files are mounted, and marks the files as ready. If
  // `namespaces` is an error, marks them as failed instead.
  void set_namespaces(const std::string& run_number,
                      Result<std::vector<system::Descriptor>> namespaces);
  [[nodiscard]] Status copy_files(const std::string& run_number,
                                  const FileManifest& manifest) const;

  const std::string cache_folder_;
  const std::string runs_folder_;
  const uint64_t bytes_max_;
  // Held during an upload step; guards uploads_ and verified_digests_. Acquired before mutex_.
  std::mutex upload_mutex_;
  std::map<std::string, Upload> uploads_;
  std::set<std::string> verified_digests_;  // digests of cached files verified by this process
  mutable std::mutex mutex_;                // guards everything below; held only briefly
  std::map<std::string, RunInputs> runs_;
};

}  // namespace quorate::worker
