// SPDX-License-Identifier: Apache-2.0
#include "server/access/principal_admin.h"

#include "base/text.h"
#include "server/access/node_authenticator.h"
#include "server/access/secrets.h"

namespace quorate::server {

using http::PrincipalPage;

namespace {

constexpr size_t kTokenBytes = 32;
constexpr uint32_t kPageMax = 100;

// Names appear in tokens, in headers ("user:password") and in the audit log, so only a few special
// characters are allowed.
Status check_name(std::string_view name) {
  const bool is_valid = !name.empty() && name.size() <= 64 &&
                        name.find_first_not_of(
                            "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                            ".-_@") == std::string_view::npos;
  if (!is_valid || name == "root") {
    return Status(Code::kInvalidArgument,
                  "a name must consist of 1 to 64 letters, digits or "
                  "characters from '.-_@', and must not be 'root'");
  }
  return Status::success();
}

}  // namespace

// The user "default" may have a short password, so that applications that migrate from Redis can
// keep their `requirepass`.
Status PrincipalAdmin::check_user(std::string_view name, std::string_view password) {
  const bool is_short = !password.empty() && password.size() < kPasswordBytesMin &&
                        name != listener::Credentials::kDefaultUser;
  if (is_short || password.size() > kPasswordBytesMax) {
    return Status(Code::kInvalidArgument, "a password must have from 8 to 1024 bytes");
  }
  return check_name(name);
}

// Commits the change, and then waits until this node's replica has applied it. The wait is
// implemented as a follower read. Logins are checked against the local replica, so the client can
// use the new credentials at once.
void PrincipalAdmin::propose(const meta::Command& command, UniqueFunction<void(Status)> done) {
  deps_.placement.propose(command,
                          [this, done = std::move(done)](const meta::Answer& answer) mutable {
                            if (!answer.ok()) {
                              return done(answer.status());
                            }
                            // This read only waits for the local replica. Ignore its errors,
                            // because the change is already committed.
                            list(Kind::kUser, "", {state::Consistency::kFollower, {}},
                                 [reply = std::move(done)](const Result<PrincipalPage>&) mutable {
                                   reply(Status::success());
                                 });
                          });
}

void PrincipalAdmin::list(Kind kind, const std::string& after, state::ReadMode mode,
                          UniqueFunction<void(Result<PrincipalPage>)> done) {
  meta::ListPrincipals query;
  query.kind = kind;
  query.after = after;
  query.limit = kPageMax;
  meta_.query(query, mode,
              [done = std::move(done)](meta::Answer answer, const state::AnswerOrigin&) mutable {
                const auto* found =
                    answer.ok() ? std::get_if<meta::PrincipalList>(&*answer) : nullptr;
                if (found == nullptr) {
                  if (answer.ok()) {
                    done(Status(Code::kInternal, "unexpected type of response"));
                  } else {
                    done(answer.status());
                  }
                  return;
                }
                done(PrincipalPage{found->principals, found->more});
              });
}

void PrincipalAdmin::put_user(const std::string& name, const std::string& password,
                              const Grants& grants, UniqueFunction<void(Status)> done) {
  if (const Status status = check_user(name, password); !status.ok()) {
    done(status);
    return;
  }
  meta::Principal principal;
  principal.kind = Kind::kUser;
  principal.name = name;
  principal.grants = grants;
  if (password.empty()) {  // keep the existing password
    propose(meta::PutPrincipal{principal}, std::move(done));
    return;
  }
  auto shared_done = std::make_shared<UniqueFunction<void(Status)>>(std::move(done));
  const bool accepted = deps_.password_hasher.hash(
      password, [this, shared_done, principal](const Result<std::string>& hash) mutable {
        if (!hash.ok()) {
          (*shared_done)(hash.status());
          return;
        }
        principal.hash = *hash;
        propose(meta::PutPrincipal{principal},
                [shared_done](const Status& status) { (*shared_done)(status); });
      });
  if (!accepted) {
    (*shared_done)(
        Status(Code::kResourceExhausted, "too many passwords are being checked; try later"));
  }
}

void PrincipalAdmin::create_token(const std::string& name, const Grants& grants, Duration ttl,
                                  UniqueFunction<void(Result<std::string>)> done) {
  if (const Status status = check_name(name); !status.ok()) {
    done(status);
    return;
  }
  const std::string secret = hex(random_bytes(kTokenBytes));
  meta::Principal principal;
  principal.kind = Kind::kToken;
  principal.name = name;
  principal.hash = hash_token(secret);
  principal.grants = grants;
  if (ttl > Duration()) {
    principal.expires_at = deps_.clock.wall() + ttl;
  }
  propose(meta::PutPrincipal{principal},
          [token = make_token(name, secret), done = std::move(done)](const Status& status) mutable {
            done(status.ok() ? Result<std::string>(token) : Result<std::string>(status));
          });
}

void PrincipalAdmin::remove(Kind kind, const std::string& name, UniqueFunction<void(Status)> done) {
  propose(meta::DeletePrincipal{kind, name}, std::move(done));
}

http::AuditChainHead PrincipalAdmin::audit_chain_head() {
  if (deps_.audit == nullptr) {
    return {};
  }
  return {true, deps_.audit->lines(), deps_.audit->chain_hash()};
}

}  // namespace quorate::server
