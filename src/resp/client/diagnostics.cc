// SPDX-License-Identifier: Apache-2.0
#include "resp/client/diagnostics.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

constexpr size_t kSlowlogArgumentsMax = 32;
constexpr size_t kSlowlogArgumentBytesMax = 128;
// If the unread output of all MONITOR clients exceeds this size, those with at least an average
// share are disconnected. The node's own limit would only apply after a whole transaction.
constexpr size_t kMonitorOutputBytesMax = 16 * 1024 * 1024;
// EXEC visits every monitor for each of its commands, without yielding.
constexpr size_t kMonitorsMax = 100;
// Escaping takes time on the event loop, so a line of MONITOR is cut off at this size.
constexpr size_t kMonitorLineBytesMax = 64 * 1024;
constexpr int64_t kPauseMillisMax = 24 * 3'600 * 1'000;

constexpr char kNotKeyspaceAdmin[] =
    "NOPERM only administrators of the keyspace may use this command";

// SLOWLOG and MONITOR reveal keys and values, so they need the admin and read rights for all keys.
bool may_view_diagnostics(const LoginState& login) {
  return login.has_rights(rights::kAdmin | rights::kRead, "");
}

void append_truncated(std::string_view word, std::string& out) {
  out.append(word.substr(0, kSlowlogArgumentBytesMax));
  if (word.size() > kSlowlogArgumentBytesMax) {
    out.append(str_format("... ({} more bytes)", word.size() - kSlowlogArgumentBytesMax));
  }
}

struct EscapedByte {
  char text[4];
  uint8_t size;
};

// How MONITOR prints each byte. This is a table because one transaction can have 16 MiB to print.
constexpr std::array<EscapedByte, 256> kEscapes = [] {
  constexpr std::string_view kSpecial = "\\\"\n\r\t\a\b";
  constexpr std::string_view kEscapeLetters = "\\\"nrtab";
  std::array<EscapedByte, 256> escapes = {};
  for (size_t byte = 0; byte < escapes.size(); ++byte) {
    if (byte >= ' ' && byte <= '~') {
      escapes[byte] = EscapedByte{{static_cast<char>(byte)}, 1};
    } else {
      escapes[byte] = EscapedByte{{'\\', 'x', hex_digit(byte >> 4), hex_digit(byte)}, 4};
    }
  }
  for (size_t at = 0; at < kSpecial.size(); ++at) {
    escapes[static_cast<uint8_t>(kSpecial[at])] = {{'\\', kEscapeLetters[at]}, 2};
  }
  return escapes;
}();

std::string monitor_line(Client& sender, const CommandSpec& spec, Arguments arguments) {
  const int64_t micros = sender.context().clock.wall().micros();
  std::string line = std::to_string(micros / 1'000'000) + "." +
                     std::to_string(1'000'000 + micros % 1'000'000).substr(1) + " [" +
                     std::to_string(sender.login().db()) + " " +
                     std::string(sender.connection().peer()) + "]";
  for (size_t at = 0; at < arguments.size(); ++at) {
    // Hide the arguments of commands such as AUTH and HELLO, which may contain passwords.
    const std::string_view word =
        at > 0 && (spec.flags & kNoAuth) != 0 ? std::string_view("(redacted)") : arguments[at];
    const size_t bytes_left = kMonitorLineBytesMax - std::min(line.size(), kMonitorLineBytesMax);
    line += " \"";
    append_escaped(word.substr(0, bytes_left), line);
    if (word.size() >= bytes_left) {
      return line + "... (truncated)\"";
    }
    line += '"';
  }
  return line;
}

// True if the command concerns only the connection's keyspace, so that MONITOR may show it to that
// keyspace's administrators. Locks, queues and the other services have separate rights.
bool is_within_keyspace(const CommandTable::Entry& entry) {
  const std::string_view group = entry.spec->group;
  return entry.command != nullptr || group == "transactions" || group == "pubsub" || group == "kv";
}

}  // namespace

void append_escaped(std::string_view word, std::string& line) {
  const size_t begin = line.size();
  line.resize(begin + word.size() * sizeof(EscapedByte::text));
  char* end = line.data() + begin;
  for (const char c : word) {
    const EscapedByte& escape = kEscapes[static_cast<uint8_t>(c)];
    std::memcpy(end, escape.text, sizeof(escape.text));
    end += escape.size;
  }
  line.resize(static_cast<size_t>(end - line.data()));
}

// ---- SlowLog ------------------------------------------------------------------------------------

SlowLog::EncodedArguments SlowLog::truncate_arguments(Arguments arguments) {
  const size_t kept_count =
      arguments.size() > kSlowlogArgumentsMax ? kSlowlogArgumentsMax - 1 : arguments.size();
  EncodedArguments words;
  for (const std::string_view word : arguments.first(kept_count)) {
    std::string text;
    append_truncated(word, text);
    Writer(words).bytes(text);
  }
  if (kept_count < arguments.size()) {
    Writer(words).bytes(str_format("... ({} more arguments)", arguments.size() - kept_count));
  }
  return words;
}

void SlowLog::add_truncated(Client& client, Duration duration, EncodedArguments words) {
  // A stream job runs its scripts on large batches all the time, so they would displace all other
  // commands. Only the latest one is kept. They begin with this comment.
  constexpr std::string_view kStreamScriptComment = "-- quorate stream job\n";
  if (words.contains(kStreamScriptComment)) {
    std::erase_if(entries_,
                  [&](const auto& entry) { return entry.words.contains(kStreamScriptComment); });
  }
  entries_.push_front({next_id_++, client.context().clock.wall(), duration, client.keyspace(),
                       std::move(words), std::string(client.connection().peer()),
                       client.attributes.name});
  set_size_max(size_max_);
}

// Adds one slow log entry for a whole batch, because the Raft group does not report which command
// was slow. The entry shows "(batch)", and then the name and first argument of each command.
void SlowLog::add_batch(Client& client, Duration duration, std::string_view commands,
                        size_t count) {
  Reader reader(commands);
  std::vector<std::string_view> command;
  if (count == 1 && redis::read_command(reader, command) && !command[0].starts_with('_')) {
    add(client, duration, command);
  }
  if (count <= 1) {
    return;
  }
  EncodedArguments words;
  words.reserve(std::min(commands.size(), kSlowlogArgumentsMax * 16));
  Writer(words).bytes("(batch)");
  std::string text;
  for (size_t words_left = kSlowlogArgumentsMax - 2;
       count > 0 && words_left > 0 && redis::read_command(reader, command); --count, --words_left) {
    text = command[0];
    if (command.size() > 1) {
      append_truncated(command[1], text += ' ');
    }
    Writer(words).bytes(text);
  }
  if (count > 0) {
    Writer(words).bytes(str_format("... ({} more commands)", count));
  }
  add_truncated(client, duration, std::move(words));
}

void SlowLog::set_size_max(size_t size) {
  size_max_ = size;
  entries_.resize(std::min(entries_.size(), size));
}

// ---- MonitorClients -----------------------------------------------------------------------------

void MonitorClients::add(Client& client) { clients_.emplace(client.connection().id(), &client); }
void MonitorClients::remove(Client& client) { clients_.erase(client.connection().id()); }
bool MonitorClients::contains(Client& client) const {
  return clients_.contains(client.connection().id());
}

// As in Redis, administrative commands are not shown.
void MonitorClients::feed(Client& sender, const CommandTable::Entry& entry, Arguments arguments) {
  if ((entry.spec->flags & kAdmin) != 0 || entry.name == "monitor") {
    return;
  }
  std::string line;
  size_t unread_bytes = 0;
  for (const auto& [id, monitor] : clients_) {
    unread_bytes += monitor->connection().output_bytes();
  }
  const size_t disconnect_threshold =
      unread_bytes > kMonitorOutputBytesMax ? unread_bytes / clients_.size() : SIZE_MAX;
  for (auto at = clients_.begin(); at != clients_.end();) {
    Client& monitor = *(at++)->second;
    LoginState& login = monitor.login();
    Connection& connection = monitor.connection();
    login.recheck_credentials();
    if (!may_view_diagnostics(login) || !login.stale_rights_error().empty() ||
        connection.output_bytes() >= disconnect_threshold) {
      remove(monitor);
      // Close the connection later, because it may be the sender's.
      sender.context().timer.defer(
          [connection_ref = connection.shared_from_this()] { connection_ref->close(); });
    } else if (!login.is_checking_rights() && login.keyspace() == sender.keyspace() &&
               (login.is_admin() || is_within_keyspace(entry))) {
      if (line.empty()) {
        line = monitor_line(sender, *entry.spec, arguments);
      }
      connection.push([&line](ReplyWriter& reply) { reply.simple(line); });
    }
  }
}

// ---- ClientPause --------------------------------------------------------------------------------

void ClientPause::set(Duration duration, bool blocks_reads) {
  if (is_active_) {
    backend_.timer.cancel(timer_);
  }
  is_active_ = duration > Duration();
  blocks_reads_ = is_active_ && (blocks_reads_ || blocks_reads);
  if (is_active_) {
    const Instant now = backend_.clock.now();
    end_ = std::max(end_, now + duration);
    timer_ = backend_.run_after(end_ - now, [this] {
      is_active_ = false;
      set({}, false);
    });
    return;
  }
  end_ = {};
  for (const auto& [weak, ticket] : std::exchange(paused_connections_, {})) {
    if (const std::shared_ptr<Connection> connection = weak.lock();
        connection != nullptr && !connection->is_closed()) {
      Client& client = client_of(*connection);
      client.end_wait();
      connection->finish(ticket, [](ReplyWriter&) {});
    }
  }
}

void ClientPause::retry_after_pause(Connection& connection, ReplyTicket ticket) {
  // Before the vector reallocates, try to make room by removing closed connections.
  if (paused_connections_.size() == paused_connections_.capacity()) {
    std::erase_if(paused_connections_, [](const auto& waiter) { return waiter.first.expired(); });
  }
  paused_connections_.emplace_back(connection.weak_from_this(), ticket);
}

// ---- commands -----------------------------------------------------------------------------------

namespace {

void pause_all_nodes(const ReplyTarget& target, Duration duration, bool blocks_reads) {
  Context& context = target.client().context();
  context.pause.set(duration, blocks_reads);
  context.topology.pause_other_nodes(duration, blocks_reads, [target](bool is_confirmed) {
    if (!is_confirmed) {
      return target.fail("UNKNOWN another node has not confirmed the command; repeat it");
    }
    target.finish([](ReplyWriter& reply) { reply.ok(); });
  });
}

// A client sees the slow log entries of its keyspace. A cluster administrator sees all entries.
bool is_visible_to(const LoginState& login, const SlowLog::Entry& entry) {
  return login.is_admin() || entry.keyspace == login.keyspace();
}

void write_slow_entry(const SlowLog::Entry& entry, ReplyWriter& reply) {
  reply.array(6);
  reply.integer(static_cast<int64_t>(entry.id));
  reply.integer(entry.timestamp.millis() / 1'000);
  reply.integer(entry.duration.micros());
  const ReplyWriter::Savepoint savepoint = reply.savepoint();
  size_t count = 0;
  for (Reader reader(entry.words); reader.remaining() > 0; ++count) {
    reply.bulk(reader.bytes());
  }
  reply.insert_array_header(savepoint, count);
  reply.field(entry.peer, entry.client_name);
}

void run_slowlog_get(Client& client, Arguments arguments, ReplyWriter& reply) {
  int64_t max_entries = 10;
  if (arguments.size() > 3) {
    return reply.error(kSyntaxError);
  }
  if (arguments.size() == 3 && (!parse_integer(arguments[2], max_entries) || max_entries < -1)) {
    return reply.error("ERR count should be greater than or equal to -1");
  }
  const ReplyWriter::Savepoint start = reply.savepoint();
  int64_t count = 0;
  for (const SlowLog::Entry& entry : client.context().slow_log.entries()) {
    if (count != max_entries && !reply.is_full() && is_visible_to(client.login(), entry)) {
      write_slow_entry(entry, reply);
      ++count;
    }
  }
  reply.insert_array_header(start, static_cast<size_t>(count));
}

void run_slowlog_len(Client& client, Arguments, ReplyWriter& reply) {
  reply.integer(std::ranges::count_if(
      client.context().slow_log.entries(),
      [&client](const SlowLog::Entry& entry) { return is_visible_to(client.login(), entry); }));
}

void run_slowlog_reset(Client& client, Arguments, ReplyWriter& reply) {
  std::erase_if(client.context().slow_log.entries(), [&client](const SlowLog::Entry& entry) {
    return is_visible_to(client.login(), entry);
  });
  reply.ok();
}

void run_monitor(Client& client, Arguments, ReplyWriter& reply) {
  MonitorClients& monitors = client.context().monitors;
  if (monitors.size() >= kMonitorsMax && !monitors.contains(client)) {
    return reply.error(str_format("BUSY this node already has {} MONITOR clients", kMonitorsMax));
  }
  monitors.add(client);
  reply.ok();
}

template <ImmediateHandler kRun>
void run_diagnostic_if_allowed(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (!may_view_diagnostics(client.login())) {
    return reply.error(kNotKeyspaceAdmin);
  }
  if (const std::string error = client.login().stale_rights_error(); !error.empty()) {
    return reply.error(error);
  }
  const size_t reply_begin = reply.out().size();
  kRun(client, arguments, reply);
  const bool has_failed = std::string_view(reply.out()).substr(reply_begin).starts_with('-');
  client.audit(lower_case(arguments[0]) + " " + client.login().keyspace_name(),
               has_failed ? "refused" : "requested");
}

constexpr CommandSpec kSlowlogSubcommands[] = {
    {"get", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.2.12",
     "Returns the latest slow commands of this node's clients.",
     run_diagnostic_if_allowed<run_slowlog_get>},
    {"len", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.2.12",
     "Counts the entries of the slow log.", run_diagnostic_if_allowed<run_slowlog_len>},
    {"reset", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.2.12", "Clears the slow log.",
     run_diagnostic_if_allowed<run_slowlog_reset>},
    {"help", 2, kLoadingStaleNoScript, 0, 0, 0, "server", "6.2.0", "Lists the subcommands.",
     run_help},
};

constexpr CommandSpec kDiagnosticCommands[] = {
    {"slowlog", -2, kLoadingStaleNoScript, 0, 0, 0, "server", "2.2.12",
     "A container for slow log commands.", kSlowlogSubcommands},
    {"monitor", 1, kLoadingStaleNoScript | kNoMulti, 0, 0, 0, "server", "1.0.0",
     "Streams the commands that this node receives for the current keyspace.",
     run_diagnostic_if_allowed<run_monitor>},
};

}  // namespace

void start_client_pause(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  const std::string_view mode = arguments.size() == 4 ? arguments[3] : "all";
  int64_t millis = 0;
  if (arguments.size() > 4) {
    target.fail(kSyntaxError);
  } else if (!equals_ignore_case(mode, "all") && !equals_ignore_case(mode, "write")) {
    target.fail("ERR CLIENT PAUSE mode must be WRITE or ALL");
  } else if (!parse_integer(arguments[2], millis) || millis > kPauseMillisMax) {
    target.fail("ERR timeout is not an integer or out of range");
  } else if (millis < 0) {
    target.fail("ERR timeout is negative");
  } else if (millis == 0) {
    target.finish([](ReplyWriter& reply) { reply.ok(); });
  } else {
    pause_all_nodes(target, Duration::millis(millis), equals_ignore_case(mode, "all"));
  }
}

void start_client_unpause(Client& client, Arguments, ReplyTicket ticket) {
  pause_all_nodes(reply_target_of(client, ticket), {}, false);
}

std::span<const CommandSpec> diagnostic_specs() { return kDiagnosticCommands; }

}  // namespace quorate::resp
