// SPDX-License-Identifier: Apache-2.0
// The file of a checkpoint: CRC32C of the rest, then the rest.
#pragma once

#include <string>
#include <string_view>

#include "base/status.h"

namespace quorate::stream {

[[nodiscard]] std::string framed_checkpoint(std::string_view bytes);
// Fails if the bytes are not whole. `name`: how the error calls them.
[[nodiscard]] Result<std::string> unframed_checkpoint(std::string_view framed,
                                                      const std::string& name);

// This follows the name of a file until the file is whole.
inline constexpr std::string_view kDraft = ".draft";
// When it returns, the file is whole and on the disk.
[[nodiscard]] Status write_checkpoint_file(const std::string& path, std::string_view bytes);
// Fails with unavailable if there is no such file here: a disk may not be mounted.
[[nodiscard]] Result<std::string> read_checkpoint_file(const std::string& path);

}  // namespace quorate::stream
