// SPDX-License-Identifier: Apache-2.0
#include "engine/runner/task.h"

namespace quorate::runner {

namespace {

// A process may write faster than this one reads. Its time limit and the other processes must get
// their turn, too.
constexpr int kPiecesMost = 16;

}  // namespace

bool Task::read(Instant now) {
  bool may_have_more = read_messages(now);
  for (const Stream stream : kStreams) {
    may_have_more = read_output(stream, now) || may_have_more;
  }
  return may_have_more;
}

bool Task::read_output(Stream stream, Instant now) {
  for (int pieces = 0; child_.output(stream) >= 0; ++pieces) {
    const auto bytes = pieces < kPiecesMost ? Child::read(child_.output(stream)) : std::nullopt;
    if (!bytes) {
      return true;
    }
    if (bytes->empty()) {
      child_.close_output(stream);
      continue;
    }
    if (on_output_) {
      on_output_(stream, *bytes);
    }
    stream == Stream::kOutput ? take_output(*bytes, now) : take_errors(*bytes, now);
  }
  return false;
}

void Task::pass_limit(Instant /*now*/) {
  timed_out_ = true;
  limit_ = Instant::never();
  child_.signal(SIGKILL);
}

std::string time_limit_message(Duration limit) {
  const int64_t millis = limit.millis();
  std::string text = std::to_string(millis / 1'000);
  if (millis % 1'000 != 0) {
    const std::string part = std::to_string(1'000 + millis % 1'000).substr(1);
    text += "." + part.substr(0, part.find_last_not_of('0') + 1);
  }
  return "it did not end within " + text + " s";
}

}  // namespace quorate::runner
