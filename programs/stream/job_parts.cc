// SPDX-License-Identifier: Apache-2.0
// A job that reads its sources in parts (parts.h).
#include <algorithm>
#include <cstdint>
#include <thread>
#include <utility>

#include "programs/stream/job.h"

namespace quorate::stream {
namespace {

// How often the job takes what the parts have. To take it costs each of them about a millisecond.
constexpr auto kRound = std::chrono::milliseconds(20);
// A part reads no further ahead of the job, which may wait for a sink.
constexpr uint64_t kRowsAheadMax = 1'000'000;

// How far all parts are. Those that have been silent for a while do not count, unless all have.
Time time_of(const std::vector<PartialResult>& partials, const std::string& table) {
  Time slowest = kernel::kEndOfTime;
  Time latest = kernel::kBeginOfTime;
  bool has_ended = true;
  for (const PartialResult& partial : partials) {
    const auto found = partial.tables.find(table);
    if (found == partial.tables.end() || found->second.reached == kernel::kEndOfTime) {
      continue;
    }
    has_ended = false;
    latest = std::max(latest, found->second.reached);
    slowest = found->second.is_idle ? slowest : std::min(slowest, found->second.reached);
  }
  return has_ended || slowest != kernel::kEndOfTime ? slowest : latest;
}

}  // namespace

// Runs on the thread of the part; the job outlives it.
class Job::Copy final : public Part {
 public:
  static Result<std::unique_ptr<Part>> make(const Job& whole, const Share& share) {
    auto job = Job::make(whole.scripts_, whole.output_, whole.cluster_, nullptr, whole.allowance_);
    RETURN_IF_ERROR(job);
    (*job)->share_ = share;
    (*job)->functions_->report_to(*whole.functions_);
    RETURN_IF_ERROR((*job)->start(true));
    for (auto& [name, feed] : (*job)->feeds_) {
      const Feed& known = whole.feeds_.at(name);
      feed.follow();
      for (const std::string& position : known.positions()) {
        RETURN_IF_ERROR(feed.has_source() ? feed.source().resume(position) : Status::success());
      }
      RETURN_IF_ERROR(tell(feed, known.time()));
    }
    const size_t held_max =
        whole.barriers_ ? whole.barriers_->store().held_bytes_max() / share.count : SIZE_MAX;
    return std::unique_ptr<Part>(std::make_unique<Copy>(std::move(*job), held_max));
  }

  Copy(std::unique_ptr<Job> job, size_t held_max) : job_(std::move(job)), held_max_(held_max) {}

  Result<bool> work() override {
    Feed* const next = job_->next_feed();
    if (next == nullptr || job_->rows_read() - taken_ > kRowsAheadMax ||
        job_->held_bytes() > held_max_) {
      return false;
    }
    RETURN_IF_ERROR(next->read());
    return true;
  }

  Result<PartialResult> collect(const Order& order) override {
    PartialResult partial;
    taken_ = job_->rows_read();
    for (auto& [name, feed] : job_->feeds_) {
      if (feed.has_source()) {
        const auto position = feed.source().position();
        RETURN_IF_ERROR(position);
        const uint64_t before = std::exchange(rows_[name], feed.rows());
        partial.tables[name] = {.position = *position,
                                .reached = feed.reached(),
                                .is_idle = feed.source().is_idle(),
                                .rows = feed.rows() - before,
                                .skipped = feed.skipped(),
                                .lag = feed.lag(),
                                .partitions = feed.source().partitions()};
      }
    }
    for (const Running& query : job_->running_) {
      auto state = query.graph->save_and_clear();
      RETURN_IF_ERROR(state);
      auto rows = query.sink->seal();
      RETURN_IF_ERROR(rows);
      partial.queries.emplace_back(std::move(*state), std::move(*rows));
    }
    partial.work = job_->take_work();
    RETURN_IF_ERROR(obey(order));
    return partial;
  }

 private:
  // REQUIRES: all operators are empty, so that no window closes. Only the job itself may come to
  // the end of time, at which a query may give a row for no rows.
  static Status tell(Feed& feed, Time time) {
    return time == kernel::kEndOfTime ? Status::success() : feed.advance(time);
  }

  Status obey(const Order& order) {
    for (auto& [name, feed] : job_->feeds_) {
      if (feed.has_source()) {
        for (const std::string& position : order.released.at(name)) {
          RETURN_IF_ERROR(feed.source().release(position));
        }
      }
      RETURN_IF_ERROR(tell(feed, order.times.at(name)));
    }
    return Status::success();
  }

  const std::unique_ptr<Job> job_;
  const size_t held_max_;                 // rows for the sinks that wait here
  uint64_t taken_ = 0;                    // rows that the job has
  std::map<std::string, uint64_t> rows_;  // likewise, by table
};

Status Job::read_in_parts() {
  // A checkpoint of a job with one thread may hold a window that is closing. The operators behind
  // it have not been told the time yet, and merge() gives them that of the parts.
  RETURN_IF_ERROR(catch_up(nullptr));
  Order order;
  for (const auto& [name, feed] : feeds_) {
    order.times[name] = feed.time();
    order.released[name] = {};
  }
  const auto parts =
      Parts::start(parts_, [this](const Share& share) { return Copy::make(*this, share); });
  RETURN_IF_ERROR(parts);
  while (true) {
    const auto begin = std::chrono::steady_clock::now();
    const auto partials = (*parts)->collect(order);
    RETURN_IF_ERROR(partials);
    RETURN_IF_ERROR(merge(*partials));
    RETURN_IF_ERROR(tell_time(*partials, order));
    if (has_ended() || is_done()) {
      return finish();
    }
    RETURN_IF_ERROR(catch_up(nullptr));
    RETURN_IF_ERROR(flush_deferred());
    RETURN_IF_ERROR(barriers_ ? barrier(false) : Status::success());
    const auto worked = std::chrono::steady_clock::now() - begin;
    std::this_thread::sleep_until(begin + std::max<std::chrono::nanoseconds>(kRound, 2 * worked));
  }
}

Status Job::merge(const std::vector<PartialResult>& partials) {
  std::map<std::string, Feed::Progress> progress;
  for (size_t part = 0; part < partials.size(); ++part) {
    const PartialResult& partial = partials[part];
    steps_.note(part, partial.work);
    for (const auto& [name, table] : partial.tables) {
      Feed::Progress& sum = progress[name];
      sum.positions.push_back(table.position);
      sum.rows += table.rows;
      sum.skipped += table.skipped;
      sum.lag += table.lag;
      sum.partitions.insert(sum.partitions.end(), table.partitions.begin(), table.partitions.end());
    }
    for (size_t i = 0; i < running_.size(); ++i) {
      RETURN_IF_ERROR(running_[i].at(running_[i].graph->restore({partial.queries[i].first})));
      RETURN_IF_ERROR(running_[i].sink->absorb(partial.queries[i].second));
    }
  }
  for (auto& [name, feed] : feeds_) {
    feed.note(std::move(progress.at(name)));
  }
  return Status::success();
}

// Closes windows up to the times that the parts have been told, and finds the next ones.
Status Job::tell_time(const std::vector<PartialResult>& partials, Order& order) {
  for (auto& [name, feed] : feeds_) {
    const Time reached = time_of(partials, name);
    Time& told = order.times.at(name);
    if (reached == kernel::kEndOfTime) {
      RETURN_IF_ERROR(feed.advance(kernel::kEndOfTime));
    } else {
      RETURN_IF_ERROR(feed.advance(told));
      told = std::max(told, reached);
    }
    // Without checkpoints, nobody goes back to what the job has.
    order.released.at(name) = barriers_ ? feed.take_released() : feed.positions();
  }
  return Status::success();
}

}  // namespace quorate::stream
