// SPDX-License-Identifier: Apache-2.0
// Peer: a database that runs commands of Redis, as the source or the target of a copy.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "cli/session.h"
#include "kv/api/elements.h"

struct bio_st;

namespace quorate::cli {

using kv::ReplyTree;
using kv::Strings;

class Peer {
 public:
  virtual ~Peer() = default;
  // Returns a reply for each command, which may be an error. Commands on one key run in order.
  [[nodiscard]] virtual Result<std::vector<ReplyTree>> run(
      const std::vector<Strings>& commands) = 0;
  // An error reply is a failure.
  [[nodiscard]] Result<ReplyTree> ask(const Strings& command);
};

void append_resp(const Strings& command, std::string& out);

// A keyspace of the cluster, by POST /v1/kv:commands.
class KeyspacePeer final : public Peer {
 public:
  KeyspacePeer(Session& session, std::string keyspace)
      : session_(session), keyspace_(std::move(keyspace)) {}
  [[nodiscard]] Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override;

 private:
  Session& session_;
  const std::string keyspace_;
};

// redis://[[user]:password@]host[:port][/db], or rediss:// for TLS.
struct RedisUrl {
  bool is_tls = false;
  std::string user = {};
  std::string password = {};
  std::string host = {};
  std::string port = "6379";
  std::optional<uint32_t> db = {};

  [[nodiscard]] static Result<RedisUrl> parse(std::string_view text);
};

class RedisPeer final : public Peer {
 public:
  // `authority` is a PEM file; empty: those that the system trusts. Ignores the URL's database.
  [[nodiscard]] Status connect(const RedisUrl& url, const std::string& authority);
  [[nodiscard]] Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override;

 private:
  struct Close {
    void operator()(bio_st* socket) const;
  };
  [[nodiscard]] Status add_tls(const std::string& host, const std::string& authority);
  [[nodiscard]] bool next_part(redis::Part& part);

  std::unique_ptr<bio_st, Close> socket_;
  std::string name_;
  std::string received_;
  size_t taken_ = 0;  // of what was received
};

}  // namespace quorate::cli
