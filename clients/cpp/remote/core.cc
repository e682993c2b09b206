// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/remote/core.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <random>

#include "base/hash.h"

namespace quorate {
namespace {

namespace asio = boost::asio;
using wire::Parsed;
using wire::RequestRef;
using wire::Time;

constexpr auto kSweep = std::chrono::milliseconds(10);
constexpr auto kSlotsEvery = std::chrono::seconds(5);
constexpr auto kPauseMin = std::chrono::milliseconds(10);
constexpr int kPauseDoublingsMax = 5;
// A node sends data to every watch each second.
constexpr auto kStreamSilenceMax = std::chrono::seconds(3);

Time now() { return std::chrono::steady_clock::now(); }

// 128 random bits, so that no two clients have the same prefix.
std::string draw_prefix() {
  std::random_device device;
  std::string text;
  for (int i = 0; i < 4; ++i) {
    text += std::to_string(device()) + "-";
  }
  return text;
}

// A full queue has room again soon; a full quota does not, but returns the same code.
constexpr int kBusyTriesMax = 6;

// True if a later attempt may have another result.
bool passes(const wire::Request& request, Code code) {
  return code == Code::kUnavailable || code == Code::kNotLeader || code == Code::kTimeout ||
         code == Code::kUnknownOutcome ||
         (code == Code::kResourceExhausted && request.tries < kBusyTriesMax);
}

}  // namespace

Client::Core::Core(const ClientOptions& options, std::vector<wire::Address> seeds,
                   const wire::Link::Settings& settings)
    : options_(options),
      settings_(settings),
      work_(asio::make_work_guard(loop_)),
      timer_(loop_),
      router_(std::move(seeds)),
      id_prefix_(draw_prefix()),
      thread_([this] { loop_.run(); }) {
  asio::post(loop_, [this] {
    ask_for_slots();
    sweep();
  });
}

Client::Core::~Core() {
  asio::post(loop_, [this] {
    for (auto* const links : {&links_, &own_links_}) {
      for (const auto& link : *links) {
        if (link != nullptr) {
          link->close();
        }
      }
    }
    timer_.cancel();
    // The callback of an ended call may start another call, so this loops until there are none.
    for (take_new(); !under_way_.empty(); take_new()) {
      end(under_way_.front(), Status(Code::kUnavailable, "the client is closed"));
    }
    work_.reset();
    loop_.stop();
  });
  thread_.join();
}

std::string Client::Core::next_id() { return id_prefix_ + std::to_string(++last_id_); }

int Client::Core::slot_of_all(std::string_view prefix) const {
  return !prefix.empty() ? slot_of(prefix) : options_.keyspace.empty() ? -1 : 0;
}

std::vector<wire::Address> Client::Core::nodes() {
  const std::lock_guard lock(mutex_);
  return router_.nodes();
}

void Client::Core::submit(RequestRef request) {
  bool first = false;
  {
    const std::lock_guard lock(mutex_);
    first = new_.empty();
    new_.push_back(std::move(request));
  }
  if (first) {
    asio::post(loop_, [this] {
      take_new();
      flush();
    });
  }
}

void Client::Core::take_new() {
  std::vector<RequestRef> taken;
  {
    const std::lock_guard lock(mutex_);
    taken.swap(new_);
  }
  for (RequestRef& request : taken) {
    request->place = under_way_.insert(under_way_.end(), request);
    send(request);
  }
}

size_t Client::Core::node_for(const wire::Request& request) {
  links_.resize(router_.nodes().size());
  size_t number = router_.pick(request.slot, request.tries);
  // A node that has just failed is skipped if there is another.
  for (size_t i = 0; i < links_.size(); ++i) {
    if (links_[number] == nullptr || links_[number]->rests_until() <= now()) {
      break;
    }
    number = (number + 1) % links_.size();
  }
  return number;
}

std::shared_ptr<wire::Link> Client::Core::link_to(size_t node, const wire::Link::Settings& how) {
  const auto& [host, port] = router_.nodes()[node];
  return std::make_shared<wire::Link>(loop_, host, port, how, *this);
}

void Client::Core::send(const RequestRef& request) {
  if (request->stream != nullptr || request->waits.count() != 0) {
    return send_alone(request);
  }
  const size_t node = node_for(*request);
  if (links_[node] == nullptr) {
    links_[node] = link_to(node, settings_);
  }
  links_[node]->add(request);
}

// ---- connections of their own -----------------------------------------------------------------

void Client::Core::send_alone(const RequestRef& request) {
  end_alone(*request);
  wire::Link::Settings how = settings_;
  how.silence_max += request->waits;
  if (request->stream != nullptr) {
    how.silence_max = std::max<std::chrono::nanoseconds>(how.silence_max, kStreamSilenceMax);
    request->bytes = request->stream->command();
  }
  request->link = link_to(node_for(*request), how);
  own_links_.push_back(request->link);
  request->link->add(request);
}

void Client::Core::end_alone(wire::Request& request) {
  if (request.link != nullptr) {
    request.link->close();
    std::erase(own_links_, request.link);
    request.link.reset();
  }
}

void Client::Core::resume(const RequestRef& request) {
  asio::post(loop_, [request] {
    if (request->link != nullptr) {
      request->link->resume();
    }
  });
}

void Client::Core::drop(const RequestRef& request) {
  asio::post(loop_, [this, request] {
    if (request->done) {
      end(request, Status(Code::kUnavailable, "nobody watches any more"));
    }
  });
}

void Client::Core::flush() {
  for (auto* const links : {&links_, &own_links_}) {
    for (size_t i = 0; i < links->size(); ++i) {
      if (const std::shared_ptr<wire::Link> link = (*links)[i]; link != nullptr) {
        link->flush();
      }
    }
  }
}

void Client::Core::on_reply(const RequestRef& request, Parsed reply) {
  if (!request->done) {
    return;  // its time was over
  }
  if (reply.ok() && request->stream != nullptr) {
    request->tries = 0;
    request->deadline = Time::max();
    return request->stream->on_event(std::move(*reply));
  }
  if (reply.ok() || !passes(*request, reply.status().code())) {
    return end(request, std::move(reply));
  }
  const bool was_not_done = reply.status().code() != Code::kUnknownOutcome;
  if (request->again == Again::kIfNotDone && !was_not_done) {
    return end(request, std::move(reply));
  }
  request->doubtful = request->doubtful || !was_not_done;
  request->reached = request->doubtful;  // of this try it is known that nothing was done
  retry(request, reply.status());
}

void Client::Core::on_lost(wire::Link&, std::vector<RequestRef> requests, const Status& why,
                           bool refused) {
  for (const RequestRef& request : requests) {
    if (!request->done) {
      continue;
    }
    if (refused && !request->reached) {
      end(request, why);
    } else if (request->reached && request->again == Again::kIfNotDone) {
      end(request, Status(Code::kUnknownOutcome, why.message()));
    } else {
      request->doubtful = request->reached;
      retry(request, why);
    }
  }
  slots_asked_ = Time();
}

void Client::Core::retry(const RequestRef& request, const Status& why) {
  const auto pause = kPauseMin * (1 << std::min(request->tries, kPauseDoublingsMax));
  ++request->tries;
  request->next_try = now() + pause;
  if (request->next_try >= request->deadline) {
    const bool unknown = request->writes && request->reached;
    return end(request,
               Status(unknown ? Code::kUnknownOutcome : Code::kUnavailable,
                      why.message() + ", after " + std::to_string(request->tries) + " tries"));
  }
  resting_.push_back(request);
}

void Client::Core::end(const RequestRef& request, Parsed result) {
  const RequestRef held = request;
  under_way_.erase(held->place);
  end_alone(*held);
  auto done = std::move(held->done);
  held->done = nullptr;
  done(std::move(result));
}

void Client::Core::sweep() {
  const Time time = now();
  for (auto next = under_way_.begin(); next != under_way_.end();) {
    const RequestRef request = *next++;
    if (request->deadline <= time) {
      const bool unknown = request->writes && request->reached;
      // The same code that retry() would have returned, had the last attempt failed a moment
      // earlier.
      const Code otherwise = request->tries > 0 ? Code::kUnavailable : Code::kTimeout;
      end(request,
          Status(unknown ? Code::kUnknownOutcome : otherwise,
                 "no answer in time, after " + std::to_string(request->tries + 1) + " tries"));
    }
  }
  std::vector<RequestRef> rested;
  rested.swap(resting_);
  for (const RequestRef& request : rested) {
    if (request->done && request->next_try <= time) {
      send(request);
    } else if (request->done) {
      resting_.push_back(request);
    }
  }
  for (auto* const links : {&links_, &own_links_}) {
    for (size_t i = 0; i < links->size(); ++i) {
      if (const std::shared_ptr<wire::Link> link = (*links)[i]; link != nullptr) {
        link->check(time);
      }
    }
  }
  if (!asking_for_slots_ && time - slots_asked_ >= kSlotsEvery) {
    ask_for_slots();
  }
  flush();
  timer_.expires_after(kSweep);
  timer_.async_wait([this](const boost::system::error_code& error) {
    if (!error) {
      sweep();
    }
  });
}

void Client::Core::ask_for_slots() {
  asking_for_slots_ = true;
  slots_asked_ = now();
  auto request = std::make_shared<wire::Request>();
  wire::append_command({"CLUSTER", "SLOTS"}, request->bytes);
  request->deadline = slots_asked_ + kSlotsEvery;
  request->done = [this](const Parsed& reply) {
    asking_for_slots_ = false;
    if (reply.ok()) {
      const std::lock_guard lock(mutex_);
      router_.learn(*reply);
    }
  };
  request->place = under_way_.insert(under_way_.end(), request);
  send(request);
}

}  // namespace quorate
