// SPDX-License-Identifier: Apache-2.0
// The order of the commands that are not Redis's, and the KV commands that build typed operations.
#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"
#include "service/kv/edge/resp/client.h"

namespace quorate::edge::resp {
namespace {

namespace kv = service::kv;

// A node may let a larger write wait for those of other clients (node/pacer.h).
constexpr size_t kPacedBytes = 1'000'000;

// Ends a command that has one operation, or several with a common answer.
struct Finish {
  std::shared_ptr<Connection> connection;
  Ticket ticket;
  ReplyWriter writer;

  template <class T>
  void operator()(const Result<T>& answer, const service::Origin& origin) {
    if (answer.status().code() == Code::kPermissionDenied) {
      static_cast<Client*>(connection->session())->note_refusal();
    }
    connection->finish(ticket, [&](Reply& reply) { write_reply(answer, origin.staleness, reply); });
  }

 private:
  template <class T>
  void write_reply(const Result<T>& answer, Duration staleness, Reply& reply) {
    std::vector<kv::OpAnswer> answers;
    if constexpr (std::is_constructible_v<kv::OpAnswer, T>) {
      answers.push_back(answer.ok() ? kv::OpAnswer(*answer) : kv::OpAnswer(answer.status()));
    } else if (!answer.ok()) {
      return write_refusal(answer.status(), reply);
    }
    if constexpr (std::is_same_v<T, kv::TxnDone>) {
      answers = answer->answers;
    } else if constexpr (std::is_same_v<T, kv::Items>) {
      for (const kv::Item& item : answer->items) {
        answers.push_back(item.found() ? kv::OpAnswer(kv::Found{item})
                                       : Status(Reason::kNoSuchKey));
      }
    }
    writer.write({writer, answers, staleness}, reply);
  }
};

std::string_view key_of(const kv::Txn::Op& op) {
  return std::visit([](const auto& fields) { return fields.key; }, op);
}

GroupId group_of(const kv::Api& kv, const kv::Txn::Op& op) {
  return std::visit([&kv](const auto& it) { return kv.group_of(it.keyspace, it.key); }, op);
}

std::string fault_of_keys(const Ops& ops) {
  if (ops.size() > limits::kBatchItemsMax) {
    return "TOOLARGE a command takes at most " + std::to_string(limits::kBatchItemsMax) + " keys";
  }
  for (const kv::Txn::Op& op : ops) {
    if (const std::string_view fault = redis::fault_of_key(key_of(op)); !fault.empty()) {
      return std::string(fault);
    }
  }
  return {};
}

std::vector<std::string_view> keys_in(const Ops& ops) {
  std::vector<std::string_view> keys;
  std::transform(ops.begin(), ops.end(), std::back_inserter(keys), key_of);
  return keys;
}

// The operations are of one kind, with one lifetime and condition.
void write_spread(kv::Api& kv, const Ops& ops, const kv::WriteOptions& options, Finish finish) {
  if (const auto* const put = std::get_if<kv::Put>(&ops.front())) {
    kv::PutMany many{put->keyspace, put->condition.kind == kv::Condition::Kind::kAbsent};
    for (const kv::Txn::Op& op : ops) {
      const kv::Put& each = std::get<kv::Put>(op);
      many.items.push_back({each.key, each.value, each.lifetime});
    }
    kv.put_many(many, options, std::move(finish));
  } else if (const auto* const touch = std::get_if<kv::Touch>(&ops.front())) {
    kv.touch_many({touch->keyspace, touch->lifetime, keys_in(ops)}, options, std::move(finish));
  } else {
    kv.delete_many({std::get<kv::Delete>(ops.front()).keyspace, keys_in(ops)}, options,
                   std::move(finish));
  }
}

}  // namespace

Session::Taken Client::run_typed(Table::Entry& entry, Arguments arguments) {
  Ops ops;
  Operations operations{ops};
  std::string error = entry.row->action.build(arguments, operations);
  error = !error.empty() ? error : is_dropped_ ? dropped_error() : fault_of_keys(ops);
  if (!error.empty()) {
    return refuse(error);
  }
  for (kv::Txn::Op& op : ops) {
    std::visit([this](auto& fields) { fields.keyspace = database(); }, op);
  }
  kv::Api& kv = context_.kv;
  const bool is_spread = (entry.row->flags & kSpread) != 0;
  const auto* const get = std::get_if<kv::Get>(&ops.front());
  const bool reads = get != nullptr && fence_.none();
  const std::optional<Ticket> ticket = reads ? begin_read() : begin_write(ops);
  if (!ticket.has_value()) {
    return Taken::kLater;
  }
  Finish finish{connection_.shared_from_this(), *ticket, operations.writer};
  if (reads) {
    is_spread ? kv.get_many({database(), keys_in(ops)}, read_options(), std::move(finish))
              : kv.get(*get, read_options(), std::move(finish));
  } else if (is_spread && get == nullptr) {
    write_spread(kv, ops, write_options(), std::move(finish));
  } else {
    kv.txn({.keyspace = database(), .then = std::move(ops)}, write_options(), std::move(finish));
  }
  return Taken::kYes;
}

std::optional<Ticket> Client::begin_read(size_t expected) {
  if (connection_.in_flight() > 0 && running_ != Running::kReads) {
    return std::nullopt;
  }
  running_ = Running::kReads;
  return connection_.begin(&taken_->figures, expected);
}

// A large write may wait for those of other clients, so the next commands wait for it.
std::optional<Ticket> Client::begin_write(const Ops& touched) {
  size_t bytes = 0;
  for (const kv::Txn::Op& op : touched) {
    const auto* const put = std::get_if<kv::Put>(&op);
    bytes += put == nullptr ? 0 : put->value.size();
  }
  const bool is_large = bytes > kPacedBytes;
  if (connection_.in_flight() == 0) {
    forwarded_.clear();
  } else if (running_ != Running::kWrites || is_large) {
    return std::nullopt;
  }
  const auto is_on_its_way = [this](const kv::Txn::Op& op) {
    return forwarded_.contains(slot_of(key_of(op)));
  };
  if (!forwarded_.empty() && std::any_of(touched.begin(), touched.end(), is_on_its_way)) {
    return std::nullopt;
  }
  for (const kv::Txn::Op& op : touched) {
    if (!context_.topology.leads(group_of(context_.kv, op))) {
      forwarded_.insert(slot_of(key_of(op)));
    }
  }
  running_ = is_large ? Running::kAlone : Running::kWrites;
  return connection_.begin(&taken_->figures);
}

}  // namespace quorate::edge::resp
