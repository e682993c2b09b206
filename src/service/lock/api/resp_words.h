// SPDX-License-Identifier: Apache-2.0
// LockWords: what stands in a LOCK command that does not fit the convention of verb_rows.h, and
// the replies that have maps within maps. Internal to the folder.
#pragma once

#include <optional>

#include "resp/command.h"
#include "service/lock/answers.h"
#include "service/lock/commands.h"

namespace quorate::resp {

// Options of commands; each struct adds some.
struct DomainOption {
  service::lock::DomainId domain = {};
  static void fields(auto& self, auto& io) { io("domain", self.domain, service::lock::kDomain); }
};
struct ReleaseOptions : DomainOption {
  uint64_t count = 1;
  Token token = {};
  static void fields(auto& self, auto& io) {
    DomainOption::fields(self, io);
    io("count", self.count);
    io("token", self.token, service::lock::Release::kToken);
  }
};
struct LockOptions : DomainOption {
  Duration wait = {};
  static void fields(auto& self, auto& io) {
    DomainOption::fields(self, io);
    io("wait", self.wait, service::lock::kWaitLimit);
  }
};
struct OwnerOptions : LockOptions {
  Duration lease = {};
  service::lock::Ticket ticket = {};
  static void fields(auto& self, auto& io) {
    LockOptions::fields(self, io);
    io("lease", self.lease, service::lock::kLeaseIfMade);
    io("ticket", self.ticket, service::lock::Acquire::kTicket);
  }
};
struct AcquireOptions : OwnerOptions {
  std::optional<uint64_t> count = {};  // permits of a semaphore
  uint64_t limit = 0;
  static void fields(auto& self, auto& io) {
    OwnerOptions::fields(self, io);
    io("count", self.count);
    io("limit", self.limit);
  }
};

// False if the word is no mode.
[[nodiscard]] bool read_mode(std::string_view word, service::lock::Mode& mode);
// Parses one lock of several: "name SHARED", "name EXCLUSIVE" or "name PERMITS [COUNT n] LIMIT n",
// and removes its words from the front. Returns false for anything else.
[[nodiscard]] bool take_item(Arguments& words, service::lock::Acquire::Item& item);

void write_owner(const service::lock::OwnerDetails& details, Reply& reply);

}  // namespace quorate::resp
