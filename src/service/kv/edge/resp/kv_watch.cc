// SPDX-License-Identifier: Apache-2.0
#include "service/kv/edge/resp/kv_watch.h"

#include <algorithm>

#include "base/limits.h"
#include "service/kv/edge/resp/kv_families.h"
#include "service/kv/edge/resp/kv_words.h"

namespace quorate::edge::resp {

namespace kv = service::kv;

namespace {

using Positions = kv::Watches::Positions;

// The same interval as in HTTP: a change is seen within a few milliseconds. Without watches, the
// node is not woken at all.
constexpr Duration kPollInterval = Duration::millis(5);
// A client that gets no data for longer assumes that the node has failed.
constexpr Duration kBeatInterval = Duration::seconds(1);
// While this much waits for a reader, no further changes are looked up for it.
constexpr size_t kRoomBytes = 256 * 1024;

}  // namespace

class WatchSink final : public kv::Watches::Sink {
 public:
  WatchSink(Client& client, const kv::Watches::Spec& spec, Ticket ticket)
      : connection_(client.connection().weak_from_this()),
        keyspace_(spec.keyspace),
        prefix_(spec.prefix),
        ticket_(ticket) {}

  [[nodiscard]] bool has_room() const override {
    const std::shared_ptr<Connection> connection = connection_.lock();
    return connection != nullptr && connection->output_bytes() < kRoomBytes &&
           connection->has_room_for(limits::kRequestBytesMax);
  }
  [[nodiscard]] bool has_left() const override {
    const std::shared_ptr<Connection> connection = connection_.lock();
    return is_over_ || connection == nullptr || !connection->is_open();
  }

  void on_start(const Positions& positions) override {
    positions_ = positions;
    is_begun_ = true;
    if (const std::shared_ptr<Connection> connection = connection_.lock()) {
      connection->finish(ticket_, [this](Reply& reply) {
        reply.array(2);
        reply.bulk("ready");
        reply.bulk(kv::Watches::cursor_of(keyspace_, positions_));
      });
    }
  }

  void on_changes(GroupId group, const kv::ChangeList& list) override {
    if (!is_still_allowed()) {
      return;
    }
    const auto at = std::find_if(positions_.begin(), positions_.end(),
                                 [group](const auto& it) { return it.group == group; });
    for (const kv::Change& change : list.changes) {
      at->after = change.revision;
      push([&](Reply& reply) { tell_change(change, reply); });
    }
    at->after = list.through;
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

  [[nodiscard]] bool is_over() const { return is_over_; }
  // Called each second. Advances the cursor past changes that did not match, and shows that the
  // node is alive.
  void beat(Instant now) {
    if (const std::shared_ptr<Connection> connection = connection_.lock()) {
      client_of(*connection).admit_again(now);
    }
    if (is_begun_ && is_still_allowed() && !std::exchange(has_spoken_, false)) {
      push([this](Reply& reply) {
        reply.push(2);
        reply.bulk("progress");
        reply.bulk(kv::Watches::cursor_of(keyspace_, positions_));
      });
      has_spoken_ = false;
    }
  }

 private:
  static Client& client_of(Connection& connection) {
    return *static_cast<Client*>(connection.session());
  }

  // Ends the watch if the caller has lost its rights.
  bool is_still_allowed() {
    const std::shared_ptr<Connection> connection = connection_.lock();
    if (is_over_ || connection == nullptr) {
      return false;
    }
    const Client& client = client_of(*connection);
    const Status status =
        client.is_nobody()
            ? Status(Code::kUnauthenticated, "Authentication required.")
            : kv::permit(client.caller(), kv::Changes{.keyspace = keyspace_, .prefix = prefix_});
    if (!status.ok()) {
      on_end(status);
    }
    return status.ok();
  }

  template <class Write>
  void push(Write&& write) {
    has_spoken_ = true;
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
    reply.bulk(kv::Watches::cursor_of(keyspace_, positions_));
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
  const kv::KeyspaceId keyspace_;
  const std::string prefix_;
  const Ticket ticket_;
  Positions positions_;
  bool is_begun_ = false;
  bool is_over_ = false;
  bool has_spoken_ = false;  // since the last beat
};

Result<uint64_t> KvWatches::start(Client& client, std::string_view prefix,
                                  std::optional<std::string_view> after, Ticket ticket) {
  const kv::Changes changes{.keyspace = client.database(), .prefix = prefix};
  RETURN_IF_ERROR(service::check(changes));
  RETURN_IF_ERROR(kv::permit(client.caller(), changes));
  if (watches_.size() >= limits::kWatchesMax) {
    return Status(Code::kResourceExhausted, "too many watches at this node");
  }
  kv::Watches::Spec spec{.keyspace = changes.keyspace, .prefix = std::string(prefix)};
  if (after.has_value()) {
    const std::string end = kv::prefix_end(prefix);
    Result<Positions> positions = kv::Watches::parse_cursor(
        *after, spec.keyspace, api_.groups_of(spec.keyspace, {prefix, end}));
    RETURN_IF_ERROR(positions);
    spec.after = std::move(*positions);
  }
  const auto sink = std::make_shared<WatchSink>(client, spec, ticket);
  sinks_.push_back(sink);
  const uint64_t id = watches_.start(std::move(spec), sink);
  if (!pumping_) {
    beat_at_ = clock_.now() + kBeatInterval;
    pump();
  }
  return sink->is_over() ? 0 : id;  // it may have failed already
}

void KvWatches::pump() {
  const Instant begin = clock_.now();
  watches_.poll();
  pumping_ = !watches_.empty();
  if (!pumping_) {
    sinks_.clear();
    return;
  }
  const Instant now = clock_.now();
  if (now >= beat_at_) {
    beat_at_ = now + kBeatInterval;
    std::erase_if(sinks_, [](const auto& weak) { return weak.expired(); });
    for (const std::weak_ptr<WatchSink>& weak : sinks_) {
      if (const std::shared_ptr<WatchSink> sink = weak.lock()) {
        sink->beat(now);
      }
    }
  }
  // The pause is at least as long as this poll took, so that other work gets its share.
  const Instant end = clock_.now();
  timer_.start(end + std::max(kPollInterval, end - begin), [weak = weak_from_this()] {
    if (const std::shared_ptr<KvWatches> self = weak.lock()) {
      self->pump();
    }
  });
}

namespace {

// KV.WATCH [PREFIX key] [AFTER cursor]
void start_kv_watch(Client& client, Arguments arguments, Ticket ticket) {
  KvWords words;
  std::string error = words.read(arguments, 1, KvWords::kAfter);
  if (client.watch_id != 0) {
    error = "ERR this connection watches already: KV.UNWATCH ends it";
  }
  if (error.empty()) {
    const Result<uint64_t> id =
        client.context().watching->start(client, words.prefix.value_or(""), words.after, ticket);
    if (id.ok()) {
      client.watch_id = *id;
      return;
    }
    client.connection().finish(ticket, [&](Reply& reply) { write_refusal(id.status(), reply); });
    return;
  }
  client.connection().finish(ticket, [&](Reply& reply) { reply.error(error); });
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

}  // namespace quorate::edge::resp
