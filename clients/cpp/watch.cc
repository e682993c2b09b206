// SPDX-License-Identifier: Apache-2.0
// A watch of a Client. Events arrive on the client's thread, and can be read on any thread.
#include "quorate/watch.h"

#include <mutex>

#include "clients/cpp/changes.h"
#include "clients/cpp/core.h"

namespace quorate {

using WatchStartSlot = std::shared_ptr<Pending<std::unique_ptr<Watch>>::Slot>;

namespace {

constexpr size_t kChangeFields = 7;

// The fields of an event are kind, cursor, key, value, version, revision and previous. For a
// collection, type and count follow.
Change change_of(Reply& event) {
  const std::string& kind = event.items[0].text;
  Change change;
  if (kind == "put") {
    change.kind = Change::Kind::kPut;
  } else if (kind == "delete") {
    change.kind = Change::Kind::kDelete;
  } else if (kind == "flush") {
    change.kind = Change::Kind::kFlush;
  } else {
    change.kind = Change::Kind::kExpire;
  }
  change.cursor = event.items[1].text;
  change.key = std::move(event.items[2].text);
  change.value = std::move(event.items[3].text);
  change.version = static_cast<uint64_t>(event.items[4].integer);
  change.revision = static_cast<uint64_t>(event.items[5].integer);
  if (event.items[6].kind == Reply::Kind::kText) {
    change.previous = std::move(event.items[6].text);
  }
  if (event.items.size() > 8) {
    change.type = std::move(event.items[7].text);
    change.count = static_cast<uint64_t>(event.items[8].integer);
  } else if (change.kind == Change::Kind::kPut) {
    change.value_omitted = event.items[3].kind != Reply::Kind::kText;
  }
  return change;
}

// Receives the events of one watch from the server. The streaming request that delivers them and
// the user's Watch share ownership of this object.
class RemoteWatch final : public Watch::State, public wire::PushReceiver {
 public:
  RemoteWatch(std::string_view prefix, std::string_view after, WatchStartSlot start_slot)
      : State(after), prefix_(prefix), cursor_(after), start_slot_(std::move(start_slot)) {}

  // ---- on the client's thread -------------------------------------------------------------------
  void on_event(Reply event) override {
    if (event.items.size() < 2) {
      return;
    }
    cursor_ = event.items[1].text;
    if (event.items.size() >= kChangeFields) {
      return deliver(change_of(event));
    }
    // An event without a key only advances the cursor. The first such event confirms that the watch
    // has started.
    advance_cursor(cursor_);
    if (const WatchStartSlot start_slot = std::exchange(start_slot_, nullptr)) {
      start_slot->fill(std::make_unique<Watch>(self_.lock()));
    }
  }
  [[nodiscard]] bool has_capacity() override { return can_accept_more(); }
  [[nodiscard]] std::string command() override {
    wire::Words words = {"KV.WATCH", "PREFIX", prefix_};
    if (!cursor_.empty()) {
      words.insert(words.end(), {"AFTER", cursor_});
    }
    std::string bytes;
    wire::append_command(words, bytes);
    return bytes;
  }
  void end(const Status& status) {
    {
      const std::lock_guard lock(mutex_);
      core_ = nullptr;
      request_.reset();
    }
    if (const WatchStartSlot start_slot = std::exchange(start_slot_, nullptr)) {
      start_slot->fill(status);
    }
    end_with(status);
  }

  // ---- on any thread ----------------------------------------------------------------------------
  void begin(wire::ClientCore& core, const std::shared_ptr<RemoteWatch>& self,
             wire::RequestRef request) {
    self_ = self;
    core_ = &core;
    request_ = std::move(request);
  }
  void cancel() override {
    const std::lock_guard lock(mutex_);
    if (core_ != nullptr) {
      core_->cancel(request_);
    }
  }

 private:
  void on_space_available() override {
    const std::lock_guard lock(mutex_);
    if (core_ != nullptr) {
      core_->resume(request_);
    }
  }

  const std::string prefix_;
  std::string cursor_;  // position after the last event received; I/O thread only
  std::weak_ptr<RemoteWatch> self_;
  WatchStartSlot start_slot_;  // null once the watch has started

  std::mutex mutex_;                  // guards the members below
  wire::ClientCore* core_ = nullptr;  // null once the watch has ended
  wire::RequestRef request_;
};

}  // namespace

Pending<std::unique_ptr<Watch>> Client::watch(const WatchOptions& options) {
  if (Status status = wire::check_options(options); !status.ok()) {
    return wire::failed_call<std::unique_ptr<Watch>>(std::move(status));
  }
  const std::string prefix = options.prefix.value_or("");
  auto start_slot = std::make_shared<Pending<std::unique_ptr<Watch>>::Slot>();
  const auto state = std::make_shared<RemoteWatch>(prefix, options.after.value_or(""), start_slot);
  const auto request = std::make_shared<wire::Request>();
  request->slot = core_->slot_for_prefix(prefix);
  request->deadline = wire::deadline_after(core_->timeout());
  request->stream = state;
  request->done = [state](const wire::ParsedReply& final_reply) {
    state->end(final_reply.status());
  };
  state->begin(*core_, state, request);
  core_->submit(request);
  return Pending<std::unique_ptr<Watch>>(std::move(start_slot));
}

}  // namespace quorate
