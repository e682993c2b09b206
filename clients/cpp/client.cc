// SPDX-License-Identifier: Apache-2.0
// The basic calls of a Client, each of which is sent as one Redis command.
#include "quorate/client.h"

#include "clients/cpp/core.h"

namespace quorate {
namespace {

using wire::as_number;
using wire::not_expected;
using wire::read_of;
using wire::refused;
using wire::RequestWithResult;
using wire::Words;
using wire::write_of;

Result<std::optional<std::string>> as_value(Reply reply) {
  if (reply.kind == Reply::Kind::kText) {
    return std::optional<std::string>(std::move(reply.text));
  }
  if (reply.kind == Reply::Kind::kNull) {
    return std::optional<std::string>();
  }
  return not_expected(reply);
}

Result<bool> as_done(Reply reply) {
  if (reply.kind != Reply::Kind::kText && reply.kind != Reply::Kind::kNull) {
    return not_expected(reply);
  }
  return reply.kind == Reply::Kind::kText;
}

Result<Reply> as_reply(Reply reply) { return reply; }

}  // namespace

Client::Client(std::unique_ptr<wire::ClientCore> core) : core_(std::move(core)) {}
Client::~Client() = default;

Result<std::unique_ptr<Client>> Client::connect(const ClientOptions& options) {
  Result<std::unique_ptr<wire::ClientCore>> core = wire::ClientCore::open(options, false);
  RETURN_IF_ERROR(core);
  return std::unique_ptr<Client>(new Client(std::move(*core)));
}

std::vector<std::string> Client::nodes() const {
  std::vector<std::string> nodes;
  for (const wire::Address& address : core_->nodes()) {
    nodes.push_back(wire::to_text(address));
  }
  return nodes;
}

Pending<std::optional<std::string>> Client::get(std::string_view key, const GetOptions& options) {
  return read_of(*core_, {"GET", key}, key, options, as_value);
}

Pending<bool> Client::set(std::string_view key, std::string_view value, const SetOptions& options) {
  Words words = {"SET", key, value};
  const std::string ttl = std::to_string(options.ttl.millis());
  if (options.ttl != Duration()) {
    words.insert(words.end(), {"PX", ttl});
  }
  if (options.keep_ttl) {
    words.emplace_back("KEEPTTL");
  }
  if (options.if_absent) {
    words.emplace_back("NX");
  }
  if (options.if_present) {
    words.emplace_back("XX");
  }
  return write_of(*core_, words, {key, options.fence}, as_done);
}

Pending<bool> Client::remove(std::string_view key, const Fence* fence) {
  return write_of(*core_, {"DEL", key}, {key, fence}, as_number<bool>);
}

Pending<bool> Client::touch(std::string_view key, Duration ttl) {
  return write_of(*core_, {"PEXPIRE", key, std::to_string(ttl.millis())}, {key, nullptr},
                  as_number<bool>);
}

Pending<int64_t> Client::increment(std::string_view key, int64_t by, const Fence* fence) {
  return write_of(*core_, {"INCRBY", key, std::to_string(by)}, {key, fence}, as_number<int64_t>);
}

Pending<Reply> Client::read(const std::vector<std::string>& words, size_t key_at) {
  if (key_at >= words.size()) {
    return refused<Reply>("'key_at' must be a valid index into 'words'");
  }
  return read_of(*core_, Words(words.begin(), words.end()), words[key_at], {}, as_reply);
}

Pending<Reply> Client::write(const std::vector<std::string>& words, size_t key_at,
                             const Fence* fence) {
  if (key_at >= words.size()) {
    return refused<Reply>("'key_at' must be a valid index into 'words'");
  }
  return write_of(*core_, Words(words.begin(), words.end()), {words[key_at], fence}, as_reply);
}

Pending<Reply> Client::command(const std::vector<std::string>& words) {
  if (words.empty()) {
    return refused<Reply>("the command must not be empty");
  }
  const RequestWithResult<Reply> call(as_reply, core_->timeout());
  call.request->again = wire::Request::RetryPolicy::kIfNotDone;
  call.request->writes = true;
  wire::append_command(Words(words.begin(), words.end()), call.request->bytes);
  core_->submit(call.request);
  return call.pending();
}

}  // namespace quorate
