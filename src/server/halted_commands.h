// SPDX-License-Identifier: Apache-2.0
// The files in the data directory that concern a command which crashes the node
// (crash_loop_guard.h):
//
//   command-G-I-P.txt        written by the node: the command, so that the operator can read it
//   skip-G-I-P.CHECKSUM      written by the operator: the node must not apply the command
//   skipped-G-I-P.CHECKSUM   the same file, renamed by the node once all replicas have agreed
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "env/disk.h"
#include "node/runtime/options.h"
#include "state/batch.h"

namespace quorate::server {

// Returns the commands that the operator wants skipped, or an error if a skip file is invalid.
[[nodiscard]] Result<std::vector<node::SkippedCommand>> read_skip_files(env::Disk& disk);

// Durably records that all replicas have agreed to skip the command.
[[nodiscard]] Status confirm_skip_file(env::Disk& disk, const node::CommandId& command);

// The implementation of node::Options::save_command. It blocks until the file is durable.
[[nodiscard]] Result<std::string> save_command(env::Disk& disk, const node::CommandId& id,
                                               const state::BatchCommand& command);

}  // namespace quorate::server
