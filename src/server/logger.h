// SPDX-License-Identifier: Apache-2.0
// Logger: the server's log, with one line per event, readable by people and programs:
//
//   2026-01-31T12:00:00.123456Z info  leader group=3 node=2 term=7 reason="election won"
//
// A line has the time, the level, the event's name, and fields. A value is quoted unless it is one
// plain word. Stored values, tokens and certificate contents are never logged, because they may be
// secret. Each process has one Logger, used on one thread. A line is written with a single write(),
// so that the lines of several processes do not interleave.
#pragma once

#include <concepts>
#include <functional>
#include <initializer_list>
#include <string>
#include <string_view>

#include "env/clock.h"
#include "server/config/config.h"

namespace quorate::server {

class LogField {
 public:
  LogField(std::string_view name, std::string_view value) : name_(name), value_(value) {}
  LogField(std::string_view name, const char* value) : name_(name), value_(value) {}
  LogField(std::string_view name, const std::string& value) : name_(name), value_(value) {}
  LogField(std::string_view name, std::integral auto value)
      : name_(name), value_(std::to_string(value)) {}

  void append(std::string& line) const;

 private:
  std::string_view name_;
  std::string value_;
};

class Logger {
 public:
  using Sink = std::function<void(std::string_view line)>;

  // `sink` receives each line with its line feed. The clock must outlive the Logger.
  Logger(const env::Clock& clock, LogLevel level, Sink sink);

  void info(std::string_view event, std::initializer_list<LogField> fields = {}) const {
    write(LogLevel::kInfo, event, fields);
  }
  void warning(std::string_view event, std::initializer_list<LogField> fields = {}) const {
    write(LogLevel::kWarning, event, fields);
  }
  void error(std::string_view event, std::initializer_list<LogField> fields = {}) const {
    write(LogLevel::kError, event, fields);
  }

 private:
  void write(LogLevel level, std::string_view event, std::initializer_list<LogField> fields) const;

  const env::Clock& clock_;
  const LogLevel level_;
  const Sink sink_;
};

// Returns a time such as "2026-01-31T10:00:00.250000Z".
[[nodiscard]] std::string format_timestamp(Stamp wall);

// True if this standard stream leads to the journal of systemd.
[[nodiscard]] bool is_journal(int descriptor);

// Writes to standard error, with one write per line. In the journal, each line begins with
// its syslog priority, such as "<4>" for a warning.
[[nodiscard]] Logger::Sink standard_error_sink();

}  // namespace quorate::server
