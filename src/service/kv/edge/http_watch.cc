// SPDX-License-Identifier: Apache-2.0
#include "service/kv/edge/http_watch.h"

#include <algorithm>

#include "base/limits.h"
#include "base/text.h"
#include "edge/byte_budget.h"
#include "edge/http/arguments.h"
#include "edge/http/json.h"
#include "service/kv/edge/http_arguments.h"

namespace quorate::edge::http {

namespace kv = service::kv;

namespace {

using Positions = kv::Watches::Positions;

// The interval is short enough to see a change within a few milliseconds. Without watches, the node
// is not woken at all.
constexpr Duration kPollInterval = Duration::millis(5);
constexpr Duration kBeatInterval = Duration::seconds(5);
// While this much waits for a reader, no further changes are looked up for it.
constexpr size_t kRoomBytes = 256 * 1024;
constexpr std::string_view kCompacted = R"({"compacted":true})";
// The size of a large value. For a smaller one, looking up its JSON takes as long as making it.
constexpr size_t kLargeBytes = 4 * 1024;
// The limits of the data that waits for one client, and of all that one poll passes to the sockets.
constexpr size_t kPieceBytes = 64 * 1024;
constexpr size_t kPollBytes = 4 * 1024 * 1024;

// Writes the object without its cursor and its end.
void write_change(GroupId group, const kv::Change& change, std::string& out) {
  constexpr size_t kBesides = 256;
  out.reserve(change.key.size() + change.value.size() + change.previous.size() + kBesides);
  JsonWriter json(out);
  json.begin_object().field("type", name_of(change.kind));
  write_bytes("key", change.key, json);
  if (change.kind == kv::Change::Kind::kPut) {
    if (change.type == redis::Type::kString) {
      write_bytes("value", change.value, json);
    } else {
      json.field("key_type", redis::name_of(change.type)).field("count", change.count);
    }
    json.field("version", change.version);
  }
  if (change.had_previous) {
    write_bytes("previous", change.previous, json);
  }
  json.field("revision", change.revision.value()).field("group", group.value());
}

}  // namespace

LargeChanges::Text LargeChanges::json_of(GroupId group, const kv::Change& change) {
  const auto found = std::find_if(newest_.begin(), newest_.end(), [&](const Entry& entry) {
    return entry.group == group && entry.revision == change.revision;
  });
  if (found != newest_.end()) {
    return found->json;
  }
  if (newest_.size() == kNewest) {
    newest_.pop_front();
  }
  std::string text;
  write_change(group, change, text);
  *held_bytes_ += text.size();
  const std::shared_ptr<const Json> json(new Json{std::move(text), held_bytes_});
  newest_.push_back({group, change.revision, Text(json, &json->text)});
  return newest_.back().json;
}

// One client with a watch.
class WatchStream final : public kv::Watches::Sink,
                          public std::enable_shared_from_this<WatchStream> {
 public:
  WatchStream(Responder responder, const kv::Watches::Spec& spec, bool events, LargeChanges& large)
      : responder_(std::move(responder)),
        large_(large),
        keyspace_(spec.keyspace),
        prefix_(spec.prefix),
        events_(events),
        caller_(responder_.request().caller) {}

  [[nodiscard]] bool has_room() const override {
    return stream_ != nullptr && stream_->open() && pieces_.empty() && large_.has_room() &&
           stream_->queued_bytes() < kRoomBytes;
  }
  [[nodiscard]] bool has_left() const override { return stream_ != nullptr && !stream_->open(); }

  void on_start(const Positions& positions) override {
    positions_ = positions;
    stream_ = responder_.stream(head_of_events(events_), nullptr);
    say("ready");
  }

  void on_changes(GroupId group, const kv::ChangeList& list) override {
    if (!is_still_allowed()) {
      return;
    }
    const auto at = std::find_if(positions_.begin(), positions_.end(),
                                 [group](const auto& it) { return it.group == group; });
    for (const kv::Change& change : list.changes) {
      at->after = change.revision;
      std::string end = ",\"cursor\":\"" + kv::Watches::cursor_of(keyspace_, positions_) + "\"}";
      if (change.value.size() + change.previous.size() >= kLargeBytes) {
        send_large(name_of(change.kind), large_.json_of(group, change), end);
      } else {
        std::string body;
        write_change(group, change, body);
        send(name_of(change.kind), body + end);
      }
    }
    at->after = list.through;
    moved_ = list.changes.empty();
  }

  void on_end(const Status& status) override {
    const bool is_compacted = status.code() == Code::kPreconditionFailed;
    const std::string_view details = is_compacted ? kCompacted : "";
    if (stream_ == nullptr) {
      responder_.fail(status, details);
      return;
    }
    std::string body = error_response(status, details).body;
    body.pop_back();  // its line feed
    send("error", body);
    is_over_ = true;
    if (pieces_.empty()) {
      stream_->finish();
    }
  }
  // Subtracts the sent bytes from `bytes`. Returns false if nothing is left to send.
  bool send_pieces(size_t& bytes, Instant now) {
    const size_t before = bytes;
    while (!pieces_.empty() && stream_->open() && stream_->queued_bytes() < kRoomBytes &&
           bytes > 0) {
      const std::string_view piece =
          std::string_view(*pieces_.front()).substr(sent_, std::min(kPieceBytes, bytes));
      sent_ += piece.size();
      bytes -= piece.size();
      (void)stream_->write(piece);
      if (sent_ == pieces_.front()->size()) {
        pieces_.pop_front();
        sent_ = 0;
      }
    }
    sent_at_ = bytes < before || sent_at_ == Instant::never() ? now : sent_at_;
    if (!stream_->open()) {
      pieces_.clear();
    } else if (pieces_.empty() && is_over_) {
      stream_->finish();
    }
    return !pieces_.empty();
  }
  [[nodiscard]] bool is_stuck(Instant now) const { return now - sent_at_ >= kStuckTime; }
  // The stream ends in the middle of a change, so the client resumes at the cursor before it.
  void cut_off() {
    pieces_.clear();
    stream_->finish();
  }

  // Only sends to a reader that has read everything before: another piece could exceed the limit.
  void beat() {
    if (is_still_allowed() && has_room() &&
        (moved_ || !events_)) {  // events have pings of their own
      moved_ = false;
      say("progress");
    }
  }

 private:
  void say(std::string_view type) {
    std::string body;
    JsonWriter json(body);
    json.begin_object().field("type", type);
    json.field("cursor", kv::Watches::cursor_of(keyspace_, positions_)).end_object();
    send(type, body);
  }
  void send(std::string_view type, const std::string& body) {
    const std::string cursor = kv::Watches::cursor_of(keyspace_, positions_);
    write(events_ ? sse_event(type, cursor, body) : body + "\n");
  }
  void write(std::string text) {
    if (pieces_.empty()) {
      (void)stream_->write(text);
    } else {
      pieces_.push_back(std::make_shared<const std::string>(std::move(text)));
    }
  }
  // JSON contains no line feeds, so an event consists of the lines around it and the JSON itself.
  void send_large(std::string_view type, const LargeChanges::Text& json, const std::string& end) {
    constexpr std::string_view kEventEnds = "\n\n";
    std::string begin;
    if (events_) {
      begin = sse_event(type, kv::Watches::cursor_of(keyspace_, positions_), "");
      begin.resize(begin.size() - kEventEnds.size());
    }
    const bool is_first = pieces_.empty();
    if (!begin.empty()) {
      write(std::move(begin));
    }
    pieces_.push_back(json);
    write(end + std::string(events_ ? kEventEnds : "\n"));
    if (is_first) {
      large_.add(shared_from_this());
      sent_at_ = Instant::never();  // not before the first look
    }
  }

  // Ends the stream if the caller has lost its rights.
  bool is_still_allowed() {
    const CallerRef& now = responder_.request().caller;
    if (now == caller_ || stream_ == nullptr || !stream_->open()) {
      return true;
    }
    caller_ = now;
    const Status status =
        kv::permit(now.get(), kv::Changes{.keyspace = keyspace_, .prefix = prefix_});
    if (!status.ok()) {
      on_end(status);
    }
    return status.ok();
  }

  Responder responder_;
  LargeChanges& large_;
  const kv::KeyspaceId keyspace_;
  const std::string prefix_;
  const bool events_;
  CallerRef caller_;    // whose rights were looked at last
  bool moved_ = false;  // beyond the last cursor that was sent
  Positions positions_;
  std::shared_ptr<BodyStream> stream_;
  std::deque<LargeChanges::Text> pieces_;  // that were not handed to the stream yet, none is empty
  size_t sent_ = 0;                        // of the first
  Instant sent_at_;                        // when the client took some of them
  bool is_over_ = false;                   // the stream ends behind them
};

void LargeChanges::send_pieces(Instant now) {
  size_t bytes = kPollBytes;
  for (size_t left = sending_.size(); left > 0 && bytes > 0; --left) {
    const std::shared_ptr<WatchStream> stream = std::move(sending_.front());
    sending_.pop_front();
    if (!stream->send_pieces(bytes, now)) {
      continue;
    }
    if (!has_room() && stream->is_stuck(now)) {
      stream->cut_off();
    } else {
      sending_.push_back(stream);
    }
  }
}

namespace {

Result<std::string> read_prefix(const Request& request) {
  const auto text = request.query_value("prefix");
  const auto coded = request.query_value("prefix_base64");
  if (!coded) {
    return std::string(text.value_or(""));
  }
  std::optional<std::string> bytes = base64_decode(*coded);
  if (text || !bytes) {
    return Status(Code::kInvalidArgument, text ? "give 'prefix' or 'prefix_base64', not both"
                                               : "'prefix_base64' is not base64");
  }
  return std::move(*bytes);
}

}  // namespace

Status WatchPump::watch(kv::KeyspaceId keyspace, const Request& request,
                        const Responder& responder) {
  const Result<bool> events = wants_events(request);
  Result<std::string> prefix = read_prefix(request);
  RETURN_IF_ERROR(events);
  RETURN_IF_ERROR(prefix);
  kv::Changes changes;
  changes.keyspace = keyspace;
  changes.prefix = *prefix;
  RETURN_IF_ERROR(service::check(changes));
  RETURN_IF_ERROR(kv::permit(request.caller.get(), changes));
  if (watches_.size() >= limits::kWatchesMax) {
    return Status(Code::kResourceExhausted, "too many watches at this node");
  }
  kv::Watches::Spec spec{.keyspace = keyspace, .prefix = std::move(*prefix)};
  // A browser that reconnects sends the id of the last event that it saw.
  if (const auto after = argument(request, "after", "Last-Event-ID")) {
    const std::string end = kv::prefix_end(spec.prefix);
    const Result<Positions> positions =
        kv::Watches::parse_cursor(*after, keyspace, api_.groups_of(keyspace, {spec.prefix, end}));
    if (positions.status().code() == Code::kPreconditionFailed) {
      responder.fail(positions.status(), kCompacted);
      return Status::success();
    }
    RETURN_IF_ERROR(positions);
    spec.after = *positions;
  }
  if (request.method == Method::kHead) {
    responder.send({.content_type = *events ? "text/event-stream" : "application/x-ndjson"});
    return Status::success();
  }
  const auto stream = std::make_shared<WatchStream>(responder, spec, *events, large_);
  streams_.push_back(stream);
  watches_.start(std::move(spec), stream);
  if (!pumping_) {
    beat_at_ = clock_.now() + kBeatInterval;
    pump();
  }
  return Status::success();
}

void WatchPump::pump() {
  const Instant begin = clock_.now();
  large_.send_pieces(begin);
  watches_.poll();
  pumping_ = !watches_.empty() || !large_.empty();
  if (!pumping_) {
    streams_.clear();
    large_.clear();
    return;
  }
  const Instant now = clock_.now();
  if (now >= beat_at_) {
    beat_at_ = now + kBeatInterval;
    large_.clear();  // whoever is still behind makes them anew
    std::erase_if(streams_, [](const auto& weak) { return weak.expired(); });
    for (const std::weak_ptr<WatchStream>& weak : streams_) {
      if (const std::shared_ptr<WatchStream> stream = weak.lock()) {
        stream->beat();
      }
    }
  }
  // The pause is at least as long as this poll took, so that other work gets its share.
  const Instant end = clock_.now();
  timer_.start(end + std::max(kPollInterval, end - begin), [weak = weak_from_this()] {
    if (const std::shared_ptr<WatchPump> self = weak.lock()) {
      self->pump();
    }
  });
}

}  // namespace quorate::edge::http
