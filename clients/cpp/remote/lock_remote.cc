// SPDX-License-Identifier: Apache-2.0
// The lock interface to a cluster in other processes, over HTTP.
#include <unistd.h>

#include <algorithm>
#include <optional>
#include <thread>

#include "clients/cpp/other_nodes.h"
#include "clients/cpp/remote/lock_state.h"
#include "clients/cpp/remote/lock_verbs.h"
#include "clients/cpp/verbs.h"

namespace quorate {
namespace {

namespace lock = service::lock;
using Clock = client::LeaseClock;
using client::left_until;
using client::nanos;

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

class RemoteDoor final : public locks::VerbDoor<RemoteDoor> {
 public:
  RemoteDoor(const LockCluster& cluster, const LockSessionOptions& session)
      : VerbDoor(session),
        options_(options_of(cluster)),
        client_(options_),
        heart_(patience_of(options_, session.lease)),
        back_(patience_of(options_, session.lease)) {}

  Result<locks::Owner> look(const std::string& after, locks::Asker asker) override {
    return call<locks::Owner>(lock::OwnerOf{who(), after}, asker, locks::owner_of);
  }

  // If an answer is lost, the request is repeated under its key, so that it counts once and its
  // wait continues. If a node ended the wait with the connection, a new wait begins with the
  // remaining time. A wait may last longer than the cluster remembers its key.
  Result<uint64_t> acquire(locks::Claim& claim, const IsOver& is_over) override {
    const Clock::time_point end = Clock::now() + nanos(claim.wait);
    for (;;) {
      client::Call how = client::with_key(claim.key);
      how.waits = true;
      how.is_over = is_over;
      std::optional<client::HttpClient> patient;
      if (claim.wait > Duration()) {
        patient.emplace(patience_for(claim.wait));
      }
      client::HttpClient& http = patient.has_value() ? *patient : client_;
      const Result<Fate> fate = send_claim(http, claim, how, false);
      if (http.is_forgotten()) {
        const Result<uint64_t> token = resume(claim, end, is_over);
        if (!token.ok() || *token != 0) {
          return token;
        }
        continue;
      }
      if (!http.is_wait_cut() || left_until(end) == Duration()) {
        RETURN_IF_ERROR(fate);
        return fate->token;
      }
      std::this_thread::sleep_for(kPause);
      claim.begin(left_until(end));
    }
  }
  Status send_back(const locks::Return& what, bool& is_forgotten) override {
    client::Call how = client::with_key(what.key);
    how.age = what.age();
    const Status status = client::ask(back_, lock::Release{who(), what.name, what.count}, how);
    is_forgotten = back_.is_forgotten();
    return status;
  }

 private:
  friend VerbDoor;

  template <class T, class V, class Take>
  Result<T> call(const V& verb, locks::Asker asker, Take take) {
    client::HttpClient& http = asker == locks::Asker::kKeeper    ? heart_
                               : asker == locks::Asker::kSettler ? back_
                                                                 : client_;
    const bool is_query = V::kVerb.http.starts_with("GET");
    const auto answer =
        client::ask(http, verb, is_query ? client::Call{.idempotent = true} : client::with_key());
    RETURN_IF_ERROR(answer);
    return take(*answer);
  }

  Result<Fate> send_claim(client::HttpClient& http, const locks::Claim& claim,
                          const client::Call& how, bool in_background) {
    const auto said = with_verb(claim, [&](auto verb) {
      verb.background = in_background;
      return client::ask(http, verb, how);
    });
    RETURN_IF_ERROR(said);
    // Missing fields read as zero, which must not pass for a grant.
    const Fate fate = fate_in(*said);
    if (fate.token == 0 && (!in_background || fate.ticket == 0)) {
      return Status(Code::kCorrupted, "the answer holds no token");
    }
    return fate;
  }

  // An attempt that hangs must not cost the lease.
  static client::Options patience_of(client::Options options, Duration lease) {
    options.timeout = std::min(options.timeout, Duration::nanos(lease.nanos() / 3));
    options.try_timeout = std::min(options.try_timeout, Duration::nanos(lease.nanos() / 6));
    return options;
  }

  // If the request is repeated under its key, it returns at once: granted, or with the ticket of
  // its wait.
  Result<Fate> ask_again(const locks::Claim& claim) {
    client::Call how = client::with_key(claim.key);
    how.age = claim.age();
    const Result<Fate> fate = send_claim(back_, claim, how, true);
    return back_.is_forgotten() ? fate_of(claim, locks::Asker::kSettler) : fate;
  }

  // For a client whose calls may take so long.
  [[nodiscard]] client::Options patience_for(Duration wait) const {
    client::Options options = options_;
    options.timeout = options.try_timeout = wait + options_.timeout;
    return options;
  }

  const client::Options options_;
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
