// SPDX-License-Identifier: Apache-2.0
// Inputs: the files that clients have sent for their runs (programs/worker/bundle.h).
//
// Contents are kept by their SHA-256 for later runs. Each run has a copy of its own, since tests
// write into their folders, and processes see it at the path that it has on the client's machine.
//
// One thread runs tasks and asks for files; others receive them.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "programs/runner/child.h"
#include "programs/worker/bundle.h"

namespace quorate::worker {

// View: this machine as some of its processes see it, with folders that are not there for others.

struct Place {
  std::string path;      // where the processes see the folder; it need not exist
  std::string contents;  // the folder
};

// Returns the namespaces in which a process has the view, in the order in which it enters them.
// They last while one of these descriptors or one of the processes does. `scratch`: a folder that
// does not exist yet.
[[nodiscard]] Result<std::vector<runner::Descriptor>> make_view(const std::vector<Place>& places,
                                                                const std::string& scratch);

// Returns where this process finds what the processes of the view see at an absolute path.
[[nodiscard]] std::string own_path(const std::vector<Place>& places, const std::string& path);

// Returns the words in front of a command that has the view. The next word is its folder.
[[nodiscard]] std::vector<std::string> words_to_enter(
    const std::vector<runner::Descriptor>& namespaces);

class Inputs {
 public:
  // `bytes_max`: for the contents that are kept.
  Inputs(std::string folder, uint64_t bytes_max);

  enum class State : uint8_t { kMissing, kReady, kFailed };
  struct Found {
    State state = State::kMissing;
    std::string error = {};
    // In front of each command, before its folder; valid until the files are forgotten.
    std::vector<std::string> words = {};
    Duration silence = {};  // since the client was last heard
    std::vector<Place> places = {};
    bool is_set_up = false;
  };
  // Returns how far the files of a run are. From the first call on, its client can send them. The
  // run of another cluster may have the same number, but it has another key.
  [[nodiscard]] Found find(const std::string& run, const std::string& key);
  // The set-up of the run has succeeded in the files that find() returns now.
  void confirm_setup(const std::string& run);
  // Removes the files of runs that have had no task here for some time. `busy`: runs with tasks.
  void forget_unused(const std::set<std::string>& busy);

  // Empty if no task has asked for files of this run.
  [[nodiscard]] std::string key_of(const std::string& run) const;
  // Returns whether a task waits for the files of this run. They are kept while its client asks.
  [[nodiscard]] bool is_wanted(const std::string& run);
  // Returns the digests whose contents are missing.
  [[nodiscard]] Result<std::vector<std::string>> take_list(const std::string& run,
                                                           std::string_view text);
  [[nodiscard]] Status take_contents(const std::string& run, std::string_view pieces);
  // Returns the files below a folder that match a glob and are not as the client has sent them.
  [[nodiscard]] Result<tasks::Bundle> find_made(const std::string& run, const std::string& folder,
                                                const std::vector<std::string>& globs) const;
  // Returns a piece of a file of the run; it is empty at the end.
  [[nodiscard]] std::string read(const std::string& run, const std::string& path,
                                 uint64_t offset) const;

 private:
  struct Run {
    std::string key;
    State state = State::kMissing;
    std::string error = {};
    std::vector<runner::Descriptor> namespaces = {};
    int changes = 0;  // files that were not as the client had described them
    Instant heard_at = {};
    Instant used_at = {};
    std::vector<Place> places = {};
    std::shared_ptr<const tasks::Bundle> sent = {};
    bool is_set_up = false;
  };
  struct Upload {
    tasks::Bundle bundle = {};
    std::map<std::string, uint64_t> missing = {};  // sizes, by digest
  };

  [[nodiscard]] std::string path_of(std::string_view digest) const;
  [[nodiscard]] bool has_contents(const std::string& digest);
  [[nodiscard]] std::string tree_of(const std::string& run) const { return trees_ + "/" + run; }
  [[nodiscard]] bool hear(const std::string& run);
  [[nodiscard]] Status take_piece(const std::string& run, const tasks::Piece& piece);
  [[nodiscard]] Status refuse_changed(const std::string& name, std::string_view digest);
  void finish(const std::string& name, const tasks::Bundle& bundle);
  // From now on, the tasks of the run can begin, or the worker refuses them with this reason.
  void set_view(const std::string& name, Result<std::vector<runner::Descriptor>> view);
  [[nodiscard]] Status copy_files(const std::string& name, const tasks::Bundle& bundle) const;

  const std::string contents_;
  const std::string trees_;
  const uint64_t bytes_max_;
  // Held while files are written and read. If both locks are needed, this one must be taken first.
  std::mutex receiving_;
  std::map<std::string, Upload> uploads_;
  std::set<std::string> verified_;  // digests of files that this process has read
  mutable std::mutex mutex_;        // of everything below; never for long
  std::map<std::string, Run> runs_;
};

}  // namespace quorate::worker
