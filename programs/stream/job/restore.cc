// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/restore.h"

#include <algorithm>

#include "base/codec.h"
#include "programs/stream/checkpoint/checkpoint_image.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/plan/signature.h"

namespace quorate::stream {
namespace {

constexpr const char* kScriptChangedHint =
    "Undo the change, or start over: empty the sinks, and submit the script under a new name, "
    "without --from (for `run`, use a new folder of checkpoints)";

// Finds the query of the current script that corresponds to a query in the checkpoint. Returns null
// if no query writes to `target` any more. Fails if the query's description (`signature`) has
// changed.
Result<const ActiveQuery*> find_query(const Dataflow& dataflow, std::string_view target,
                                      std::string_view signature,
                                      const std::vector<const ActiveQuery*>& restored) {
  bool has_target = false;
  for (const ActiveQuery& query : dataflow.queries()) {
    if (query.statement->target == target &&
        std::find(restored.begin(), restored.end(), &query) == restored.end()) {
      has_target = true;
      if (query_signature(dataflow.plan(), *query.plan) == signature) {
        return &query;
      }
    }
  }
  if (has_target) {
    return Status(Code::kPreconditionFailed,
                  "the query into " + (target.empty() ? "standard output" : std::string(target)) +
                      " has changed since the checkpoint, so its saved state cannot be used. " +
                      kScriptChangedHint);
  }
  return nullptr;
}

// Fails if a query that was added since the checkpoint reads a restored materialized view that can
// retract rows. The query would receive retractions of rows that it has never seen.
Status check_new_queries(const Dataflow& dataflow,
                         const std::vector<const ActiveQuery*>& restored) {
  for (const ActiveQuery& query : dataflow.queries()) {
    for (const kernel::PlanNode& node : query.plan->nodes) {
      const ActiveQuery* const view = dataflow.running_view(node.table);
      if (view != nullptr && view->plan->is_updating() &&
          std::ranges::count(restored, view) != std::ranges::count(restored, &query)) {
        return Status(Code::kPreconditionFailed,
                      "the materialized view " + node.table +
                          " emits updates, so the queries that read it must be the same as "
                          "at the checkpoint. " +
                          kScriptChangedHint);
      }
    }
  }
  return Status::success();
}

Status restore_sources(const CheckpointImage& image, Dataflow& dataflow) {
  auto& dispatchers = dataflow.dispatchers();
  const auto added_source = std::ranges::find_if(dispatchers, [&](const auto& dispatcher) {
    return std::ranges::count(image.sources, dispatcher.first,
                              &CheckpointImage::SavedSource::table) == 0;
  });
  for (const CheckpointImage::SavedSource& source : image.sources) {
    const std::string name(source.table);
    const auto dispatcher = dispatchers.find(name);
    if (dispatcher == dispatchers.end() && added_source != dispatchers.end()) {
      return Status(Code::kPreconditionFailed,
                    "the source " + name + " was removed from the script, and " +
                        added_source->first +
                        " was added. If this is a rename, the rows would be read twice. " +
                        kScriptChangedHint);
    }
    if (dispatcher == dispatchers.end()) {
      continue;
    }
    if (table_signature(dataflow.plan().tables().at(name)) != source.signature) {
      return Status(
          Code::kPreconditionFailed,
          "the table " + name +
              " has changed since the checkpoint, so its saved position cannot be used. " +
              kScriptChangedHint);
    }
    RETURN_IF_ERROR(dispatcher->second.restore(source.state));
    RETURN_IF_ERROR(dispatcher->second.release(source.state));
  }
  return Status::success();
}

Status restore_query(const JobPlan& plan, const ActiveQuery& query,
                     const CheckpointImage::SavedQuery& saved,
                     const std::vector<std::string_view>& states, uint64_t taken_at) {
  const std::string& target = query.statement->target;
  if (kind_of_sink(plan, target) != saved.sink_kind) {
    return Status(Code::kPreconditionFailed,
                  "the table " + target +
                      " has changed its connector, delivery or rotation since the checkpoint, so "
                      "its saved rows cannot be written. " +
                      kScriptChangedHint);
  }
  // Do not restore the operators of a stateless query (one with an empty `signature`). Such a query
  // may be edited between runs, so the saved watermarks may belong to different operators.
  if (!saved.signature.empty()) {
    RETURN_IF_ERROR(query.graph->restore(states));
  }
  RETURN_IF_ERROR(query.sink->resume(saved.sink_rows));
  // Rows reach the sink only after their checkpoint, so a crash may have left them unwritten.
  const auto table = plan.tables().find(target);
  const auto if_unconfirmed =
      table == plan.tables().end() ? "" : option(table->second, "if_unconfirmed");
  const auto age = clock_time() - static_cast<int64_t>(taken_at);
  return query.call_sink(
      [&] { return commit_restored_rows(*query.sink, saved.sink_rows, age, if_unconfirmed); });
}

Result<CheckpointChain> restore_queries(const StoredCheckpoint& checkpoint,
                                        const CheckpointImage& image, Dataflow& dataflow) {
  const auto read = [&](const std::string& name) -> Result<std::string> {
    const auto bytes = checkpoint.read_file(name);
    RETURN_IF_ERROR(bytes);
    const auto file_image = CheckpointImage::read(*bytes);
    RETURN_IF_ERROR(file_image);
    return std::string(file_image->state_log);
  };
  CheckpointChain chain;
  const auto states = chain.restore(image.state_log, checkpoint.name, read);
  RETURN_IF_ERROR(states);
  std::vector<Reader> readers(states->begin(), states->end());
  std::vector<const ActiveQuery*> restored;
  for (const CheckpointImage::SavedQuery& query : image.queries) {
    std::vector<std::string_view> query_states;
    for (Reader& reader : readers) {
      query_states.push_back(reader.bytes());
    }
    const auto found = find_query(dataflow, query.target, query.signature, restored);
    RETURN_IF_ERROR(found);
    restored.push_back(*found);
    if (*found != nullptr) {
      RETURN_IF_ERROR(restore_query(dataflow.plan(), **found, query, query_states, image.taken_at));
    }
  }
  RETURN_IF_ERROR(check_new_queries(dataflow, restored));
  // An incremental checkpoint builds on the restored files. Force a full checkpoint, with an empty
  // chain, if the list of queries has changed or the job started from another job's checkpoint.
  const bool has_same_queries = std::ranges::equal(
      dataflow.queries(), restored,
      [](const ActiveQuery& active_query, const ActiveQuery* old) { return &active_query == old; });
  if (!has_same_queries || checkpoint.is_from_other_job) {
    return CheckpointChain();
  }
  // Reset the operators' change tracking, by calling save() with SnapshotScope::kNothing. Otherwise
  // the next incremental checkpoint would treat all restored state as changed, and write it again.
  for (const ActiveQuery& query : dataflow.queries()) {
    RETURN_IF_ERROR(query.graph->save(SnapshotScope::kNothing));
  }
  return chain;
}

}  // namespace

Result<CheckpointChain> restore_checkpoint(const StoredCheckpoint& checkpoint, Dataflow& dataflow) {
  const auto image = CheckpointImage::read(checkpoint.bytes);
  RETURN_IF_ERROR(image);
  if (image->engine_version != kernel::engine_version()) {
    return Status(Code::kPreconditionFailed,
                  "the checkpoint was written with DuckDB " + std::string(image->engine_version) +
                      ", and this engine has " + kernel::engine_version() +
                      ". Start the job without the checkpoint, or use the release that wrote it");
  }
  RETURN_IF_ERROR(restore_sources(*image, dataflow));
  return restore_queries(checkpoint, *image, dataflow);
}

}  // namespace quorate::stream
