// SPDX-License-Identifier: Apache-2.0
// View: this machine as some of its processes see it, with folders that are not there for others.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "programs/runner/child.h"

namespace quorate::worker {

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

}  // namespace quorate::worker
