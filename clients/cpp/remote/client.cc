// SPDX-License-Identifier: Apache-2.0
// Converts the calls of a client to commands, and its options to those of the core.
#include "quorate/client.h"

#include "clients/cpp/remote/calls.h"
#include "clients/cpp/remote/core.h"

namespace quorate {
namespace {

namespace ssl = boost::asio::ssl;
using wire::Call;
using wire::not_expected;
using wire::read_of;
using wire::refused;
using wire::Words;
using wire::write_of;

Result<std::shared_ptr<ssl::context>> make_tls(const ClientOptions& options) {
  auto context = std::make_shared<ssl::context>(ssl::context::tls_client);
  boost::system::error_code error;
  context->set_verify_mode(ssl::verify_peer, error);
  if (options.tls_authority.empty()) {
    context->set_default_verify_paths(error);
  } else {
    context->load_verify_file(options.tls_authority, error);
  }
  if (!error && !options.tls_certificate.empty()) {
    context->use_certificate_chain_file(options.tls_certificate, error);
  }
  if (!error && !options.tls_key.empty()) {
    context->use_private_key_file(options.tls_key, ssl::context::pem, error);
  }
  if (error) {
    return Status(Code::kInvalidArgument, "TLS: " + error.message());
  }
  return context;
}

void greet_with(const Words& words, wire::Link::Settings& settings) {
  wire::append_command(words, settings.greeting);
  ++settings.greetings;
}

// Adds the commands that log in and choose the keyspace.
void read_greetings(const ClientOptions& options, wire::Link::Settings& settings) {
  if (!options.token.empty()) {
    greet_with({"AUTH", options.token}, settings);
  } else if (!options.user.empty()) {
    greet_with({"AUTH", options.user, options.password}, settings);
  }
  if (!options.keyspace.empty()) {
    greet_with({"KV.USE", options.keyspace}, settings);
  }
}

// ---- replies as what the calls promise --------------------------------------------------------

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

Result<bool> as_any(Reply reply) {
  if (reply.kind != Reply::Kind::kInteger) {
    return not_expected(reply);
  }
  return reply.integer != 0;
}

Result<int64_t> as_number(Reply reply) {
  if (reply.kind != Reply::Kind::kInteger) {
    return not_expected(reply);
  }
  return reply.integer;
}

Result<Reply> as_reply(Reply reply) { return reply; }

}  // namespace

Client::Client(std::unique_ptr<Core> core) : core_(std::move(core)) {}
Client::~Client() = default;

Result<std::unique_ptr<Client>> Client::connect(const ClientOptions& options) {
  std::vector<wire::Address> seeds;
  for (const std::string& node : options.nodes) {
    const std::optional<wire::Address> address = wire::parse_address(node);
    if (!address.has_value()) {
      return Status(Code::kInvalidArgument, "'" + node + "' is not host:port");
    }
    seeds.push_back(*address);
  }
  if (seeds.empty()) {
    return Status(Code::kInvalidArgument, "a client needs a node to begin with");
  }
  wire::Link::Settings settings;
  settings.silence_max = std::chrono::nanoseconds(options.silence_max.nanos());
  read_greetings(options, settings);
  if (options.tls) {
    Result<std::shared_ptr<ssl::context>> tls = make_tls(options);
    RETURN_IF_ERROR(tls);
    settings.tls = std::move(*tls);
  }
  auto core = std::make_unique<Core>(options, std::move(seeds), settings);
  return std::unique_ptr<Client>(new Client(std::move(core)));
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
  return write_of(*core_, {"DEL", key}, {key, fence}, as_any);
}

Pending<bool> Client::touch(std::string_view key, Duration ttl) {
  return write_of(*core_, {"PEXPIRE", key, std::to_string(ttl.millis())}, {key, nullptr}, as_any);
}

Pending<int64_t> Client::increment(std::string_view key, int64_t by, const Fence* fence) {
  return write_of(*core_, {"INCRBY", key, std::to_string(by)}, {key, fence}, as_number);
}

Pending<Reply> Client::read(const std::vector<std::string>& words, size_t key_at) {
  if (key_at >= words.size()) {
    return refused<Reply>("the command has no word where its key should be");
  }
  return read_of(*core_, Words(words.begin(), words.end()), words[key_at], {}, as_reply);
}

Pending<Reply> Client::write(const std::vector<std::string>& words, size_t key_at,
                             const Fence* fence) {
  if (key_at >= words.size()) {
    return refused<Reply>("the command has no word where its key should be");
  }
  return write_of(*core_, Words(words.begin(), words.end()), {words[key_at], fence}, as_reply);
}

Pending<Reply> Client::command(const std::vector<std::string>& words) {
  if (words.empty()) {
    return refused<Reply>("a command has at least one word");
  }
  const Call<Reply> call(as_reply, core_->timeout());
  call.request->again = wire::Request::Again::kIfNotDone;
  call.request->writes = true;
  wire::append_command(Words(words.begin(), words.end()), call.request->bytes);
  core_->submit(call.request);
  return call.pending();
}

}  // namespace quorate
