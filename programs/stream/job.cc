// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job.h"

#include <algorithm>
#include <filesystem>
#include <functional>
#include <tuple>

#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/rotating_sink.h"
#include "programs/stream/connectors/table_query.h"
#include "programs/stream/connectors/table_sink.h"
#include "programs/stream/hints.h"
#include "programs/stream/kafka/sink.h"
#include "programs/stream/kafka/source.h"

namespace quorate::stream {
namespace {

using Kind = kernel::Statement::Kind;

// Rows that wait must not wait for much longer because a window closes.
constexpr int kRestPerCatchUp = 4;

constexpr const char* kAtTheEnd = "when the input ends";

// Says what a node waits for before it gives rows; empty if it does not.
std::string waits_for(const kernel::Node& node) {
  const bool gathers =
      node.kind == kernel::Node::Kind::kAggregate || node.kind == kernel::Node::Kind::kQuery;
  if (!gathers || node.inputs.empty()) {
    return {};
  }
  const kernel::Window& window = node.windows.front();
  if (window.is_whole) {
    return "when a session has ended";
  }
  return window.is_timed() ? "when a window closes" : kAtTheEnd;
}

bool waits_for_end(const kernel::Node& node) { return waits_for(node) == kAtTheEnd; }

// Returns this node, or one whose rows reach it, for which `is_wanted` is true. Null: there is
// none.
const kernel::Node* find_upstream(const kernel::Plan& plan, const kernel::Node& node,
                                  const std::function<bool(const kernel::Node&)>& is_wanted) {
  const kernel::Node* found = is_wanted(node) ? &node : nullptr;
  for (size_t i = 0; found == nullptr && i < node.inputs.size(); ++i) {
    found = find_upstream(plan, plan.nodes[node.inputs[i]], is_wanted);
  }
  return found;
}

// The windows for which rows can be late. Behind the node that merges or expands its panes, a
// sliding window looks like a tumbling one, but it still ends after each slide.
std::vector<kernel::Window> timed_windows(const kernel::Plan& plan) {
  std::vector<kernel::Window> windows;
  for (const kernel::Node& node : plan.nodes) {
    for (size_t i = 0; !waits_for(node).empty() && i < node.inputs.size(); ++i) {
      const kernel::Window& window = node.windows[i];
      const auto slides = [&window](const kernel::Node& one) {
        return !one.windows.empty() && one.windows[0].size == window.size &&
               one.windows[0].slide > 0 && one.windows[0].slide < window.size;
      };
      if (window.is_timed()) {
        const kernel::Node* const panes = find_upstream(plan, plan.nodes[node.inputs[i]], slides);
        windows.push_back(panes && window.slide == window.size ? panes->windows[0] : window);
      }
    }
  }
  return windows;
}

constexpr std::string_view kStandardInput = "standard input";

// The file that the table reads or writes, or the standard input. Empty: another connector, or a
// device.
std::string place_of(const kernel::Table& table) {
  const std::string connector = option(table, "connector");
  if (connector != "file") {
    return connector == "stdin" ? std::string(kStandardInput) : "";
  }
  std::error_code ignored;
  auto path = std::filesystem::weakly_canonical(
      std::filesystem::absolute(option(table, "path"), ignored), ignored);
  // A link to a file that is not there yet.
  for (int left = 40; left > 0 && std::filesystem::is_symlink(path, ignored); --left) {
    path = std::filesystem::weakly_canonical(
        path.parent_path() / std::filesystem::read_symlink(path, ignored), ignored);
  }
  const bool is_device =
      std::filesystem::exists(path, ignored) && !std::filesystem::is_regular_file(path, ignored);
  return is_device ? "" : path.string();
}

std::string describe(const kernel::Statement& query) {
  std::string text = query.target.empty() ? "query\n" : "query into " + query.target + "\n";
  for (size_t i = 0; i < query.plan.nodes.size(); ++i) {
    const kernel::Node& node = query.plan.nodes[i];
    text += "  " + std::to_string(i) + ": " + node.text;
    for (const size_t input : node.inputs) {
      text += (input == node.inputs.front() ? "  <- " : ", ") + std::to_string(input);
    }
    const std::string waits = node.is_updating ? "its rows update"
                              : node.kind == kernel::Node::Kind::kOver || node.left_waits
                                  ? "when event time has passed a row"
                                  : waits_for(node);
    text += waits.empty() ? "\n" : "  (" + waits + ")\n";
  }
  return text;
}

}  // namespace

Result<std::unique_ptr<Job>> Job::make(const std::vector<Script>& scripts, Output output,
                                       Cluster* cluster, std::unique_ptr<kernel::Engine> engine,
                                       const Allowance& allowance) {
  if (engine == nullptr) {
    auto opened = kernel::Engine::open();
    RETURN_IF_ERROR(opened);
    engine = std::move(*opened);
  }
  auto job = std::make_unique<Job>();
  job->engine_ = std::move(engine);
  job->allowance_ = allowance;
  job->functions_ = std::make_unique<JobFunctions>(allowance.python, cluster);
  RETURN_IF_ERROR(job->engine_->connect(*job->functions_));
  if (allowance.memory_bytes > 0) {
    RETURN_IF_ERROR(job->engine_->limit_memory(allowance.memory_bytes));
  }
  job->output_ = output;
  job->cluster_ = cluster;
  job->scripts_ = scripts;
  if (output != Output::kValidated) {
    job->engine_->know_ends(is_complete);
  }
  for (const Script& script : scripts) {
    auto statements = job->engine_->read(script.name, script.text);
    if (const std::string hint = hint_for(statements.status().message()); !hint.empty()) {
      return statements.status().saying(statements.status().message() + "\n" + hint);
    }
    RETURN_IF_ERROR(statements);
    size_t position = 0;
    for (kernel::Statement& statement : *statements) {
      Status usable = job->check(statement);
      usable = usable.ok() ? job->claim(statement) : usable;
      usable = usable.ok() ? job->prepare(statement) : usable;
      if (!usable.ok()) {
        return usable.saying(
            kernel::show_error(usable.message(), script.name, script.text, position));
      }
      if (statement.kind == Kind::kTable) {
        job->tables_[statement.table.name] = statement.table;
      }
      position += statement.text.size();
      job->statements_.push_back(std::move(statement));
    }
  }
  return job;
}

Status Job::check(const kernel::Statement& statement) const {
  if (statement.kind == Kind::kQuery && statement.target.empty() && output_ == Output::kRefused) {
    return Status(Code::kInvalidArgument,
                  "a job in a cluster has no standard output: use INSERT INTO a table");
  }
  if (const std::string silence = silence_of(statement);
      !silence.empty() && output_ == Output::kRefused) {
    return Status(Code::kInvalidArgument, silence);
  }
  if (statement.kind != Kind::kTable) {
    return Status::success();
  }
  if (tables_.contains(statement.table.name)) {
    return Status(Code::kInvalidArgument,
                  "table " + statement.table.name + " is there already, and queries use it");
  }
  RETURN_IF_ERROR(check_options(statement.table));
  RETURN_IF_ERROR(check_expressions(*engine_, statement.table));
  return check_place(statement.table);
}

// Fails if the tables of a query share what only one can have. Standard input gives its rows once.
// A file that is written is empty for those who read it, and two writers replace each other's rows.
Status Job::claim(const kernel::Statement& query) {
  if (query.kind != Kind::kQuery) {
    return Status::success();
  }
  std::vector<Claim> claims = {{query.target, true}};
  for (const kernel::Node& node : query.plan.nodes) {
    if (node.kind == kernel::Node::Kind::kSource) {
      claims.push_back({node.table, false});
    }
  }
  for (const Claim& claim : claims) {
    const auto table = tables_.find(claim.table);
    if (table == tables_.end()) {
      continue;
    }
    RETURN_IF_ERROR(check_use(table->second, claim.writes));
    const std::string place = place_of(table->second);
    if (place.empty()) {
      continue;
    }
    const auto linked = std::ranges::find_if(claims_, [&place](const auto& known) {
      std::error_code ignored;
      return std::filesystem::equivalent(known.first, place, ignored);
    });
    const Claim& first =
        (linked == claims_.end() ? claims_.emplace(place, claim).first : linked)->second;
    const bool is_alone = first.writes || claim.writes || place == kStandardInput;
    if (is_alone && first != claim) {
      return Status(Code::kInvalidArgument,
                    "table " + claim.table + (claim.writes ? " writes " : " reads ") + place +
                        ", which table " + first.table + (first.writes ? " writes" : " reads"));
    }
  }
  return Status::success();
}

// Fails if the table cannot be reached from here.
Status Job::check_place(const kernel::Table& table) const {
  if (is_in_cluster(table) && cluster_ == nullptr && output_ != Output::kRefused) {
    return Status(Code::kInvalidArgument,
                  "table " + table.name + " is in a cluster; say which one by --cluster");
  }
  const std::string connector = option(table, "connector");
  if (output_ == Output::kRefused && (connector == "stdin" || connector == "stdout")) {
    return Status(Code::kInvalidArgument,
                  "table " + table.name + ": a job in a cluster has no " + connector);
  }
  return Status::success();
}

Result<std::unique_ptr<Sink>> Job::make_sink(const kernel::Statement& query, bool is_resumed) {
  const auto& columns = query.plan.columns;
  if (output_ == Output::kNowhere) {
    return std::unique_ptr<Sink>(std::make_unique<NullSink>());
  }
  if (query.target.empty()) {
    return output_ == Output::kTable
               ? make_table_sink(*engine_, columns, standard_output())
               : make_line_sink(*engine_, columns, false, false, {standard_output()});
  }
  const kernel::Table& table = tables_.at(query.target);
  if (is_in_kafka(table)) {
    return kafka::open_sink(*engine_, table, columns);
  }
  if (is_in_cluster(table)) {
    return cluster_->open_sink(*engine_, table, columns);
  }
  const auto attempt = cluster_ && !share_ ? cluster_->attempt() : std::nullopt;
  if (table.rotate > 0) {
    return open_rotating_sink(*engine_, table, columns, attempt);
  }
  auto output = open_output(table, is_resumed || share_, attempt);  // a part writes nothing
  RETURN_IF_ERROR(output);
  return make_line_sink(*engine_, columns, option(table, "format") == "csv",
                        option(table, "header") != "false" && !share_, std::move(*output));
}

// Two sinks of one table would write over each other.
Result<std::shared_ptr<Sink>> Job::sink_of(const kernel::Statement& query, bool is_resumed) {
  const auto known = std::find_if(running_.begin(), running_.end(), [&query](const Running& one) {
    return !query.target.empty() && one.statement->target == query.target;
  });
  if (known != running_.end()) {
    return known->sink;
  }
  auto sink = make_sink(query, is_resumed);
  RETURN_IF_ERROR(sink);
  if (barriers_ || share_) {
    (*sink)->hold();
  }
  return std::shared_ptr<Sink>(std::move(*sink));
}

Status Job::start(bool is_resumed) {
  is_resumed_ = is_resumed;
  for (const kernel::Statement& statement : statements_) {
    if (statement.kind == Kind::kExplain && !share_) {
      RETURN_IF_ERROR(standard_output()(describe(statement)));
    }
    if (statement.kind != Kind::kQuery) {
      continue;
    }
    auto sink = sink_of(statement, is_resumed);
    RETURN_IF_ERROR(error_of(statement.target, sink.status()));
    auto graph = std::make_unique<Graph>(statement.plan, **sink);
    RETURN_IF_ERROR(connect(statement, *graph));
    running_.push_back({&statement, &statement.plan, std::move(*sink), std::move(graph)});
    steps_.add(statement.plan, statement.target);
  }
  return parts_ > 1 ? Status::success() : open_feeds();
}

Status Job::open_feeds() {
  size_t number = 0;
  for (auto& [name, feed] : feeds_) {
    const kernel::Table& table = tables_.at(name);
    auto source = is_in_cluster(table) ? cluster_->open_source(*engine_, table)
                  : is_in_kafka(table) ? kafka::open_source(*engine_, table)
                                       : open_source(*engine_, table);
    RETURN_IF_ERROR(error_of(name, source.status()));
    if (share_ && !(*source)->divide(*share_) && !share_->has(number++)) {
      continue;  // another part reads all of it
    }
    feed.open(std::move(*source), table);
    if (barriers_ || share_) {
      // Fails now if these rows cannot be read again.
      RETURN_IF_ERROR(error_of(name, feed.save().status()));
    }
  }
  return Status::success();
}

Status Job::connect(const kernel::Statement& query, const Graph& graph) {
  const std::vector<kernel::Window> windows = timed_windows(query.plan);
  for (const kernel::Node& node : query.plan.nodes) {
    if (node.kind != kernel::Node::Kind::kSource) {
      continue;
    }
    Operator& target = *graph.source(node.table);
    if (tables_.contains(node.table)) {
      feeds_[node.table].add(target, windows, query.place);
      continue;
    }
    for (const auto& [name, table] : tables_) {
      if (kernel::late_table(name) == node.table) {
        feeds_[name].add_late(target, query.place);
      } else if (kernel::skipped_table(name) == node.table) {
        feeds_[name].add_skipped(target, query.place);
      }
    }
  }
  return Status::success();
}

Status Job::run() {
  RETURN_IF_ERROR(functions_->start());
  std::optional<Checkpoint> checkpoint;
  if (barriers_) {
    auto newest = barriers_->newest();
    RETURN_IF_ERROR(newest);
    checkpoint = std::move(*newest);
  }
  RETURN_IF_ERROR(start(checkpoint.has_value()));
  if (checkpoint) {
    RETURN_IF_ERROR(restore(*checkpoint));
  }
  for (const Running& query : running_) {
    RETURN_IF_ERROR(query.at(query.graph->begin()));
  }
  return blame_memory(parts_ > 1 ? read_in_parts() : read_all());
}

Status Job::read_all() {
  while (true) {
    Feed* const next = next_feed();
    if (next == nullptr || is_done()) {
      return finish();
    }
    RETURN_IF_ERROR(catch_up(&next->source()));
    if (!next->source().is_ready()) {
      RETURN_IF_ERROR(flush_deferred());
    }
    RETURN_IF_ERROR(is_done() ? Status::success() : next->read());
    RETURN_IF_ERROR(update(false));
    RETURN_IF_ERROR(barriers_ ? barrier(false) : flush());
  }
}

// Returns the feed with rows that is furthest behind, because it delays the windows of the others.
// Feeds without event time take turns with that one. If none has rows, all take turns: a source
// notices only when it is read that time goes on.
Feed* Job::next_feed() {
  Time slowest = kernel::kEndOfTime;
  for (const auto& [name, feed] : feeds_) {
    const bool has_time = feed.reached() != kernel::kBeginOfTime;
    if (feed.has_source() && !feed.has_ended() && has_time && feed.source().is_ready()) {
      slowest = std::min(slowest, feed.reached());
    }
  }
  Feed* next = nullptr;
  const auto place = [slowest](const Feed& feed) {
    const bool is_ready = feed.source().is_ready();
    const Time reached = feed.reached() == kernel::kBeginOfTime ? slowest : feed.reached();
    return std::tuple(!is_ready, is_ready ? reached : kernel::kBeginOfTime,
                      feed.source().may_block(), feed.turn());
  };
  for (auto& [name, feed] : feeds_) {
    if (feed.has_source() && !feed.has_ended() && (next == nullptr || place(feed) < place(*next))) {
      next = &feed;
    }
  }
  if (next != nullptr) {
    next->set_turn(++turns_);
  }
  return next;
}

Status Job::finish() {
  RETURN_IF_ERROR(barriers_ ? barrier(true) : flush());
  for (const Running& one : running_) {
    RETURN_IF_ERROR(one.at_sink(one.sink->finish()));
  }
  return Status::success();
}

Status Job::catch_up(const Source* source) {
  using Clock = std::chrono::steady_clock;
  const auto is_busy = [source] { return source != nullptr && source->is_ready(); };
  for (const Running& one : running_) {
    while (one.graph->is_behind()) {
      const Clock::time_point begin = Clock::now();
      if (is_busy() && begin < next_catch_up_) {
        break;
      }
      RETURN_IF_ERROR(one.at(one.graph->catch_up()));
      const Clock::time_point end = Clock::now();
      next_catch_up_ = end + kRestPerCatchUp * (end - begin);
    }
  }
  return Status::success();
}

Status Job::flush_deferred() {
  for (const Running& one : running_) {
    RETURN_IF_ERROR(one.at(one.graph->flush_deferred()));
  }
  RETURN_IF_ERROR(update(!barriers_ && parts_ == 1));
  return flush();
}

size_t Job::held_bytes() const {
  size_t held = 0;
  for (const Running& query : running_) {
    held += query.sink->held_bytes();
  }
  return held;
}

bool Job::has_ended() const {
  return std::all_of(feeds_.begin(), feeds_.end(),
                     [](const auto& feed) { return feed.second.has_ended(); });
}

Status Job::flush() {
  const bool ended = has_ended();
  for (Running& one : running_) {
    if (!ended && one.sink->wants_preview()) {
      RETURN_IF_ERROR(preview(one));
    }
    RETURN_IF_ERROR(one.at_sink(one.sink->flush()));
  }
  return Status::success();
}

// Shows the result that the query would have if the input ended now: a copy of it is told so.
Status Job::preview(Running& query) {
  const auto& nodes = query.plan->nodes;
  if (std::none_of(nodes.begin(), nodes.end(), waits_for_end) || query.plan->is_updating()) {
    return Status::success();
  }
  const auto state = query.graph->save(Scope::kAll);
  RETURN_IF_ERROR(state);
  query.sink->begin_preview();
  Graph copy(*query.plan, *query.sink);
  RETURN_IF_ERROR(copy.restore({*state}));
  RETURN_IF_ERROR(copy.end_inputs());
  query.sink->end_preview();
  return Status::success();
}

std::string Job::explain() const {
  std::string text;
  for (const kernel::Statement& statement : statements_) {
    text += statement.plan.nodes.empty() ? "" : describe(statement);
  }
  return text;
}

std::vector<std::string> Job::objections() const {
  std::vector<std::string> objections;
  size_t number = 0;
  for (const kernel::Statement& statement : statements_) {
    if (statement.kind != Kind::kQuery) {
      continue;
    }
    const std::string query = "query " + std::to_string(++number) + ": ";
    for (const kernel::Node& node : statement.plan.nodes) {
      if (waits_for_end(node)) {
        objections.push_back(query +
                             "it gives rows only when the input ends: " + statement.plan.obstacle);
        break;
      }
    }
    for (const std::string& expression : statement.plan.unrepeatable) {
      objections.push_back(query + "after a restart it would give other rows, because of " +
                           expression);
    }
  }
  return objections;
}

std::vector<std::string> Job::silent_queries() const {
  std::vector<std::string> silent;
  for (const kernel::Statement& statement : statements_) {
    if (const std::string silence = silence_of(statement); !silence.empty()) {
      silent.push_back(statement.place + ": " + silence);
    }
  }
  return silent;
}

std::string Job::silence_of(const kernel::Statement& query) const {
  const auto has_no_end = [this](const kernel::Node& node) {
    return std::any_of(tables_.begin(), tables_.end(), [&node](const auto& table) {
      return (node.table == table.first || node.table == kernel::late_table(table.first) ||
              node.table == kernel::skipped_table(table.first)) &&
             is_endless(table.second);
    });
  };
  for (const kernel::Node& node : query.plan.nodes) {
    const bool waits = query.kind == Kind::kQuery && waits_for_end(node);
    if (const auto* const source = waits ? find_upstream(query.plan, node, has_no_end) : nullptr) {
      return "this query gives rows only when its input ends, and " + source->table +
             " has no end: " + query.plan.obstacle;
    }
  }
  return {};
}

Losses Job::losses() const {
  Losses losses;
  for (const Running& one : running_) {
    losses.late += one.graph->late_rows();
    losses.timeless += one.graph->timeless_rows();
  }
  for (const auto& [name, feed] : feeds_) {
    losses.skipped += feed.skipped();
  }
  for (const auto& [function, calls] : functions_->failures()) {
    losses.skipped += calls;
  }
  return losses;
}

std::vector<std::string> Job::notes() const {
  std::vector<std::string> notes;
  const auto [late, timeless, skipped] = losses();
  if (late > 0) {
    notes.push_back(std::to_string(late) + " rows came after their window was closed");
  }
  if (timeless > 0) {
    notes.push_back(std::to_string(timeless) +
                    " rows are in no window, because their event time is NULL or infinite");
  }
  for (const auto& [function, calls] : functions_->failures()) {
    notes.push_back(std::to_string(calls) + " calls of " + function + " failed, and gave NULL");
  }
  for (const auto& [name, feed] : feeds_) {
    if (feed.skipped() > 0) {
      notes.push_back(std::to_string(feed.skipped()) + " lines of " + name + " could not be read");
    }
    if (!is_resumed_ && feed.has_source() && feed.rows() > 0) {  // otherwise earlier lines count
      for (const std::string& column : feed.source().missing_columns()) {
        notes.push_back("the column " + column + " of " + name +
                        " is always NULL, because no line has such a field");
      }
    }
  }
  return notes;
}

Making Job::making() const {
  Making all;
  for (const auto& [name, feed] : feeds_) {
    if (const Making* const one = feed.has_source() ? feed.source().making() : nullptr) {
      all.processor_time += one->processor_time;
      all.latencies.merge(one->latencies);
    }
  }
  return all;
}

uint64_t Job::rows_read() const {
  uint64_t rows = 0;
  for (const auto& [name, feed] : feeds_) {
    rows += feed.rows();
  }
  return rows;
}

}  // namespace quorate::stream
