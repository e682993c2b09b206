// SPDX-License-Identifier: Apache-2.0
#include "resp/pipeline.h"

#include <algorithm>
#include <utility>

#include "resp/client.h"
#include "state/slots.h"

namespace quorate::resp {
namespace {

// The limits of a pipeline's Run, unless it has only one command.
constexpr size_t kRunCommandsMax = 1'000;
constexpr size_t kRunBytesMax = 1024 * 1024;
// A client waits so long for a leader.
constexpr Duration kLeaderTimeout = Duration::seconds(10);
constexpr Duration kRetryPauseStep = Duration::millis(2);
constexpr Duration kRetryPauseMax = Duration::millis(50);

bool is_short_of_memory(const Status& status) { return status.reason() == Reason::kShortOfMemory; }

}  // namespace

// An overloaded node has not run the command. A closed connection would hide that, and its client
// would send it again.
bool is_unanswered(const Status& status) {
  return row_of(status.code()).retry != Retry::kNo && !is_short_of_memory(status) &&
         status.reason() != Reason::kOverloaded;
}

// A script always needs a trial; a read with a sine in it only needs one beside a write.
void Batch::add(const redis::Command& command, Arguments arguments) {
  redis::append_command(arguments, commands);
  const bool is_speculative = (command.flags & kSpeculative) != 0;
  has_speculative = has_speculative || is_speculative;
  writes = writes || command.may_change() || (is_speculative && command.group == "scripting");
}

// A script may only use the keys of the partition that its Run names.
bool Pipeline::has_room(uint16_t slot, const redis::Command& command, size_t bytes) const {
  const bool is_speculative = next_.has_speculative || (command.flags & kSpeculative) != 0;
  return next_.tickets.empty() ||
         (next_.tickets.size() < kRunCommandsMax && next_.commands.size() + bytes <= kRunBytesMax &&
          (!is_speculative || slot == next_.slot));
}

void Pipeline::add(const redis::Command& command, Arguments arguments, uint16_t slot,
                   Ticket ticket) {
  next_.add(command, arguments);
  next_.slot = slot;
  next_.tickets.push_back(ticket);
}

bool Pipeline::flush() {
  if (is_busy_ || next_.tickets.empty()) {
    return false;
  }
  sent_.commands.swap(next_.commands);
  sent_.tickets.swap(next_.tickets);
  sent_.slot = next_.slot;
  sent_.writes = std::exchange(next_.writes, false);
  sent_.has_speculative = std::exchange(next_.has_speculative, false);
  is_busy_ = true;
  deadline_ = Instant::never();
  send();
  return true;
}

void Pipeline::start(Batch batch) {
  if (is_busy_) {
    started_.push_back(std::move(batch));
    return;
  }
  sent_ = std::move(batch);
  is_busy_ = true;
  deadline_ = Instant::never();
  send();
}

void Pipeline::send() {
  Context& context = client_.context();
  Connection& connection = client_.connection();
  if (!sent_.tickets.empty() && !connection.is_closed() &&
      connection.is_congested(sent_.tickets.front())) {
    return connection.notify_on_progress([this] { send_later({}); });
  }
  if (deadline_ == Instant::never()) {
    deadline_ = context.clock.now() + kLeaderTimeout;
    retries_ = 0;
  }
  kv::WriteOptions options = sent_.options;
  options.session = options.key.none() ? state::kOwnSession : SessionId();
  options.caller = client_.caller();
  if (send_as_put(options)) {
    return;
  }
  const bool writes = sent_.writes || !options.fence.none() || !options.key.none();
  kv::Run& run = sent_.run;
  run.is_speculative = writes && sent_.has_speculative;
  run.keyspace = client_.keyspace();
  run.db = client_.db();
  run.is_resp3 = connection.protocol() == 3;
  // A repetition of ONCE must have the same bytes.
  run.seed = options.key.none() ? context.random() >> 40 : 0;
  // Only the trial shows whether a script adds data. One that releases a lock, or drains a queue,
  // must still run.
  run.must_not_grow = run.is_speculative && options.key.none() &&
                      context.kv.proposer().is_short_of_memory(state::ServiceId::kKv);
  run.commands = sent_.commands;
  run.access = context.kv.access_of(options.caller, run.keyspace, sent_.slot, run.is_speculative);
  auto done = [this, held = connection.shared_from_this()](const Result<kv::Ran>& ran,
                                                           const state::Origin&) {
    ran.ok() ? on_answer(ran.status(), *ran) : on_answer(ran.status(), {});
  };
  writes ? context.kv.run(group_, run, options, std::move(done))
         : context.kv.run_query(group_, run, {.mode = sent_.mode}, std::move(done));
}

// The machine has a short way for a Put, and a SET by itself is the most frequent write.
bool Pipeline::send_as_put(const kv::WriteOptions& options) {
  Reader reader(sent_.commands);
  if (sent_.tickets.size() != 1 || sent_.commands.size() > kRunBytesMax || reader.varint() != 3 ||
      !is_word(reader.bytes(), "set")) {
    return false;
  }
  const kv::Put put{.keyspace = client_.database(), .key = reader.bytes(), .value = reader.bytes()};
  if (!redis::key_error(put.key).empty()) {
    return false;
  }
  client_.context().kv.write_to(group_, put, {.session = options.session},
                                [this, held = client_.connection().shared_from_this()](
                                    const Result<kv::Written>& written, const state::Origin&) {
                                  if (!written.ok()) {
                                    return on_failure(written.status());
                                  }
                                  held->finish(sent_.tickets.front(),
                                               [](Reply& reply) { reply.ok(); });
                                  end(written.status(), {});
                                });
  return true;
}

void Pipeline::send_later(Duration pause) {
  Context& context = client_.context();
  context.wake_at(context.clock.now() + pause,
                  [this, held = client_.connection().shared_from_this()] { send(); });
}

void Pipeline::on_answer(const Status& status, const kv::Ran& ran) {
  if (!status.ok()) {
    return on_failure(status);
  }
  const bool goes_on = ran.end == kv::Ran::End::kWrites || ran.end == kv::Ran::End::kTooLong;
  if (goes_on && ran.sizes.empty()) {
    sent_.writes = true;
    sent_.has_speculative = sent_.has_speculative || ran.end == kv::Ran::End::kTooLong;
    return send();
  }
  if (sent_.done) {
    return end(status, ran);
  }
  deliver(ran);
  if (sent_.tickets.empty()) {
    return end(status, ran);
  }
  // The rest goes in a later turn, so that neither one client nor the stack gets too much.
  deadline_ = Instant::never();
  send_later({});
}

void Pipeline::deliver(const kv::Ran& ran) {
  const size_t count = std::min(ran.sizes.size(), sent_.tickets.size());
  std::string_view replies = ran.replies;
  for (size_t at = 0; at < count; ++at) {
    const std::string_view bytes = replies.substr(0, ran.sizes[at]);
    replies.remove_prefix(bytes.size());
    client_.connection().finish(sent_.tickets[at],
                                [&](Reply& reply) { append_part(bytes, reply.out()); });
    if (!sent_.writes) {
      client_.context().lookups.add(bytes);
    }
  }
  sent_.tickets.erase(sent_.tickets.begin(), sent_.tickets.begin() + static_cast<ptrdiff_t>(count));
  if (!sent_.tickets.empty()) {
    Reader reader(sent_.commands);
    std::vector<std::string_view> words;
    for (size_t at = 0; at < count && redis::read_command(reader, words); ++at) {
    }
    sent_.commands.erase(0, sent_.commands.size() - reader.left());
  }
}

void Pipeline::on_failure(const Status& status) {
  const bool may_repeat =
      row_of(status.code()).retry == Retry::kSafe && !is_short_of_memory(status);
  if (may_repeat && client_.context().clock.now() < deadline_ &&
      !client_.connection().is_closed()) {
    return send_later(std::min(kRetryPauseStep * retries_++, kRetryPauseMax));
  }
  if (is_unanswered(status) && !sent_.done) {
    client_.connection().close();
    next_ = {};  // these must not pass what may still be on its way
  }
  for (const Ticket ticket : sent_.tickets) {
    client_.connection().finish(ticket, [&](Reply& reply) { write_failure(status, reply); });
  }
  end(status, {});
}

void Pipeline::end(const Status& status, const kv::Ran& ran) {
  is_busy_ = false;
  if (sent_.done) {
    Batch ended = std::exchange(sent_, {});
    ended.done(status, ran);
  } else {
    sent_.tickets.clear();
    sent_.commands.clear();
    if (sent_.commands.capacity() > kRunBytesMax / 16) {
      sent_.commands.shrink_to_fit();
    }
    flush();
  }
  if (!is_busy_ && !started_.empty()) {
    Batch next = std::move(started_.front());
    started_.erase(started_.begin());
    start(std::move(next));
  }
}

}  // namespace quorate::resp
