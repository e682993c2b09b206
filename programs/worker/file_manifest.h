// SPDX-License-Identifier: Apache-2.0
// FileManifest: the files that tests need on a worker that has no access to the client's directory.
//
// Over a PskStream, the client asks whether the worker needs the files, sends the file list, and
// then sends the contents that the worker lacks. Contents are addressed by their SHA-256 digest, so
// files that have not changed since an earlier run are not sent again.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace quorate::worker {

struct ManifestFile {
  std::string path;    // absolute, and below one of the roots
  std::string digest;  // SHA-256 of the contents in hex; empty for a symbolic link
  uint64_t size = 0;
  bool is_executable = false;
  std::string link_target;  // target, if this is a symbolic link
};

struct FileManifest {
  // The directories on the client that contain all `files`. The worker mounts its copy of each
  // directory at the path that the directory has on the client.
  std::vector<std::string> roots;
  std::vector<ManifestFile> files;
};

[[nodiscard]] std::string to_json(const FileManifest& manifest);
// Parses the output of to_json(). Rejects a newer format, and files outside the directories in
// FileManifest::roots.
[[nodiscard]] Result<FileManifest> parse_manifest(std::string_view text);

// Returns the SHA-256 of the first `size` bytes in hex, or "" if the file cannot be read.
[[nodiscard]] std::string digest_of_file(const std::string& path, uint64_t size = UINT64_MAX);

// A chunk of a file's contents.
struct FileChunk {
  std::string_view digest;
  uint64_t offset = 0;
  std::string_view bytes;
};
void append_chunk(const FileChunk& chunk, std::string& out);
// Parses the first piece and removes it from `bytes`. Returns false if there is no valid piece.
[[nodiscard]] bool consume_chunk(std::string_view& bytes, FileChunk& chunk);

}  // namespace quorate::worker
