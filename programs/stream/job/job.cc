// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/job.h"

#include <algorithm>
#include <thread>
#include <utility>

#include "base/format.h"
#include "programs/stream/checkpoint/checkpoint_image.h"
#include "programs/stream/job/parallel_readers.h"
#include "programs/stream/job/restore.h"
#include "programs/system/stop_signal.h"

namespace quorate::stream {
namespace {

// The job closes a large window in steps, so that it can read input in between. After each step, it
// reads input for this many times as long as the step took.
constexpr int kEmitPauseFactor = 4;

// How often the job collects the state of its readers. Each collection costs a reader about a
// millisecond.
constexpr auto kCollectInterval = std::chrono::milliseconds(20);
// The main job pauses for as long as its last round took, but that round may have been stalled.
constexpr auto kCollectPauseMax = std::chrono::seconds(1);

// The interval between micro-batches while input keeps arriving. A job with checkpoints uses a
// longer interval, because it writes output only at checkpoints, and each checkpoint calls
// flush_mini_batch() anyway.
constexpr auto kMicroBatchInterval = std::chrono::milliseconds(100);
constexpr auto kCheckpointedMicroBatchInterval = std::chrono::seconds(1);
// The minimum pause between two regular micro-batches, as a multiple of the last one's duration.
// Slow micro-batches thus run less often, and each covers more rows.
constexpr int kMicroBatchPauseFactor = 2;

}  // namespace

Result<std::unique_ptr<Job>> Job::make(JobSpec spec, std::unique_ptr<kernel::Engine> engine) {
  std::unique_ptr<Job> job(new Job(std::move(spec)));
  RETURN_IF_ERROR(job->plan_.load(std::move(engine)));
  return job;
}

Status Job::run() {
  RETURN_IF_ERROR(start());
  for (const ActiveQuery& query : dataflow_.queries()) {
    RETURN_IF_ERROR(query.with_location(query.graph->run_static_queries()));
  }
  return dataflow_.explain_out_of_memory(reader_count_ > 1 ? read_in_parallel() : read_all());
}

Status Job::start() {
  std::optional<StoredCheckpoint> checkpoint;
  if (checkpoints_) {
    auto newest = checkpoints_->newest();
    RETURN_IF_ERROR(newest);
    checkpoint = std::move(*newest);
  }
  const auto image = checkpoint ? CheckpointImage::read(checkpoint->bytes)
                                : Result<CheckpointImage>(CheckpointImage());
  RETURN_IF_ERROR(image);
  const auto transfer = plan_transfer(*image, plan_);
  is_refused_ = !transfer.ok();
  RETURN_IF_ERROR(transfer);
  RETURN_IF_ERROR(plan_.functions().start());
  if (plan_.has_table_versions()) {
    RETURN_IF_ERROR(plan_.spec().cluster->check_table_versions(
        plan_.statements(), image->table_versions, !image->description.empty()));
  }
  RETURN_IF_ERROR(dataflow_.start({.is_resumed = checkpoint.has_value(),
                                   .has_checkpoints = checkpoints_.has_value(),
                                   .reader_count = reader_count_}));
  if (reader_count_ <= 1) {
    RETURN_IF_ERROR(dataflow_.open_sources(stall_detector_));
  }
  if (plan_.has_table_versions() && !checkpoints_) {
    RETURN_IF_ERROR(publish_sink_versions());
  }
  if (checkpoint) {
    RETURN_IF_ERROR(checkpoints_->restore(*checkpoint, *transfer));
  }
  RETURN_IF_ERROR(dataflow_.check_source_starts(dataflow_.has_ended()));
  if (checkpoint && !transfer->is_unchanged) {
    const Status started = start_new_sources(*transfer, dataflow_);
    is_refused_ = started.code() == Code::kPreconditionFailed;
    RETURN_IF_ERROR(started);
    return dataflow_.repeat_watermarks();
  }
  return Status::success();
}

// Without checkpoints, the sinks may write at any time. So their tables get new versions at the
// start.
Status Job::publish_sink_versions() {
  std::vector<std::string> tables;
  for (const ActiveQuery& query : dataflow_.queries()) {
    tables.push_back(query.statement->target);
  }
  (void)plan_.spec().cluster->save_table_versions(tables);
  return plan_.spec().cluster->publish_table_versions();
}

Status Job::read_all() {
  while (true) {
    SourceDispatcher* const next = dataflow_.next_dispatcher();
    if (next == nullptr || dataflow_.has_reached_limits()) {
      return finish();
    }
    RETURN_IF_ERROR(emit_pending_output(&next->source()));
    if (!next->source().is_ready()) {
      RETURN_IF_ERROR(flush_deferred());
    }
    if (!dataflow_.has_reached_limits()) {
      RETURN_IF_ERROR(dataflow_.read_batch(*next));
      RETURN_IF_ERROR(dataflow_.advance_idle_tables());
    }
    RETURN_IF_ERROR(run_mini_batch(false));
    if (checkpoints_) {
      RETURN_IF_ERROR(maybe_checkpoint(false));
    } else {
      RETURN_IF_ERROR(dataflow_.flush_sinks());
    }
  }
}

Status Job::read_in_parallel() {
  // A single-threaded run closes a large window in steps, and may have taken the checkpoint between
  // two steps. Finish that window now: the downstream operators must receive all of its rows before
  // collect() passes them a newer watermark from the reader threads.
  RETURN_IF_ERROR(emit_pending_output(nullptr));
  const size_t buffered_bytes_max =
      checkpoints_ ? checkpoints_->checkpointer().store().buffered_bytes_max() : SIZE_MAX;
  ParallelReaders readers(dataflow_);
  RETURN_IF_ERROR(readers.start(stall_detector_, buffered_bytes_max));
  while (true) {
    const auto begin = std::chrono::steady_clock::now();
    RETURN_IF_ERROR(readers.collect());
    if (dataflow_.has_ended() || dataflow_.has_reached_limits()) {
      RETURN_IF_ERROR(finish());
      readers.finish();
      return Status::success();
    }
    RETURN_IF_ERROR(emit_pending_output(nullptr));
    RETURN_IF_ERROR(flush_deferred());
    if (checkpoints_) {
      RETURN_IF_ERROR(maybe_checkpoint(false));
    }
    const auto end = std::chrono::steady_clock::now();
    const auto pause = std::min<std::chrono::nanoseconds>(end - begin, kCollectPauseMax);
    std::this_thread::sleep_until(std::max(begin + kCollectInterval, end + pause));
  }
}

Status Job::finish() {
  if (checkpoints_) {
    RETURN_IF_ERROR(maybe_checkpoint(true));
  } else {
    RETURN_IF_ERROR(dataflow_.flush_sinks());
  }
  for (const ActiveQuery& query : dataflow_.queries()) {
    RETURN_IF_ERROR(query.call_sink([&] { return query.sink->finish(); }));
  }
  dataflow_.measure_latency();
  return Status::success();
}

Status Job::emit_pending_output(const Source* source) {
  using Clock = std::chrono::steady_clock;
  const auto is_busy = [source] { return source != nullptr && source->is_ready(); };
  for (const ActiveQuery& query : dataflow_.queries()) {
    while (query.graph->has_pending_output()) {
      const Clock::time_point begin = Clock::now();
      if (is_busy() && begin < next_emit_at_) {
        break;
      }
      RETURN_IF_ERROR(query.with_location(query.graph->emit_pending_output()));
      const Clock::time_point end = Clock::now();
      next_emit_at_ = end + kEmitPauseFactor * (end - begin);
    }
  }
  return Status::success();
}

Status Job::flush_deferred() {
  for (const ActiveQuery& query : dataflow_.queries()) {
    RETURN_IF_ERROR(query.with_location(query.graph->flush_deferred()));
  }
  RETURN_IF_ERROR(run_mini_batch(!checkpoints_ && reader_count_ == 1));
  return dataflow_.flush_sinks();
}

Status Job::run_mini_batch(bool would_be_visible) {
  RETURN_IF_ERROR(dataflow_.check_memory());
  const auto begin = std::chrono::steady_clock::now();
  const auto since_last_mini_batch = begin - last_mini_batch_at_;
  const bool is_full = std::ranges::any_of(
      dataflow_.queries(), [](const ActiveQuery& query) { return query.graph->is_full(); });
  const bool has_min_pause_elapsed =
      since_last_mini_batch >= kMicroBatchPauseFactor * mini_batch_duration_;
  const bool is_due = since_last_mini_batch >=
                      (checkpoints_ ? kCheckpointedMicroBatchInterval : kMicroBatchInterval);
  // `would_be_visible` means that results would become visible right away. Without checkpoints, it
  // is set just before the job waits for input, possibly for ever, so the rows must be processed
  // now.
  if (!is_full && !(would_be_visible && !checkpoints_) &&
      !(has_min_pause_elapsed && (would_be_visible || is_due))) {
    return Status::success();
  }
  for (const ActiveQuery& query : dataflow_.queries()) {
    RETURN_IF_ERROR(query.with_location(query.graph->flush_mini_batch()));
  }
  last_mini_batch_at_ = std::chrono::steady_clock::now();
  mini_batch_duration_ = last_mini_batch_at_ - begin;
  return Status::success();
}

// If a checkpoint has completed, writes its output rows to the sinks. Then begins the next
// checkpoint if one is due. Called between two batches, when no rows are in flight. If `is_last` is
// set, takes the job's final checkpoint and blocks until all output is written.
Status Job::maybe_checkpoint(bool is_last) {
  const Checkpointer& checkpointer = checkpoints_->checkpointer();
  const size_t buffered = dataflow_.buffered_bytes();
  const bool is_full = buffered > checkpointer.store().buffered_bytes_max();
  const auto begin = Checkpointer::Clock::now();
  // Backpressure: if the sinks buffer too much, block until the checkpoint in flight is complete.
  RETURN_IF_ERROR(checkpoints_->commit(is_last || is_full));
  dataflow_.load_meter().add_blocked(Checkpointer::Clock::now() - begin);
  dataflow_.measure_latency();
  // Here, the sources have released exactly the rows that the sinks have written.
  if (!is_last && system::StopSignal::is_pending()) {
    return Status(Code::kLeaseLost, "the job is no longer assigned to this worker");
  }
  if (!is_last && !is_full && !checkpointer.is_due(buffered > 0)) {
    return Status::success();
  }
  const bool must_wait = std::ranges::any_of(dataflow_.queries(), [](const ActiveQuery& query) {
    return query.graph->delays_checkpoint();
  });
  if (must_wait && !is_last && !is_full && !checkpointer.is_overdue()) {
    // Saving the state now would block, because a background thread is using an operator's state.
    // Postpone the checkpoint, and try again after the next batch.
    return Status::success();
  }
  RETURN_IF_ERROR(run_mini_batch(true));
  RETURN_IF_ERROR(checkpoints_->begin());
  if (!is_last) {
    return Status::success();
  }
  return checkpoints_->commit(true);
}

Status Job::export_state(const StoredCheckpoint& checkpoint, const std::string& directory) {
  const auto image = CheckpointImage::read(checkpoint.bytes);
  RETURN_IF_ERROR(image);
  const auto transfer = plan_transfer(*image, plan_);
  RETURN_IF_ERROR(transfer);
  RETURN_IF_ERROR(dataflow_.start({.is_resumed = true}));
  RETURN_IF_ERROR(restore_checkpoint(checkpoint, *transfer, dataflow_));
  for (const ActiveQuery& query : dataflow_.queries()) {
    size_t number = 0;
    for (size_t node = 0; node < query.plan->nodes.size(); ++node) {
      for (size_t input = 0; input < query.plan->nodes[node].inputs.size(); ++input) {
        const std::string path =
            str_format("{}/{}-{}.parquet", directory, query.statement->target, ++number);
        RETURN_IF_ERROR(
            plan_.engine().write_files({.path = path}, [&](const kernel::BatchVisitor& visit) {
              return query.graph->export_rows(node, input, visit);
            }));
      }
    }
  }
  return Status::success();
}

}  // namespace quorate::stream
