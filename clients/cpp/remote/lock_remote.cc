// SPDX-License-Identifier: Apache-2.0
// The lock interface to a cluster in other processes, over HTTP.
#include <unistd.h>

#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <boost/json/value_to.hpp>
#include <optional>
#include <thread>

#include "base/text.h"
#include "clients/cpp/http_client.h"
#include "clients/cpp/json_bytes.h"
#include "clients/cpp/other_nodes.h"
#include "clients/cpp/remote/lock_fields.h"
#include "clients/cpp/remote/lock_state.h"

namespace quorate {

namespace json = boost::json;

namespace {

using Clock = client::LeaseClock;
using Mode = locks::Item::Mode;
using client::Answer;
using client::get_bytes;
using client::left_until;
using client::nanos;
using client::put_bytes;
using locks::number_of;

// The pause before another node is asked, after a node ended a wait together with its connection.
constexpr std::chrono::milliseconds kPause(50);

std::string new_owner() {
  char host[129] = {};
  (void)gethostname(host, sizeof host - 1);
  return std::string(host) + ":" + std::to_string(getpid()) + ":" +
         client::new_idempotency_key().substr(0, 8);
}

client::Options options_of(const LockCluster& cluster) {
  client::Options options;
  options.nodes = cluster.nodes;
  options.timeout = cluster.timeout;
  options.try_timeout = std::min(options.try_timeout, cluster.timeout);
  options.tls = cluster.tls;
  options.tls_authority = cluster.tls_authority;
  options.tls_certificate = cluster.tls_certificate;
  options.tls_key = cluster.tls_key;
  options.token = cluster.token;
  options.user = cluster.user;
  options.password = cluster.password;
  options.others = std::make_shared<client::OtherNodes>();
  return options;
}

std::string millis_of(Duration duration) { return std::to_string(duration.millis()) + "ms"; }

// A field of the answer's body.
template <class T>
Result<T> field_of(const Result<Answer>& answer, std::string_view name) {
  RETURN_IF_ERROR(answer);
  boost::system::error_code error;
  const json::value body = json::parse(answer->body, error);
  const json::value* const field =
      !error && body.is_object() ? body.get_object().if_contains(name) : nullptr;
  const auto value = json::try_value_to<T>(field == nullptr ? json::value() : *field);
  if (!value) {
    return Status(Code::kCorrupted, "the answer holds no " + std::string(name));
  }
  return *value;
}

Result<uint64_t> token_of(const Result<Answer>& answer) {
  return field_of<uint64_t>(answer, "token");
}

class RemoteDoor final : public locks::Door {
 public:
  RemoteDoor(const LockCluster& cluster, const LockSessionOptions& session)
      : options_(options_of(cluster)),
        owner_(session.owner),
        query_(session.domain == 0 ? "" : "?domain=" + std::to_string(session.domain)),
        client_(options_),
        heart_(patience_of(options_, session.lease)),
        back_(patience_of(options_, session.lease)) {}

  Result<Duration> lease() override {
    const Result<int64_t> millis = field_of<int64_t>(
        client_.call({.method = "GET", .target = owner_path(""), .idempotent = true}), "lease_ms");
    RETURN_IF_ERROR(millis);
    return Duration::millis(*millis);
  }
  Result<bool> open(Duration lease) override {
    return field_of<bool>(
        client_.call(change("PUT", owner_path(""), {{"lease", millis_of(lease)}})), "opened");
  }
  Result<uint64_t> renew() override {
    const Result<Answer> answer = heart_.call(change("POST", owner_path("/renew"), {}));
    RETURN_IF_ERROR(answer);
    boost::system::error_code error;
    const json::value body = json::parse(answer->body, error);
    return body.is_object() ? number_of(body.get_object(), "broken") : 0;
  }
  Result<locks::Owner> look(const std::string& after, locks::Asker asker) override {
    client::HttpClient& http = asker == locks::Asker::kKeeper    ? heart_
                               : asker == locks::Asker::kSettler ? back_
                                                                 : client_;
    const std::string target =
        owner_path("") + (query_.empty() ? "?" : "&") + "after=" + percent_encode(after);
    const Result<Answer> answer =
        http.call({.method = "GET", .target = target, .idempotent = true});
    RETURN_IF_ERROR(answer);
    boost::system::error_code error;
    const json::value body = json::parse(answer->body, error);
    if (!body.is_object()) {
      return Status(Code::kCorrupted, "the answer describes no owner");
    }
    return locks::owner_of(body.get_object());
  }
  void close() override { (void)client_.call(change("DELETE", owner_path(""), {})); }

  // If an answer is lost, the request is repeated under its key, so that it counts once and its
  // wait continues. If a node ended the wait with the connection, a new wait begins with the
  // remaining time. A wait may last longer than the cluster remembers its key.
  Result<uint64_t> acquire(locks::Claim& claim, const IsOver& is_over) override {
    const Clock::time_point end = Clock::now() + nanos(claim.wait);
    for (;;) {
      client::Call call = call_of(claim, body_of(claim));
      call.waits = true;
      call.is_over = is_over;
      std::optional<client::HttpClient> patient;
      if (claim.wait > Duration()) {
        patient.emplace(patience_for(claim.wait));
      }
      client::HttpClient& http = patient.has_value() ? *patient : client_;
      const Result<Answer> answer = http.call(call);
      if (http.is_forgotten()) {
        const Result<uint64_t> token = resume(claim, end, is_over);
        if (!token.ok() || *token != 0) {
          return token;
        }
        continue;
      }
      if (!http.is_wait_cut() || left_until(end) == Duration()) {
        return token_of(answer);
      }
      std::this_thread::sleep_for(kPause);
      claim.begin(left_until(end));
    }
  }
  Result<uint64_t> settle(const locks::Claim& claim) override {
    const Result<Fate> fate = ask_again(claim);
    RETURN_IF_ERROR(fate);
    if (fate->ticket == 0) {
      return fate->token;
    }
    const Result<bool> is_cancelled = field_of<bool>(
        back_.call(change("POST", owner_path("/cancel"), {{"ticket", fate->ticket}})), "cancelled");
    RETURN_IF_ERROR(is_cancelled);
    if (*is_cancelled) {
      return 0;
    }
    const Result<Answer> wait =
        back_.call({.method = "GET", .target = owner_path("/wait"), .idempotent = true});
    const Result<uint64_t> last = field_of<uint64_t>(wait, "ticket");
    RETURN_IF_ERROR(last);
    const Result<std::string> state = field_of<std::string>(wait, "state");
    return *last == fate->ticket && state.ok() && *state == "granted" ? token_of(wait) : 0;
  }
  Result<uint64_t> downgrade(const std::string& name) override {
    return token_of(client_.call(change("POST", lock_path(name, "/downgrade"), who())));
  }
  Status send_back(const locks::Return& what, bool& is_forgotten) override {
    json::object body = who();
    body["count"] = what.count;
    client::Call call = change("POST", lock_path(what.name, "/release"), body, what.key);
    call.age = what.age();
    const Status status = back_.call(call).status();
    is_forgotten = back_.is_forgotten();
    return status;
  }

  Result<LockInfo> info(const std::string& name) override {
    const Result<Answer> answer =
        client_.call({.method = "GET", .target = lock_path(name, ""), .idempotent = true});
    RETURN_IF_ERROR(answer);
    boost::system::error_code error;
    const json::value body = json::parse(answer->body, error);
    return body.is_object() ? locks::info_of(body.get_object()) : LockInfo();
  }
  Result<std::vector<LockState>> list(const std::string& prefix,
                                      const std::string& after) override {
    const std::string target = "/v1/locks" + query_ + (query_.empty() ? "?" : "&") +
                               "prefix=" + percent_encode(prefix) +
                               "&after=" + percent_encode(after);
    const Result<json::array> list = field_of<json::array>(
        client_.call({.method = "GET", .target = target, .idempotent = true}), "locks");
    RETURN_IF_ERROR(list);
    std::vector<LockState> locks;
    for (const json::value& each : *list) {
      if (const json::object* const lock = each.if_object()) {
        locks.push_back(locks::state_of(*lock));
      }
    }
    return locks;
  }
  Result<uint64_t> break_lock(const std::string& name, const std::string& owner) override {
    json::object body;
    if (!owner.empty()) {
      put_bytes(body, "owner", owner);
    }
    return field_of<uint64_t>(client_.call(change("POST", lock_path(name, "/break"), body)),
                              "count");
  }

 private:
  // An attempt that hangs must not cost the lease.
  static client::Options patience_of(client::Options options, Duration lease) {
    options.timeout = std::min(options.timeout, Duration::nanos(lease.nanos() / 3));
    options.try_timeout = std::min(options.try_timeout, Duration::nanos(lease.nanos() / 6));
    return options;
  }
  static void describe(const locks::Item& item, json::object& body) {
    switch (item.mode) {
      case Mode::kExclusive: body["mode"] = "exclusive"; break;
      case Mode::kShared: body["mode"] = "shared"; break;
      case Mode::kPermits:
        body["mode"] = "permits";
        body["permits"] = item.permits;
        body["limit"] = item.limit;
        break;
    }
  }
  static client::Call change(std::string method, std::string target, const json::object& body,
                             std::string key = locks::new_key()) {
    return {.method = std::move(method),
            .target = std::move(target),
            .body = json::serialize(body),
            .headers = {{"Idempotency-Key", std::move(key)}},
            .idempotent = true};
  }
  [[nodiscard]] client::Call call_of(const locks::Claim& claim, const json::object& body) const {
    const std::string target = claim.is_upgrade ? lock_path(claim.items.front().name, "/upgrade")
                               : claim.items.size() == 1
                                   ? lock_path(claim.items.front().name, "/acquire")
                                   : "/v1/locks:acquire" + query_;
    return change("POST", target, body, claim.key);
  }
  [[nodiscard]] json::object body_of(const locks::Claim& claim) const {
    json::object body = who();
    body["wait"] = millis_of(claim.wait);
    if (claim.is_upgrade) {
      return body;
    }
    body["lease"] = 0;  // the owner is open
    if (claim.ticket != 0) {
      body["ticket"] = claim.ticket;
    }
    if (claim.items.size() == 1) {
      describe(claim.items.front(), body);
      return body;
    }
    json::array list;
    for (const locks::Item& item : claim.items) {
      json::object each;
      put_bytes(each, "name", item.name);
      describe(item, each);
      list.push_back(std::move(each));
    }
    body["locks"] = std::move(list);
    return body;
  }
  [[nodiscard]] json::object who() const {
    json::object body;
    put_bytes(body, "owner", owner_);
    return body;
  }
  [[nodiscard]] std::string owner_path(std::string_view verb) const {
    return "/v1/lock-owners/" + percent_encode(owner_) + std::string(verb) + query_;
  }
  [[nodiscard]] std::string lock_path(std::string_view name, std::string_view verb) const {
    return "/v1/locks/" + percent_encode(name) + std::string(verb) + query_;
  }

  // If the request is repeated under its key, it returns at once: granted, or with the ticket of
  // its wait.
  Result<Fate> ask_again(const locks::Claim& claim) {
    json::object body = body_of(claim);
    body["background"] = true;
    client::Call call = call_of(claim, body);
    call.age = claim.age();
    const Result<Answer> said = back_.call(call);
    if (back_.is_forgotten()) {
      return fate_of(claim, locks::Asker::kSettler);
    }
    const Result<bool> is_granted = field_of<bool>(said, "granted");
    RETURN_IF_ERROR(is_granted);
    const Result<uint64_t> number = field_of<uint64_t>(said, *is_granted ? "token" : "ticket");
    RETURN_IF_ERROR(number);
    return *is_granted ? Fate{.token = *number} : Fate{.ticket = *number};
  }

  // For a client whose calls may take so long.
  [[nodiscard]] client::Options patience_for(Duration wait) const {
    client::Options options = options_;
    options.timeout = options.try_timeout = wait + options_.timeout;
    return options;
  }

  const client::Options options_;
  const std::string owner_;
  const std::string query_;
  client::HttpClient client_;
  client::HttpClient heart_;  // the keeper's
  client::HttpClient back_;   // for what is given back, by either thread
};

}  // namespace

Result<std::unique_ptr<LockSession>> LockSession::connect(const LockCluster& cluster,
                                                          LockSessionOptions options) {
  if (cluster.nodes.empty()) {
    return Status(Code::kInvalidArgument, "a session needs a node to begin with");
  }
  const bool is_named = !options.owner.empty();
  if (!is_named) {
    options.owner = new_owner();
  }
  auto door = std::make_unique<RemoteDoor>(cluster, options);
  return State::open(std::make_unique<State>(std::move(door), std::move(options), is_named));
}

}  // namespace quorate
