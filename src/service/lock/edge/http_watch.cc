// SPDX-License-Identifier: Apache-2.0
#include "service/lock/edge/http_watch.h"

#include <map>
#include <utility>

#include "base/hash.h"
#include "base/limits.h"
#include "edge/http/arguments.h"
#include "edge/http/json_sink.h"
#include "edge/http/json_source.h"
#include "verb/permit.h"

namespace quorate::edge::http {

namespace lock = service::lock;

namespace {

constexpr Duration kPollInterval = Duration::millis(10);
// If this node has no replica of the group, it has to ask another node.
constexpr Duration kAskInterval = Duration::millis(250);
constexpr Duration kBeatInterval = Duration::seconds(5);
// A look at many locks takes long, so a pause that grows with their number follows it.
constexpr Duration kRestPerPage = Duration::millis(50);
// If more than this waits for a slow reader, nothing further is looked up for it.
constexpr size_t kRoomBytes = 256 * 1024;

// The memory of a lock that a watch knows, besides its name.
constexpr size_t kKnownBytes = 96;

constexpr service::ReadMode kHere = {.consistency = service::Consistency::kEventual, .bound = {}};

}  // namespace

// One client that looks on.
class LockWatch : public std::enable_shared_from_this<LockWatch> {
 public:
  struct Scope {
    lock::DomainId domain;
    std::string name;  // of the one lock, if is_one; else a prefix
    bool is_one = false;

    [[nodiscard]] lock::Query query() const {
      return is_one ? lock::Query(lock::Info{domain, name})
                    : lock::Query(lock::List{.domain = domain, .prefix = name});
    }
  };

  struct Parts {
    service::lock::Api& api;
    const env::Clock& clock;
    const std::shared_ptr<ByteBudget>& memory;
  };

  LockWatch(const Parts& parts, Scope scope, Responder responder, bool events)
      : api_(parts.api),
        clock_(parts.clock),
        memory_(parts.memory),
        scope_(std::move(scope)),
        responder_(std::move(responder)),
        events_(events),
        caller_(responder_.request().caller) {}

  void start() {
    stream_ = responder_.stream(head_of_events(events_), nullptr);
    beat_at_ = clock_.now() + kBeatInterval;
    poll();
  }
  [[nodiscard]] bool has_left() const { return !stream_->open(); }

  // Looks again if anything can have changed.
  void poll() {
    if (!is_still_allowed()) {
      return;
    }
    const Instant now = clock_.now();
    if (!events_ && now >= beat_at_) {  // events have pings of their own
      beat_at_ = now + kBeatInterval;
      say("progress", R"({"type":"progress"})");
    }
    if (stream_->queued_bytes() > kRoomBytes) {
      return;
    }
    if (!next_page_.empty()) {
      look_at_page(std::exchange(next_page_, {}));
      return;
    }
    if (asking_ || now < rested_at_) {
      return;
    }
    const Index here = api_.applied_here(scope_.domain);
    const bool may_differ = here.none() ? now >= ask_at_ : here != looked_at_;
    if (may_differ) {
      looked_at_ = here;
      ask_at_ = now + kAskInterval;
      asking_ = true;
      ++look_;
      scope_.is_one ? look_at_one() : look_at_page("");
    }
  }

 private:
  // Ends the stream if not.
  bool is_still_allowed() {
    const CallerRef& now = responder_.request().caller;
    if (now == caller_) {
      return true;
    }
    caller_ = now;
    const Status status = service::permit(now.get(), service::ServiceId::kLock, scope_.query());
    if (!status.ok()) {
      end(status);
    }
    return status.ok();
  }
  void end(const Status& status) {
    std::string body = error_response(status).body;
    body.pop_back();  // its line feed
    say("error", body);
    stream_->finish();
  }

  void look_at_one() {
    api_.call(lock::Info{scope_.domain, scope_.name}, {.mode = kHere},
              [self = shared_from_this()](const Result<lock::LockDetails>& details,
                                          const service::Origin&) { self->take_one(details); });
  }
  void take_one(const Result<lock::LockDetails>& details) {
    if (!details.ok() && details.status().code() != Code::kNotFound) {
      retry();
      return;
    }
    if (details.ok()) {
      std::string state;  // what is left of a wait is no news
      service::write_value(*details, state);
      tell(scope_.name, state, [&](JsonWriter& json, JsonSink& sink) {
        write_bytes("name", scope_.name, json);
        service::Printable(*details).print(sink);
      });
    }
    finish();
  }

  void look_at_page(const std::string& after) {
    api_.call(lock::List{.domain = scope_.domain, .prefix = scope_.name, .after = after},
              {.mode = kHere},
              [self = shared_from_this()](const Result<lock::LockPage>& page,
                                          const service::Origin&) { self->take_page(page); });
  }
  void take_page(const Result<lock::LockPage>& page) {
    if (!page.ok()) {
      retry();
      return;
    }
    for (const lock::LockSummary& summary : page->locks) {
      std::string state;
      service::write_value(summary, state);
      tell(summary.name, state,
           [&](JsonWriter&, JsonSink& sink) { service::Printable(summary).print(sink); });
    }
    if (!memory_.hold(known_bytes_)) {
      end(Status(Code::kResourceExhausted,
                 "the watches of this node remember as many locks as they may; use a longer "
                 "'prefix'"));
      return;
    }
    ++pages_;
    if (page->more) {
      next_page_ = page->locks.back().name;  // at the next poll: a node has other things to do
    } else {
      rested_at_ = clock_.now() + kRestPerPage * static_cast<int64_t>(std::exchange(pages_, 0) - 1);
      finish();
    }
  }

  // `state` differs exactly if there is something to tell.
  template <class Write>
  void tell(std::string_view name, std::string_view state, Write write) {
    auto known = known_.find(name);
    const bool is_new = known == known_.end();
    if (is_new) {
      known = known_.emplace(name, Known()).first;
      known_bytes_ += name.size() + kKnownBytes;
    }
    known->second.look = look_;
    const uint64_t digest = hash64(state);
    if (!is_new && known->second.digest == digest) {
      return;
    }
    known->second.digest = digest;
    std::string body;
    JsonWriter json(body);
    JsonSink sink(json, clock_.wall());
    json.begin_object().field("type", "lock");
    write(json, sink);
    json.end_object();
    say("lock", body);
  }

  void finish() {
    asking_ = false;
    std::erase_if(known_, [this](const auto& each) {
      const auto& [name, known] = each;
      if (known.look == look_) {
        return false;
      }
      known_bytes_ -= name.size() + kKnownBytes;
      std::string body;
      JsonWriter json(body);
      json.begin_object().field("type", "free");
      write_bytes("name", name, json);
      json.end_object();
      say("free", body);
      return true;
    });
    if (!std::exchange(ready_, true)) {
      say("ready", R"({"type":"ready"})");
    }
  }
  // A group without a leader has no news either.
  void retry() {
    pages_ = 0;
    asking_ = false;
    looked_at_ = Index();
  }

  void say(std::string_view type, const std::string& body) {
    (void)stream_->write(events_ ? sse_event(type, "", body) : body + "\n");
  }

  struct Known {
    uint64_t digest = 0;  // of the state that was sent last
    uint64_t look = 0;    // that saw the lock last
  };

  service::lock::Api& api_;
  const env::Clock& clock_;
  ByteShare memory_;  // of known_
  const Scope scope_;
  Responder responder_;
  const bool events_;
  CallerRef caller_;  // whose rights were looked at last
  std::shared_ptr<BodyStream> stream_;
  std::map<std::string, Known, std::less<>> known_;  // by the name of a lock
  size_t known_bytes_ = 0;
  uint64_t look_ = 0;  // the number of the look under way, or of the last one
  Index looked_at_;
  Instant ask_at_;
  Instant beat_at_;
  Instant rested_at_;
  std::string next_page_;  // of the look under way, behind this name
  size_t pages_ = 0;       // of it so far
  bool asking_ = false;
  bool ready_ = false;
};

Status LockWatches::watch(const Request& request, const Responder& responder) {
  lock::DomainId domain;
  JsonSource source(request, JsonSource::In::kQuery);
  service::FieldInput input(source);
  input("domain", domain, lock::kDomain);
  RETURN_IF_ERROR(source.finish());
  const Result<bool> events = wants_events(request);
  RETURN_IF_ERROR(events);
  const auto name = request.query_value("name");
  const auto prefix = request.query_value("prefix");
  if (name && prefix) {
    return Status(Code::kInvalidArgument, "give 'name' or 'prefix', not both");
  }
  LockWatch::Scope scope = {domain, std::string(name ? *name : prefix.value_or("")),
                            name.has_value()};
  RETURN_IF_ERROR(service::check(scope.query()));
  RETURN_IF_ERROR(service::permit(request.caller.get(), service::ServiceId::kLock, scope.query()));
  if (watches_.size() >= limits::kWatchesMax) {
    return Status(Code::kResourceExhausted, "too many watches at this node");
  }
  if (request.method == Method::kHead) {
    responder.send({.content_type = *events ? "text/event-stream" : "application/x-ndjson"});
    return Status::success();
  }
  watches_.push_back(std::make_shared<LockWatch>(LockWatch::Parts{api_, clock_, memory_},
                                                 std::move(scope), responder, *events));
  watches_.back()->start();
  if (!pumping_) {
    pump();
  }
  return Status::success();
}

void LockWatches::pump() {
  std::erase_if(watches_, [](const auto& watch) { return watch->has_left(); });
  for (const std::shared_ptr<LockWatch>& watch : watches_) {
    watch->poll();
  }
  pumping_ = !watches_.empty();
  if (pumping_) {
    timer_.start(clock_.now() + kPollInterval, [weak = weak_from_this()] {
      if (const std::shared_ptr<LockWatches> self = weak.lock()) {
        self->pump();
      }
    });
  }
}

}  // namespace quorate::edge::http
