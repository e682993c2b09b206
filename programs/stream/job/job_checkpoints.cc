// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/job_checkpoints.h"

#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "programs/stream/checkpoint/checkpoint_image.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/job/restore.h"
#include "verb/bytes.h"

namespace quorate::stream {

Status JobCheckpoints::restore(const StoredCheckpoint& checkpoint, const StateTransfer& transfer) {
  auto chain = restore_checkpoint(checkpoint, transfer, dataflow_);
  RETURN_IF_ERROR(chain);
  chain_ = std::move(*chain);
  for (const auto& [table, dispatcher] : dataflow_.dispatchers()) {
    rows_at_checkpoint_[table] = dispatcher.rows();
  }
  return Status::success();
}

Status JobCheckpoints::begin() {
  const auto started_at = Checkpointer::Clock::now();
  start_compaction();
  auto serializer = save();
  RETURN_IF_ERROR(serializer);
  StoredCheckpoint checkpoint{.name = checkpointer_.next_name(),
                              .rows = dataflow_.rows_read(),
                              .dropped_rows = dataflow_.dropped_rows(),
                              .load = dataflow_.measure_load()};
  checkpoint.load.checkpoint_time =
      std::chrono::duration_cast<std::chrono::milliseconds>(checkpointer_.costs().duration_last);
  for (const auto& [table, dispatcher] : dataflow_.dispatchers()) {
    checkpoint.rows_by_source[table] = dispatcher.rows();
    const bool has_time = dispatcher.watermark() != kernel::kBeginOfTime && !dispatcher.has_ended();
    if (has_time &&
        (checkpoint.event_time == 0 || dispatcher.watermark() < checkpoint.event_time)) {
      checkpoint.event_time = dispatcher.watermark();
      checkpoint.slowest_table = table;
    }
  }
  checkpointer_.begin(std::move(checkpoint), std::move(*serializer), started_at);
  return Status::success();
}

// Captures everything that belongs to the checkpoint. The returned function serializes the state
// while the job continues.
Result<Checkpointer::Serializer> JobCheckpoints::save() {
  if (description_.empty()) {
    description_ = verb::encode_record(describe_state(plan_));
  }
  for (const ActiveQuery& query : dataflow_.queries()) {
    RETURN_IF_ERROR(query.with_location(query.graph->flush_auxiliary()));
  }
  const std::string engine_version = kernel::engine_version();
  const std::string table_versions = plan_.has_table_versions() ? save_table_versions() : "";
  CheckpointImage head;
  head.engine_version = engine_version;
  head.taken_at = static_cast<uint64_t>(clock_time());
  head.table_versions = table_versions;
  head.description = description_;
  std::string bytes = head.encode_head(dataflow_.dispatchers().size());
  Writer writer(bytes);
  for (const auto& [table, dispatcher] : dataflow_.dispatchers()) {
    const auto state = dispatcher.save();
    RETURN_IF_ERROR(state);
    writer.bytes(table);
    writer.bytes("");  // the signature
    writer.bytes(*state);
  }
  const SnapshotScope scope = chain_.next_scope();
  std::vector<kernel::SnapshotSerializer> states;
  writer.varint(dataflow_.queries().size());
  for (const ActiveQuery& query : dataflow_.queries()) {
    auto state = query.graph->snapshot(scope);
    RETURN_IF_ERROR(state);
    states.push_back(std::move(*state));
    const auto rows = query.sink->step().run([&] { return query.sink->seal(); });
    RETURN_IF_ERROR(rows);
    RETURN_IF_ERROR(query.call_sink([&] { return query.sink->reserve(*rows); }));
    writer.bytes(query.statement->target);
    writer.bytes(kind_of_sink(plan_, query.statement->target));
    writer.bytes("");  // the signature
    writer.bytes(*rows);
  }
  ASSERT(header_ == nullptr, "the sinks have got the rows of the previous checkpoint");
  dataflow_.latency().on_barrier();
  header_ = std::make_shared<const std::string>(std::move(bytes));
  return Checkpointer::Serializer(
      [this, scope, states = std::move(states), header = header_](StoredCheckpoint& checkpoint) {
        std::string encoded_states;
        for (const kernel::SnapshotSerializer& serialize : states) {
          const auto state = serialize();
          RETURN_IF_ERROR(state);
          encoded_states.reserve(encoded_states.size() + state->size() + 10);
          Writer(encoded_states).bytes(*state);
        }
        const std::string state_log = chain_.add(scope, std::move(encoded_states), checkpoint.name);
        checkpoint.bytes.reserve(header->size() + state_log.size());
        checkpoint.bytes.append(*header).append(state_log);
        return Status::success();
      });
}

std::string JobCheckpoints::save_table_versions() {
  std::vector<std::string> tables;
  for (const ActiveQuery& query : dataflow_.queries()) {
    if (query.sink->buffered_bytes() > 0) {
      tables.push_back(query.statement->target);
    }
  }
  for (const auto& [table, dispatcher] : dataflow_.dispatchers()) {
    if (std::exchange(rows_at_checkpoint_[table], dispatcher.rows()) != dispatcher.rows()) {
      tables.push_back(table);
    }
  }
  return plan_.spec().cluster->save_table_versions(tables);
}

Status JobCheckpoints::commit(bool wait) {
  const auto is_complete = checkpointer_.poll_completed(wait);
  if (!is_complete.ok() || !*is_complete) {
    return is_complete.status();
  }
  if (plan_.has_table_versions()) {
    RETURN_IF_ERROR(plan_.spec().cluster->publish_table_versions());
  }
  const auto header = std::exchange(header_, nullptr);
  ASSERT(header != nullptr, "a checkpoint is committed once");
  const auto image = CheckpointImage::read(*header);
  ASSERT(image.ok() && image->queries.size() == dataflow_.queries().size());
  dataflow_.latency().on_commit();
  for (size_t i = 0; i < dataflow_.queries().size(); ++i) {
    const ActiveQuery& query = dataflow_.queries()[i];
    RETURN_IF_ERROR(
        query.call_sink([&] { return query.sink->commit(image->queries[i].sink_rows); }));
  }
  for (const CheckpointImage::SavedSource& source : image->sources) {
    RETURN_IF_ERROR(dataflow_.dispatchers().at(std::string(source.table)).release(source.state));
  }
  return Status::success();
}

// Drives the background compaction of checkpoint files: collects a finished result, and starts
// another compaction if one is due. A failed compaction is retried after the next checkpoint. If
// compactions keep failing, CheckpointChain eventually asks for a full checkpoint.
// REQUIRES: no checkpoint is being written, because the checkpoint thread modifies chain_.
void JobCheckpoints::start_compaction() {
  if (compaction_.valid()) {
    if (compaction_.wait_for(std::chrono::seconds(0)) != std::future_status::ready) {
      return;
    }
    if (const auto compacted = compaction_.get(); compacted.ok()) {
      chain_.record_compaction(compacted->name, compacted->bytes);
    }
  }
  if (chain_.needs_compaction() && chain_.next_scope() == SnapshotScope::kChanges) {
    compaction_ = std::async(std::launch::async,
                             [this, files = chain_.files()] { return compact_files(files); });
  }
}

Result<JobCheckpoints::CompactedCheckpoint> JobCheckpoints::compact_files(
    const std::vector<CheckpointName>& files) const {
  std::vector<std::string> states;
  // The compacted file must represent the same checkpoint as the last of `files`. So it gets a copy
  // of that last file's head, which holds the source positions and the sink rows.
  std::string header;
  for (const CheckpointName& file : files) {
    const auto bytes = checkpointer_.store().read(file.text());
    RETURN_IF_ERROR(bytes);
    const auto image = CheckpointImage::read(*bytes);
    RETURN_IF_ERROR(image);
    RETURN_IF_ERROR(CheckpointChain::read_states(image->state_log, states));
    header = bytes->substr(0, bytes->size() - image->state_log.size());
  }
  std::vector<Reader> readers(states.begin(), states.end());
  std::string state;
  for (const ActiveQuery& query : dataflow_.queries()) {
    std::vector<std::string_view> query_states;
    for (Reader& reader : readers) {
      query_states.push_back(reader.bytes());
    }
    const auto compacted = query.graph->compact_states(query_states);
    RETURN_IF_ERROR(compacted);
    Writer(state).bytes(*compacted);
  }
  states.clear();
  const CheckpointName name{.attempt = checkpointer_.store().attempt(),
                            .number = files.back().number,
                            .is_chain_file = true};
  RETURN_IF_ERROR(checkpointer_.store().write(
      name, CheckpointChain::encode_full_state(state, std::move(header))));
  return CompactedCheckpoint{name, state.size()};
}

}  // namespace quorate::stream
