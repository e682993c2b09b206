// SPDX-License-Identifier: Apache-2.0
#include "service/cache/backing_client.h"

#include <utility>

#include "kv/verbs/markers.h"

namespace quorate::service::cache {
namespace {

// The marker kFetching outlasts the timeout of any backing store.
constexpr Duration kFetchMarkerTtl = Duration::seconds(25);
// A read gives up after this many fetches, whose results were all gone before it returned.
constexpr int kFetchesPerReadMax = 10;

Status too_many_waiters_error() {
  return Status(Code::kResourceExhausted, "too many clients are waiting at this node");
}

}  // namespace

void propose_internal(Proposer& cluster, GroupId group, const kv::Put& put, DoneOf<kv::Put> done) {
  std::string body;
  kv::encode(put, body);
  cluster.propose({.group = group,
                   .service = ServiceId::kKv,
                   .session = {},
                   .body = body,
                   .level = cluster.active_level(),
                   .is_internal = true},
                  [done = std::move(done)](const Status& status, std::string_view answer,
                                           const AnswerOrigin& origin) mutable {
                    done(kv::result_of<kv::PutResult>(status, answer), origin);
                  });
}

// ---- reads --------------------------------------------------------------------------------------

Done BackingClient::complete_read(const state::Query& query, const kv::Get& get, Done done) {
  if (!state::is_volatile(query.group) ||
      keyspaces_.backing_of(get.keyspace) == kv::BackingMode::kNone) {
    return done;
  }
  return [this, alive = waiters_.alive(),
          read = std::make_shared<PendingRead>(query.group, get.keyspace, get.with_value,
                                               query.timeout, std::move(done))](
             const Status& status, std::string_view answer, const AnswerOrigin& origin) {
    if (alive) {
      on_read(read, status, answer, origin);
    }
  };
}

void BackingClient::on_read(const PendingReadRef& read, const Status& status,
                            std::string_view answer, const AnswerOrigin& origin) {
  const Result<kv::PendingItem> pending = kv::result_of<kv::PendingItem>(status, answer);
  if (!pending.ok()) {
    return read->done(status, answer, origin);
  }
  if (pending->reason == kv::PendingReason::kUnsaved) {
    std::string encoded;
    kv::encode(kv::final_answer(pending->item), encoded);
    return respond_when_saved(read->keyspace, false, std::move(read->done))(status, encoded,
                                                                            origin);
  }
  if (waiters_.is_full()) {
    return read->done(too_many_waiters_error(), {}, origin);
  }
  read->key = pending->key;
  read->has_marker = false;
  waiters_.add({.group = read->group,
                .subject = kv::marker_subject(kv::Marker::kFetching, read->keyspace, read->key),
                .tag = kv::marker_tag(read->key),
                .items_max = 0,
                .deadline = Instant::never(),  // the marker expires
                .attempt =
                    [this, read](uint64_t id) {
                      if (read->has_marker) {
                        return read_again(id, read);
                      }
                      request_fetch(id, read);
                    },
                .expire = [read](const Status& error) { read->done(error, {}, {}); }});
}

void BackingClient::request_fetch(uint64_t id, const PendingReadRef& read) {
  const std::string marker = kv::value_of(kv::Marker::kFetching);
  const kv::Put put{read->keyspace,
                    read->key,
                    marker,
                    kv::Expiration::with_ttl(kFetchMarkerTtl),
                    {kv::WriteCondition::Kind::kAbsent}};
  propose_internal(
      cluster_, read->group, put,
      [this, id, read, alive = waiters_.alive()](const Result<kv::PutResult>& written,
                                                 const AnswerOrigin& origin) {
        if (!alive) {
          return;
        }
        const Code code = written.status().code();
        read->has_marker = (code == Code::kOk || code == Code::kAlreadyExists) &&
                           ++read->fetch_count <= kFetchesPerReadMax;
        const auto outcome =
            read->has_marker ? Waiters::Outcome::kEmpty : Waiters::Outcome::kServed;
        if (waiters_.end_attempt(id, outcome, origin.index) == Waiters::NextAction::kAnswer) {
          const Status evicted(Code::kUnavailable, "the key was evicted before it could be read");
          const bool is_evicted = read->fetch_count > kFetchesPerReadMax;
          read->done(is_evicted ? evicted : with_code(written.status(), Code::kUnavailable), {},
                     origin);
        }
      });
}

void BackingClient::read_again(uint64_t id, const PendingReadRef& read) {
  std::string body;
  kv::encode(kv::Get{read->keyspace, read->key, read->with_value}, body);
  cluster_.query({read->group, ServiceId::kKv, {}, body, read->timeout},
                 [this, id, read, alive = waiters_.alive()](
                     const Status& status, std::string_view answer, const AnswerOrigin& origin) {
                   if (alive && waiters_.end_attempt(id, Waiters::Outcome::kServed, origin.index) ==
                                    Waiters::NextAction::kAnswer) {
                     on_read(read, status, answer, origin);
                   }
                 });
}

// ---- writes -------------------------------------------------------------------------------------

void BackingClient::propose(const state::Command& command, Done done) {
  const Result<kv::Command> decoded = kv::decode_command(command.body);
  const auto* const put = decoded.ok() ? std::get_if<kv::Put>(&*decoded) : nullptr;
  const auto* const put_many = decoded.ok() ? std::get_if<kv::PutMany>(&*decoded) : nullptr;
  if (put == nullptr && put_many == nullptr) {
    return cluster_.propose(command, std::move(done));
  }
  const kv::KeyspaceId keyspace = put != nullptr ? put->keyspace : put_many->keyspace;
  const kv::BackingMode mode = keyspaces_.backing_of(keyspace);
  if (mode != kv::BackingMode::kNone && mode != kv::BackingMode::kWriteBack) {
    done = respond_when_saved(keyspace, true, std::move(done));
  }
  using Kind = kv::WriteCondition::Kind;
  if (mode == kv::BackingMode::kNone || put == nullptr ||
      (put->condition.kind != Kind::kAbsent && put->condition.kind != Kind::kPresent)) {
    return cluster_.propose(command, std::move(done));
  }
  // If the read fails, the machine refuses the write.
  auto send = [this, command = state::Command(command), body = std::string(command.body),
               done = std::move(done)](const Status&, std::string_view,
                                       const AnswerOrigin&) mutable {
    command.body = body;
    cluster_.propose(command, std::move(done));
  };
  const kv::Get get{keyspace, put->key, false};
  std::string body;
  kv::encode(get, body);
  const state::Query query{command.group, ServiceId::kKv, {}, body, command.timeout};
  cluster_.query(query, complete_read(query, get, std::move(send)));
}

// A failed condition reveals the state of the key, so it waits like a read.
Done BackingClient::respond_when_saved(kv::KeyspaceId keyspace, bool is_write, Done done) {
  return [this, keyspace, is_write, alive = waiters_.alive(), done = std::move(done)](
             const Status& status, std::string_view answer, const AnswerOrigin& origin) mutable {
    if (!alive || !status.ok() || info_of(state::code_of(answer)).retry == RetrySafety::kSafe) {
      return done(status, answer, origin);
    }
    const bool has_effect = is_write && state::code_of(answer) == Code::kOk;
    await_save(origin.group, keyspace, origin.index,
               [has_effect, origin, answer = std::string(answer),
                done = std::move(done)](const Status& saved) mutable {
                 if (saved.ok()) {
                   return done(saved, answer, origin);
                 }
                 done(with_code(saved, has_effect ? Code::kUnknownOutcome : Code::kUnavailable), {},
                      origin);
               });
  };
}

void BackingClient::await_save(GroupId group, kv::KeyspaceId keyspace, Index index,
                               UniqueFunction<void(const Status&)> done) {
  if (waiters_.is_full()) {
    return done(too_many_waiters_error());
  }
  const auto shared_done = std::make_shared<UniqueFunction<void(const Status&)>>(std::move(done));
  std::string body;
  kv::encode(kv::Query(kv::CheckSaved{keyspace, index}), body);
  const auto attempt = [this, group, body, shared_done](uint64_t id) {
    cluster_.query(
        {group, ServiceId::kKv, {}, body},
        [this, id, shared_done, alive = waiters_.alive()](
            const Status& status, std::string_view answer, const AnswerOrigin& origin) {
          const Result<kv::AdminResult> saved = kv::result_of<kv::AdminResult>(status, answer);
          const bool is_pending = saved.ok() && saved->steps == 0;
          const auto outcome = is_pending ? Waiters::Outcome::kEmpty : Waiters::Outcome::kServed;
          if (alive &&
              waiters_.end_attempt(id, outcome, origin.index) == Waiters::NextAction::kAnswer) {
            (*shared_done)(saved.status());
          }
        });
  };
  waiters_.add({.group = group,
                .subject = kv::save_subject(keyspace, index),
                .tag = kv::save_tag(keyspace),
                .items_max = 0,
                .deadline = Instant::never(),  // each save has a timeout
                .attempt = attempt,
                .expire = [shared_done](const Status& error) { (*shared_done)(error); }});
}

}  // namespace quorate::service::cache
