// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/parallel_readers.h"

#include <algorithm>
#include <utility>

#include "programs/stream/job/restore.h"

namespace quorate::stream {
namespace {

// Backpressure: a reader thread pauses once it has read this many rows that the main job has not
// collected, for example because the job is blocked by a sink.
constexpr uint64_t kRowsAheadMax = 1'000'000;

// DataflowReader: the copy of the job that one reader thread runs on its share of the input.
class DataflowReader final : public ReaderTask {
 public:
  DataflowReader(const JobSpec& spec, Activity& activity, size_t buffered_bytes_max)
      : plan_(spec, activity), buffered_bytes_max_(buffered_bytes_max) {}

  Status start(Dataflow& main_dataflow, const ReaderAssignment& assignment,
               StallDetector& stall_detector) {
    RETURN_IF_ERROR(plan_.load());
    plan_.functions().share_failure_counts(main_dataflow.plan().functions());
    RETURN_IF_ERROR(dataflow_.start({.is_resumed = true, .assignment = assignment}));
    RETURN_IF_ERROR(dataflow_.open_sources(stall_detector));
    for (auto& [name, dispatcher] : dataflow_.dispatchers()) {
      const SourceDispatcher& main_dispatcher = main_dataflow.dispatchers().at(name);
      dispatcher.use_external_watermark();
      for (const std::string& position : main_dispatcher.positions()) {
        if (dispatcher.has_source()) {
          dispatcher.source().set_saved_watermark(main_dispatcher.watermark());
          RETURN_IF_ERROR(dispatcher.source().resume(position));
        }
      }
      RETURN_IF_ERROR(advance_watermark(dispatcher, main_dispatcher.watermark()));
    }
    RETURN_IF_ERROR(copy_step_watermarks(main_dataflow, dataflow_));
    return dataflow_.check_source_starts(main_dataflow.has_ended());
  }

  Result<bool> read_step() override {
    SourceDispatcher* const next = dataflow_.next_dispatcher();
    if (next == nullptr || dataflow_.rows_read() - rows_collected_ > kRowsAheadMax ||
        dataflow_.buffered_bytes() > buffered_bytes_max_) {
      return false;
    }
    RETURN_IF_ERROR(dataflow_.read_batch(*next));
    return true;
  }

  Result<ReaderOutput> collect(const CollectRequest& request) override {
    ReaderOutput output;
    rows_collected_ = dataflow_.rows_read();
    for (auto& [name, dispatcher] : dataflow_.dispatchers()) {
      if (dispatcher.has_source()) {
        const auto position = dispatcher.source().position();
        RETURN_IF_ERROR(position);
        const uint64_t before = std::exchange(rows_collected_by_table_[name], dispatcher.rows());
        output.tables[name] = {.position = *position,
                               .watermark = dispatcher.input_watermark(),
                               .rows = dispatcher.rows() - before,
                               .skipped = dispatcher.skipped_lines(),
                               .lag = dispatcher.lag(),
                               .partitions = dispatcher.source().partitions()};
      }
    }
    for (const ActiveQuery& query : dataflow_.queries()) {
      auto state = query.graph->save_and_clear();
      RETURN_IF_ERROR(state);
      auto rows = query.sink->step().run([&] { return query.sink->seal(); });
      RETURN_IF_ERROR(rows);
      output.queries.emplace_back(std::move(*state), std::move(*rows));
    }
    output.stats = dataflow_.take_stats();
    output.latency_samples = dataflow_.latency().take_samples();
    RETURN_IF_ERROR(apply_request(request));
    return output;
  }

 private:
  // Passes the main job's watermark to the operators of a reader thread, so that they recognize
  // late rows. kEndOfTime (the end of input) is not passed on: it would make every reader emit a
  // result for a query such as count(*), which only the main job may do.
  // REQUIRES: the operators hold no state (collect() moves it to the main job), so that the new
  // watermark closes no window in this thread.
  static Status advance_watermark(SourceDispatcher& dispatcher, Time time) {
    return time == kernel::kEndOfTime ? Status::success() : dispatcher.advance_watermark(time);
  }

  Status apply_request(const CollectRequest& request) {
    for (auto& [name, dispatcher] : dataflow_.dispatchers()) {
      if (dispatcher.has_source()) {
        for (const std::string& position : request.released_positions.at(name)) {
          RETURN_IF_ERROR(dispatcher.source().release(position));
        }
      }
      RETURN_IF_ERROR(advance_watermark(dispatcher, request.watermarks.at(name)));
    }
    return Status::success();
  }

  JobPlan plan_;
  Dataflow dataflow_{plan_};
  const size_t buffered_bytes_max_;  // limit for the bytes that this reader's sinks buffer
  uint64_t rows_collected_ = 0;      // rows read at the last collect()
  // Rows read from each table at the last collect().
  std::map<std::string, uint64_t> rows_collected_by_table_;
};

}  // namespace

Status ParallelReaders::start(StallDetector& stall_detector, size_t buffered_bytes_max) {
  for (const auto& [name, dispatcher] : dataflow_.dispatchers()) {
    request_.watermarks[name] = dispatcher.watermark();
    request_.released_positions[name] = {};
  }
  const auto make_task =
      [&](const ReaderAssignment& assignment) -> Result<std::unique_ptr<ReaderTask>> {
    auto reader =
        std::make_unique<DataflowReader>(dataflow_.plan().spec(), stall_detector.add_activity(),
                                         buffered_bytes_max / assignment.count);
    RETURN_IF_ERROR(reader->start(dataflow_, assignment, stall_detector));
    return std::unique_ptr<ReaderTask>(std::move(reader));
  };
  auto pool = ReaderPool::start(dataflow_.options().reader_count, make_task);
  RETURN_IF_ERROR(pool);
  pool_ = std::move(*pool);
  return Status::success();
}

Status ParallelReaders::collect() {
  const auto outputs = pool_->collect(request_);
  RETURN_IF_ERROR(outputs);
  RETURN_IF_ERROR(merge(*outputs));
  return advance_watermarks(*outputs);
}

void ParallelReaders::finish() {
  for (auto& [name, dispatcher] : dataflow_.dispatchers()) {
    std::ranges::move(dispatcher.take_released_positions(),
                      std::back_inserter(request_.released_positions.at(name)));
  }
  (void)pool_->collect(request_);
}

Status ParallelReaders::merge(const std::vector<ReaderOutput>& outputs) {
  std::map<std::string, SourceDispatcher::Progress> progress;
  for (size_t reader = 0; reader < outputs.size(); ++reader) {
    const ReaderOutput& output = outputs[reader];
    dataflow_.step_metrics().record_stats(reader, output.stats);
    for (const LatencySample& sample : output.latency_samples) {
      dataflow_.latency().add(sample);
    }
    for (const auto& [name, table] : output.tables) {
      SourceDispatcher::Progress& total = progress[name];
      total.positions.push_back(table.position);
      total.rows += table.rows;
      total.skipped += table.skipped;
      total.lag += table.lag;
      total.partitions.append_range(table.partitions);
    }
    for (size_t i = 0; i < dataflow_.queries().size(); ++i) {
      const ActiveQuery& query = dataflow_.queries()[i];
      RETURN_IF_ERROR(query.with_location(query.graph->restore({output.queries[i].first})));
      RETURN_IF_ERROR(
          query.call_sink([&] { return query.sink->append_sealed(output.queries[i].second); }));
    }
  }
  for (auto& [name, dispatcher] : dataflow_.dispatchers()) {
    dispatcher.record_progress(std::move(progress.at(name)));
  }
  return Status::success();
}

// Advances the watermarks. The main job must not get ahead of its reader threads, or it would close
// windows for which they still accept rows. So the main job advances only to the watermarks that it
// last sent to the readers in `request_`. Then `request_` is updated with the watermarks to send
// next.
Status ParallelReaders::advance_watermarks(const std::vector<ReaderOutput>& outputs) {
  const auto now = std::chrono::steady_clock::now();
  IdleTables::Watermarks watermarks;
  for (auto& [name, dispatcher] : dataflow_.dispatchers()) {
    std::vector<InputWatermark> readers;
    for (const ReaderOutput& output : outputs) {
      if (const auto found = output.tables.find(name); found != output.tables.end()) {
        readers.push_back(found->second.watermark);
      }
    }
    InputWatermark& watermark = watermarks[name] = reader_watermarks_[name].combine(readers, now);
    Time& requested_time = request_.watermarks.at(name);
    if (watermark.time == kernel::kEndOfTime) {
      RETURN_IF_ERROR(dispatcher.advance_watermark(kernel::kEndOfTime));
    } else {
      RETURN_IF_ERROR(dispatcher.advance_watermark(requested_time));
      requested_time = watermark.time = std::max(requested_time, watermark.time);
    }
    // Tell the readers which input will never be replayed, so that they can release it. In a job
    // without checkpoints, this is all input that the main job has collected so far.
    request_.released_positions.at(name) = dataflow_.options().has_checkpoints
                                               ? dispatcher.take_released_positions()
                                               : dispatcher.positions();
  }
  for (const auto& [name, time] : idle_tables_.advance(watermarks, now)) {
    request_.watermarks.at(name) = time;
  }
  return Status::success();
}

}  // namespace quorate::stream
