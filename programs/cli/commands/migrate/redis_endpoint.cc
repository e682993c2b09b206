// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/commands/migrate/redis_endpoint.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cstring>
#include <filesystem>
#include <fstream>
#include <numeric>
#include <thread>

#include "base/format.h"
#include "base/text.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/system/stop_signal.h"
#include "redis/wire/reply.h"

namespace quorate::cli {
namespace {

constexpr timeval kRedisSocketTimeout = {.tv_sec = 60, .tv_usec = 0};

std::string socket_error_text() {
  const unsigned long error = ERR_get_error();
  ERR_clear_error();
  const char* const reason = ERR_SYSTEM_ERROR(error) ? std::strerror(ERR_GET_REASON(error))
                                                     : ERR_reason_error_string(error);
  return reason == nullptr ? "no reply" : reason;
}

}  // namespace

Result<ReplyTree> RedisEndpoint::run_one(const Strings& command) {
  Result<std::vector<ReplyTree>> replies = run({command});
  RETURN_IF_ERROR(replies);
  if (replies->front().is_error()) {
    return Status(Code::kPreconditionFailed,
                  str_format("{}: {}", command[0], escape_for_terminal(replies->front().text)));
  }
  return std::move(replies->front());
}

void append_resp(const Strings& command, std::string& out) {
  redis::ReplyWriter writer(out, 2);
  writer.array(command.size());
  for (const std::string& word : command) {
    writer.bulk(word);
  }
}

Result<std::vector<ReplyTree>> KeyspaceEndpoint::run(const std::vector<Strings>& commands) {
  UrlBuilder url("/v1/kv:commands");
  add_read_flags(context_, url).add("keyspace", keyspace_);
  std::vector<ReplyTree> replies(commands.size());
  std::vector<size_t> pending_indexes(commands.size());
  std::iota(pending_indexes.begin(), pending_indexes.end(), 0);
  while (!pending_indexes.empty()) {
    client::HttpRequest request{.method = "POST",
                                .target = url.text(),
                                .headers = {{"Content-Type", "application/octet-stream"}}};
    for (const size_t at : pending_indexes) {
      append_resp(commands[at], request.body);
    }
    const Result<client::HttpResponse> response = context_.write(std::move(request));
    RETURN_IF_ERROR(response);
    std::string_view bytes = response->body;
    for (const size_t at : std::exchange(pending_indexes, {})) {
      if (!kv::consume_reply(bytes, replies[at])) {
        return Status(Code::kInternal, "the response does not have one reply per command");
      }
      if (replies[at].is_error() && replies[at].text.starts_with("NOTRUN")) {
        pending_indexes.push_back(at);
      }
    }
  }
  return replies;
}

// The error message does not quote the URL, because the URL may contain a password.
Result<RedisUrl> RedisUrl::parse(std::string_view text) {
  constexpr size_t kNone = std::string_view::npos;
  const Status invalid_url(Code::kInvalidArgument,
                           "give redis://[[USER]:PASSWORD@]HOST[:PORT][/DB]");
  RedisUrl url{.is_tls = text.starts_with("rediss://")};
  text.remove_prefix(text.find("://") + 3);
  if (const size_t at = text.rfind('@'); at != kNone) {
    const size_t colon = text.substr(0, at).find(':');
    const auto user = percent_decode(text.substr(0, colon == kNone ? 0 : colon));
    const auto password = percent_decode(text.substr(0, at).substr(colon == kNone ? 0 : colon + 1));
    if (!user || !password) {
      return invalid_url;
    }
    url.user = *user;
    url.password = *password;
    text.remove_prefix(at + 1);
  }
  const size_t slash = std::min(text.find('/'), text.size());
  if (slash + 1 < text.size() && !parse_whole_number(text.substr(slash + 1), url.db.emplace())) {
    return invalid_url;
  }
  constexpr uint16_t kDefaultPort = 6379;
  const std::optional<Address> address = parse_address(text.substr(0, slash), kDefaultPort);
  if (!address.has_value()) {
    return invalid_url;
  }
  url.address = *address;
  return url;
}

void RedisServerEndpoint::ConnectionCloser::operator()(BIO* socket) const { BIO_free_all(socket); }

Status RedisServerEndpoint::connect(const RedisUrl& url, const std::string& ca_file) {
  system::ignore_broken_pipes();
  name_ = url.address.text();
  socket_.reset(BIO_new_connect(name_.c_str()));
  if (socket_ == nullptr || BIO_do_connect(socket_.get()) != 1) {
    return Status(Code::kUnavailable,
                  str_format("cannot connect to {}: {}", name_, socket_error_text()));
  }
  const auto descriptor = static_cast<int>(BIO_get_fd(socket_.get(), nullptr));
  (void)BIO_set_tcp_ndelay(descriptor, 1);
  for (const int option : {SO_RCVTIMEO, SO_SNDTIMEO}) {
    (void)::setsockopt(descriptor, SOL_SOCKET, option, &kRedisSocketTimeout,
                       sizeof(kRedisSocketTimeout));
  }
  if (url.is_tls) {
    RETURN_IF_ERROR(add_tls(url.address.host, ca_file));
  }
  Strings handshake = {"PING"};
  if (!url.user.empty()) {
    handshake = {"AUTH", url.user, url.password};
  } else if (!url.password.empty()) {
    handshake = {"AUTH", url.password};
  }
  const Status status = run_one(handshake).status();
  if (status.message().contains("NOAUTH")) {
    return Status(
        status.code(),
        str_format("the Redis at {} needs a password: put it into the URL, or set REDISCLI_AUTH",
                   url.address.host));
  }
  if (status.ok() && !url.keyspace.empty()) {
    return run_one({"KV.USE", url.keyspace}).status();
  }
  return status;
}

bool RedisServerEndpoint::connect_unix(const std::string& path) {
  system::ignore_broken_pipes();
  name_ = "the server for the RDB file";
  sockaddr_un address{.sun_family = AF_UNIX, .sun_path = {}};
  path.copy(address.sun_path, sizeof(address.sun_path) - 1);
  const int descriptor = ::socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
  socket_.reset(BIO_new_socket(descriptor, BIO_CLOSE));
  return ::connect(descriptor, reinterpret_cast<const sockaddr*>(&address), sizeof(address)) == 0;
}

Status RedisServerEndpoint::add_tls(const std::string& host, const std::string& ca_file) {
  const std::unique_ptr<SSL_CTX, void (*)(SSL_CTX*)> context(SSL_CTX_new(TLS_client_method()),
                                                             SSL_CTX_free);
  ASSERT(context != nullptr);
  if ((ca_file.empty() ? SSL_CTX_set_default_verify_paths(context.get())
                       : SSL_CTX_load_verify_file(context.get(), ca_file.c_str())) != 1) {
    return Status(Code::kInvalidArgument, "cannot read certificates from " + ca_file);
  }
  SSL_CTX_set_verify(context.get(), SSL_VERIFY_PEER, nullptr);
  socket_.reset(BIO_push(BIO_new_ssl(context.get(), 1), socket_.release()));
  SSL* tls = nullptr;
  BIO_get_ssl(socket_.get(), &tls);
  std::string bare_host = host.starts_with('[') ? host.substr(1, host.size() - 2) : host;
  if (tls == nullptr ||
      SSL_ctrl(tls, SSL_CTRL_SET_TLSEXT_HOSTNAME, TLSEXT_NAMETYPE_host_name, bare_host.data()) !=
          1 ||
      SSL_set1_host(tls, bare_host.c_str()) != 1 || BIO_do_handshake(socket_.get()) != 1) {
    return Status(Code::kUnavailable,
                  str_format("TLS handshake failed with {}: {}", name_, socket_error_text()));
  }
  return Status::success();
}

bool RedisServerEndpoint::next_element(redis::ReplyElement& element) {
  for (;;) {
    std::string_view rest = std::string_view(received_).substr(parsed_bytes_);
    if (!rest.empty() && !std::string_view("+-:$*_%>").contains(rest.front())) {
      return false;
    }
    if (redis::consume_element(rest, element)) {
      parsed_bytes_ = received_.size() - rest.size();
      if (element.kind == '%' || element.kind == '>') {  // a map or a push of RESP3
        element = {.kind = '*', .number = element.number * (element.kind == '%' ? 2 : 1)};
      }
      return true;
    }
    received_.erase(0, std::exchange(parsed_bytes_, 0));
    char chunk[64 * 1024];
    size_t size = 0;
    errno = 0;
    if (BIO_read_ex(socket_.get(), chunk, sizeof(chunk), &size) != 1 && errno != EINTR) {
      return false;
    }
    received_.append(chunk, size);
  }
}

// Sends all commands before it reads any reply. That cannot deadlock, because Redis keeps reading
// commands while their replies wait in its output buffer.
Result<std::vector<ReplyTree>> RedisServerEndpoint::run(const std::vector<Strings>& commands) {
  std::string bytes;
  for (const Strings& command : commands) {
    append_resp(command, bytes);
  }
  // Retry on EINTR: a signal interrupts a write to a socket with a timeout, even with SA_RESTART.
  for (size_t sent = 0; sent < bytes.size();) {
    size_t size = 0;
    errno = 0;
    if (BIO_write_ex(socket_.get(), bytes.data() + sent, bytes.size() - sent, &size) != 1 &&
        errno != EINTR) {
      return Status(Code::kUnavailable,
                    str_format("cannot send to {}: {}", name_, socket_error_text()));
    }
    sent += size;
  }
  std::vector<ReplyTree> replies(commands.size());
  for (ReplyTree& reply : replies) {
    RETURN_IF_ERROR(receive(reply));
  }
  return replies;
}

Status RedisServerEndpoint::receive(ReplyTree& reply) {
  reply = {};
  if (!kv::read_reply([this](redis::ReplyElement& element) { return next_element(element); },
                      reply)) {
    return Status(Code::kUnavailable, str_format("{} did not send a valid Redis reply: {}", name_,
                                                 socket_error_text()));
  }
  return Status::success();
}

// ---- RdbLoaderProcess ---------------------------------------------------------------------------

RdbLoaderProcess::~RdbLoaderProcess() {
  process_ = {};  // the server must be gone before its directory is removed
  if (std::error_code ignored; !directory_.empty()) {
    std::filesystem::remove_all(directory_, ignored);
  }
}

bool RdbLoaderProcess::is_rdb(const std::string& path) {
  std::string magic(6, ' ');
  if (std::error_code ignored; std::filesystem::is_regular_file(path, ignored)) {
    std::ifstream(path, std::ios::binary).read(magic.data(), std::ssize(magic));
  }
  return magic.starts_with("REDIS") || magic == "VALKEY";
}

// Tries both redis-server and valkey-server, because neither can load the other's newer RDB files.
Status RdbLoaderProcess::start(const std::string& path, RedisServerEndpoint& peer) {
  std::error_code error;
  std::string directory = (std::filesystem::temp_directory_path(error) / "quorate-XXXXXX").string();
  if (error || ::mkdtemp(directory.data()) == nullptr) {
    return Status(Code::kUnavailable, "cannot create a temporary directory");
  }
  directory_ = directory;
  std::filesystem::create_symlink(std::filesystem::absolute(path, error), directory + "/dump.rdb",
                                  error);
  if (error) {
    return Status(Code::kUnavailable,
                  str_format("cannot create a link to {}: {}", path, error.message()));
  }
  std::string problems;
  for (const std::string program : {"redis-server", "valkey-server"}) {
    const Status status = try_program(program, peer);
    if (status.ok()) {
      return status;
    }
    problems += str_format("\n  {}: {}", program, status.message());
  }
  return Status(
      Code::kPreconditionFailed,
      str_format("cannot read the RDB file {}{}\nThe file must be intact, and PATH must have a "
                 "Redis or Valkey server that is at least as new as the one that wrote it.",
                 path, problems));
}

Status RdbLoaderProcess::try_program(const std::string& program, RedisServerEndpoint& peer) {
  const std::string log = str_format("{}/{}.log", directory_, program);
  const std::string socket = directory_ + "/socket";
  const Strings words = {program,    "--port",      "0",   "--unixsocket", socket, "--dir",
                         directory_, "--save",      "",    "--logfile",    log,    "--loglevel",
                         "warning",  "--databases", "1024"};
  Result<system::Subprocess> server = system::Subprocess::start({words});
  if (!server.ok()) {
    return Status(Code::kNotFound, "it is not installed, or cannot be started");
  }
  process_ = std::move(*server);
  while (!process_.poll_exit().has_value()) {
    if (peer.connect_unix(socket) && peer.run_one({"DBSIZE"}).ok()) {  // DBSIZE fails while loading
      return Status::success();
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(20));
  }
  constexpr size_t kLinesShown = 2;
  Strings lines;
  std::ifstream file(log);
  for (std::string line; std::getline(file, line);) {
    lines.push_back(line);
  }
  std::string text = "it cannot load the file";
  for (size_t at = lines.size() - std::min(lines.size(), kLinesShown); at < lines.size(); ++at) {
    text += "\n    " + escape_for_terminal(lines[at]);
  }
  return Status(Code::kPreconditionFailed, text);
}

}  // namespace quorate::cli
