// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/journal.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fstream>
#include <iterator>

namespace quorate::worker {

namespace {

// A longer file is rewritten with the open entries only.
constexpr uint64_t kSizeMax = 4 * 1024 * 1024;
constexpr int kJournalMode = 0600;
constexpr uint32_t kJournalFormat = 1;
constexpr std::string_view kFormatWord = "format ";
constexpr std::string_view kBegan = "began ";
constexpr std::string_view kResult = "result ";
constexpr std::string_view kDone = "done ";

std::string first_line() {
  return std::string(kFormatWord) + std::to_string(kJournalFormat) + "\n";
}

Result<tasks::TaskResult> result_in(const std::string& text) {
  const auto result =
      client::received<tasks::verbs::TaskResult>(client::parse_body(text, "the journal"));
  RETURN_IF_ERROR(result);
  return tasks::owned(*result);
}

}  // namespace

Result<Journal> Journal::open(const std::string& path) {
  Journal journal;
  journal.path_ = path;
  std::ifstream file(path, std::ios::binary);
  const std::string text((std::istreambuf_iterator<char>(file)), std::istreambuf_iterator<char>());
  std::string_view rest = text;
  if (rest.starts_with(kFormatWord) && !rest.starts_with(first_line())) {
    return Status(Code::kPreconditionFailed,
                  path + " was written by a later release: use that one, or remove the file");
  }
  // The last line may be cut: the process died while it wrote it.
  for (size_t end = rest.find('\n'); end != std::string_view::npos; end = rest.find('\n')) {
    journal.take_line(rest.substr(0, end));
    rest.remove_prefix(end + 1);
  }
  RETURN_IF_ERROR(journal.rewrite());
  return journal;
}

void Journal::take_line(std::string_view line) {
  if (line.starts_with(kBegan)) {
    open_.emplace(line.substr(kBegan.size()), "");
  } else if (line.starts_with(kDone)) {
    open_.erase(std::string(line.substr(kDone.size())));
  } else if (line.starts_with(kResult)) {
    const std::string text(line.substr(kResult.size()));
    if (const Result<tasks::TaskResult> result = result_in(text); result.ok()) {
      open_[result->attempt] = text;
    }
  }
}

std::vector<tasks::TaskResult> Journal::unreported() const {
  std::vector<tasks::TaskResult> results;
  for (const auto& [attempt, text] : open_) {
    if (text.empty()) {
      tasks::TaskResult lost;
      lost.attempt = attempt;
      lost.outcome = runner::Outcome::kLost;
      lost.message = "the worker was killed while it ran this task";
      results.push_back(std::move(lost));
    } else {
      results.push_back(*result_in(text));
    }
  }
  return results;
}

void Journal::begin(const std::vector<std::string>& attempts) {
  std::string lines;
  for (const std::string& attempt : attempts) {
    open_.emplace(attempt, "");
    lines.append(kBegan).append(attempt).append("\n");
  }
  append(lines);
}

void Journal::keep(const std::vector<tasks::TaskResult>& results) {
  std::string lines;
  for (const tasks::TaskResult& result : results) {
    std::string& text = open_[result.attempt];
    text = client::json_of(client::Fields(tasks::declared(result)));
    lines.append(kResult).append(text).append("\n");
  }
  append(lines);
}

void Journal::finish(const std::vector<std::string>& attempts) {
  std::string lines;
  for (const std::string& attempt : attempts) {
    open_.erase(attempt);
    lines.append(kDone).append(attempt).append("\n");
  }
  append(lines);
  if (size_ > kSizeMax) {
    // If there is no room for a new file, the old one continues to grow.
    size_ = rewrite().ok() ? size_ : 0;
  }
}

// A line that cannot be written costs a repetition after a crash, and nothing now.
void Journal::append(const std::string& lines) {
  const ssize_t count = ::write(file_.get(), lines.data(), lines.size());
  size_ += count > 0 ? static_cast<uint64_t>(count) : 0;
}

Status Journal::rewrite() {
  const std::string part = path_ + ".part";
  runner::Descriptor file(
      ::open(part.c_str(), O_CREAT | O_TRUNC | O_WRONLY | O_APPEND | O_CLOEXEC, kJournalMode));
  std::string lines = first_line();
  for (const auto& [attempt, text] : open_) {
    lines.append(text.empty() ? kBegan : kResult).append(text.empty() ? attempt : text) += '\n';
  }
  const bool is_written =
      ::write(file.get(), lines.data(), lines.size()) == static_cast<ssize_t>(lines.size());
  if (!is_written || std::rename(part.c_str(), path_.c_str()) != 0) {
    return Status(Code::kUnavailable,
                  "cannot write " + path_ + ": " + std::string(std::strerror(errno)));
  }
  file_ = std::move(file);
  size_ = lines.size();
  return Status::success();
}

}  // namespace quorate::worker
