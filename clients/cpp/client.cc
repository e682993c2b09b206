// SPDX-License-Identifier: Apache-2.0
// The basic calls of a Client, each of which is sent as one Redis command.
#include "quorate/client.h"

#include "clients/cpp/core.h"

namespace quorate {
namespace {

using wire::as_number;
using wire::invalid_call;
using wire::RequestWithResult;
using wire::send_read;
using wire::send_write;
using wire::unexpected_reply;
using wire::Words;

Result<std::optional<std::string>> as_value(Reply reply) {
  if (reply.kind == Reply::Kind::kText) {
    return std::optional<std::string>(std::move(reply.text));
  }
  if (reply.kind == Reply::Kind::kNull) {
    return std::optional<std::string>();
  }
  return unexpected_reply(reply);
}

Result<bool> as_success(Reply reply) {
  if (reply.kind != Reply::Kind::kText && reply.kind != Reply::Kind::kNull) {
    return unexpected_reply(reply);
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
  for (const Address& address : core_->nodes()) {
    nodes.push_back(address.text());
  }
  return nodes;
}

Pending<std::optional<std::string>> Client::get(std::string_view key, const GetOptions& options) {
  return send_read(*core_, {"GET", key}, key, options, as_value);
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
  return send_write(*core_, words, {key, options.fence}, as_success);
}

Pending<bool> Client::remove(std::string_view key, const Fence* fence) {
  return send_write(*core_, {"DEL", key}, {key, fence}, as_number<bool>);
}

Pending<bool> Client::touch(std::string_view key, Duration ttl) {
  return send_write(*core_, {"PEXPIRE", key, std::to_string(ttl.millis())}, {key, nullptr},
                    as_number<bool>);
}

Pending<int64_t> Client::increment(std::string_view key, int64_t delta, const Fence* fence) {
  return send_write(*core_, {"INCRBY", key, std::to_string(delta)}, {key, fence},
                    as_number<int64_t>);
}

Pending<Reply> Client::read(const std::vector<std::string>& words, size_t key_index) {
  if (key_index >= words.size()) {
    return invalid_call<Reply>("'key_at' must be a valid index into 'words'");
  }
  return send_read(*core_, Words(words.begin(), words.end()), words[key_index], {}, as_reply);
}

Pending<Reply> Client::write(const std::vector<std::string>& words, size_t key_index,
                             const Fence* fence) {
  if (key_index >= words.size()) {
    return invalid_call<Reply>("'key_at' must be a valid index into 'words'");
  }
  return send_write(*core_, Words(words.begin(), words.end()), {words[key_index], fence}, as_reply);
}

Pending<Reply> Client::command(const std::vector<std::string>& words) {
  if (words.empty()) {
    return invalid_call<Reply>("the command must not be empty");
  }
  const RequestWithResult<Reply> call(as_reply, core_->timeout());
  call.request->retry_policy = wire::Request::RetryPolicy::kIfNotApplied;
  call.request->is_write = true;
  wire::append_command(Words(words.begin(), words.end()), call.request->bytes);
  core_->submit(call.request);
  return call.pending();
}

}  // namespace quorate
