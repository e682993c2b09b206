// SPDX-License-Identifier: Apache-2.0
#include "kv/frontend/http_watch.h"

#include <algorithm>

#include "base/text.h"
#include "http/arguments.h"
#include "http/event_stream.h"
#include "http/json.h"
#include "kv/frontend/http_arguments.h"
#include "listener/byte_budget.h"

namespace quorate::http {

namespace {

constexpr std::string_view kCompactedDetails = R"({"compacted":true})";
// If a change's values have at least this size, its JSON is encoded once and cached for all watches
// (ChangeJsonCache). For a smaller change, a cache lookup would take as long as encoding it again.
constexpr size_t kLargeChangeBytes = 4 * 1024;
// A large change is written in pieces of this size.
constexpr size_t kPieceBytes = 64 * 1024;

// Writes a change as a JSON object, but without the cursor and the closing brace. The cursor
// differs between watches, so the caller appends it.
void write_change(GroupId group, const kv::Change& change, std::string& out) {
  constexpr size_t kEventOverheadBytes = 256;
  out.reserve(change.key.size() + change.value.size() + change.previous.size() +
              kEventOverheadBytes);
  JsonWriter json(out);
  json.begin_object().field("type", name_of(change.kind));
  write_bytes("key", change.key, json);
  if (change.kind == kv::Change::Kind::kPut) {
    if (change.value_omitted) {
      json.field("value_omitted", true);
    } else if (change.type == redis::Type::kString) {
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

ChangeJsonCache::Text ChangeJsonCache::json_of(GroupId group, const kv::Change& change) {
  const auto found = std::ranges::find_if(entries_, [&](const Entry& entry) {
    return entry.group == group && entry.revision == change.revision;
  });
  if (found != entries_.end()) {
    return found->json;
  }
  if (entries_.size() == kEntriesMax) {
    entries_.pop_front();
  }
  std::string text;
  write_change(group, change, text);
  *retained_bytes_ += text.size();
  const std::shared_ptr<const Json> json(new Json{std::move(text), retained_bytes_});
  entries_.push_back({group, change.revision, Text(json, &json->text)});
  return entries_.back().json;
}

namespace {

class WatchStream final : public EventStream<kv::Watches::Sink> {
 public:
  WatchStream(Responder responder, bool is_sse, ChangeJsonCache& json_cache)
      : EventStream(std::move(responder), is_sse), json_cache_(json_cache) {}
  ~WatchStream() override { json_cache_.clear(); }

  [[nodiscard]] bool is_writable() const override {
    return pending_pieces_.empty() && json_cache_.is_below_memory_limit() &&
           EventStream::is_writable();
  }
  [[nodiscard]] bool has_backlog() const override { return !pending_pieces_.empty(); }

  void on_start() override {
    open();
    send_cursor("ready");
  }
  void on_change(GroupId group, const kv::Change& change) override {
    const std::string cursor_suffix = ",\"cursor\":\"" + cursor() + "\"}";
    if (change.value.size() + change.previous.size() >= kLargeChangeBytes) {
      return send_large(name_of(change.kind), json_cache_.json_of(group, change), cursor_suffix);
    }
    std::string body;
    write_change(group, change, body);
    send(name_of(change.kind), body + cursor_suffix);
  }
  void on_page(size_t changes) override { is_cursor_stale_ = changes == 0; }
  // Sends the client its current cursor in a "progress" event. A stream of JSON lines gets the
  // event on every heartbeat, as a keep-alive. Server-sent events have their own keep-alive, so
  // they get it only if the cursor has advanced past changes that did not match the watch.
  void on_heartbeat() override {
    json_cache_.clear();  // frees the cache; a lagging stream encodes its change again
    if (is_writable() && (std::exchange(is_cursor_stale_, false) || !use_sse_)) {
      send_cursor("progress");
    }
  }
  void on_end(const Status& status) override {
    is_finished_ = true;
    end_with_error(status, status.code() == Code::kPreconditionFailed ? kCompactedDetails : "");
  }

  size_t send_backlog(size_t bytes_max, Instant now) override {
    size_t bytes = 0;
    while (!pending_pieces_.empty() && bytes < bytes_max && EventStream::is_writable()) {
      const std::string_view piece =
          std::string_view(*pending_pieces_.front())
              .substr(front_piece_offset_, std::min(kPieceBytes, bytes_max - bytes));
      front_piece_offset_ += piece.size();
      bytes += piece.size();
      (void)stream_->write(piece);
      if (front_piece_offset_ == pending_pieces_.front()->size()) {
        pending_pieces_.pop_front();
        front_piece_offset_ = 0;
      }
    }
    if (bytes > 0 || last_progress_at_ == Instant::never()) {
      last_progress_at_ = now;
    }
    // A client that has stopped reading keeps its queued large changes in memory. Disconnect it if
    // that memory runs out. On reconnecting, it resumes after the last change that it got in full.
    const bool is_stuck = !json_cache_.is_below_memory_limit() &&
                          now - last_progress_at_ >= listener::kSlowReaderTimeout;
    if (is_stuck || !stream_->is_connected() || (pending_pieces_.empty() && is_finished_)) {
      pending_pieces_.clear();
      stream_->finish();
    }
    return bytes;
  }

 private:
  [[nodiscard]] std::string event_id() const override { return cursor(); }
  void write(std::string text) override {
    if (pending_pieces_.empty()) {
      (void)stream_->write(text);
    } else {
      pending_pieces_.push_back(std::make_shared<const std::string>(std::move(text)));
    }
  }
  void send_cursor(std::string_view type) {
    std::string body;
    JsonWriter json(body);
    json.begin_object().field("type", type).field("cursor", cursor()).end_object();
    send(type, body);
  }
  // Queues a large change without copying its JSON, which all watches share. The JSON has no line
  // feeds, so a server-sent event needs no escaping: it is just a prefix, the JSON and a suffix.
  void send_large(std::string_view type, const ChangeJsonCache::Text& json,
                  const std::string& cursor_suffix) {
    constexpr std::string_view kEventTerminator = "\n\n";
    if (pending_pieces_.empty()) {
      last_progress_at_ = Instant::never();
    }
    if (use_sse_) {
      std::string event_prefix = sse_event(type, cursor(), "");
      event_prefix.resize(event_prefix.size() - kEventTerminator.size());
      write(std::move(event_prefix));
    }
    pending_pieces_.push_back(json);
    write(cursor_suffix + std::string(use_sse_ ? kEventTerminator : "\n"));
  }

  ChangeJsonCache& json_cache_;
  bool is_cursor_stale_ = false;  // the position is past the last cursor that was sent
  // Not yet written to the stream; none is empty.
  std::deque<ChangeJsonCache::Text> pending_pieces_;
  size_t front_piece_offset_ = 0;  // the bytes of the first piece already written
  Instant last_progress_at_;       // when the client last read something
  bool is_finished_ = false;       // the stream ends after these pieces
};

Result<std::string> read_prefix(const Request& request) {
  const auto text = request.query_value("prefix");
  const auto base64_text = request.query_value("prefix_base64");
  if (!base64_text) {
    return std::string(text.value_or(""));
  }
  std::optional<std::string> bytes = base64_decode(*base64_text);
  if (text || !bytes) {
    return Status(Code::kInvalidArgument, text ? "give 'prefix' or 'prefix_base64', not both"
                                               : "'prefix_base64' is not base64");
  }
  return std::move(*bytes);
}

}  // namespace

HttpKeyWatches::HttpKeyWatches(kv::Api& api, const env::Clock& clock, env::Timer& timer)
    : watches_(api, kWatchHeartbeatInterval),
      timer_(watches_.loop(), clock, timer, listener::PollTimer::PollMode::kYielding) {}

Status HttpKeyWatches::watch(kv::KeyspaceId keyspace, const Request& request,
                             const Responder& responder) {
  const Result<bool> is_sse = wants_sse(request);
  const Result<std::string> prefix = read_prefix(request);
  RETURN_IF_ERROR(is_sse);
  RETURN_IF_ERROR(prefix);
  // A browser that reconnects sends the id of the last event that it saw.
  Result<kv::Watches::WatchSpec> spec = watches_.validate_request(
      request.caller.get(), keyspace, *prefix, query_or_header(request, "after", "Last-Event-ID"));
  if (spec.status().code() == Code::kPreconditionFailed) {
    responder.fail(spec.status(), kCompactedDetails);
    return Status::success();
  }
  RETURN_IF_ERROR(spec);
  if (request.method == Method::kHead) {
    responder.send({.content_type = *is_sse ? "text/event-stream" : "application/x-ndjson"});
  } else {
    watches_.start(std::move(*spec),
                   std::make_shared<WatchStream>(responder, *is_sse, json_cache_));
  }
  return Status::success();
}

}  // namespace quorate::http
