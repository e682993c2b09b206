// SPDX-License-Identifier: Apache-2.0
// Writes of a pipeline that are sent together.
#include <algorithm>

#include "base/assert.h"
#include "service/kv/edge/resp/client.h"
#include "service/kv/edge/resp/large_values.h"

namespace quorate::edge::resp {

namespace kv = service::kv;

namespace {

// The limits of the gathered writes.
constexpr size_t kGatheredMax = 1'000;
constexpr size_t kGatheredBytesMax = 1 << 20;

}  // namespace

// Gathers the writes of a pipeline through a node that does not lead: only one write to a slot may
// be on its way to another node, and the next ones wait to become one command of the log. A write
// that returns values is sent alone, because all values have to fit into one answer.
//
// Additions to a large value are gathered at its leader, too: together they copy it only once.
bool Client::may_gather(std::optional<GroupId> group) const {
  if (!group.has_value() || !fence_.none() || !once_.none()) {
    return false;
  }
  const bool copies = std::any_of(ops_.begin(), ops_.end(), [this](const kv::Txn::Op& op) {
    return copies_much(context_.kv, op);
  });
  if (copies ? !std::all_of(ops_.begin(), ops_.end(), grows_value)
             : context_.topology.leads(*group)) {
    return false;
  }
  const auto is_small = [this](const auto& op) {
    using Op = std::decay_t<decltype(op)>;
    bool tells_value = std::is_same_v<Op, kv::Get> || std::is_same_v<Op, kv::HashRead>;
    if constexpr (requires { op.with_previous; }) {
      tells_value = op.with_previous;
    }
    return !tells_value && kv::permit(caller(), op).ok();
  };
  return std::all_of(ops_.begin(), ops_.end(),
                     [&](const kv::Txn::Op& op) { return std::visit(is_small, op); });
}

Session::Taken Client::gather(const Row& row, Arguments arguments, GroupId group,
                              const Form& form) {
  size_t bytes = 0;
  for (const std::string_view argument : arguments) {
    bytes += argument.size();
  }
  const bool has_others =
      !gathered_.ops.empty() && key_of(gathered_.ops.back()) != key_of(ops_.front()) &&
      (copies_much(context_.kv, gathered_.ops.back()) || copies_much(context_.kv, ops_.front()));
  if (gathered_.group != group || gathered_.bytes + bytes > kGatheredBytesMax ||
      gathered_.ops.size() + ops_.size() > kGatheredMax || has_others) {
    (void)send_gathered();
  }
  forget_forwarded();
  if ((connection_.in_flight() > 0 && running_ != Running::kWrites) ||
      std::any_of(ops_.begin(), ops_.end(),
                  [this](const kv::Txn::Op& op) { return is_on_its_way(op); })) {
    return Taken::kLater;
  }
  running_ = Running::kWrites;
  gathered_.group = group;
  gathered_.bytes += bytes;
  gathered_.parts.push_back(
      {connection_.begin(&taken_->figures), form, gathered_.ops.size(), ops_.size()});
  // The arguments are only valid during this call, so the operations are built again from a copy.
  std::vector<std::string_view> kept;
  for (const std::string_view argument : arguments) {
    kept.emplace_back(gathered_.words.emplace_back(argument));
  }
  ops_.clear();
  Task task{ops_, context_.chance()};
  const std::string error = row.action.build(kept, task);
  ASSERT(error.empty(), "it had none a moment ago");
  place_in(keyspace_, ops_);
  gathered_.ops.insert(gathered_.ops.end(), ops_.begin(), ops_.end());
  return Taken::kYes;
}

bool Client::send_gathered() {
  if (gathered_.parts.empty()) {
    return false;
  }
  Gathered all = std::exchange(gathered_, {});
  const bool is_free = may_send(all.ops, all.group);
  ASSERT(is_free, "gather() has looked");
  if (writes_much(context_.kv, all.ops)) {
    running_ = Running::kAlone;
  }
  if (all.parts.size() == 1) {
    // The options of the present command do not apply to the gathered one.
    const service::CommandKey once = std::exchange(once_, {});
    const service::Fence fence = std::exchange(fence_, {});
    ops_.swap(all.ops);
    send(all.parts.front().ticket, all.group, all.parts.front().form);
    ops_.swap(all.ops);
    once_ = once;
    fence_ = fence;
    return true;
  }
  const size_t count = all.parts.size();
  send_parts(std::make_shared<Sending>(Sending{std::move(all), {{0, count}}}));
  return true;
}

// If the gathered writes are too large for one command of the log, they are sent in halves, one
// after the other. Each write alone was small enough.
void Client::send_parts(const std::shared_ptr<Sending>& sending) {
  if (sending->left.empty()) {
    return;
  }
  const auto [begin, end] = sending->left.back();
  sending->left.pop_back();
  const std::span<const Gathered::Part> parts(sending->all.parts.data() + begin, end - begin);
  const auto first = sending->all.ops.begin() + static_cast<ptrdiff_t>(parts.front().begin);
  const auto behind =
      sending->all.ops.begin() + static_cast<ptrdiff_t>(parts.back().begin + parts.back().count);
  kv::Txn txn;
  txn.keyspace = keyspace_;
  txn.then.assign(first, behind);
  context_.kv.txn(txn, {.caller = caller()},
                  [this, sending, parts, begin, end, connection = connection_.shared_from_this()](
                      const Status& status, const kv::TxnDone& done, const service::Origin&) {
                    if (status.code() == Code::kTooLarge && parts.size() > 1) {
                      const size_t middle = begin + parts.size() / 2;
                      sending->left.emplace_back(middle, end);
                      sending->left.emplace_back(begin, middle);
                    } else {
                      tell_parts(parts, status, done);
                    }
                    send_parts(sending);
                  });
}

void Client::tell_parts(std::span<const Gathered::Part> parts, const Status& status,
                        const kv::TxnDone& done) {
  const Stamp now = context_.clock.wall();
  const std::span<const kv::OpAnswer> answers(done.answers);
  for (const Gathered::Part& part : parts) {
    connection_.finish(part.ticket, [&](Reply& reply) {
      if (status.ok()) {
        const size_t at = part.begin - parts.front().begin;
        part.form.tell({part.form, answers.subspan(at, part.count), now}, reply);
      } else {
        tell_failure(status, reply);
      }
    });
  }
}

}  // namespace quorate::edge::resp
