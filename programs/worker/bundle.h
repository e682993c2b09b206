// SPDX-License-Identifier: Apache-2.0
// Bundle: the files that tests need on a worker that does not see the folder of their client.
//
// The client asks the worker whether it wants them, sends the list, and then the contents that the
// worker lacks (KeyedStream). Contents are named by their SHA-256, so what has not changed since an
// earlier run is not sent again.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace quorate::tasks {

struct BundleFile {
  std::string path;    // absolute, and below one of the roots
  std::string digest;  // of its contents, as hex; empty for a symbolic link
  uint64_t size = 0;
  bool is_executable = false;
  std::string link;  // where a symbolic link leads
};

struct Bundle {
  std::vector<std::string> roots;  // folders that the worker shows at the same paths
  std::vector<BundleFile> files;
};

[[nodiscard]] std::string to_json(const Bundle& bundle);
// Refuses paths that lead out of the roots.
[[nodiscard]] Result<Bundle> read_bundle(std::string_view text);

// The digest of the first `size` bytes, or of all. Empty if the file cannot be read.
[[nodiscard]] std::string digest_of_file(const std::string& path, uint64_t size = UINT64_MAX);

// A part of the contents of one file.
struct Piece {
  std::string_view digest;
  uint64_t offset = 0;
  std::string_view bytes;
};
void put_piece(const Piece& piece, std::string& out);
// Takes the first piece away from `bytes`. False if there is none.
[[nodiscard]] bool take_piece(std::string_view& bytes, Piece& piece);

}  // namespace quorate::tasks
