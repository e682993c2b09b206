// SPDX-License-Identifier: Apache-2.0
// The state behind SLOWLOG, MONITOR and CLIENT PAUSE. While such a feature is not in use, it adds
// only one comparison to each request.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "resp/client/backend.h"
#include "resp/commands/command_table.h"

namespace quorate::resp {

// The latest slow commands of this node's clients. Backend::slow_threshold is the threshold.
class SlowLog {
 public:
  // Each word has a length prefix (Writer::bytes()). An overloaded node logs every batch, so an
  // entry must not need an allocation for each word.
  using EncodedArguments = std::string;
  struct Entry {
    uint64_t id = 0;
    Stamp timestamp;
    Duration duration;
    kv::KeyspaceId keyspace;
    EncodedArguments words;
    std::string peer;
    std::string client_name;
  };
  // The limit on slowlog-max-len. An entry has at most about 5 KiB.
  static constexpr int64_t kEntriesMax = 10'000;

  // Copies at most 32 words of 128 bytes each, as Redis does.
  [[nodiscard]] static EncodedArguments truncate_arguments(Arguments arguments);

  void add(Client& client, Duration duration, Arguments arguments) {
    add_truncated(client, duration, truncate_arguments(arguments));
  }
  void add_truncated(Client& client, Duration duration, EncodedArguments words);
  // Adds one slow log entry for a whole batch. `commands` holds the encoded commands, and only the
  // first `count` of them were executed.
  void add_batch(Client& client, Duration duration, std::string_view commands, size_t count);
  void set_size_max(size_t size);

  [[nodiscard]] size_t size_max() const { return size_max_; }
  [[nodiscard]] std::deque<Entry>& entries() { return entries_; }  // the newest first

 private:
  std::deque<Entry> entries_;
  size_t size_max_ = 128;
  uint64_t next_id_ = 0;
};

// The clients of this node that have sent MONITOR.
class MonitorClients {
 public:
  void add(Client& client);
  // Must be called before a client is destroyed.
  void remove(Client& client);
  // Shows a command to the monitors that may see it.
  void feed(Client& sender, const CommandTable::Entry& entry, Arguments arguments);

  [[nodiscard]] bool empty() const { return clients_.empty(); }
  [[nodiscard]] size_t size() const { return clients_.size(); }
  [[nodiscard]] bool contains(Client& client) const;

 private:
  std::map<uint64_t, Client*> clients_;  // by the id of the connection
};

// The state of CLIENT PAUSE on this node.
class ClientPause {
 public:
  explicit ClientPause(Backend& backend) : backend_(backend) {}

  // Starts or extends a pause. As in Redis, overlapping pauses use the later end time and the
  // stricter mode. If `duration` is zero, the current pause ends at once.
  void set(Duration duration, bool blocks_reads);
  // Makes a connection that CLIENT PAUSE has blocked retry its command when the pause ends. A
  // connection retries whenever a pending reply completes, so this completes the placeholder reply
  // `ticket` at that time, without any bytes. REQUIRES: is_active().
  void retry_after_pause(Connection& connection, ReplyTicket ticket);

  [[nodiscard]] bool is_active() const { return is_active_; }
  [[nodiscard]] bool blocks_reads() const { return blocks_reads_; }

 private:
  Backend& backend_;
  bool is_active_ = false;
  bool blocks_reads_ = false;
  Instant end_;
  env::TimerId timer_ = {};
  std::vector<std::pair<std::weak_ptr<Connection>, ReplyTicket>> paused_connections_;
};

// Appends `word` to `line`, with backslash escapes for quotes and for unprintable bytes.
void append_escaped(std::string_view word, std::string& line);

}  // namespace quorate::resp
