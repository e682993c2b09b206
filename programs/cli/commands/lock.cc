// SPDX-License-Identifier: Apache-2.0
// The subcommand table of "quorate lock", and the subcommands that acquire, release and inspect
// locks. The other subcommands are generated (verb_commands.h).
#include "programs/cli/commands/lock.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <thread>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/limits.h"
#include "clients/http/lease_clock.h"
#include "programs/cli/commands.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/cli/verb_commands.h"
#include "service/lock/frontend/describe.h"

namespace quorate::cli {
namespace {

constexpr FlagSpec kDomain = {"--domain", "N",
                              "the lock domain, a numbered namespace for locks (default: 0)"};
constexpr FlagSpec kShared = {"--shared", "", "take the lock in shared mode"};
constexpr FlagSpec kPermits = {"--permits", "N/LIMIT",
                               "take N of the LIMIT permits of a semaphore"};
constexpr FlagSpec kOwner = {
    "--owner", "NAME",
    "name of the holder; processes with the same name share the lock (default: a unique name)"};

constexpr FlagSpec kRunFlags[] = {
    kShared,
    kPermits,
    {"--wait", "DURATION", "how long to wait (default: 1 day)"},
    {"--try", "", "do not wait"},
    {"--lease", "DURATION", "the lock expires after this time without a renewal (default: 10s)"},
    {"--grace", "DURATION", "time between TERM and KILL when the lock is lost (default: 5s)"},
    kOwner,
    kDomain};
constexpr FlagSpec kAcquireFlags[] = {
    kShared,
    kPermits,
    {"--wait", "DURATION", "how long to wait (default: do not wait)"},
    {"--lease", "DURATION", "how long the lock is held (default: 30s)"},
    kOwner,
    kDomain};
constexpr FlagSpec kUpgradeFlags[] = {
    {"--wait", "DURATION", "how long to wait (default: do not wait)"}, kDomain};
constexpr FlagSpec kReleaseFlags[] = {
    {"--token", "N", "release the lock only if it is held with this fencing token"},
    {"--all", "", "release all re-entrant holds"},
    kDomain};
constexpr FlagSpec kLockWatchFlags[] = {{"--count", "N", "exit after this many changes"}, kDomain};
constexpr FlagSpec kDomainOnly[] = {kDomain};

constexpr size_t kWordsMax = limits::kBatchItemsMax;
constexpr size_t kLocksMax = limits::kLockItemsMax;

const Command kLockCommands[] = {
    {"run", "NAME... -- COMMAND...",
     "Run a command while holding one or more locks. The word 'run' is optional.",
     "Waits until all of these locks are free, runs the command, and releases the locks at the\n"
     "end. The command has QUORATE_LOCK_TOKEN, QUORATE_LOCK_NAME (of the first lock) and\n"
     "QUORATE_LOCK_OWNER in its environment. If a lock is lost, because this host was cut off\n"
     "or stopped for longer than the lease, the command gets SIGTERM, and SIGKILL after --grace.\n"
     "Send the token along with your writes, so that the receiver can reject stale writes.\n\n"
     "The exit code is that of the command, except: 1 if a lock was not acquired in time,\n"
     "3 if the cluster is unavailable, 5 if a lock was lost, and 126 or 127 if the command\n"
     "cannot be started.\n\n"
     "With --owner \"$QUORATE_LOCK_OWNER\", the command itself can take the same lock again.\n"
     "If the lock has the name of a command of 'quorate lock', such as list, 'run' is required.\n\n"
     "Examples:\n"
     "  quorate lock backups/nightly -- ./backup.sh\n"
     "  quorate lock reports --shared --wait 30s -- make report\n"
     "  quorate lock builders --permits 1/4 -- make\n"
     "  quorate lock accounts/7 accounts/9 -- ./transfer 7 9\n"
     "  quorate lock leader --try --lease 5s -- ./serve\n"
     "  quorate lock run list -- ./tidy_up",
     kRunFlags, 2, kWordsMax, lock_run},
    {"acquire", "NAME...", "Take a lock until its lease expires; prints the token and the owner.",
     "Meant for scripts. The lease is not renewed. Either all locks are taken, or none.\n"
     "The exit code is 1 if one of the locks is not free.\n"
     "Examples:\n"
     "  quorate lock acquire accounts/7 accounts/9 --wait 5s\n"
     "  quorate lock acquire deploy --lease 10m --owner ci-42\n"
     "  quorate lock acquire report --shared --wait 5s",
     kAcquireFlags, 1, kLocksMax, lock_acquire},
    {"upgrade", "NAME OWNER", "Make a shared lock exclusive; prints the new token.",
     "An upgrade goes before all waiting clients. The exit code is 1 if others still share the\n"
     "lock when --wait is over. If two holders wait to upgrade the same lock, the second one is\n"
     "refused, because that is a deadlock. Examples:\n"
     "  quorate lock acquire report --shared --owner ci-42\n"
     "  quorate lock upgrade report ci-42 --wait 10s",
     kUpgradeFlags, 2, 2, lock_upgrade},
    {"downgrade", "NAME OWNER", "Make an exclusive lock shared; its token does not change.",
     "Waiting readers get the lock, too. Example:\n  quorate lock downgrade report ci-42",
     kDomainOnly, 2, 2, lock_downgrade},
    {"release", "NAME OWNER", "Release a lock.", "Example:\n  quorate lock release deploy ci-42",
     kReleaseFlags, 2, 2, lock_release},
    {"list", "[PREFIX]", "List the locks in use, with holders, waiting clients and tokens.",
     "Examples:\n  quorate lock list\n  quorate lock list backups/ --json", kDomainOnly, 0, 1,
     lock_list},
    {"info", "NAME", "Show who holds a lock and who waits for it.",
     "The exit code is 1 if the lock is not in use. Example:\n  quorate lock info backups/nightly",
     kDomainOnly, 1, 1, lock_info},
    {"owner", "OWNER", "Show what an owner holds and waits for.",
     "Example:\n  quorate lock owner ci-42", kDomainOnly, 1, 1, lock_owner},
    {"watch", "[PREFIX]", "Print the state of each lock whenever it changes.",
     "A lock that is in use only for a moment may not be printed. Example:\n"
     "  quorate lock watch backups/ --json",
     kLockWatchFlags, 0, 1, lock_watch},
};

bool is_command(const std::string& word) {
  const std::span<const Command> commands = lock_commands();
  return word == "help" || word == "--help" || word == "-h" ||
         std::ranges::any_of(commands,
                             [&word](const Command& command) { return command.name == word; });
}

}  // namespace

std::span<const Command> lock_commands() {
  static const std::vector<Command> kAll = verb_commands(service::describe_lock(), kLockCommands);
  return kAll;
}

constexpr std::string_view kLockIntro =
    "Locks with leases, tokens and fair queues.\n\n"
    "  quorate lock NAME -- COMMAND          Runs a command while holding the lock.\n"
    "  quorate lock A B -- COMMAND           Runs a command while holding both locks.\n"
    "  quorate lock run list -- COMMAND      Use 'run' if the lock is named like a subcommand.";

// "lock NAME -- CMD" is short for "lock run NAME -- CMD". The short form is recognised by the "--".
ExitCode lock_main(const std::vector<std::string>& words, ConsoleIo& io) {
  std::vector<std::string> full_words = words;
  const bool has_command = std::ranges::contains(words, "--");
  // In 0.3.0, "lock list -- X" ran X, and "lock ls -- X" listed locks. Neither may do the other.
  if (has_command && (words[0] == "list" || words[0] == "ls")) {
    io.error(
        str_format("quorate: use 'quorate lock list PREFIX', or 'quorate lock run {} -- COMMAND'\n",
                   words[0]));
    return ExitCode::kUsage;
  }
  if (!words.empty() && has_command && (words[0] != "run") && !is_command(words[0])) {
    full_words.insert(full_words.begin(), "run");
  }
  const ExitCode exit = run_command("lock", kLockIntro, lock_commands(), full_words, io);
  // After a usage error, print a hint. The user may have meant to run a command under a lock, but
  // forgot the "--" or chose a lock name that is also a subcommand.
  const bool may_be_lock_name = !full_words.empty() && !full_words[0].starts_with('-') &&
                                full_words[0] != "run" && has_command == is_command(full_words[0]);
  if (exit == ExitCode::kUsage && may_be_lock_name) {
    io.error(str_format("To run a command under the lock '{}': quorate lock {}{} -- COMMAND\n",
                        full_words[0], has_command || full_words[0] == "ls" ? "run " : "",
                        full_words[0]));
  }
  return exit;
}

// ---- acquiring and releasing --------------------------------------------------------------------

namespace lock = service::lock;

namespace {

// Sends a command that may wait for a lock. If the wait is cut off, because the node stops or the
// connection breaks, the command is sent again with the remaining wait time.
template <class V>
client::ResponseOrError<V> call_with_wait(CommandContext& context, const V& verb) {
  const Result<Duration> wait =
      parse_duration_flag(context.arguments().value("--wait").value_or("0"), "--wait");
  RETURN_IF_ERROR(wait);
  const client::LeaseClock::time_point end = client::LeaseClock::now() + client::nanos(*wait);
  for (Duration remaining = *wait;; remaining = client::time_until(end)) {
    client::HttpClient http = context.blocking_client(remaining);
    client::HttpRequest request = client::with_idempotency_key();
    request.is_blocking = true;
    const client::ExtraFields wait_fields =
        remaining == Duration() ? client::ExtraFields() : client::wait_field(remaining);
    auto answer = client::call_verb(
        http, verb, request, fields_from_flags(context, {"--domain", "--lease"}, wait_fields));
    if (!http.was_wait_interrupted() || client::time_until(end) == Duration()) {
      return answer;
    }
    std::this_thread::sleep_for(kWaitRetryDelay);
  }
}

// Runs Upgrade or Downgrade. The two arguments are the name of the lock and its owner.
template <class V>
ExitCode change_mode(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const auto answer = call_with_wait(context, V{{.owner = arguments.words[1]}, arguments.words[0]});
  if (!answer.ok()) {
    return report_acquire_failure(context, answer.status(), Names(arguments.words).first(1));
  }
  return print_response(context, answer, [](const lock::AcquireResult& acquired) {
    return str_format("token {}\n", acquired.token);
  });
}

}  // namespace

std::string new_owner_name() {
  std::array<char, 256> host{};
  if (gethostname(host.data(), host.size() - 1) != 0) {
    host[0] = '\0';
  }
  return str_format("{}:{}:{}", std::string(host.data()).substr(0, 128), getpid(),
                    client::new_idempotency_key().substr(0, 8));
}

ExitCode report_acquire_failure(CommandContext& context, const Status& status, Names names) {
  const bool is_busy =
      status.code() == Code::kTimeout || status.code() == Code::kPreconditionFailed;
  std::string text = status.message();
  for (const std::string& name : is_busy ? names : Names()) {
    const std::string holders = describe_holders(context, name);
    if (!holders.empty()) {
      text += str_format("; {}held by {}",
                         names.size() == 1 ? std::string() : escape_for_terminal(name) + " is ",
                         holders);
    }
  }
  const ExitCode exit = context.fail(status.with_message(std::move(text)));
  const bool is_refusal = status.code() == Code::kTimeout || status.code() == Code::kDeadlock;
  return is_refusal ? ExitCode::kRefused : exit;
}

Result<LockItems> lock_items_of(const CommandContext& context, Names names) {
  const Arguments& arguments = context.arguments();
  lock::Acquire::Item item_template = {.mode = arguments.has("--shared") ? lock::Mode::kShared
                                                                         : lock::Mode::kExclusive};
  if (arguments.has("--shared") && arguments.has("--permits")) {
    return Status(Code::kInvalidArgument, "--shared and --permits exclude each other");
  }
  if (const auto text = arguments.value("--permits")) {  // "2/10", or "/10" for "1/10"
    const size_t slash = text->find('/');
    const Result<uint64_t> permits =
        parse_unsigned_flag(slash == 0 ? "1" : text->substr(0, slash), "--permits");
    const Result<uint64_t> limit =
        parse_unsigned_flag(slash == std::string::npos ? "" : text->substr(slash + 1), "--permits");
    if (!permits.ok() || !limit.ok()) {
      return Status(Code::kInvalidArgument, "--permits must be N/LIMIT, such as 1/4");
    }
    item_template = {.mode = lock::Mode::kPermits, .permits = *permits, .limit = *limit};
  }
  LockItems items;
  for (const std::string& name : names) {
    items.emplace_back(item_template).name = name;
  }
  return items;
}

ExitCode lock_acquire(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const Result<LockItems> items = lock_items_of(context, arguments.words);
  if (!items.ok()) {
    return context.usage_error(items.status().message());
  }
  const std::string owner = arguments.value("--owner").value_or(new_owner_name());
  const auto answer =
      call_with_wait(context, lock::Acquire{.owner = {.owner = owner},
                                            .items = *items,
                                            .lease = Duration::millis(lock::kLeaseDefaultMillis)});
  if (!answer.ok()) {
    return report_acquire_failure(context, answer.status(), arguments.words);
  }
  return print_response(context, answer, [&](const lock::AcquireResult& acquired) {
    return str_format("token {}\towner {}\n", acquired.token, owner);
  });
}

ExitCode lock_upgrade(CommandContext& context) { return change_mode<lock::Upgrade>(context); }
ExitCode lock_downgrade(CommandContext& context) { return change_mode<lock::Downgrade>(context); }

ExitCode lock_release(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  lock::Release release = {.owner = {.owner = arguments.words[1]},
                           .name = arguments.words[0],
                           .count = arguments.has("--all") ? 0U : 1U};
  if (const auto text = arguments.value("--token")) {
    const Result<uint64_t> token = parse_unsigned_flag(*text, "--token");
    if (!token.ok()) {
      return context.usage_error(token.status().message());
    }
    if (*token == 0) {  // in a Release command, token 0 would match any hold
      return context.fail(Status(Code::kInvalidArgument, std::string(lock::kZeroTokenError)));
    }
    release.token = Token(*token);
  }
  return print_response(context, call_verb(context, release, {"--domain"}),
                        [](const lock::ReleaseResult& released) {
                          const uint64_t remaining = released.remaining_count;
                          if (remaining == 0) {
                            return std::string("released\n");
                          }
                          return str_format("still held {}\n", pluralize(remaining, "time"));
                        });
}

// ---- inspecting ---------------------------------------------------------------------------------

namespace json = boost::json;
namespace lock = service::lock;

namespace {

// The idle timeout of a watch. The server sends a progress event every 5 s, so the node is
// considered unreachable after three missed events.
constexpr Duration kLockWatchIdleTimeout = Duration::seconds(15);

std::string mode_of(const lock::LockSummary& lock) {
  if (lock.limit == 0) {
    return enum_name(lock.mode);
  }
  return str_format("{}/{}", lock.used_permits, lock.limit);
}

std::string holder_of(const lock::LockSummary& lock) {
  std::string others;
  if (lock.holders > 1) {
    others = str_format(" +{}", lock.holders - 1);
  }
  if (lock.holders == 0) {
    return "-";
  }
  return escape_for_terminal(lock.owner) + others;
}

// Formats a duration as "4.2 s", or from one minute on as "2 h 10 min".
std::string format_time_span(Duration duration) {
  if (duration >= Duration::seconds(60)) {
    return format_duration(static_cast<uint64_t>(duration.millis()));
  }
  return str_format("{}.{} s", duration.millis() / 1'000, duration.millis() % 1'000 / 100);
}

// Returns the time since `stamp` by the local clock, which may be slightly behind the cluster's.
Duration time_since(Stamp stamp) {
  const auto now = std::chrono::duration_cast<std::chrono::milliseconds>(
      std::chrono::system_clock::now().time_since_epoch());
  return std::max(Stamp::from_millis(now.count()) - stamp, Duration());
}

std::string describe_details(const std::string& name,
                             const DecodedResponse<lock::LockDetails>& lock) {
  std::string text =
      str_format("{}: {}, {}", escape_for_terminal(name), pluralize(lock.holder_count, "holder"),
                 pluralize(lock.waiter_count, "waiter"));
  if (lock.limit != 0) {
    text += str_format(", {} of {} permits", lock.used_permits, lock.limit);
  }
  text += "\n";
  for (const lock::Holder& holder : lock.holders) {
    text += str_format("  holds  {}  {}  token {}  for {}\n", enum_name(holder.mode),
                       escape_for_terminal(holder.owner), holder.token,
                       format_time_span(time_since(holder.since)));
  }
  for (const lock::Waiter& waiter : lock.waiters) {
    text += str_format("  waits  {}  {}  for at most {}\n", enum_name(waiter.mode),
                       escape_for_terminal(waiter.owner),
                       format_time_span(lock.time_until(waiter.deadline)));
  }
  return text;
}

// The remaining lease time and the awaited locks are not decoded into OwnerDetails, so they are
// read from the JSON of the response.
std::string describe_owner(const std::string& name,
                           const DecodedResponse<lock::OwnerDetails>& owner) {
  const json::object& fields = owner.body->tree.get_object();
  const auto remaining =
      Duration::millis(static_cast<int64_t>(get_number(fields, "lease_left_ms")));
  std::string text = str_format("{}: lease {}; expires within {} if it is not renewed\n", name,
                                format_time_span(owner.lease), format_time_span(remaining));
  for (const lock::HeldLock& acquired : owner.held_locks) {
    text += str_format("  holds  {}  {}  token {}\n", enum_name(acquired.mode),
                       escape_for_terminal(acquired.name), acquired.token);
  }
  for (const json::value& awaited_lock : get_list(get_object(fields, "wait"), "locks")) {
    text += str_format("  waits  {}\n",
                       escape_for_terminal(get_bytes(awaited_lock.as_object(), "name")));
  }
  return text;
}

// Splits the stream of a watch into lines, and prints them.
class LockWatchPrinter {
 public:
  LockWatchPrinter(CommandContext& context, uint64_t max) : context_(context), remaining_(max) {}

  // Returns false when enough events were printed.
  bool handle_chunk(std::string_view chunk) {
    partial_line_ += chunk;
    for (size_t end = partial_line_.find('\n'); end != std::string::npos;
         end = partial_line_.find('\n')) {
      const std::string line = partial_line_.substr(0, end);
      partial_line_.erase(0, end + 1);
      if (!print_line(line)) {
        return false;
      }
    }
    return true;
  }
  void reset_buffer() { partial_line_.clear(); }
  [[nodiscard]] bool is_limit_reached() const { return remaining_ == 0; }
  [[nodiscard]] bool take_progress_flag() { return std::exchange(made_progress_, false); }

 private:
  bool print_line(const std::string& line) {
    const auto event =
        client::decode_response<lock::LockSummary>(client::parse_body(line, "a node"));
    std::string type;
    if (event.ok()) {
      type = get_bytes(event->body->tree.get_object(), "type");
    }
    // An error, which has no type, is no progress. The node ends the stream after it.
    made_progress_ = made_progress_ || line.contains(R"("type":)");
    if (type != "lock" && type != "free") {
      return true;
    }
    context_.print(context_.json() ? line + "\n" : describe(type, *event));
    return --remaining_ > 0;
  }
  static std::string describe(const std::string& type, const lock::LockSummary& event) {
    const std::string name = escape_for_terminal(event.name);
    if (type == "free") {
      return str_format("free\t{}\n", name);
    }
    return str_format("lock\t{}\t{}\t{}\t{} waiting\ttoken {}\n", name, mode_of(event),
                      holder_of(event), event.waiters, event.token);
  }

  CommandContext& context_;
  uint64_t remaining_;
  std::string partial_line_;
  bool made_progress_ = false;
};

}  // namespace

std::string describe_holders(CommandContext& context, std::string_view name) {
  const lock::Info info = {.name = name};
  const auto lock = client::decode_response<lock::LockDetails>(
      client::body_of(context.call_once(client::make_http_request(
          info.kVerb, client::RequestFields(info), {}, domain_field(context)))));
  if (!lock.ok() || lock->holders.empty()) {
    return "";
  }
  const uint64_t count = lock->holder_count;
  return escape_for_terminal(lock->holders.front().owner) +
         (count > 1 ? str_format(" and {} more", count - 1) : "");
}

// Lists the locks in use, and fetches page after page until the list is complete.
ExitCode lock_list(CommandContext& context) {
  std::string prefix;
  if (!context.arguments().words.empty()) {
    prefix = context.arguments().words[0];
  }
  std::vector<std::vector<std::string>> rows = {{"NAME", "MODE", "HELD BY", "WAITING", "TOKEN"}};
  std::string after;
  for (bool more = true; more;) {
    const auto page =
        call_verb(context, lock::List{.prefix = prefix, .after = after}, {"--domain"});
    if (const Status status = print_items(context, page, "locks"); !status.ok()) {
      return context.fail(status);
    }
    for (const lock::LockSummary& lock : page->locks) {
      after = lock.name;
      rows.push_back({after, mode_of(lock), holder_of(lock), std::to_string(lock.waiters),
                      std::to_string(lock.token.value())});
    }
    more = !page->locks.empty() && page->more;
  }
  if (!context.json()) {
    context.print(table(rows, 3));
  }
  return ExitCode::kDone;
}

ExitCode lock_info(CommandContext& context) {
  const std::string& name = context.arguments().words[0];
  return print_response(context, call_verb(context, lock::Info{.name = name}, {"--domain"}),
                        [&](const auto& body) { return describe_details(name, body); });
}

ExitCode lock_owner(CommandContext& context) {
  const std::string& name = context.arguments().words[0];
  return print_response(context, call_verb(context, lock::GetOwner{{.owner = name}}, {"--domain"}),
                        [&](const auto& body) { return describe_owner(name, body); });
}

// If the node fails, the watch reconnects to another node, which sends the state of all locks
// again.
ExitCode lock_watch(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const Result<uint64_t> count =
      parse_unsigned_flag(arguments.value("--count").value_or("0"), "--count");
  if (!count.ok()) {
    return context.usage_error(count.status().message());
  }
  LockWatchPrinter printer(context, *count == 0 ? UINT64_MAX : *count);
  for (RetryTimer retry_timer = context.retry_timer();;) {
    UrlBuilder url("/v1/locks:watch");
    url.add_flag(arguments, "--domain", "domain");
    url.add("prefix", arguments.words.empty() ? "" : arguments.words[0]).add("format", "lines");
    printer.reset_buffer();
    const Status status =
        context.stream({.target = url.text()}, kLockWatchIdleTimeout,
                       [&](std::string chunk) { return printer.handle_chunk(chunk); });
    if (!status.ok() && info_of(status.code()).retry == RetrySafety::kNo) {
      return context.fail(status);
    }
    if (status.ok() && printer.is_limit_reached()) {
      return ExitCode::kDone;
    }
    if (printer.take_progress_flag()) {
      retry_timer = context.retry_timer();
    }
    if (!retry_timer.wait()) {
      return context.fail(status.ok() ? Status(Code::kUnavailable, "the watch ended") : status);
    }
  }
}

}  // namespace quorate::cli
