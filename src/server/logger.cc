// SPDX-License-Identifier: Apache-2.0
#include "server/logger.h"

#include <unistd.h>

#include <ctime>

#include "base/format.h"
#include "base/text.h"
#include "base/time.h"

namespace quorate::server {
namespace {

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
  static constexpr std::string_view kNames[] = {" info  ", " warn  ", " error "};
  if (level < level_) {
    return;
  }
  std::string line = format_timestamp(clock_.wall());
  line.append(kNames[static_cast<size_t>(level)]).append(event);
  for (const LogField& field : fields) {
    field.append(line);
  }
  line += '\n';
  sink_(line);
}

Logger::Sink standard_error_sink() {
  return [](std::string_view line) {
    while (!line.empty()) {
      const ssize_t n = ::write(STDERR_FILENO, line.data(), line.size());
      if (n <= 0) {
        return;  // there is nowhere to report the error
      }
      line.remove_prefix(static_cast<size_t>(n));
    }
  };
}

}  // namespace quorate::server
