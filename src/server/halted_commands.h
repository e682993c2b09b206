// SPDX-License-Identifier: Apache-2.0
// The files in the data directory that concern a command which crashes the node (crash_guard.h):
//
//   command-G-I-P.txt   written by the node: the command, so that the operator can read it
//   skip-G-I-P          written by the operator: the node must skip the command
//
// No node can know that none of the others has acknowledged the command. So the operator must
// always accept the loss explicitly, and the node keeps a copy of every command that it skips, and
// of the later ones that then fail.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "env/disk.h"
#include "node/options.h"
#include "state/batch.h"

namespace quorate::server {

// Returns the commands that the operator wants skipped, or an error if a skip file is invalid.
[[nodiscard]] Result<std::vector<node::CommandId>> read_skip_files(env::Disk& disk);

// Returns when the operator wrote the command's skip file in the data directory `directory`.
[[nodiscard]] Stamp time_of_skip_file(const std::string& directory, const node::CommandId& command);

// The implementation of node::Options::save_command. It blocks until the file is durable.
[[nodiscard]] Result<std::string> save_command(env::Disk& disk, const node::CommandId& id,
                                               const state::BatchCommand& command);

}  // namespace quorate::server
