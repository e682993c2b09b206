// SPDX-License-Identifier: Apache-2.0
// VerbBackend: the part of a Door that is the same wherever the cluster is: which declared verb a
// call becomes, and what its answer means. `Self` carries the verbs, and decides on waits and
// retries:
//
//   Result<T> call<T>(verb, asker, once, take)
//
// sends a query, or a command under the key `once`. `take` converts the answer to T while its views
// are valid.
#pragma once

#include <string>
#include <vector>

#include "clients/cpp/lock_backend.h"
#include "service/lock/answers.h"

namespace quorate::locks {

namespace lock = service::lock;

[[nodiscard]] LockInfo lock_info_of(const lock::LockDetails& details);
[[nodiscard]] std::vector<LockState> states_of(const lock::LockPage& page);
[[nodiscard]] Owner owner_of(const lock::OwnerDetails& details);
// The views in these verbs are valid for as long as the claim and the owner are.
[[nodiscard]] lock::Acquire acquire_of(const Claim& claim, const lock::OwnerRef& who);
[[nodiscard]] lock::Upgrade upgrade_of(const Claim& claim, const lock::OwnerRef& who);

template <class Self>
class VerbBackend : public Backend {
 public:
  explicit VerbBackend(const LockSessionOptions& options)
      : domain_(options.domain), owner_(options.owner) {}

  Result<Duration> lease() override {
    return send(lock::OwnerOf{who()}, [](const lock::OwnerDetails& owner) { return owner.lease; });
  }
  Result<Owner> read_owner(const std::string& after, Asker asker) override {
    return send(lock::OwnerOf{who(), after}, owner_of, asker);
  }
  Result<bool> open(Duration lease) override {
    return send(lock::Open{who(), lease}, [](const lock::Owned& owned) { return owned.opened; });
  }
  Result<uint64_t> renew() override {
    const auto broken = [](const lock::Owned& owned) { return owned.broken; };
    return send(lock::Renew{who()}, broken, Asker::kKeeper);
  }
  void close() override {
    (void)send(lock::Close{who()}, [](const lock::Closed&) { return true; });
  }
  Result<uint64_t> resolve_claim(const Claim& claim) override {
    const Result<Fate> fate = ask_again(claim);
    RETURN_IF_ERROR(fate);
    if (fate->ticket == 0) {
      return fate->token;
    }
    const lock::Ticket ticket(fate->ticket);
    const auto cancelled = [](const lock::Cancelled& said) { return said.cancelled; };
    const Result<bool> is_cancelled = send(lock::Cancel{who(), ticket}, cancelled, Asker::kSettler);
    RETURN_IF_ERROR(is_cancelled);
    if (*is_cancelled) {
      return 0;
    }
    const auto token = [ticket](const lock::WaitStatus& wait) -> uint64_t {
      const bool is_granted = wait.ticket == ticket && wait.state == lock::WaitState::kGranted;
      return is_granted ? wait.token.value() : 0;
    };
    return send(lock::WaitOf{who()}, token, Asker::kSettler);
  }
  Result<uint64_t> downgrade(const std::string& name) override {
    return send(lock::Downgrade{who(), name},
                [](const lock::Acquired& acquired) { return acquired.token.value(); });
  }
  Result<LockInfo> info(const std::string& name) override {
    return send(lock::Info{domain_, name}, lock_info_of);
  }
  Result<std::vector<LockState>> list(const std::string& prefix,
                                      const std::string& after) override {
    return send(lock::List{domain_, prefix, after}, states_of);
  }
  Result<uint64_t> break_lock(const std::string& name, const std::string& owner) override {
    return send(lock::Break{domain_, name, owner},
                [](const lock::Broken& broken) { return broken.count; });
  }

 protected:
  Status send_back(const Return& what) override {
    const auto left = [](const lock::Released& released) { return released.left; };
    return send(lock::Release{who(), what.name, what.count}, left, Asker::kSettler, what.once)
        .status();
  }
  [[nodiscard]] lock::OwnerRef who() const { return {domain_, owner_}; }
  // Returns what `use` returns for the verb of the claim.
  template <class Use>
  auto with_verb(const Claim& claim, Use use) const {
    return claim.is_upgrade ? use(upgrade_of(claim, who())) : use(acquire_of(claim, who()));
  }

 private:
  template <class V, class Take>
  auto send(const V& verb, Take take, Asker asker = Asker::kSession, const Once& once = {})
      -> Result<std::invoke_result_t<Take, const typename V::Answer&>> {
    using T = std::invoke_result_t<Take, const typename V::Answer&>;
    return static_cast<Self&>(*this).template call<T>(verb, asker, once, take);
  }
  // If a claim is repeated under its key in the background, it returns at once: granted, or with
  // the ticket of its wait.
  Result<Fate> ask_again(const Claim& claim) {
    const auto fate_in = [](const lock::Acquired& said) {
      return said.granted ? Fate{.token = said.token.value()} : Fate{.ticket = said.ticket.value()};
    };
    const Result<Fate> fate = with_verb(claim, [&](auto verb) {
      verb.background = true;
      return send(verb, fate_in, Asker::kSettler, claim.once);
    });
    return is_forgotten(fate.status()) ? fate_of(claim, Asker::kSettler) : fate;
  }

  const lock::DomainId domain_;
  const std::string owner_;
};

}  // namespace quorate::locks
