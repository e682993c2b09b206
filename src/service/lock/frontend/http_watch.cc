// SPDX-License-Identifier: Apache-2.0
#include "service/lock/frontend/http_watch.h"

#include <algorithm>
#include <map>
#include <utility>

#include "base/hash.h"
#include "base/limits.h"
#include "http/arguments.h"
#include "http/event_stream.h"
#include "http/json_fields.h"
#include "verb/permit.h"

namespace quorate::http {

namespace lock = service::lock;

namespace {

// The minimum time between two queries of a watch, so that a busy lock does not cause an event for
// every log entry.
constexpr Duration kPagePause = Duration::millis(10);
// A scan of many locks is expensive, so the pause after it grows with the number of pages.
constexpr Duration kScanDelayPerPage = Duration::millis(50);
// The memory that a watch needs for each lock, besides its name.
constexpr size_t kLockOverheadBytes = 96;

}  // namespace

class LockEventStream final : public EventStream<verb::WatchClient> {
 public:
  using EventStream::EventStream;
  // Keeps an idle JSON-lines stream alive. Server-sent event streams have their own pings.
  void on_heartbeat() override {
    if (!use_sse_) {
      send("progress", R"({"type":"progress"})");
    }
  }
};

// A watch on locks. After each change of such a lock, a scan reads all watched locks, page by
// page, and sends those that have changed since the last scan.
class LockWatches::LockWatch final : public verb::Watch {
 public:
  struct WatchScope {
    lock::DomainId domain;
    std::string name;  // the name of the lock if `is_single_lock`, otherwise a name prefix
    bool is_single_lock = false;

    [[nodiscard]] lock::Query query() const {
      if (is_single_lock) {
        return lock::Query(lock::Info{domain, name});
      }
      return lock::Query(lock::List{.domain = domain, .prefix = name});
    }
  };

  LockWatch(LockWatches& watches, WatchScope scope, const std::shared_ptr<LockEventStream>& stream)
      : Watch({watches.api_.group_of(scope.domain)}, stream),
        watches_(watches),
        memory_(watches.memory_),
        scope_(std::move(scope)),
        stream_(*stream) {}

  [[nodiscard]] Status permit(const Caller* caller) const override {
    return verb::permit(caller, state::ServiceId::kLock, scope_.query());
  }
  [[nodiscard]] bool is_affected_by(const verb::ChangedNames& names) const override {
    const std::string_view name = state::ChangeTag::shorten(scope_.name);
    const auto next = names.lower_bound(name);
    return next != names.end() && (scope_.is_single_lock ? *next == name : next->starts_with(name));
  }
  [[nodiscard]] bool has_changes(size_t, const state::LocalReadView&) const override {
    return !is_query_in_flight_ && (!page_cursor_.empty() || is_stale(0));
  }
  [[nodiscard]] Instant advance(size_t, const state::LocalReadView& view, Instant now) override {
    if (now < backoff_until_) {
      return backoff_until_;
    }
    if (page_cursor_.empty()) {
      set_stale(0, false);
      ++scan_number_;
    }
    // The watch begins with the current state, and never goes back to an older one.
    const bool may_read_locally =
        has_sent_ready_ && view.machine != nullptr && view.origin.index >= newest_index_;
    const state::ReadMode mode = {
        may_read_locally ? state::Consistency::kEventual : state::Consistency::kLinearizable, {}};
    const std::string after = std::exchange(page_cursor_, {});
    if (scope_.is_single_lock) {
      send_query(lock::Info{scope_.domain, scope_.name}, mode);
    } else {
      send_query(lock::List{.domain = scope_.domain, .prefix = scope_.name, .after = after}, mode);
    }
    return Instant::never();
  }

 private:
  // Sends one query of a scan. If this node has a replica, the callback runs before send_query()
  // returns.
  template <class V>
  void send_query(const V& query, state::ReadMode mode) {
    is_query_in_flight_ = true;
    watches_.api_.call(query, {.mode = mode},
                       [this, weak = weak_from_this()](const Result<typename V::Answer>& answer,
                                                       const state::AnswerOrigin& origin) {
                         const std::shared_ptr<verb::Watch> self = weak.lock();
                         if (self == nullptr || !watches_.loop_.may_send(*this)) {
                           return;
                         }
                         is_query_in_flight_ = false;
                         backoff_until_ = watches_.clock_.now() + kPagePause;
                         newest_index_ = std::max(newest_index_, origin.index);
                         if (answer.ok() || answer.status().code() == Code::kNotFound) {
                           watches_.loop_.resume(*this, 0);
                         }
                         handle_scan_result(answer);
                       });
  }

  void handle_scan_result(const Result<lock::LockDetails>& details) {
    if (!details.ok() && details.status().code() != Code::kNotFound) {
      on_failure(details.status());
      return;
    }
    if (details.ok()) {
      // Changes are detected on the binary encoding. The JSON form is unsuitable, because it
      // contains remaining wait times, which differ on every read.
      std::string state;
      verb::write_value(*details, state);
      send_if_changed(scope_.name, state, [&](JsonWriter& json, JsonFieldSink& sink) {
        write_bytes("name", scope_.name, json);
        verb::AnyAnswerRef(*details).print(sink);
      });
    }
    finish_scan();
  }

  void handle_scan_result(const Result<lock::LockPage>& page) {
    if (!page.ok()) {
      on_failure(page.status());
      return;
    }
    for (const lock::LockSummary& summary : page->locks) {
      std::string state;
      verb::write_value(summary, state);
      send_if_changed(summary.name, state, [&](JsonWriter&, JsonFieldSink& sink) {
        verb::AnyAnswerRef(summary).print(sink);
      });
    }
    if (!memory_.try_reserve(last_seen_bytes_)) {
      watches_.loop_.end(
          *this, Status(Code::kResourceExhausted,
                        "the watches of this node track too many locks; use a longer 'prefix'"));
      return;
    }
    watches_.loop_.charge(page->locks.size() * kLockOverheadBytes);
    ++pages_;
    if (page->more) {
      page_cursor_ = page->locks.back().name;
    } else {
      backoff_until_ =
          backoff_until_ + kScanDelayPerPage * static_cast<int64_t>(std::exchange(pages_, 0) - 1);
      finish_scan();
    }
  }

  // Sends an event if `state` differs from the last one sent for this lock.
  template <class Write>
  void send_if_changed(std::string_view name, std::string_view state, Write write) {
    auto last_seen = last_seen_.find(name);
    const bool is_new = last_seen == last_seen_.end();
    if (is_new) {
      last_seen = last_seen_.emplace(name, LastSeenLock()).first;
      last_seen_bytes_ += name.size() + kLockOverheadBytes;
    }
    last_seen->second.last_scan = scan_number_;
    const uint64_t digest = hash64(state);
    if (!is_new && last_seen->second.digest == digest) {
      return;
    }
    last_seen->second.digest = digest;
    std::string body;
    JsonWriter json(body);
    JsonFieldSink sink(json, watches_.clock_.wall());
    json.begin_object().field("type", "lock");
    write(json, sink);
    json.end_object();
    send_event("lock", body);
  }

  void finish_scan() {
    std::erase_if(last_seen_, [this](const auto& entry) {
      const auto& [name, last_seen] = entry;
      if (last_seen.last_scan == scan_number_) {
        return false;
      }
      last_seen_bytes_ -= name.size() + kLockOverheadBytes;
      std::string body;
      JsonWriter json(body);
      json.begin_object().field("type", "free");
      write_bytes("name", name, json);
      json.end_object();
      send_event("free", body);
      return true;
    });
    if (!std::exchange(has_sent_ready_, true)) {
      send_event("ready", R"({"type":"ready"})");
    }
  }
  // If the first scan fails, the watch ends, so that its client can try another node. A later scan
  // is retried: while a group has no leader, its locks cannot change, so the client misses nothing.
  void on_failure(const Status& status) {
    if (!has_sent_ready_) {
      return watches_.loop_.end(*this, status);
    }
    pages_ = 0;
    set_stale(0, true);
  }

  void send_event(std::string_view type, const std::string& body) {
    watches_.loop_.charge(body.size());
    stream_.send(type, body);
  }

  struct LastSeenLock {
    uint64_t digest = 0;     // hash of the state that was last sent for this lock
    uint64_t last_scan = 0;  // the last scan that found the lock
  };

  LockWatches& watches_;
  listener::ByteReservation memory_;  // accounts for the memory of last_seen_
  const WatchScope scope_;
  LockEventStream& stream_;                                     // the base class owns it
  std::map<std::string, LastSeenLock, std::less<>> last_seen_;  // by the name of a lock
  size_t last_seen_bytes_ = 0;
  uint64_t scan_number_ = 0;  // number of the current or last scan
  Index newest_index_;        // of the state that the scans have read
  Instant backoff_until_;
  std::string page_cursor_;  // the current scan continues after this name
  size_t pages_ = 0;         // pages that the current scan has read
  bool is_query_in_flight_ = false;
  bool has_sent_ready_ = false;
};

LockWatches::LockWatches(lock::Api& api, const env::Clock& clock, env::Timer& timer,
                         size_t bytes_max)
    : api_(api),
      clock_(clock),
      memory_(std::make_shared<listener::ByteBudget>(bytes_max)),
      loop_(api.proposer(), state::ServiceId::kLock, kWatchHeartbeatInterval),
      timer_(loop_, clock, timer, listener::PollTimer::PollMode::kYielding) {}

Status LockWatches::watch(const Request& request, const Responder& responder) {
  lock::DomainId domain;
  JsonFieldSource source(request, JsonFieldSource::FieldLocation::kQuery);
  verb::RequestFieldReader input(source);
  input("domain", domain, lock::kDomain);
  RETURN_IF_ERROR(source.finish());
  const Result<bool> use_sse = wants_sse(request);
  RETURN_IF_ERROR(use_sse);
  const auto name = request.query_value("name");
  const auto prefix = request.query_value("prefix");
  if (name && prefix) {
    return Status(Code::kInvalidArgument, "give 'name' or 'prefix', not both");
  }
  LockWatch::WatchScope scope = {domain, std::string(name ? *name : prefix.value_or("")),
                                 name.has_value()};
  RETURN_IF_ERROR(verb::check(scope.query()));
  RETURN_IF_ERROR(verb::permit(request.caller.get(), state::ServiceId::kLock, scope.query()));
  RETURN_IF_ERROR(loop_.check_admission({api_.group_of(domain)}));
  if (request.method == Method::kHead) {
    responder.send({.content_type = *use_sse ? "text/event-stream" : "application/x-ndjson"});
    return Status::success();
  }
  const auto stream = std::make_shared<LockEventStream>(responder, *use_sse);
  const auto watch = std::make_shared<LockWatch>(*this, std::move(scope), stream);
  stream->open();
  loop_.add(watch);
  loop_.begin(*watch);
  return Status::success();
}

}  // namespace quorate::http
