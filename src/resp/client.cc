// SPDX-License-Identifier: Apache-2.0
#include "resp/client.h"

#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"
#include "base/text.h"
#include "state/sessions.h"

namespace quorate::resp {
namespace {

// A node may let a larger write wait for those of other clients (node/pacer.h).
constexpr size_t kPacedBytes = 1'000'000;
constexpr size_t kOnceBytesMax = 256;
constexpr uint64_t kOnceAgeMillisMax = 24 * 3'600 * 1'000;
// The memory of an argument in a transaction besides its bytes.
constexpr size_t kArgumentBytes = sizeof(std::string) + sizeof(std::string_view);

constexpr char kNoHttp[] = "ERR this port speaks the Redis protocol, not HTTP";
// The number of commands in one transaction that read from the whole cluster, because they run at
// the same time.
constexpr size_t kClusterReadsMax = 16;

// A web page can make a browser send HTTP to any port that the machine can reach, and the body
// would be read as commands. Like in Redis, the connection ends at a request that may have a body,
// or at the header that all requests have.
bool speaks_http(std::string_view name) {
  return (name.size() == 4 && is_word(name, "post")) ||
         (name.size() == 5 && is_word(name, "host:"));
}

bool is_in_machine(const Table::Entry& entry) {
  return entry.command != nullptr && entry.row->action.is_none();
}

bool is_on_keys(const Table::Entry& entry) {
  const Action& action = entry.row->action;
  return is_in_machine(entry) || action.pipelined != nullptr;
}

// With a fence, even a read writes, because it updates the fence. Locks support no fences.
bool may_be_once(const Table::Entry& entry, bool is_fenced) {
  const Row& row = *entry.row;
  return is_on_keys(entry) ? (row.flags & (kWrite | kMayReplicate)) != 0 || is_fenced
                           : (row.flags & kOnceToo) != 0 && !is_fenced;
}

bool may_be_fenced(const Table::Entry& entry, bool in_multi) {
  const Row& row = *entry.row;
  const bool writes = (row.action.pipelined != nullptr && (row.flags & kWrite) != 0) ||
                      (row.flags & kFencedToo) != 0;
  return in_multi ? row.name == "exec"
                  : is_in_machine(entry) || writes || row.action.prefix == &Client::once;
}

bool may_have_level(const Table::Entry& entry) {
  return (entry.row->flags & kReadOnly) != 0 && is_on_keys(entry);
}

// Has no rights. A client without a caller could do everything.
const CallerRef& nobody() {
  static const CallerRef kNobody = std::make_shared<const Caller>("", std::vector<Caller::Grant>());
  return kNobody;
}

}  // namespace

Client::Client(Context& context, Connection& connection)
    : context_(context), connection_(connection), id_(context.random()) {
  set_caller(nullptr);
}

// A pipeline mostly repeats one command with the same spelling. A command with subcommands cannot
// be found by its name alone.
Table::Entry* Client::find(Arguments arguments, std::string& error) {
  if (last_ != nullptr && arguments[0] == last_name_) {
    if (redis::has_arity(last_->row->arity, arguments)) {
      return last_;
    }
  }
  Table::Entry* const entry = context_.table.find(arguments, error);
  if (entry != nullptr && entry->parent == nullptr && entry->subcommands.empty()) {
    last_ = entry;
    last_name_ = arguments[0];
  }
  return entry;
}

Session::Taken Client::take_command(Arguments arguments) {
  if (context_.gate != nullptr && must_wait_for_rights()) {
    return Taken::kLater;
  }
  if (speaks_http(arguments[0])) {
    write_in_order([](Reply& reply) { reply.error(kNoHttp); });
    connection_.end();
    return Taken::kYes;
  }
  std::string error;
  Table::Entry* const entry = find(arguments, error);
  latest_ = entry;
  if (context_.gate != nullptr && entry != nullptr) {
    error = access_error(*entry);
    if (!error.empty()) {
      return refuse(error);
    }
  }
  if (entry == nullptr) {
    if (is_word(arguments[0], "exec")) {  // spelt wrong, it ends the transaction too
      multi_.reset();
      unwatch();
      error = "EXECABORT Transaction discarded because of: " + error.substr(error.find(' ') + 1);
    }
    return refuse(error);
  }
  if (watch_id != 0 && connection_.protocol() == 2 && (entry->row->flags & kWhileWatching) == 0) {
    return refuse("ERR Can't execute '" + entry->name +
                  "': only KV.UNWATCH / PING / QUIT / RESET are allowed in this context");
  }
  if (subscriptions > 0 && connection_.protocol() == 2 &&
      (entry->row->flags & kWhileWatching) == 0) {
    return refuse("ERR Can't execute '" + entry->name +
                  "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in "
                  "this context");
  }
  if (!keyspace_name_.empty()) {
    find_keyspace_again();
  }
  if (multi_ != nullptr && (entry->row->flags & kOwnInMulti) == 0) {
    queue(*entry, arguments);
    return Taken::kYes;
  }
  const Action& action = entry->row->action;
  if (action.prefix != nullptr) {  // only the command behind it is counted
    return (this->*action.prefix)(arguments);
  }
  context_.table.measure(*entry);
  taken_ = entry;
  const Taken taken = action.is_none()              ? run_on_keys(*entry, arguments)
                      : action.pipelined != nullptr ? action.pipelined(*this, arguments)
                                                    : run_or_start(*entry, arguments);
  taken_ = nullptr;
  if (taken == Taken::kYes) {
    ++context_.commands;
    context_.rate.add(connection_.used_at());
    ++commands_;
    ++entry->calls;
    if (entry->calls_total != nullptr) {
      entry->calls_total->add();
    }
  }
  return taken;
}

// ONCE id [AGE ms] command: the cluster recognises a repeated command by the id, and returns the
// same answer. AGE is the time since the command was first sent. If the id may have been forgotten
// meanwhile, the answer says so.
Session::Taken Client::once(Arguments arguments) {
  std::string error;
  const std::string_view id = arguments[1];
  Arguments command = arguments.subspan(2);
  uint64_t age = 0;
  const bool has_age = is_word(command[0], "age") && command.size() > 2;
  if (has_age) {
    if (!read_whole(command[1], age)) {
      return refuse(kNotAnInteger);
    }
    command = command.subspan(2);
  }
  const Table::Entry* const entry = find(command, error);
  if (entry != nullptr && !may_be_once(*entry, !fence_.none())) {
    error = "ERR ONCE stands before a command that writes keys or locks";
  }
  if (id.empty() || id.size() > kOnceBytesMax) {
    error = "ERR the id of ONCE has from 1 to " + std::to_string(kOnceBytesMax) + " bytes";
  }
  if (!error.empty()) {
    return refuse(error);
  }
  once_ = state::scoped_key(
      {caller() == nullptr ? std::string_view() : caller()->name(), entry->name}, id);
  if (has_age) {
    // The command may wait here until its timeout, and so be that much older when it is applied.
    const auto since = static_cast<int64_t>(std::min(age, kOnceAgeMillisMax));
    once_ = state::repeated(once_, Duration::millis(since) + state::Command().timeout);
  }
  const Taken taken = take_command(command);
  once_ = {};
  return taken;
}

// FENCE lock token [DOMAIN n] command: a command on keys, alone or after ONCE, or an EXEC.
Session::Taken Client::fence(Arguments arguments) {
  std::string error;
  verb::Fence fence{{}, arguments[1], {}};
  Arguments command = arguments.subspan(3);
  uint64_t token = 0;
  uint32_t domain = 0;
  bool is_read = read_whole(arguments[2], token);
  if (is_word(command[0], "domain") && command.size() > 2) {
    is_read = is_read && read_whole(command[1], domain);
    command = command.subspan(2);
  }
  fence.token = Token(token);
  fence.domain = verb::DomainId(domain);
  const Table::Entry* const entry = find(command, error);
  if (!is_read) {
    error = kNotAnInteger;
  } else if (const Status status = verb::check(fence); !status.ok()) {
    error = "ERR " + status.message();
  } else if (entry != nullptr && !may_be_fenced(*entry, multi_ != nullptr)) {
    error = multi_ != nullptr ? "ERR inside a MULTI, FENCE stands before EXEC"
                              : "ERR FENCE stands before a command on keys";
  }
  if (!error.empty()) {
    return refuse(error);
  }
  fence_ = fence;
  const Taken taken = take_command(command);
  fence_ = {};
  return taken;
}

// READ LINEARIZABLE | FOLLOWER | BOUNDED ms | EVENTUAL command: chooses the replicas that may
// answer.
Session::Taken Client::read_at_level(Arguments arguments) {
  static constexpr std::string_view kLevels[] = {"linearizable", "follower", "bounded", "eventual"};
  const auto* const level =
      std::find_if(std::begin(kLevels), std::end(kLevels),
                   [&](std::string_view each) { return is_word(arguments[1], each); });
  state::ReadMode mode{static_cast<state::Consistency>(level - std::begin(kLevels)), {}};
  Arguments command = arguments.subspan(2);
  int64_t millis = 0;
  bool is_read = level != std::end(kLevels);
  if (is_read && mode.consistency == state::Consistency::kBounded) {
    is_read = command.size() > 1 && read_whole(command[0], millis) && millis >= 0 &&
              millis <= static_cast<int64_t>(limits::kTtlMillisMax);
    mode.bound = Duration::millis(is_read ? millis : 0);
    command = command.subspan(1);
  }
  if (!is_read) {
    return refuse("ERR READ takes LINEARIZABLE, FOLLOWER, BOUNDED milliseconds or EVENTUAL");
  }
  std::string error;
  const Table::Entry* const entry = find(command, error);
  if (entry != nullptr && !may_have_level(*entry)) {
    error = "ERR READ stands before a command that reads keys";
  }
  if (!error.empty()) {
    return refuse(error);
  }
  mode_ = mode;
  const Taken taken = take_command(command);
  mode_ = {};
  return taken;
}

void Client::unblock(bool with_error) {
  blocked_->end_wait(with_error ? "UNBLOCKED client unblocked via CLIENT UNBLOCK" : "");
}

std::string Client::next_pop_id() {
  std::string pop_id;
  Writer writer(pop_id);
  writer.u64(id_ + pop_series);
  writer.u64(mix64(context_.process) ^ static_cast<uint64_t>(context_.begun.nanos()));
  writer.varint(++pops_);
  return pop_id;
}

void Client::on_gone() {
  is_gone_ = true;
  if (blocked_ != nullptr) {
    std::shared_ptr(blocked_)->abandon();
  }
  if (connection_.is_closed()) {
    context_.blockers.release(id_);
    context_.subscribers.on_closed(*this);
    context_.tracking.on_closed(*this);
    (void)send_gathered();
  }
  if (give_up_) {
    UniqueFunction<void()> give_up = std::move(give_up_);
    give_up_ = nullptr;
    give_up();
  }
}

// Redis's error for a client that is not logged in, or lacks the right.
std::string_view Client::access_error(const Table::Entry& entry) {
  if ((entry.row->flags & kNoAuth) != 0) {
    return {};
  }
  if (is_nobody()) {
    return "NOAUTH Authentication required.";
  }
  if ((entry.row->flags & kAdmin) != 0 && !caller_->administers()) {
    note_refusal();
    return "NOPERM this command is for those who administer the cluster";
  }
  return {};
}

void Client::audit(std::string_view action, std::string_view outcome) const {
  if (context_.gate != nullptr && !is_nobody()) {
    context_.gate->note(caller_->name(), connection_.peer(), "resp " + std::string(action),
                        outcome);
  }
}

void Client::admit(const listener::Credentials& credentials,
                   UniqueFunction<void(const Status&)> done) {
  ASSERT(context_.gate != nullptr);
  context_.gate->admit(credentials, connection_.peer(),
                       [this, connection = connection_.shared_from_this(), credentials,
                        done = std::move(done)](Result<CallerRef> admitted) mutable {
                         if (admitted.ok()) {
                           set_caller(*admitted);
                           ++logins_;
                           credentials_ = credentials;
                           admitted_at_ = context_.clock.now();
                         } else {
                           context_.gate->note("", connection_.peer(),
                                               "resp auth " + credentials.user, "refused");
                         }
                         done(admitted);
                       });
}

void Client::set_caller(CallerRef caller) {
  caller_ = caller == nullptr && context_.gate != nullptr ? nobody() : std::move(caller);
  connection_.set_known(!is_nobody());
}

bool Client::is_nobody() const {
  return context_.gate != nullptr && (caller_ == nullptr || caller_ == nobody());
}

// Only a node that does not know the users at present leaves the old rights.
void Client::admit_again(Instant now) {
  constexpr Duration kInterval = Duration::seconds(1);
  if (caller_ == nullptr || is_nobody() || is_being_admitted_ || now < admitted_at_ + kInterval) {
    return;
  }
  admitted_at_ = now;
  is_being_admitted_ = true;
  context_.gate->admit(
      credentials_, connection_.peer(),
      [this, login = logins_, held = connection_.shared_from_this()](Result<CallerRef> admitted) {
        is_being_admitted_ = false;
        if (login == logins_ && admitted.status().code() != Code::kUnavailable) {
          set_caller(admitted.ok() ? *admitted : nullptr);
        }
        for (UniqueFunction<void()>& then : std::exchange(once_admitted_, {})) {
          then();
        }
      });
}

void Client::with_present_rights(UniqueFunction<void()> then) {
  if (context_.gate != nullptr) {
    admit_again(context_.clock.now());
  }
  is_being_admitted_ ? once_admitted_.push_back(std::move(then)) : then();
}

// The connection offers a command again when a reply is finished, so an empty one stands for the
// check.
bool Client::must_wait_for_rights() {
  admit_again(connection_.used_at());
  if (is_being_admitted_ && connection_.in_flight() == 0) {
    once_admitted_.emplace_back(
        [this, ticket = connection_.begin(nullptr)] { connection_.finish(ticket, [](Reply&) {}); });
  }
  return is_being_admitted_;
}

void Client::use(const std::string& keyspace, UniqueFunction<void(const Status&)> done) {
  if (watched() != 0) {
    done(Status(Code::kInvalidArgument, "keys of another keyspace are watched"));
    return;
  }
  const auto connection = connection_.shared_from_this();
  context_.keyspaces.resolve(keyspace, [this, connection, keyspace, done = std::move(done)](
                                           const Status& status, kv::KeyspaceId found) mutable {
    if (status.ok()) {
      keyspace_ = kv::parent_keyspace(found);
      db_ = kv::db_of(found);
      keyspace_name_ = keyspace_.none() ? "" : keyspace;
      is_dropped_ = false;
      keyspace_found_at_ = context_.clock.now();
    }
    done(status);
  });
}

void Client::select(Arguments arguments, Reply& reply) {
  int64_t db = 0;
  if (!parse_integer(arguments[1], db)) {
    return reply.error(kNotAnInteger);
  }
  if (db < 0 || db >= (keyspace_.none() ? redis::kDatabases : 1)) {
    return reply.error("ERR DB index is out of range");
  }
  db_ = static_cast<redis::Db>(db);
  reply.ok();
}

void Client::find_keyspace_again() {
  constexpr Duration kInterval = Duration::seconds(1);
  const Instant now = connection_.used_at();
  if (now < keyspace_found_at_ + kInterval) {
    return;
  }
  keyspace_found_at_ = now;
  context_.keyspaces.resolve(
      keyspace_name_, [this, name = keyspace_name_, connection = connection_.shared_from_this()](
                          const Status& status, kv::KeyspaceId found) {
        if (name == keyspace_name_) {  // else another one came into use meanwhile
          keyspace_ = status.ok() ? found : keyspace_;
          is_dropped_ = status.code() == Code::kNotFound;
        }
      });
}

Session::Taken Client::run_or_start(Table::Entry& entry, Arguments arguments) {
  if (connection_.in_flight() > 0) {
    return Taken::kLater;
  }
  running_ = Running::kAlone;
  if (entry.row->action.run != nullptr) {
    write_in_order([&](Reply& reply) { entry.row->action.run(*this, arguments, reply); });
  } else {
    entry.row->action.start(*this, arguments, connection_.begin(&entry.stats));
  }
  return Taken::kYes;
}

std::optional<Ticket> Client::begin_read(size_t expected) {
  if (connection_.in_flight() > 0 && running_ != Running::kReads) {
    return std::nullopt;
  }
  running_ = Running::kReads;
  return connection_.begin(&taken_->stats, expected);
}

// A large write may wait for those of other clients, so the next commands wait for it.
std::optional<Ticket> Client::begin_write(kv::KeyspaceId keyspace, Arguments keys, size_t bytes) {
  const bool is_large = bytes > kPacedBytes;
  if (connection_.in_flight() == 0) {
    forwarded_.clear();
  } else if (running_ != Running::kWrites || is_large) {
    return std::nullopt;
  }
  const auto is_on_its_way = [this](std::string_view key) {
    return forwarded_.contains(slot_of(key));
  };
  if (!forwarded_.empty() && std::ranges::any_of(keys, is_on_its_way)) {
    return std::nullopt;
  }
  for (const std::string_view key : keys) {
    if (!context_.topology.leads(context_.kv.group_of(keyspace, key))) {
      forwarded_.insert(slot_of(key));
    }
  }
  running_ = is_large ? Running::kAlone : Running::kWrites;
  return connection_.begin(&taken_->stats);
}

std::optional<Ticket> Client::begin_alone() {
  if (connection_.in_flight() > 0) {
    return std::nullopt;
  }
  running_ = Running::kAlone;
  return connection_.begin(&taken_->stats);
}

Session::Taken Client::refuse(std::string_view error) {
  ++context_.errors;
  if (multi_ != nullptr) {
    multi_->broken = true;
  }
  write_in_order([error](Reply& reply) { reply.error(error); });
  return Taken::kYes;
}

void Client::queue(Table::Entry& entry, Arguments arguments) {
  const uint32_t flags = entry.row->flags;
  // The machine only sees the keys of its own group.
  const uint32_t whole = context_.kv.only_group_of(keyspace_).none() ? kAllKeys | kEveryGroup : 0;
  const bool in_machine = entry.command != nullptr && (entry.command->flags & whole) == 0;
  const bool cluster_reads = !in_machine && (flags & kBehindMulti) != 0;
  if (const std::string error = in_machine ? command_error(*entry.command, arguments) : "";
      !error.empty()) {
    refuse(error);
    return;
  }
  if ((!in_machine && !cluster_reads && entry.row->action.run == nullptr) ||
      (flags & kNoMulti) != 0) {
    ++entry.rejected;
    refuse("ERR Command not allowed inside a transaction");
    return;
  }
  // These commands run after the transaction, so they would see later writes.
  if (multi_->cluster_reads > 0 && (flags & (kWrite | kMayReplicate)) != 0) {
    refuse("ERR inside a transaction, no write may follow INFO and similar commands");
    return;
  }
  multi_->cluster_reads += cluster_reads ? 1 : 0;
  if (multi_->cluster_reads > kClusterReadsMax) {
    refuse("TOOLARGE the transaction looks at the whole cluster too often");
    return;
  }
  Queued queued{&entry, {}, in_machine};
  for (const std::string_view argument : arguments) {
    multi_->size += argument.size() + kArgumentBytes;
  }
  if (multi_->commands.size() == limits::kRespQueuedMax ||
      multi_->size > limits::kRespQueuedBytesMax) {
    refuse("TOOLARGE the transaction is too large");
    return;
  }
  if (!multi_->share.hold(multi_->size)) {
    refuse(kTransactionsBusy);
    return;
  }
  for (const std::string_view argument : arguments) {
    queued.arguments.emplace_back(multi_->bytes.emplace_back(argument));
  }
  multi_->commands.push_back(std::move(queued));
  write_in_order([](Reply& reply) { reply.simple("QUEUED"); });
}

void Client::end_watch() {
  if (watch_id != 0) {
    context_.key_watches.loop().stop(std::exchange(watch_id, 0));
  }
}

std::string_view Client::last_command() const {
  return latest_ == nullptr ? std::string_view("NULL") : latest_->name;
}

int64_t Client::queued() const {
  return multi_ == nullptr ? -1 : static_cast<int64_t>(multi_->commands.size());
}

void Client::reset() {
  multi_.reset();
  end_watch();
  set_caller(nullptr);
  ++logins_;
  credentials_ = {};
  keyspace_name_.clear();
  keyspace_ = {};
  db_ = 0;
  context_.subscribers.on_closed(*this);
  context_.tracking.on_closed(*this);
  is_dropped_ = false;
  unwatch();
  name.clear();
  read_only = no_evict = no_touch = false;
  connection_.set_protocol(2);
  connection_.mute(false);
}

}  // namespace quorate::resp
