// SPDX-License-Identifier: Apache-2.0
// RedisEndpoint: a connection to a Redis server or to a Quorate keyspace, on which the CLI runs
// Redis commands. Import and export use it as the source or the target of a copy.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/parse.h"
#include "kv/frontend/elements.h"
#include "programs/cli/command_context.h"
#include "programs/system/subprocess.h"

struct bio_st;

namespace quorate::cli {

using kv::ReplyTree;
using kv::Strings;

class RedisEndpoint {
 public:
  virtual ~RedisEndpoint() = default;
  // Returns one reply per command, including error replies. Commands on the same key run in order.
  [[nodiscard]] virtual Result<std::vector<ReplyTree>> run(
      const std::vector<Strings>& commands) = 0;
  // Runs one command. Unlike run(), it turns an error reply into a failed Result.
  [[nodiscard]] Result<ReplyTree> run_one(const Strings& command);

  std::string label;  // its name in the report of a comparison
  // Features of Redis 8.12 that Quorate lacks. A copy must report the keys that use them.
  bool has_member_ttls = false;
  bool has_blessed_keys = false;
};

void append_resp(const Strings& command, std::string& out);

// Runs the commands in a keyspace of a Quorate cluster, through POST /v1/kv:commands.
class KeyspaceEndpoint final : public RedisEndpoint {
 public:
  KeyspaceEndpoint(CommandContext& context, std::string keyspace)
      : context_(context), keyspace_(std::move(keyspace)) {}
  [[nodiscard]] Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override;

 private:
  CommandContext& context_;
  const std::string keyspace_;
};

// A parsed URL of the form redis://[[user]:password@]host[:port][/db]. The scheme rediss:// selects
// TLS.
struct RedisUrl {
  bool is_tls = false;
  std::string user = {};
  std::string password = {};
  Address address = {};
  std::optional<uint32_t> db = {};
  std::string keyspace = {};  // if the server is a node of Quorate; it is not part of the text

  [[nodiscard]] static bool is_url(std::string_view text) {
    return text.starts_with("redis://") || text.starts_with("rediss://");
  }
  [[nodiscard]] static Result<RedisUrl> parse(std::string_view text);
};

class RedisServerEndpoint final : public RedisEndpoint {
 public:
  // Connects and authenticates, but does not select the URL's database. `ca_file` is a PEM file
  // with the CA certificates to trust; if it is empty, the system's certificates are used.
  [[nodiscard]] Status connect(const RedisUrl& url, const std::string& ca_file);
  // Connects to a Unix socket. Returns false if no server listens there.
  [[nodiscard]] bool connect_unix(const std::string& path);
  [[nodiscard]] Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override;
  // Waits for the next reply or message.
  [[nodiscard]] Status receive(ReplyTree& reply);

 private:
  struct ConnectionCloser {
    void operator()(bio_st* socket) const;
  };
  [[nodiscard]] Status add_tls(const std::string& host, const std::string& ca_file);
  [[nodiscard]] bool next_element(redis::ReplyElement& element);

  std::unique_ptr<bio_st, ConnectionCloser> socket_;
  std::string name_;
  std::string received_;
  size_t parsed_bytes_ = 0;  // the bytes of received_ that have been parsed
};

// Runs the locally installed redis-server or valkey-server in order to read an RDB file. That
// server listens only on a Unix socket in a private directory, and never modifies the RDB file.
class RdbLoaderProcess {
 public:
  RdbLoaderProcess() = default;
  RdbLoaderProcess(const RdbLoaderProcess&) = delete;
  RdbLoaderProcess& operator=(const RdbLoaderProcess&) = delete;
  ~RdbLoaderProcess();

  // True if the path is a regular file that begins like an RDB file.
  [[nodiscard]] static bool is_rdb(const std::string& path);
  // Starts the server, connects `peer` to it, and waits until the RDB file `path` is loaded.
  [[nodiscard]] Status start(const std::string& path, RedisServerEndpoint& peer);

 private:
  [[nodiscard]] Status try_program(const std::string& program, RedisServerEndpoint& peer);

  std::string directory_;
  system::Subprocess process_;
};

}  // namespace quorate::cli
