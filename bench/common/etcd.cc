// SPDX-License-Identifier: Apache-2.0
// A minimal gRPC client for etcd. It implements only the parts of HTTP/2 (RFC 9113) and protocol
// buffers that the benches need.
#include "bench/common/etcd.h"

#include <algorithm>
#include <filesystem>
#include <optional>
#include <string_view>
#include <utility>

#include "base/codec.h"
#include "base/format.h"
#include "bench/common/http.h"

namespace quorate::bench {
namespace {

constexpr uint64_t kEtcdKeys = 100'000;

// ---- protocol buffers ---------------------------------------------------------------------------

// Protobuf varints and byte strings have the same encoding as in base/codec.h.

std::string proto_field(uint64_t tag, uint64_t number) {
  std::string field;
  Writer writer(field);
  writer.varint(tag << 3);
  writer.varint(number);
  return field;
}

std::string proto_field(uint64_t tag, const std::string& bytes) {
  std::string field;
  Writer writer(field);
  writer.varint(tag << 3 | 2);
  writer.bytes(bytes);
  return field;
}

struct ProtoField {
  uint64_t number = 0;
  std::string bytes;
};

// Returns the field with this tag from a protobuf message, or an empty field if it is missing. Only
// varint and length-delimited fields are supported, which is enough for these responses.
ProtoField find_proto_field(std::string_view message, uint64_t tag) {
  for (Reader reader(message); reader.ok() && reader.remaining() > 0;) {
    const uint64_t key = reader.varint();
    const uint64_t number = reader.varint();
    const std::string_view bytes = reader.raw((key & 7) == 2 ? number : 0);
    if (key >> 3 == tag) {
      return {number, std::string(bytes)};
    }
  }
  return {};
}

// ---- gRPC ---------------------------------------------------------------------------------------

// The client side of one gRPC connection, with one call at a time. It only encodes and decodes; the
// caller does the I/O.
class GrpcChannel {
 public:
  // Starts a gRPC call. Returns the bytes to send, which are valid until the next call().
  std::string_view call(const std::string& method, const std::string& message) {
    request_bytes_ = std::exchange(pending_acks_, {});
    if (stream_id_ == 1) {
      request_bytes_ =
          str_format("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n{}{}", frame(kSettings, 0, 0, ""),
                     frame(kWindowUpdate, 0, 0, big_endian(1 << 30)));
    }
    // In HPACK's static table, 0x83 stands for ":method: POST" and 0x86 for ":scheme: http".
    std::string headers = "\x83\x86" + header(":path", method);
    headers += header(":authority", "etcd");
    headers += header("content-type", "application/grpc");
    headers += header("te", "trailers");
    request_bytes_ += frame(kHeaders, kEndHeaders, stream_id_, headers);
    request_bytes_ +=
        frame(kData, kEndStream, stream_id_, '\0' + big_endian(message.size()) + message);
    stream_id_ += 2;
    method_ = method;
    data_.clear();
    return request_bytes_;
  }

  // Parses the response. `received` has all bytes received since call(). Returns the protobuf
  // message, or nullopt if the response is incomplete. A complete response without a message is a
  // gRPC error, and aborts the benchmark.
  std::optional<std::string> read_response(std::string_view received) {
    unparsed_ += received.substr(std::exchange(consumed_, received.size()));
    bool has_ended = false;
    while (unparsed_.size() >= kFrameHeaderBytes &&
           unparsed_.size() >= kFrameHeaderBytes + payload_size()) {
      has_ended = handle_frame(unparsed_[3], unparsed_[4],
                               unparsed_.substr(kFrameHeaderBytes, payload_size())) ||
                  has_ended;
      unparsed_.erase(0, kFrameHeaderBytes + payload_size());
    }
    if (!has_ended) {
      return std::nullopt;
    }
    consumed_ = 0;
    if (data_.size() < kMessagePrefixBytes) {
      fail("etcd has refused " + method_);
    }
    return data_.substr(kMessagePrefixBytes);
  }

 private:
  static constexpr size_t kFrameHeaderBytes = 9;
  static constexpr size_t kMessagePrefixBytes = 5;
  static constexpr char kData = 0, kHeaders = 1, kReset = 3, kSettings = 4, kPing = 6, kGoAway = 7,
                        kWindowUpdate = 8;
  static constexpr char kEndStream = 1, kAck = 1, kEndHeaders = 4;

  static std::string big_endian(size_t number) {
    return {static_cast<char>(number >> 24), static_cast<char>(number >> 16),
            static_cast<char>(number >> 8), static_cast<char>(number)};
  }
  static std::string frame(char type, char flags, uint32_t stream, const std::string& payload) {
    return big_endian(payload.size()).substr(1) + type + flags + big_endian(stream) + payload;
  }
  // Encodes a header with HPACK. As in real gRPC clients, a header is sent in full once, and
  // afterwards as an index into the dynamic table.
  std::string header(const std::string& name, const std::string& value) {
    constexpr ptrdiff_t kNewestIndex = 62;
    const auto found = std::find(hpack_table_.rbegin(), hpack_table_.rend(), value);
    if (found != hpack_table_.rend()) {
      return {static_cast<char>(0x80 | (kNewestIndex + (found - hpack_table_.rbegin())))};
    }
    hpack_table_.push_back(value);
    // 0x40 starts a literal header that is added to HPACK's dynamic table. All names and values
    // here are shorter than 127 bytes, so each length takes one byte.
    return std::string{'\x40', static_cast<char>(name.size())} + name +
           static_cast<char>(value.size()) + value;
  }
  [[nodiscard]] size_t payload_size() const {
    const auto byte = [this](size_t at) { return size_t{static_cast<uint8_t>(unparsed_[at])}; };
    return byte(0) << 16 | byte(1) << 8 | byte(2);
  }
  // Handles one HTTP/2 frame. Returns true if it ends the response.
  bool handle_frame(char type, char flags, const std::string& payload) {
    require(type != kReset && type != kGoAway, "etcd has ended a stream or a connection");
    if (type == kData) {
      data_ += payload;
    } else if ((type == kSettings || type == kPing) && (flags & kAck) == 0) {
      pending_acks_ += frame(type, kAck, 0, type == kPing ? payload : "");
    }
    return type == kHeaders && (flags & kEndStream) != 0;
  }

  uint32_t stream_id_ = 1;
  std::vector<std::string> hpack_table_;
  std::string method_;
  std::string request_bytes_;
  // Acknowledgements of SETTINGS and PING frames, sent with the next call.
  std::string pending_acks_;
  std::string unparsed_;
  std::string data_;
  size_t consumed_ = 0;
};

class GrpcLoadGenerator final : public LoadGenerator {
 public:
  using Call = std::pair<std::string, std::string>;  // the method and the message
  using RequestFactory = std::function<Call(size_t client)>;
  using ResponseHandler = std::function<void(size_t client, const std::string& message)>;

  GrpcLoadGenerator(RequestFactory make_request, ResponseHandler on_response)
      : make_request_(std::move(make_request)), on_response_(std::move(on_response)) {}
  void on_connect(size_t clients) override { channels_.assign(clients, {}); }
  std::string_view next(size_t client) override {
    const auto [method, message] = make_request_(client);
    return channels_[client].call(method, message);
  }
  ResponseParseStatus read_response(size_t client, std::string_view received) override {
    const std::optional<std::string> message = channels_[client].read_response(received);
    if (message) {
      on_response_(client, *message);
    }
    return message ? ResponseParseStatus::kComplete : ResponseParseStatus::kIncomplete;
  }

 private:
  const RequestFactory make_request_;
  const ResponseHandler on_response_;
  std::vector<GrpcChannel> channels_;
};

std::string call_etcd(uint16_t port, const std::string& method, const std::string& message) {
  std::string response;
  GrpcLoadGenerator generator(
      [&](size_t) { return GrpcLoadGenerator::Call("/etcdserverpb." + method, message); },
      [&response](size_t, const std::string& reply) { response = reply; });
  (void)run_closed_loop({port}, 1, {1}, generator);
  return response;
}

// Sends a count-only Range request for the keys that begin with "key:", and returns the response.
std::string request_key_count(const EtcdStore& store) {
  return call_etcd(store.leader(), "KV/Range",
                   proto_field(1, "key:") + proto_field(2, "key;") + proto_field(9, 1));
}

uint64_t revision_of(const EtcdStore& store) {
  return find_proto_field(find_proto_field(request_key_count(store), 1).bytes, 3).number;
}

}  // namespace

EtcdStore::EtcdStore(const std::string& directory) : StoreUnderTest(3) {
  const auto url = [](int port) { return "http://127.0.0.1:" + std::to_string(port); };
  std::string members;
  for (const uint16_t port : ports()) {
    if (!members.empty()) {
      members += ",";
    }
    members += std::to_string(port) + "=" + url(port + 100);
  }
  std::filesystem::create_directories(directory);
  for (const uint16_t port : ports()) {
    const std::string name = std::to_string(port);
    processes_.push_back(std::make_unique<ChildProcess>(
        Words{find_program("etcd"), "--name", name, "--data-dir", directory + "/" + name,
              "--listen-client-urls", url(port), "--advertise-client-urls", url(port),
              "--listen-peer-urls", url(port + 100), "--initial-advertise-peer-urls",
              url(port + 100), "--initial-cluster", members},
        directory + "/" + name + ".log"));
  }
  for (const uint16_t port : ports()) {
    (void)http_retry({port}, http_request("GET", "/health"));
  }
}

std::string EtcdStore::version() {
  return extract_version(shell_output("etcd --version 2>/dev/null"));
}

uint16_t EtcdStore::leader() const {
  for (const uint16_t port : ports()) {
    const std::string status = call_etcd(port, "Maintenance/Status", "");
    if (find_proto_field(find_proto_field(status, 1).bytes, 2).number ==
        find_proto_field(status, 4).number) {
      return port;
    }
  }
  fail("etcd has no leader");
}

ComparedServer etcd_puts(const EtcdStore& store, uint32_t clients) {
  const auto put = [value = proto_field(2, std::string(100, 'x')),
                    requests = uint64_t{0}](size_t) mutable {
    return GrpcLoadGenerator::Call(
        "/etcdserverpb.KV/Put",
        proto_field(1, "key:" + padded_digits(requests++ * 7'919 % kEtcdKeys)) + value);
  };
  const auto check = [&store](uint64_t puts) {
    return WorkloadEvidence("keys in etcd", find_proto_field(request_key_count(store), 4).number,
                            std::min(puts, kEtcdKeys));
  };
  return {&store, std::make_unique<GrpcLoadGenerator>(put, [](size_t, const std::string&) {}),
          check, clients};
}

// In etcd, a lock writes a key and an unlock deletes it. Each request therefore creates one
// revision, which is how the check below counts the requests that took effect.
ComparedServer etcd_locks(const EtcdStore& store, uint32_t clients) {
  const uint16_t port = store.leader();
  for (uint64_t lease = 1; lease <= clients; ++lease) {
    (void)call_etcd(port, "Lease/LeaseGrant", proto_field(1, 3'600) + proto_field(2, lease));
  }
  // Each client's lock key.
  const auto lock_keys = std::make_shared<std::vector<std::string>>(clients);
  const auto make_request = [lock_keys](size_t client) {
    const std::string& key = (*lock_keys)[client];
    if (key.empty()) {
      return GrpcLoadGenerator::Call("/v3lockpb.Lock/Lock", proto_field(1, padded_digits(client)) +
                                                                proto_field(2, client + 1));
    }
    return GrpcLoadGenerator::Call("/v3lockpb.Lock/Unlock", proto_field(1, key));
  };
  const auto on_response = [lock_keys](size_t client, const std::string& message) {
    (*lock_keys)[client] = find_proto_field(message, 2).bytes;
  };
  const auto check = [&store, before = revision_of(store)](uint64_t requests) {
    return WorkloadEvidence("revisions in etcd", revision_of(store) - before, requests);
  };
  return {&store, std::make_unique<GrpcLoadGenerator>(make_request, on_response), check, clients};
}

}  // namespace quorate::bench
