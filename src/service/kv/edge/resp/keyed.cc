// SPDX-License-Identifier: Apache-2.0
// Commands on keys: served by this node, or sent to the group that owns the keys.
#include <algorithm>
#include <array>

#include "base/assert.h"
#include "base/limits.h"
#include "service/kv/edge/resp/client.h"
#include "service/kv/edge/resp/large_values.h"
#include "service/kv/hash_value.h"

namespace quorate::edge::resp {
namespace {

namespace kv = service::kv;

kv::OpAnswer answer_of_item(const kv::Item& item) {
  if (item.found()) {
    return kv::Found{item};
  }
  return Status(Code::kNotFound, "no such key");
}

// Ends a command that has one operation, or several with a common answer.
struct Finish {
  std::shared_ptr<Connection> connection;
  Ticket ticket;
  Form form;
  bool reads = false;  // and does nothing else

  template <class T>
  void operator()(const Status& status, const T& answer, const service::Origin& origin) {
    if (status.code() == Code::kPermissionDenied) {
      static_cast<Client*>(connection->session())->note_refusal();
    }
    connection->finish(ticket,
                       [&](Reply& reply) { tell(status, answer, origin.staleness, reply); });
  }

 private:
  void tell_all(std::span<const kv::OpAnswer> answers, Duration staleness, Reply& reply) const;

  template <class T>
  void tell(const Status& status, const T& answer, Duration staleness, Reply& reply) {
    if constexpr (std::is_same_v<T, kv::TxnDone>) {
      status.ok() ? tell_all(answer.answers, {}, reply) : tell_refusal(status, reply);
    } else if constexpr (std::is_same_v<T, kv::Items>) {
      std::vector<kv::OpAnswer> answers;
      for (const kv::Item& item : answer.items) {
        answers.push_back(answer_of_item(item));
      }
      status.ok() ? tell_all(answers, staleness, reply) : tell_failure(status, reply);
    } else if constexpr (std::is_same_v<T, kv::Stored>) {
      status.ok() ? tell_all({}, {}, reply) : tell_failure(status, reply);
    } else {
      const kv::OpAnswer one = status.ok() ? kv::OpAnswer(answer) : kv::OpAnswer(status);
      tell_all({&one, 1}, staleness, reply);
    }
  }
};

void Finish::tell_all(std::span<const kv::OpAnswer> answers, Duration staleness,
                      Reply& reply) const {
  Context& context = static_cast<Client*>(connection->session())->context();
  if (reads) {
    context.lookups.add(answers);
  }
  form.tell({form, answers, context.clock.wall(), staleness}, reply);
}

// There is always room for an answer of this size.
constexpr size_t kSmallBytes = 16 * 1024;
// Copying this takes a tenth of a millisecond.
constexpr size_t kLargeBytes = 256 * 1024;
constexpr char kNoRoom[] =
    "BUSY too many replies of this node wait for clients that do not read them; try again";

// Before: all are a Get.
kv::GetMany join(kv::KeyspaceId keyspace, const Ops& ops) {
  kv::GetMany many;
  many.keyspace = keyspace;
  many.with_values = false;
  for (const kv::Txn::Op& op : ops) {
    const kv::Get& get = std::get<kv::Get>(op);
    many.with_values = many.with_values || get.with_value;
    many.keys.push_back(get.key);
  }
  return many;
}

size_t answer_bytes(const kv::OpAnswer& answer) {
  if (const auto* const hashed = std::get_if<kv::Hashed>(&answer)) {
    return hashed->bytes();
  }
  const auto* const found = std::get_if<kv::Found>(&answer);
  return found == nullptr ? 0 : found->item.value.size();
}

// A hash is read field by field, however small the answer is.
uint64_t work_of(const kv::State& state, const kv::Txn::Op& op, Stamp now) {
  const auto* const read = std::get_if<kv::HashRead>(&op);
  return read == nullptr
             ? 0
             : read->work(state.get_more({read->keyspace, read->key, false}, now).value_bytes);
}

bool is_plain_put(const kv::Txn::Op& op) {
  const auto* const put = std::get_if<kv::Put>(&op);
  using Kind = kv::Condition::Kind;
  return put != nullptr && !put->with_previous &&
         (put->condition.kind == Kind::kNone || put->condition.kind == Kind::kTogether);
}

// The slots of the keys that an operation touches; there are two only if it copies.
std::array<uint16_t, 2> slots_of(const kv::Txn::Op& op) {
  const uint16_t slot = slot_of(key_of(op));
  const auto* const copy = std::get_if<kv::Copy>(&op);
  return {slot, copy == nullptr ? slot : slot_of(copy->target)};
}

template <class Op>
std::string check_value(const Op& op) {
  if constexpr (requires { op.value; }) {
    if (op.value.size() > limits::kValueBytesMax) {
      return "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    }
    if (std::is_same_v<Op, kv::Put> && service::is_hash(op.value)) {
      return "ERR a string may not begin as what hashes are kept as";
    }
  } else if constexpr (requires { op.words; }) {
    if (const Status status = service::check(op); !status.ok()) {
      return std::string(row_of(status.code()).resp) + " " + status.message();
    }
  }
  return {};
}

}  // namespace

std::string_view key_of(const kv::Txn::Op& op) {
  return std::visit([](const auto& fields) { return fields.key; }, op);
}

bool reads_only(const Ops& ops) {
  return std::all_of(ops.begin(), ops.end(), [](const kv::Txn::Op& op) {
    return std::holds_alternative<kv::Get>(op) || std::holds_alternative<kv::HashRead>(op);
  });
}

std::string check(const Ops& ops) {
  if (ops.size() > limits::kBatchItemsMax) {
    return "TOOLARGE a command takes at most " + std::to_string(limits::kBatchItemsMax) + " keys";
  }
  for (const kv::Txn::Op& op : ops) {
    const std::string_view key = key_of(op);
    if (key.empty()) {
      return "ERR a key must not be empty";
    }
    if (key.size() > limits::kKeyBytesMax) {
      return "TOOLARGE a key is over " + std::to_string(limits::kKeyBytesMax) + " bytes";
    }
    if (const auto* const copy = std::get_if<kv::Copy>(&op);
        copy != nullptr && (copy->target.empty() || copy->target.size() > limits::kKeyBytesMax)) {
      return "ERR a key must not be empty, nor longer than " +
             std::to_string(limits::kKeyBytesMax) + " bytes";
    }
    if (std::string error = std::visit([](const auto& it) { return check_value(it); }, op);
        !error.empty()) {
      return error;
    }
  }
  return {};
}

void place_in(kv::KeyspaceId keyspace, Ops& ops) {
  if (!keyspace.none()) {
    for (kv::Txn::Op& op : ops) {
      std::visit([keyspace](auto& fields) { fields.keyspace = keyspace; }, op);
    }
  }
}

GroupId group_of(const kv::Api& kv, const kv::Txn::Op& op) {
  return std::visit([&kv](const auto& it) { return kv.group_of(it.keyspace, it.key); }, op);
}

std::optional<GroupId> common_group(const kv::Api& kv, const Ops& ops) {
  const GroupId group = group_of(kv, ops.front());
  for (size_t at = 0; at < ops.size(); ++at) {
    const auto* const copy = std::get_if<kv::Copy>(&ops[at]);
    const bool is_elsewhere =
        (at > 0 && group_of(kv, ops[at]) != group) ||
        (copy != nullptr && kv.group_of(copy->keyspace, copy->target) != group);
    if (is_elsewhere) {
      return std::nullopt;
    }
  }
  return group;
}

Session::Taken Client::on_keys(Table::Entry& entry, Arguments arguments) {
  ops_.clear();
  Task task{ops_, context_.chance()};
  std::string error = entry.row->action.build(arguments, task);
  if (error.empty()) {
    error = check(ops_);
  }
  if (error.empty() && is_dropped_) {
    error = std::string(row_of(Code::kNotFound).resp) + " " + kv::kDropped;
  }
  if (!error.empty()) {
    return refuse(error);
  }
  place_in(keyspace_, ops_);
  ASSERT(!ops_.empty() && task.form.tell != nullptr);
  const std::optional<GroupId> group = common_group(context_.kv, ops_);
  const bool reads = reads_only(ops_);
  const bool is_spread = !group.has_value() && (entry.row->flags & kSpread) != 0;
  if (!group.has_value() && (!is_spread || (reads && !fence_.none()))) {
    return refuse(kCrossSlot);
  }
  if (reads && fence_.none() && !follows_writes(group)) {
    return read(entry, group.value_or(GroupId()), task.form);
  }
  if (may_gather(group)) {
    return gather(*entry.row, arguments, *group, task.form);
  }
  const std::optional<Ticket> ticket =
      begin_write(ops_, group.value_or(GroupId()), expected_bytes(ops_));
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  (entry.row->flags & kSpread) != 0 && !reads ? send_spread(*ticket, task.form)
                                              : send(*ticket, *group, task.form);
  return Taken::kYes;
}

// ---- reads --------------------------------------------------------------------------------------

// After writes in flight, a read of one key is put into the log behind them. So it need not wait
// for their end, nor the next write for the end of the read.
bool Client::follows_writes(std::optional<GroupId> group) const {
  return group.has_value() && ops_.size() == 1 && connection_.in_flight() > 0 &&
         running_ == Running::kWrites && mode_.consistency == service::Consistency::kLinearizable;
}

// `query` only reads.
template <class Op>
kv::OpAnswer Client::look(const kv::State& state, const Op& query, Stamp now) const {
  if (Status refusal = kv::permit(caller(), query); !refusal.ok()) {
    note_refusal();
    return refusal;
  }
  if constexpr (std::is_same_v<Op, kv::Get>) {
    return answer_of_item(answers_.empty() ? state.get(query.keyspace, query.key, now)
                                           : state.get_more(query, now));
  } else if constexpr (std::is_same_v<Op, kv::HashRead>) {
    return state.read_hash(query, now);
  } else {
    ASSERT(false, "a write is not read");
    return {};
  }
}

// Fills answers_ from this node's own machine, if it may answer for the group now, the answers fit
// into one reply, and they take no long time; otherwise returns nothing. `group` is none if there
// are several.
std::optional<service::LocalRead> Client::read_here(GroupId group) {
  if (group.none()) {
    return std::nullopt;
  }
  const service::LocalRead here =
      context_.kv.proposer().read_here(group, service::ServiceId::kKv, mode_);
  const kv::State* const state = service::typed<kv::State>(here.machine);
  if (state == nullptr) {
    return std::nullopt;
  }
  answers_.clear();
  size_t bytes = 0;
  uint64_t work = 0;
  for (const kv::Txn::Op& op : ops_) {
    std::visit([&](const auto& query) { answers_.push_back(look(*state, query, here.now)); }, op);
    bytes += answer_bytes(answers_.back());
    work += ops_.size() > 1 ? work_of(*state, op, here.now) : 0;
    if (bytes > limits::kRequestBytesMax || work > limits::kKvWorkBytesMax) {
      return std::nullopt;  // whoever is asked for all of them at once refuses it
    }
  }
  ++context_.reads_here;
  return here;
}

Session::Taken Client::read(Table::Entry& entry, GroupId group, const Form& form) {
  if (connection_.in_flight() > 0 && running_ != Running::kReads) {
    return Taken::kLater;
  }
  running_ = Running::kReads;
  const std::optional<service::LocalRead> here = read_here(group);
  size_t bytes = 0;
  if (here.has_value()) {
    for (const kv::OpAnswer& each : answers_) {
      bytes += answer_bytes(each);
    }
  } else {
    bytes = expected_bytes(ops_);
  }
  if (bytes > kSmallBytes && !connection_.has_room_for(bytes)) {
    return refuse(kNoRoom);
  }
  if (bytes > kLargeBytes && std::holds_alternative<kv::Get>(ops_.front())) {
    // The node spaces these out, also if it could answer at once.
    context_.kv.get_many(join(keyspace_, ops_), read_options(),
                         Finish{connection_.shared_from_this(),
                                connection_.begin(&entry.figures, bytes), form, true});
  } else if (here.has_value()) {
    context_.lookups.add(answers_);
    answer([&](Reply& reply) {
      form.tell({form, answers_, here->now, here->origin.staleness}, reply);
    });
    if (entry.figures.seconds != nullptr) {
      entry.figures.seconds->record(context_.clock.now() - connection_.used_at());
    }
  } else {
    read_elsewhere(connection_.begin(&entry.figures, bytes), form);
  }
  return Taken::kYes;
}

// An estimate: it only prevents that more answers come at once than the connection may hold.
size_t Client::expected_bytes(const Ops& ops) const {
  size_t bytes = 0;
  for (const kv::Txn::Op& op : ops) {
    const bool tells_value = std::visit(
        [](const auto& fields) {
          using Op = std::decay_t<decltype(fields)>;
          if constexpr (requires { fields.with_previous; }) {
            return fields.with_previous;
          } else if constexpr (requires { fields.with_value; }) {
            return fields.with_value;
          }
          return std::is_same_v<Op, kv::HashRead>;
        },
        op);
    bytes += tells_value ? size_here(context_.kv, op).value_or(kUnknownBytes) : 0;
  }
  return bytes;
}

std::optional<Ticket> Client::begin_read(size_t expected) {
  if (connection_.in_flight() > 0 && running_ != Running::kReads) {
    return std::nullopt;
  }
  running_ = Running::kReads;
  return connection_.begin(&taken_->figures, expected);
}

void Client::read_elsewhere(Ticket ticket, const Form& form) {
  Finish finish{connection_.shared_from_this(), ticket, form, true};
  if (ops_.size() == 1) {
    if (const auto* const query = std::get_if<kv::HashRead>(&ops_.front())) {
      context_.kv.hash_read(*query, read_options(), std::move(finish));
    } else {
      context_.kv.get(std::get<kv::Get>(ops_.front()), read_options(), std::move(finish));
    }
    return;
  }
  context_.kv.get_many(join(keyspace_, ops_), read_options(), std::move(finish));
}

// ---- writes -------------------------------------------------------------------------------------

void Client::forget_forwarded() {
  if (connection_.in_flight() == 0) {
    for (const uint16_t slot : forwarded_list_) {
      forwarded_->reset(slot);
    }
    forwarded_list_.clear();
  }
}

// True while a write to a slot of its keys is on its way to another node.
bool Client::is_on_its_way(const kv::Txn::Op& op) const {
  if (forwarded_ == nullptr) {
    return false;
  }
  const auto [source, target] = slots_of(op);
  return forwarded_->test(source) || forwarded_->test(target);
}

// Returns false while a write to a slot of these keys is on its way to another node.
bool Client::may_send(const Ops& touched, GroupId common) {
  forget_forwarded();
  GroupId last;
  bool leads = true;
  const auto is_led = [&](const kv::Txn::Op& op) {
    const GroupId group = common.none() ? group_of(context_.kv, op) : common;
    if (group != last) {
      last = group;
      leads = context_.topology.leads(group);
    }
    return leads;
  };
  if (forwarded_list_.empty() && std::all_of(touched.begin(), touched.end(), is_led)) {
    return true;
  }
  if (forwarded_ == nullptr) {
    forwarded_ = std::make_unique<Slots>();
  }
  if (std::any_of(touched.begin(), touched.end(),
                  [this](const kv::Txn::Op& op) { return is_on_its_way(op); })) {
    return false;
  }
  for (const kv::Txn::Op& op : touched) {
    for (const uint16_t slot : slots_of(op)) {
      if (!is_led(op) && !forwarded_->test(slot)) {
        forwarded_->set(slot);
        forwarded_list_.push_back(slot);
      }
    }
  }
  return true;
}

// A connection may only have one command in flight that writes or copies a large value, to spare
// others. The next commands wait for it, because it may wait for those of other clients.
std::optional<Ticket> Client::begin_write(const Ops& touched, GroupId group, size_t expected) {
  (void)send_gathered();
  const bool is_large = writes_much(context_.kv, touched);
  const bool waits = connection_.in_flight() > 0 && (running_ != Running::kWrites || is_large);
  if (waits || !may_send(touched, group)) {
    return std::nullopt;
  }
  running_ = is_large ? Running::kAlone : Running::kWrites;
  return connection_.begin(&taken_->figures, expected);
}

void Client::send(Ticket ticket, GroupId group, const Form& form) {
  Finish finish{connection_.shared_from_this(), ticket, form, reads_only(ops_)};
  const kv::WriteOptions options = write_options();
  kv::Api& kv = context_.kv;
  // With a fence, a read is a command of the log, too, and its refusals need different errors.
  const bool is_fenced = !fence_.none();
  if (ops_.size() == 1 && !is_fenced && !reads_only(ops_)) {
    std::visit(
        [&](const auto& command) {
          if constexpr (requires { kv.write(command, options, std::move(finish)); }) {
            kv.write_to(group, command, options, std::move(finish));
          } else {
            ASSERT(false, "a read is not written");
          }
        },
        ops_.front());
    return;
  }
  if (!is_fenced && std::all_of(ops_.begin(), ops_.end(), is_plain_put)) {
    kv::PutMany many;
    many.keyspace = keyspace_;
    many.items.reserve(ops_.size());
    for (const kv::Txn::Op& op : ops_) {
      const kv::Put& put = std::get<kv::Put>(op);
      many.items.push_back({put.key, put.value, put.lifetime});
    }
    kv.put_many(many, options, std::move(finish));
    return;
  }
  kv::Txn txn;
  txn.keyspace = keyspace_;
  txn.then.swap(ops_);
  kv.txn(txn, options, std::move(finish));
  ops_.swap(txn.then);
}

// Sends one kind of operation, with one lifetime and condition, to several groups.
void Client::send_spread(Ticket ticket, const Form& form) {
  Finish finish{connection_.shared_from_this(), ticket, form};
  const kv::WriteOptions options = write_options();
  if (const auto* const put = std::get_if<kv::Put>(&ops_.front())) {
    kv::PutMany many;
    many.keyspace = keyspace_;
    many.if_all_absent = put->condition.kind == kv::Condition::Kind::kAbsent;
    for (const kv::Txn::Op& op : ops_) {
      const kv::Put& each = std::get<kv::Put>(op);
      many.items.push_back({each.key, each.value, each.lifetime});
    }
    context_.kv.put_many(many, options, std::move(finish));
    return;
  }
  std::vector<std::string_view> keys;
  for (const kv::Txn::Op& op : ops_) {
    keys.push_back(key_of(op));
  }
  if (const auto* const touch = std::get_if<kv::Touch>(&ops_.front())) {
    context_.kv.touch_many({keyspace_, touch->lifetime, keys}, options, std::move(finish));
  } else {
    context_.kv.delete_many({keyspace_, keys}, options, std::move(finish));
  }
}

}  // namespace quorate::edge::resp
