// SPDX-License-Identifier: Apache-2.0
// KV.WATCH and KV.UNWATCH: watches of keys for Redis clients.
//
//   KV.WATCH PREFIX user: AFTER 1:204,2:77
//     ready CURSOR                                              the answer
//     put | delete | expire  CURSOR key value version revision previous     as they happen
//     progress CURSOR                                           each second without another word
//
// Events are pushes of RESP3. For a client of RESP2 they are arrays, and its connection then
// accepts few other commands, as after SUBSCRIBE. A client that resumes with the last cursor, over
// any connection and node, receives every change once, and those of one group in their order.
#include "base/limits.h"
#include "resp/client.h"
#include "resp/kv_families.h"
#include "resp/kv_words.h"

namespace quorate::resp {

namespace {

class WatchSink final : public kv::Watches::Sink {
 public:
  WatchSink(Connection& connection, Ticket ticket)
      : connection_(connection.weak_from_this()), ticket_(ticket) {}

  [[nodiscard]] bool is_over() const { return is_over_; }
  [[nodiscard]] bool has_left() const override { return open_connection() == nullptr; }
  [[nodiscard]] bool has_room() const override {
    const std::shared_ptr<Connection> connection = open_connection();
    return connection != nullptr && connection->output_bytes() < kRoomBytes &&
           connection->has_room_for(limits::kRequestBytesMax);
  }
  [[nodiscard]] bool notify_on_room(UniqueFunction<void()> wake) override {
    const std::shared_ptr<Connection> connection = open_connection();
    if (connection == nullptr || connection->output_bytes() == 0) {
      return false;
    }
    connection->notify_on_progress(std::move(wake));
    return true;
  }
  [[nodiscard]] Result<const Caller*> caller(Instant now) override {
    const std::shared_ptr<Connection> connection = open_connection();
    if (connection != nullptr) {
      client_of(*connection).admit_again(now);
    }
    if (connection == nullptr || client_of(*connection).is_nobody()) {
      return Status(Code::kUnauthenticated, "Authentication required.");
    }
    return client_of(*connection).caller();
  }

  void on_start() override {
    is_begun_ = true;
    if (const std::shared_ptr<Connection> connection = connection_.lock()) {
      connection->finish(ticket_, [this](Reply& reply) {
        reply.array(2);
        reply.bulk("ready");
        reply.bulk(cursor());
      });
    }
  }
  void on_change(GroupId, const kv::Change& change) override {
    has_spoken_ = true;
    push([&](Reply& reply) { tell_change(change, reply); });
  }
  // Advances the cursor past changes that did not match. A client that gets no data for longer than
  // a second assumes that the node has failed.
  void on_heartbeat() override {
    if (!std::exchange(has_spoken_, false)) {
      push([this](Reply& reply) {
        reply.push(2);
        reply.bulk("progress");
        reply.bulk(cursor());
      });
    }
  }
  void on_end(const Status& status) override {
    is_over_ = true;
    const std::shared_ptr<Connection> connection = connection_.lock();
    if (connection == nullptr) {
      return;
    }
    if (!is_begun_) {
      connection->finish(ticket_, [&](Reply& reply) { write_refusal(status, reply); });
    } else {
      connection->push([&](Reply& reply) { tell_end(status, reply); });
    }
    client_of(*connection).watch_id = 0;
  }

 private:
  static Client& client_of(Connection& connection) {
    return *static_cast<Client*>(connection.session());
  }
  [[nodiscard]] std::shared_ptr<Connection> open_connection() const {
    const std::shared_ptr<Connection> connection = connection_.lock();
    return connection != nullptr && connection->is_open() ? connection : nullptr;
  }
  template <class Write>
  void push(Write&& write) {
    if (const std::shared_ptr<Connection> connection = connection_.lock()) {
      connection->push(std::forward<Write>(write));
    }
  }

  void tell_change(const kv::Change& change, Reply& reply) const {
    constexpr size_t kBesides = 256;
    reply.out().reserve(reply.out().size() + change.key.size() + change.value.size() +
                        change.previous.size() + kBesides);
    const bool is_collection = change.type != redis::Type::kString;
    reply.push(is_collection ? 9 : 7);
    reply.bulk(name_of(change.kind));
    reply.bulk(cursor());
    reply.bulk(change.key);
    change.kind == kv::Change::Kind::kPut && !is_collection ? reply.bulk(change.value)
                                                            : reply.null();
    reply.integer(static_cast<int64_t>(change.version));
    reply.integer(static_cast<int64_t>(change.revision.value()));
    change.had_previous ? reply.bulk(change.previous) : reply.null();
    if (is_collection) {
      reply.bulk(redis::name_of(change.type));
      reply.integer(static_cast<int64_t>(change.count));
    }
  }
  static void tell_end(const Status& status, Reply& reply) {
    if (reply.protocol() == 3) {  // among the pushes, not taken for somebody's answer
      reply.push(2);
      reply.bulk("error");
    }
    write_refusal(status, reply);
  }

  const std::weak_ptr<Connection> connection_;
  const Ticket ticket_;
  bool is_begun_ = false;
  bool is_over_ = false;
  bool has_spoken_ = false;  // since the last heartbeat
};

// KV.WATCH [PREFIX key] [AFTER cursor]
void start_kv_watch(Client& client, Arguments arguments, Ticket ticket) {
  KvWords words;
  std::string error = words.read(arguments, 1, KvWords::kAfter);
  if (client.watch_id != 0) {
    error = "ERR this connection watches already: KV.UNWATCH ends it";
  }
  if (!error.empty()) {
    return client.connection().finish(ticket, [&](Reply& reply) { reply.error(error); });
  }
  kv::Watches& watches = client.context().key_watches;
  const auto sink = std::make_shared<WatchSink>(client.connection(), ticket);
  Result<kv::Watches::Spec> spec =
      watches.admit(client.caller(), client.database(), words.prefix.value_or(""), words.after);
  if (!spec.ok()) {
    return sink->on_end(spec.status());
  }
  const uint64_t id = watches.start(std::move(*spec), sink);
  client.watch_id = sink->is_over() ? 0 : id;  // it may have failed already
}

void run_kv_unwatch(Client& client, Arguments, Reply& reply) {
  client.end_watch();
  reply.ok();
}

constexpr Row kKvWatchCommands[] = {
    {"kv.watch", -1, kReadOnly, 0, 0, 0, "kv", "0.1.0",
     "Tells changes of keys as they happen: PREFIX, AFTER.", start_kv_watch},
    {"kv.unwatch", 1, kNoMulti | kWhileWatching, 0, 0, 0, "kv", "0.1.0", "Ends the watch.",
     run_kv_unwatch},
};

}  // namespace

std::span<const Row> kv_watch_rows() { return kKvWatchCommands; }

}  // namespace quorate::resp
