// SPDX-License-Identifier: Apache-2.0
// The checkpoints of a job. Their bytes:
//
//   version u8, engine
//   number of sources, of each: table, its shape, Feed::save()
//   number of queries, of each: target, its shape, Sink::seal()
//   StateLog::add(), whose states are Graph::save() of each query
//
// A shape is a text that defines the meaning of the state. A job with another script can continue
// from the checkpoint if the common parts of both have the same shape.
#include <algorithm>
#include <utility>
#include <vector>

#include "base/codec.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/job.h"

namespace quorate::stream {

// Views of the bytes.
struct Job::Image {
  struct Source {
    std::string_view table;
    std::string_view shape;
    std::string_view state;
  };
  struct Query {
    std::string_view target;
    std::string_view shape;
    std::string_view rows;
  };
  std::string_view engine;
  std::vector<Source> sources;
  std::vector<Query> queries;
  std::string_view log;
  [[nodiscard]] static Result<Image> read(std::string_view bytes);
};

namespace {

constexpr uint8_t kVersion = 6;

std::string shape_of(const kernel::Table& table) {
  std::string text;
  for (const kernel::Column& column : table.columns) {
    text += column.name + ' ' + column.type + ' ';
  }
  for (const auto& [option, value] : table.options) {
    text += may_change(option) ? "" : option + '=' + value + ' ';
  }
  for (const kernel::Computed& column : table.computed) {
    text += column.name + " AS " + column.expression + ' ';
  }
  for (const std::string& column : table.key) {
    text += "key " + column + ' ';
  }
  text += table.arrival.empty() ? "" : table.arrival + " AS _arrival ";
  return text + "by " + table.event_time;
}

// True if an operator keeps something between two batches.
bool keeps_state(const kernel::Node& node) {
  switch (node.kind) {
    case kernel::Node::Kind::kSource:
    case kernel::Node::Kind::kMap:
    case kernel::Node::Kind::kExpand:
    case kernel::Node::Kind::kUnion:
    case kernel::Node::Kind::kTimed:
    case kernel::Node::Kind::kUnique:
    case kernel::Node::Kind::kLookup: return false;
    default: return true;
  }
}

// Empty: the query keeps no state, so that it may change at will.
std::string shape_of(const kernel::Plan& plan) {
  std::string text;
  for (const kernel::Node& node : plan.nodes) {
    text += std::to_string(static_cast<int>(node.kind)) + node.text;
    for (const size_t input : node.inputs) {
      text += ' ' + std::to_string(input);
    }
    text += '\n';
  }
  return std::any_of(plan.nodes.begin(), plan.nodes.end(), keeps_state) ? text : "";
}

}  // namespace

Result<Job::Image> Job::Image::read(std::string_view bytes) {
  Reader reader(bytes);
  Image image;
  if (reader.u8() != kVersion) {
    return Status(
        Code::kPreconditionFailed,
        "the checkpoint was written by another release of Quorate. Begin without it, or go "
        "on with that release");
  }
  image.engine = reader.bytes();
  image.sources.resize(reader.count(3));
  for (Image::Source& source : image.sources) {
    for (std::string_view* const field : {&source.table, &source.shape, &source.state}) {
      *field = reader.bytes();
    }
  }
  image.queries.resize(reader.count(3));
  for (Image::Query& query : image.queries) {
    for (std::string_view* const field : {&query.target, &query.shape, &query.rows}) {
      *field = reader.bytes();
    }
  }
  image.log = reader.rest();
  if (!reader.ok()) {
    return Status(Code::kCorrupted, "the checkpoint is damaged");
  }
  return image;
}

// Notes what belongs to the checkpoint. Its state is written while the job goes on.
Result<Barriers::Fill> Job::save() {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kVersion);
  writer.bytes(kernel::engine_version());
  writer.varint(feeds_.size());
  for (const auto& [table, feed] : feeds_) {
    const auto state = feed.save();
    RETURN_IF_ERROR(state);
    writer.bytes(table);
    writer.bytes(shape_of(tables_.at(table)));
    writer.bytes(*state);
  }
  const Scope scope = log_.next();
  std::vector<kernel::Snapshot> states;
  writer.varint(running_.size());
  for (const Running& query : running_) {
    auto state = query.graph->snapshot(scope);
    RETURN_IF_ERROR(state);
    states.push_back(std::move(*state));
    const auto rows = query.sink->seal();
    RETURN_IF_ERROR(rows);
    writer.bytes(query.statement->target);
    writer.bytes(shape_of(*query.plan));
    writer.bytes(*rows);
  }
  head_ = std::make_shared<const std::string>(std::move(bytes));
  return Barriers::Fill([this, scope, states = std::move(states), head = head_](Checkpoint& made) {
    std::string all;
    for (const kernel::Snapshot& one : states) {
      const auto state = one();
      RETURN_IF_ERROR(state);
      all.reserve(all.size() + state->size() + 10);
      Writer(all).bytes(*state);
    }
    const std::string log = log_.add(scope, std::move(all), made.name);
    made.bytes.reserve(head->size() + log.size());
    made.bytes.append(*head).append(log);
    return Status::success();
  });
}

// New tables and queries of the script begin now. The state of those that are gone is dropped.
Status Job::restore(const Checkpoint& checkpoint) {
  const auto image = Image::read(checkpoint.bytes);
  RETURN_IF_ERROR(image);
  if (image->engine != kernel::engine_version()) {
    return Status(Code::kPreconditionFailed,
                  "the checkpoint was written with DuckDB " + std::string(image->engine) +
                      ", and this engine has " + kernel::engine_version() +
                      ". Begin without it, or go on with the release that wrote it");
  }
  for (const Image::Source& source : image->sources) {
    const std::string name(source.table);
    const auto feed = feeds_.find(name);
    if (feed == feeds_.end()) {
      continue;
    }
    if (shape_of(tables_.at(name)) != source.shape) {
      return Status(Code::kPreconditionFailed,
                    "the table " + name +
                        " has changed since the checkpoint, so that its "
                        "position does not fit. Give the new table another name");
    }
    RETURN_IF_ERROR(feed->second.restore(source.state));
    RETURN_IF_ERROR(feed->second.release(source.state));
  }
  return restore_queries(checkpoint, *image);
}

Status Job::restore_queries(const Checkpoint& checkpoint, const Image& image) {
  const auto read = [&](const std::string& name) -> Result<std::string> {
    const auto bytes = checkpoint.read(name);
    RETURN_IF_ERROR(bytes);
    const auto other = Image::read(*bytes);
    RETURN_IF_ERROR(other);
    return std::string(other->log);
  };
  const auto states = log_.restore(image.log, checkpoint.name, read);
  RETURN_IF_ERROR(states);
  std::vector<Reader> readers(states->begin(), states->end());
  std::vector<const Running*> restored;
  for (const Image::Query& query : image.queries) {
    std::vector<std::string_view> of_query;
    for (Reader& reader : readers) {
      of_query.push_back(reader.bytes());
    }
    const auto found = find_query(query.target, query.shape, restored);
    RETURN_IF_ERROR(found);
    restored.push_back(*found);
    if (*found != nullptr) {
      // Without a state there may still be another plan, whose times would not fit.
      RETURN_IF_ERROR(query.shape.empty() ? Status::success() : (*found)->graph->restore(of_query));
      RETURN_IF_ERROR((*found)->sink->resume(query.rows));
      RETURN_IF_ERROR((*found)->at_sink((*found)->sink->put_out(query.rows)));
    }
  }
  // Another script, or another job, begins with a whole state of its own.
  const bool is_same =
      std::equal(running_.begin(), running_.end(), restored.begin(), restored.end(),
                 [](const Running& one, const Running* old) { return &one == old; });
  if (!is_same || checkpoint.is_foreign) {
    log_ = StateLog();
    return Status::success();
  }
  for (const Running& query : running_) {
    RETURN_IF_ERROR(query.graph->save(Scope::kNothing));
  }
  return Status::success();
}

// The query that continues the one of this target and shape; none if the target is not in use now.
Result<const Job::Running*> Job::find_query(std::string_view target, std::string_view shape,
                                            const std::vector<const Running*>& restored) const {
  bool has_target = false;
  for (const Running& query : running_) {
    if (query.statement->target == target &&
        std::find(restored.begin(), restored.end(), &query) == restored.end()) {
      has_target = true;
      if (shape_of(*query.plan) == shape) {
        return &query;
      }
    }
  }
  if (has_target) {
    return Status(Code::kPreconditionFailed,
                  "the query into " + (target.empty() ? "standard output" : std::string(target)) +
                      " has changed since the checkpoint, so that its state does not "
                      "fit. Let it write into another table, or begin without the state");
  }
  return nullptr;
}

Status Job::export_state(const Checkpoint& checkpoint, const std::string& directory) {
  parts_ = 2;  // so that no source is opened here
  RETURN_IF_ERROR(start(true));
  RETURN_IF_ERROR(restore(checkpoint));
  for (const Running& query : running_) {
    size_t number = 0;
    for (size_t node = 0; node < query.plan->nodes.size(); ++node) {
      for (size_t input = 0; input < query.plan->nodes[node].inputs.size(); ++input) {
        const std::string path =
            directory + "/" + query.statement->target + "-" + std::to_string(++number) + ".parquet";
        RETURN_IF_ERROR(engine_->write_files({.path = path}, [&](const kernel::Visit& visit) {
          return query.graph->show(node, input, visit);
        }));
      }
    }
  }
  return Status::success();
}

Status Job::publish() {
  const auto image = Image::read(*head_);
  RETURN_IF_ERROR(image);
  for (size_t i = 0; i < running_.size(); ++i) {
    const Running& query = running_[i];
    RETURN_IF_ERROR(query.at_sink(query.sink->put_out(image->queries[i].rows)));
  }
  for (const Image::Source& source : image->sources) {
    RETURN_IF_ERROR(feeds_.at(std::string(source.table)).release(source.state));
  }
  return Status::success();
}

// REQUIRES: no checkpoint is on its way, which would change the log. If this fails, it is tried
// again after the next checkpoint, and in the end the whole state is written at once.
void Job::join_files() {
  if (joining_.valid()) {
    if (joining_.wait_for(std::chrono::seconds(0)) != std::future_status::ready) {
      return;
    }
    if (const auto joined = joining_.get(); joined.ok()) {
      log_.replace(joined->name, joined->bytes);
    }
  }
  if (log_.is_long() && log_.next() == Scope::kChanges) {
    joining_ = std::async(std::launch::async, [this, files = log_.files()] { return join(files); });
  }
}

Result<Job::Joined> Job::join(const std::vector<CheckpointName>& files) const {
  std::vector<std::string> states;
  std::string head;  // of the last file, so that the new one is a checkpoint like that
  for (const CheckpointName& file : files) {
    const auto bytes = barriers_->store().read(file.text());
    RETURN_IF_ERROR(bytes);
    const auto image = Image::read(*bytes);
    RETURN_IF_ERROR(image);
    RETURN_IF_ERROR(StateLog::read_states(image->log, states));
    head = bytes->substr(0, bytes->size() - image->log.size());
  }
  std::vector<Reader> readers(states.begin(), states.end());
  std::string state;
  for (const Running& query : running_) {
    std::vector<std::string_view> of_query;
    for (Reader& reader : readers) {
      of_query.push_back(reader.bytes());
    }
    const auto joined = query.graph->join_states(of_query);
    RETURN_IF_ERROR(joined);
    Writer(state).bytes(*joined);
  }
  const CheckpointName name{
      .attempt = barriers_->store().attempt(), .number = files.back().number, .is_part = true};
  RETURN_IF_ERROR(barriers_->store().write(name, head + StateLog::whole(state)));
  return Joined{name, state.size()};
}

// Between two batches: nothing is on its way between the operators. The last barrier waits until
// all output is out.
Status Job::barrier(bool is_last) {
  const size_t held = held_bytes();
  const bool is_full = held > barriers_->store().held_bytes_max();
  const auto begin = Barriers::Clock::now();
  const auto completed = barriers_->completed(is_last || is_full);
  RETURN_IF_ERROR(completed);
  if (*completed) {
    RETURN_IF_ERROR(publish());
  }
  meter_.add_blocked(Barriers::Clock::now() - begin);
  if (!is_last && !is_full && !barriers_->is_due(held > 0)) {
    return Status::success();
  }
  const bool must_wait = std::any_of(running_.begin(), running_.end(), [](const Running& one) {
    return one.graph->delays_barrier();
  });
  if (must_wait && !is_last && !is_full && !barriers_->is_overdue()) {
    return Status::success();  // rows pass meanwhile
  }
  RETURN_IF_ERROR(update(true));
  const auto since = Barriers::Clock::now();
  join_files();
  auto state = save();
  RETURN_IF_ERROR(state);
  Checkpoint checkpoint{
      .name = barriers_->next(), .rows = rows_read(), .losses = losses(), .load = load()};
  for (const auto& [table, feed] : feeds_) {
    checkpoint.sources[table] = feed.rows();
    const bool has_time = feed.time() != kernel::kBeginOfTime && !feed.has_ended();
    if (has_time && (checkpoint.event_time == 0 || feed.time() < checkpoint.event_time)) {
      checkpoint.event_time = feed.time();
      checkpoint.slowest = table;
    }
  }
  barriers_->begin(std::move(checkpoint), std::move(*state), since);
  if (!is_last) {
    return Status::success();
  }
  RETURN_IF_ERROR(barriers_->completed(true));
  return publish();
}

}  // namespace quorate::stream
