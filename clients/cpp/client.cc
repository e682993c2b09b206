// SPDX-License-Identifier: Apache-2.0
// The basic calls of a Client, each of which is sent as one Redis command.
#include "quorate/client.h"

#include "clients/cpp/core.h"

namespace quorate {
namespace {

using wire::as_number;
using wire::invalid_call;
using wire::RequestWithResult;
using wire::send_write;
using wire::Words;

Result<Reply> as_reply(Reply reply) { return reply; }

// Returns the value of a command's option. An argument that equals the option's name can mislead
// this, which costs only a hop.
std::string_view option_of(const std::vector<std::string>& words, std::string_view name,
                           std::string_view default_value) {
  for (size_t at = words.size() - 1; at >= 2; --at) {
    if (words[at - 1] == name) {
      return words[at];
    }
  }
  return default_value;
}

// Returns the name that decides the group of a command: its key, unless it belongs to a service.
wire::WriteTarget target_of(const std::vector<std::string>& words, std::string_view key) {
  const std::string_view command = words.front();
  if (command.starts_with("QUEUE.") && words.size() > 1) {
    return {words[1], wire::kFirstObjectSlot};
  }
  if (command.starts_with("LOCK.")) {
    return {option_of(words, "DOMAIN", "0"), wire::kFirstObjectSlot};
  }
  if (command.starts_with("STREAM.")) {
    return {option_of(words, "POOL", "default"), wire::kFirstObjectSlot};
  }
  return {key};
}

}  // namespace

Client::Client(std::unique_ptr<wire::ClientCore> core) : core_(std::move(core)) {}
Client::~Client() = default;

Result<std::unique_ptr<Client>> Client::connect(const ClientOptions& options) {
  Result<std::unique_ptr<wire::ClientCore>> core =
      wire::ClientCore::open(options, wire::ClientCore::User::kClient);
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

Pending<bool> Client::touch(std::string_view key, Duration ttl, const WriteOptions& options) {
  if (Status status = wire::require_positive("ttl", ttl); !status.ok()) {
    return wire::failed_call<bool>(std::move(status));
  }
  const std::string millis = std::to_string(wire::round_up_to_millis(ttl).millis());
  return send_write<bool>(*core_, {"PEXPIRE", key, millis}, {key}, options, as_number<bool>);
}

Pending<int64_t> Client::increment(std::string_view key, int64_t by, const WriteOptions& options) {
  return send_write<int64_t>(*core_, {"INCRBY", key, std::to_string(by)}, {key}, options,
                             as_number<int64_t>);
}

Pending<Reply> Client::read(const std::vector<std::string>& words, size_t key_index) {
  if (key_index >= words.size()) {
    return invalid_call<Reply>("'key_index' must be a valid index into 'words'");
  }
  return wire::send_read_to_slot(*core_, Words(words.begin(), words.end()),
                                 target_of(words, words[key_index]).slot(), {}, as_reply);
}

Pending<Reply> Client::write(const std::vector<std::string>& words, size_t key_index,
                             const WriteOptions& options) {
  if (key_index >= words.size()) {
    return invalid_call<Reply>("'key_index' must be a valid index into 'words'");
  }
  return send_write<Reply>(*core_, Words(words.begin(), words.end()),
                           target_of(words, words[key_index]), options, as_reply);
}

Pending<Reply> Client::command(const std::vector<std::string>& words) {
  if (words.empty()) {
    return invalid_call<Reply>("the command must not be empty");
  }
  const RequestWithResult<Reply> call(as_reply, core_->timeout());
  call.request->retry_policy = wire::Request::RetryPolicy::kIfNotApplied;
  call.request->is_write = true;
  call.request->slot = target_of(words, {}).slot();
  wire::append_command(Words(words.begin(), words.end()), call.request->bytes);
  core_->submit(call.request);
  return call.pending();
}

}  // namespace quorate
