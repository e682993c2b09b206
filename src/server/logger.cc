// SPDX-License-Identifier: Apache-2.0
#include "server/logger.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <ctime>

#include "base/format.h"
#include "base/text.h"
#include "base/time.h"

namespace quorate::server {
namespace {

constexpr std::string_view kLevelNames[] = {" info  ", " warn  ", " error "};

// Returns the syslog priority of a line, whose level follows its time.
std::string_view journal_prefix_of(std::string_view line) {
  constexpr std::string_view kPrefixes[] = {"<6>", "<4>", "<3>"};
  line.remove_prefix(std::min(line.find(' '), line.size()));
  for (size_t level = 0; level < std::size(kLevelNames); ++level) {
    if (line.starts_with(kLevelNames[level])) {
      return kPrefixes[level];
    }
  }
  return "";
}

void write_standard_error(std::string_view line) {
  while (!line.empty()) {
    const ssize_t n = ::write(STDERR_FILENO, line.data(), line.size());
    if (n <= 0) {
      return;  // there is nowhere to report the error
    }
    line.remove_prefix(static_cast<size_t>(n));
  }
}

bool is_bare_word(std::string_view value) {
  if (value.empty()) {
    return false;
  }
  for (const char c : value) {
    if (static_cast<unsigned char>(c) <= ' ' || c == '"' || c == '=' || c == '\\' || c == 0x7f) {
      return false;
    }
  }
  return true;
}

}  // namespace

std::string format_timestamp(Stamp wall) {
  return str_format("{}.{:06}Z", format_utc(wall.micros() / 1'000'000, "%FT%T"),
                    wall.micros() % 1'000'000);
}

void LogField::append(std::string& line) const {
  line.append(" ").append(name_).append("=");
  if (is_bare_word(value_)) {
    line += value_;
    return;
  }
  line += '"';
  for (const char c : value_) {
    if (c == '"' || c == '\\') {
      line.append({'\\', c});
    } else if (c == '\n') {
      line += "\\n";
    } else if (static_cast<unsigned char>(c) < ' ' || c == 0x7f) {
      line.append({'\\', 'x', hex_digit(c >> 4), hex_digit(c)});
    } else {
      line += c;
    }
  }
  line += '"';
}

Logger::Logger(const env::Clock& clock, LogLevel level, Sink sink)
    : clock_(clock), level_(level), sink_(std::move(sink)) {}

void Logger::write(LogLevel level, std::string_view event,
                   std::initializer_list<LogField> fields) const {
  if (level < level_) {
    return;
  }
  std::string line = format_timestamp(clock_.wall());
  line.append(kLevelNames[static_cast<size_t>(level)]).append(event);
  for (const LogField& field : fields) {
    field.append(line);
  }
  line += '\n';
  sink_(line);
}

// Child processes inherit the variable, so it counts only if it names the stream's current file.
bool is_journal(int descriptor) {
  const char* const journal = std::getenv("JOURNAL_STREAM");
  struct stat file{};
  return journal != nullptr && ::fstat(descriptor, &file) == 0 &&
         journal == str_format("{}:{}", file.st_dev, file.st_ino);
}

Logger::Sink standard_error_sink() {
  if (!is_journal(STDERR_FILENO)) {
    return write_standard_error;
  }
  return [](std::string_view line) {
    write_standard_error(std::string(journal_prefix_of(line)).append(line));
  };
}

}  // namespace quorate::server
