// SPDX-License-Identifier: Apache-2.0
#include "engine/runner/command_task.h"

#include <algorithm>

namespace quorate::runner {
namespace {

// The finder has reported expressions that are not valid. Like CTest, we treat them as never found.
std::vector<Scanner> scanners_of(const std::vector<std::string>& texts) {
  std::vector<Scanner> scanners;
  for (const std::string& text : texts) {
    Result<Pattern> pattern = Pattern::compile(text);
    if (pattern.ok()) {
      scanners.emplace_back(std::move(*pattern));
    }
  }
  return scanners;
}

void feed(std::vector<Scanner>& scanners, std::string_view bytes) {
  for (Scanner& each : scanners) {
    each.feed(bytes);
  }
}

bool any_found(std::vector<Scanner>& scanners) {
  return std::any_of(scanners.begin(), scanners.end(), [](Scanner& each) { return each.finish(); });
}

}  // namespace

CommandTask::CommandTask(Child child, OnEvent on_event, const Work& work, Instant now)
    : Task(std::move(child), std::move(on_event)),
      work_(work),
      began_(now),
      limit_length_(work.command.time_limit),
      pass_(scanners_of(work.command.rules.pass)),
      fail_(scanners_of(work.command.rules.fail)),
      skip_(scanners_of(work.command.rules.skip)),
      limit_starts_(scanners_of(work.command.rules.limit_starts)) {
  limit_ = limit_from(now, limit_length_);
  emit({Event::Type::kBegun, work.id, now});
  emit({Event::Type::kStarted, work.id, now, work.names.front()});
}

void CommandTask::take_output(std::string_view bytes, Instant now) {
  output_.add(bytes);
  feed(pass_, bytes);
  feed(fail_, bytes);
  feed(skip_, bytes);
  feed(limit_starts_, bytes);
  if (std::any_of(limit_starts_.begin(), limit_starts_.end(),
                  [](const Scanner& each) { return each.found(); })) {
    limit_starts_.clear();
    limit_length_ = work_.command.rules.limit_after_start;
    limit_ = limit_from(now, limit_length_);
  }
}

void CommandTask::end(Ending ending, Instant now) {
  const std::string error = child_.start_error();
  ending.timed_out = timed_out_;
  ending.found_pass = any_found(pass_);
  ending.found_fail = any_found(fail_);
  ending.found_skip = any_found(skip_);
  Event result = {Event::Type::kResult, work_.id, now, work_.names.front()};
  Report& report = result.report;
  report.duration = now - began_;
  report.code = code_of(ending);
  report.output = output_.text();
  if (!error.empty()) {
    report.outcome = Outcome::kFailed;
    report.message = "cannot run " + work_.command.words.front() + ": " + error;
  } else {
    judge(work_.command.rules, ending, report);
    if (timed_out_) {
      report.message = time_limit_message(limit_length_);
    }
  }
  if (left_behind_ && report.message.empty()) {
    report.message = "it left a process behind that held its output";
  }
  emit(std::move(result));
  emit({Event::Type::kEnded, work_.id, now, {}, {}, {}, ending});
}

}  // namespace quorate::runner
