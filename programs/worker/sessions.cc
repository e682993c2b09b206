// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/sessions.h"

#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <utility>

namespace quorate::worker {
namespace {

constexpr auto kExitTimeout = std::chrono::seconds(30);
// Sessions whose client has not asked for their end, because it was killed.
constexpr size_t kSessionsMax = 1'000;
// The logs of a session must fit into one message of a KeyedStream.
constexpr size_t kSessionLogBytesMax = 60 * 1024 * 1024;
constexpr size_t kAllLogBytesMax = 4 * kSessionLogBytesMax;

}  // namespace

void Sessions::begin(const std::string& run, const std::string& key, int wake) {
  const std::lock_guard lock(mutex_);
  if (sessions_.size() >= kSessionsMax && !sessions_.contains(run)) {
    sessions_.erase(std::min_element(
        sessions_.begin(), sessions_.end(),
        [](const auto& a, const auto& b) { return a.second.number < b.second.number; }));
  }
  Session& session = sessions_[run];
  if (session.key != key) {  // of a run of another cluster, which had the same number
    session = {};
  }
  session.key = key;
  session.number = ++begun_;
  session.wake = wake;
}

void Sessions::add_error(const std::string& run, const std::string& text) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found != sessions_.end()) {
    found->second.errors += (found->second.errors.empty() ? "" : "\n") + text;
  }
}

void Sessions::add_log(const std::string& run, const std::string& log) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found == sessions_.end() || found->second.logs.size() + log.size() > kSessionLogBytesMax) {
    return;
  }
  found->second.logs += log + " ";
  make_room();
}

void Sessions::keep(const std::string& run, const std::string& name, std::string text) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found != sessions_.end() && text.size() <= kSessionLogBytesMax) {
    found->second.texts[name] = std::move(text);
    make_room();
  }
}

std::string Sessions::extract_text(const std::string& run, const std::string& name) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found == sessions_.end()) {
    return "";
  }
  const auto text = found->second.texts.extract(name);
  return text ? std::move(text.mapped()) : "";
}

// Clients that were killed never fetch their logs and texts, so the oldest sessions lose them.
void Sessions::make_room() {
  std::map<uint64_t, Session*, std::greater<>> newest_first;
  for (auto& [name, session] : sessions_) {
    newest_first[session.number] = &session;
  }
  size_t bytes = 0;
  for (const auto& [number, session] : newest_first) {
    bytes += session->logs.size();
    for (const auto& [name, text] : session->texts) {
      bytes += text.size();
    }
    if (bytes > kAllLogBytesMax) {
      session->texts.clear();
      std::string().swap(session->logs);
    }
  }
}

bool Sessions::must_end(const std::string& run) const {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  return found != sessions_.end() && found->second.must_end;
}

void Sessions::finish_others(const std::set<std::string>& living) {
  const std::lock_guard lock(mutex_);
  for (auto& [run, session] : sessions_) {
    session.must_end = session.must_end && living.contains(run);
  }
  changed_.notify_all();
}

void Sessions::close() {
  const std::lock_guard lock(mutex_);
  is_closed_ = true;
  changed_.notify_all();
}

std::string Sessions::key_of(const std::string& run) const {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  return found == sessions_.end() ? "" : found->second.key;
}

std::string Sessions::end(const std::string& run) {
  std::unique_lock lock(mutex_);
  const auto found = sessions_.find(run);
  if (found == sessions_.end()) {
    return "";
  }
  if (!is_closed_) {
    found->second.must_end = true;
    const uint64_t one = 1;
    (void)!write(found->second.wake, &one, sizeof(one));
  }
  changed_.wait_for(lock, kExitTimeout, [&] {
    const auto session = sessions_.find(run);
    return is_closed_ || session == sessions_.end() || !session->second.must_end;
  });
  const auto session = sessions_.find(run);
  if (session == sessions_.end()) {
    return "";
  }
  const std::string late = session->second.must_end ? "pytest did not end in time\n" : "";
  return std::exchange(session->second.logs, {}) + "\n" + late + session->second.errors;
}

}  // namespace quorate::worker
