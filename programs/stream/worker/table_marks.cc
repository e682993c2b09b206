// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/table_marks.h"

#include <algorithm>
#include <random>

#include "base/codec.h"
#include "base/crc.h"
#include "base/text.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/sink.h"
#include "programs/stream/kafka/client.h"

namespace quorate::stream {
namespace {

constexpr const char* kMarkPrefix = "stream/mark/";

// Replaces the mark ARGV[1] with ARGV[2]. Returns 0 if the key has neither of them.
constexpr const char* kMarkScript = R"lua(
local mark = redis.call('GET', KEYS[1]) or ''
if mark == ARGV[2] then return 1 end
if mark ~= '' and mark ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2])
return 1
)lua";

// Names the data that a sink writes, such as "kafka/orders".
std::string destination_of(const kernel::Table& table) {
  const std::string key = option(table, "key");
  std::string name = table.name;
  if (!has_named_rows(table)) {
    name = is_in_kafka(table)     ? kafka::topic_of(table)
           : is_in_cluster(table) ? name_in_cluster(table)
                                  : option(table, "path");
  } else if (key.find('\'') != std::string::npos) {
    name = std::to_string(crc32c(key));  // a literal, such as a prefix, identifies the keys
  }
  return option(table, "connector") + "/" + percent_encode(name);
}

Status mark_error(const std::string& table, const std::string& key, const Status& status) {
  if (status.code() == Code::kResourceExhausted || status.code() == Code::kQuotaExceeded) {
    return Status(Code::kQuotaExceeded, "the keys of table " + table +
                                            " have no room: " + status.message() +
                                            ". The job continues when there is room");
  }
  return status.saying("table " + table + " needs the key " + key + ": " + status.message());
}

}  // namespace

TableMarks::TableMarks(ClientOf client_of, const Assignment* assignment)
    : client_of_(std::move(client_of)),
      job_(assignment == nullptr
               ? std::string()
               : percent_encode(assignment->worker.pool) + "/" + percent_encode(assignment->job)),
      is_in_flink_(assignment != nullptr && !assignment->runner.empty()) {}

Status TableMarks::open(const std::vector<kernel::Statement>& statements, std::string_view saved) {
  std::map<std::string, const kernel::Table*> tables;
  for (const kernel::Statement& statement : statements) {
    if (statement.kind == kernel::Statement::Kind::kTable) {
      tables[statement.table.name] = &statement.table;
    }
    if (statement.kind != kernel::Statement::Kind::kQuery) {
      continue;
    }
    if (tables.contains(statement.target)) {
      add_sink(*tables.at(statement.target), statement.plan.is_updating());
    }
    for (const kernel::Node& node : statement.plan.nodes) {
      if (!job_.empty() && tables.contains(node.table) &&
          option(*tables.at(node.table), "connector") == "queue") {
        RETURN_IF_ERROR(add_queue_source(*tables.at(node.table)));
      }
    }
  }
  return restore(saved);
}

// A result that updates by key belongs to one query, whatever the name of its job. Several jobs may
// append to one sink, so each has its own mark. The other sinks need none: final rows overwrite
// their keys, and a single file is truncated to the position of the checkpoint.
void TableMarks::add_sink(const kernel::Table& table, bool is_updating) {
  const std::string destination = destination_of(table);
  const bool has_keys =
      has_named_rows(table) || (is_in_kafka(table) && !key_expression(table).empty());
  const bool appends = is_in_kafka(table)     ? option(table, "delivery") != "at_least_once"
                       : is_in_cluster(table) ? !has_named_rows(table)
                                              : table.rotate > 0 || is_in_flink_;
  // The query of a renamed table has lost its state, so it cannot retract its earlier rows.
  const std::string subject = destination + (is_updating ? " " + table.name : "");
  if (is_updating && has_keys) {
    add(table, destination, subject);
  } else if (appends && !job_.empty()) {
    add(table, job_ + "/" + destination, subject);
  }
}

// A job without state may begin with the messages that are left, so it adopts the current mark.
Status TableMarks::add_queue_source(const kernel::Table& table) {
  const std::string subject = "read/" + destination_of(table);
  Mark& mark = add(table, job_ + "/" + subject, subject);
  const auto client = client_of_(mark.keyspace);
  RETURN_IF_ERROR(client);
  const auto reply = (*client)->read({"GET", mark.key}).wait();
  if (!reply.ok()) {
    return mark_error(table.name, mark.key, reply.status());
  }
  mark.before = mark.after = reply->text;
  return Status::success();
}

TableMarks::Mark& TableMarks::add(const kernel::Table& table, const std::string& key,
                                  const std::string& subject) {
  const Mark added{
      .keyspace = option(table, "keyspace"), .key = kMarkPrefix + key, .subject = subject};
  Mark& mark = marks_.try_emplace(std::pair(added.keyspace, added.key), added).first->second;
  mark.tables.insert(table.name);
  return mark;
}

// The state may come from a job with another name. Its marks are then advanced along with ours, so
// that only one job can continue from that state.
Status TableMarks::restore(std::string_view saved) {
  Reader reader(saved);
  while (reader.ok() && reader.left() > 0) {
    Mark mark;
    for (std::string* field :
         {&mark.keyspace, &mark.key, &mark.subject, &mark.before, &mark.after}) {
      *field = reader.bytes();
    }
    const auto same = std::ranges::find_if(marks_, [&mark](const auto& one) {
      return one.second.keyspace == mark.keyspace && one.second.subject == mark.subject;
    });
    if (same != marks_.end()) {
      mark.tables = same->second.tables;
      marks_[std::pair(mark.keyspace, mark.key)] = mark;
    }
  }
  return reader.ok() ? Status::success() : Status(Code::kCorrupted, "the checkpoint is damaged");
}

void TableMarks::advance(const std::string& table, uint64_t value) {
  for (auto& [name, mark] : marks_) {
    if (mark.tables.contains(table)) {
      std::random_device random;
      // Random marks have the same length, so that replacing one needs no room in a full keyspace.
      mark.after = std::to_string(
          value != 0 ? value : uint64_t{random()} << 32 | random() | uint64_t{3} << 62);
      mark.is_published = false;
    }
  }
}

std::string TableMarks::save() const {
  std::string bytes;
  for (const auto& [name, mark] : marks_) {
    for (const std::string* field :
         {&mark.keyspace, &mark.key, &mark.subject, &mark.before, &mark.after}) {
      Writer(bytes).bytes(*field);
    }
  }
  return bytes;
}

Status TableMarks::publish() {
  std::vector<std::pair<Mark*, Pending<Reply>>> calls;
  for (auto& [name, mark] : marks_) {
    if (!mark.is_published) {
      const auto client = client_of_(mark.keyspace);
      RETURN_IF_ERROR(client);
      calls.emplace_back(
          &mark,
          (*client)->write({"EVAL", kMarkScript, "1", mark.key, mark.before, mark.after}, 3));
    }
  }
  std::string commands;
  for (auto& [mark, call] : calls) {
    const auto reply = call.wait();
    if (!reply.ok()) {
      return mark_error(*mark->tables.begin(), mark->key, reply.status());
    }
    if (reply->integer == 0) {
      commands += "\n  table " + *mark->tables.begin() + ": `DEL " + mark->key + "`" +
                  (mark->keyspace.empty() ? "" : " in the keyspace " + mark->keyspace);
    }
    mark->before = mark->after;
    mark->is_published = true;
  }
  return commands.empty()
             ? Status::success()
             : Status(
                   Code::kPreconditionFailed,
                   "the state of this job does not include what another run did to the tables "
                   "below, so rows could be repeated, stale or missing. To start over, empty these "
                   "sinks, run the commands below, and start the job without state (no --from). To "
                   "accept the tables as they are, run only the commands, and resume the job." +
                       commands);
}

}  // namespace quorate::stream
