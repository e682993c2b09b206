// SPDX-License-Identifier: Apache-2.0
#include "server/halted_commands.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <string_view>

#include "base/codec.h"
#include "base/format.h"
#include "resp/client/diagnostics.h"
#include "server/monitors/long_command_monitor.h"
#include "server/services/kv_work.h"

namespace quorate::server {
namespace {

constexpr char kSkipPrefix[] = "skip-";
constexpr char kSkippedPrefix[] = "skipped-";

// Writes text to a file in small pieces, because the node may have crashed for lack of memory.
class CommandDumpWriter {
 public:
  explicit CommandDumpWriter(env::File& file) : file_(file) {}

  void add_text(std::string_view text) {
    text_.append(text);
    if (text_.size() >= kPieceBytes) {
      flush();
    }
  }
  // Quotes the bytes as MONITOR does, which redis-cli also accepts as input.
  void add_quoted(std::string_view bytes) {
    add_text("\"");
    for (size_t at = 0; at < bytes.size(); at += kPieceBytes) {
      std::string escaped;
      resp::append_escaped(bytes.substr(at, kPieceBytes), escaped);
      add_text(escaped);
    }
    add_text("\"");
  }
  // Adds one line for each command that redis::append_command() has encoded.
  void add_redis_commands(std::string_view encoded) {
    for (Reader reader(encoded); reader.ok() && reader.remaining() > 0;) {
      for (uint64_t words_left = reader.varint(); reader.ok() && words_left > 0; --words_left) {
        add_quoted(reader.bytes());
        add_text(words_left > 1 ? " " : "\n");
      }
    }
  }
  [[nodiscard]] Status finish() {
    flush();
    RETURN_IF_ERROR(first_error_);
    RETURN_IF_ERROR(file_.truncate(offset_));
    return file_.sync_blocking();
  }

 private:
  static constexpr size_t kPieceBytes = 64 * 1024;

  void flush() {
    if (first_error_.ok() && !text_.empty()) {
      first_error_ = file_.write_blocking(offset_, text_);
    }
    offset_ += text_.size();
    text_.clear();
  }

  env::File& file_;
  std::string text_;
  uint64_t offset_ = 0;
  Status first_error_;
};

}  // namespace

Result<std::vector<node::SkippedCommand>> read_skip_files(env::Disk& disk) {
  const Result<std::vector<std::string>> names = disk.list("");
  RETURN_IF_ERROR(names);
  std::vector<node::SkippedCommand> skips;
  for (const std::string& name : *names) {
    const bool is_confirmed = name.starts_with(kSkippedPrefix);
    if (!is_confirmed && !name.starts_with(kSkipPrefix)) {
      continue;
    }
    const std::string stem = name.substr(0, name.find('.'));
    const auto command = node::CommandId::parse(stem.substr(stem.find('-') + 1));
    if (!command.has_value() || name != node::SkippedCommand::file_name(*command, is_confirmed)) {
      return Status(
          Code::kInvalidArgument,
          str_format(
              "the file {} in the data directory has an invalid command number or checksum; remove "
              "it, and copy the name of the skip file from the message about the halt",
              name));
    }
    if (is_confirmed ||
        std::ranges::count(*names, node::SkippedCommand::file_name(*command, true)) == 0) {
      skips.push_back({*command, is_confirmed});
    }
  }
  // Other nodes rely on this node not to apply these commands, even after a power cut.
  if (!skips.empty()) {
    RETURN_IF_ERROR(disk.sync_directory(""));
  }
  return skips;
}

Status confirm_skip_file(env::Disk& disk, const node::CommandId& command) {
  RETURN_IF_ERROR(disk.rename(node::SkippedCommand::file_name(command),
                              node::SkippedCommand::file_name(command, true)));
  return disk.sync_directory("");
}

Result<std::string> save_command(env::Disk& disk, const node::CommandId& id,
                                 const state::BatchCommand& command) {
  const std::string name = str_format("command-{}.txt", id.text());
  const Result<std::unique_ptr<env::File>> file = disk.open(name, env::OpenMode::kCreate);
  RETURN_IF_ERROR(file);
  CommandDumpWriter out(**file);
  out.add_text(str_format("# {}\n", name_of_command(command)));
  if (const std::optional<RedisCommandsView> commands = redis_commands_in(command)) {
    out.add_text(str_format("# keyspace id {}, database {}\n", commands->keyspace, commands->db));
    for (const std::string_view key : commands->condition_keys) {
      out.add_text("# has a condition on the key ");
      out.add_quoted(key);
      out.add_text("\n");
    }
    out.add_redis_commands(commands->encoded);
    out.add_text(
        commands->else_commands.empty() ? "" : "# or, if the conditions of KV.TXN are false:\n");
    out.add_redis_commands(commands->else_commands);
  } else {
    out.add_quoted(command.body);
    out.add_text("\n");
  }
  RETURN_IF_ERROR(out.finish());
  RETURN_IF_ERROR(disk.sync_directory(""));
  return name;
}

}  // namespace quorate::server
