// SPDX-License-Identifier: Apache-2.0
// Fuzz targets for network input: the Redis protocol, HTTP and JSON, each all the way to the
// machines of all services, and the frames between nodes.
#include <boost/json/parse.hpp>
#include <string>
#include <vector>

#include "base/text.h"
#include "coherence/messages.h"
#include "http/credentials.h"
#include "http/encoding.h"
#include "node/replica/group.h"
#include "node/request/forward.h"
#include "raft/message.h"
#include "rpc/frame.h"
#include "server/console/sample.h"
#include "server/services/resp_harness_test.h"
#include "test/fuzz/input_test.h"

namespace quorate::fuzz {
namespace {

// ---- the Redis protocol -------------------------------------------------------------------------

// Parses the commands in `bytes`, feeding the parser `piece` bytes at a time.
std::vector<std::string> parsed(std::string_view bytes, size_t piece) {
  std::vector<std::string> words;
  resp::Parser parser;
  for (size_t begin = 0, end = 0; begin < bytes.size();) {
    const resp::Parser::Outcome outcome = parser.next(bytes.substr(begin, end - begin));
    if (outcome == resp::Parser::Outcome::kError ||
        (outcome == resp::Parser::Outcome::kNeedMore && end == bytes.size())) {
      break;
    }
    if (outcome == resp::Parser::Outcome::kNeedMore) {
      end = std::min(end + piece, bytes.size());
      continue;
    }
    if (outcome == resp::Parser::Outcome::kCommand) {
      words.insert(words.end(), parser.arguments().begin(), parser.arguments().end());
    }
    begin += parser.consumed();
  }
  return words;
}

void run_resp(Input& input) {
  static constexpr std::string_view kOptions[] = {
      "NX",    "XX",   "GET",   "EX",    "PX",     "PXAT",  "KEEPTTL", "COUNT", "MATCH", "GT",
      "LEASE", "WAIT", "OWNER", "TTL",   "PREFIX", "LIMIT", "AFTER",   "MODE",  "KEY",   "DELAY",
      "3",     "ID",   "FORCE", "ASYNC", "TYPE",   "BYTE",  "BIT",     "ON",    "OFF",   "REPLACE"};
  resp::ServerHarness harness;
  for (int steps = 0; steps < 40 && !input.empty(); ++steps) {
    const size_t step = input.below(16);
    resp::TestPeer& peer = harness.peer(step % 4 == 3 ? "b" : "a");
    if (step == 14) {
      const std::string_view bytes = input.bytes(255);
      ASSERT(parsed(bytes, 1 + input.below(8)) == parsed(bytes, bytes.size()),
             "it makes no difference how the bytes arrive");
      (void)peer.round_trip(bytes);
    } else if (step == 15) {
      harness.clock.advance(Duration::seconds(input.byte()));
      harness.timer.fire();
    } else {
      const resp::CommandTable::Entry* entry =
          input.one_of(harness.frontend.context().table.commands());
      std::vector<std::string> words = {entry->name};
      if (!entry->subcommands.empty()) {
        words.push_back(input.one_of(entry->subcommands)->name.substr(entry->name.size() + 1));
      }
      for (size_t left = input.below(9); left > 0; --left) {
        words.push_back(input.below(4) == 3 ? std::string(input.one_of(kOptions)) : input.text());
      }
      (void)peer.round_trip(resp::command_of(words));
    }
  }
}

// ---- HTTP ---------------------------------------------------------------------------------------

std::string any_target(const http::Router::Route& route, Input& input) {
  std::string target;
  for (const std::string_view segment : route.segments) {
    const bool is_parameter = segment.starts_with('{');
    target += "/" + (is_parameter ? percent_encode(input.text()) : std::string(segment));
  }
  for (size_t left = input.below(4); left > 0 && !route.doc.parameters.empty(); --left) {
    target += !target.contains('?') ? "?" : "&";
    target += std::string(input.one_of(route.doc.parameters).name) + "=";
    target += input.below(4) == 3 ? "true" : percent_encode(input.text());
  }
  return target;
}

void expect_valid(const http::Response& response) {
  if (response.content_type == "application/json" && !response.body.empty()) {
    boost::system::error_code error;
    (void)boost::json::parse(response.body, error, {}, {.max_depth = 200});
    ASSERT(!error, "a response is valid JSON");
  }
}

// Clients that wait for their responses, until they disconnect.
class Callers {
 public:
  ~Callers() {
    for (const std::shared_ptr<http::RecordingExchange>& exchange : exchanges_) {
      exchange->disconnect();
      expect_valid(exchange->sent_response);
    }
  }
  void add(std::shared_ptr<http::RecordingExchange> exchange) {
    exchanges_.push_back(std::move(exchange));
  }

 private:
  std::vector<std::shared_ptr<http::RecordingExchange>> exchanges_;
};

// Sends requests to existing routes, with mutated examples as their bodies.
void run_json(Input& input) {
  resp::ServerHarness harness;
  http::Router& router = harness.router();
  Callers callers;
  for (int steps = 0; steps < 30 && !input.empty(); ++steps) {
    const http::Router::Route& route = input.one_of(router.routes());
    const std::string target = any_target(route, input);
    std::string example(route.doc.body_example);
    if (!route.doc.body_extra_fields.empty() && !example.empty() && input.flag()) {
      example.back() = ',';
      example += route.doc.body_extra_fields.substr(1);
    }
    callers.add(http::start_test_request(router, route.doc.method, target, input.changed(example)));
    harness.clock.advance(Duration::millis(input.below(4) == 3 ? 100'000 : 1));
  }
}

// Sends arbitrary bytes as the target, the headers and the body, as if Beast had parsed them.
void run_http(Input& input) {
  static constexpr std::string_view kHeaders[] = {
      "Idempotency-Key",     "Idempotency-Age", "Quorate-Timeout", "Quorate-Fence",
      "Quorate-Consistency", "If-Match",        "If-None-Match",   "Accept",
      "Content-Type",        "Last-Event-ID"};
  (void)http::read_credentials(input.changed("Basic YTpi"));
  (void)http::negotiate_encoding(input.changed("gzip;q=0.5, zstd"));
  const http::ContentEncoding encoding =
      *http::parse_content_encoding(input.flag() ? "gzip" : "zstd");
  (void)http::decompress_body(encoding, input.bytes(200), 100'000);
  resp::ServerHarness harness;
  http::Router& router = harness.router();
  Callers callers;
  for (int steps = 0; steps < 10 && !input.empty(); ++steps) {
    const http::Router::Route& route = input.one_of(router.routes());
    const std::string target = input.changed(any_target(route, input));
    const std::string values[] = {input.text(), input.text()};
    const http::TestHeaders headers = {{input.one_of(kHeaders), values[0]},
                                       {input.one_of(kHeaders), values[1]}};
    const std::string body(input.bytes(255));
    callers.add(http::start_test_request(router, route.doc.method, target, body, headers));
  }
}

// ---- between nodes ------------------------------------------------------------------------------

void read_raft_item(const Buffer& bytes) {
  raft::SingleAppend append;
  raft::AppendAck answer;
  const Result<raft::Message> message = raft::decode_message(bytes);
  if (raft::decode(bytes.view(), bytes, append) && message.ok()) {
    ASSERT(*message == raft::to_message(append), "the quick decoder agrees with the general one");
  }
  if (raft::decode(bytes.view(), answer) && message.ok()) {
    ASSERT(*message == raft::to_message(answer));
  }
  if (message.ok()) {
    std::string again;
    raft::encode(*message, again);
    const Result<raft::Message> back = raft::decode_message(Buffer::adopt(std::move(again)));
    ASSERT(back.ok() && *back == *message);
  }
}

// Every decoder gets every item, regardless of the item's kind.
void run_frames(Input& input) {
  rpc::FrameReader reader(Buffer::adopt(std::string(input.rest())));
  for (rpc::FrameItem item; reader.next(item);) {
    std::string_view bytes = item.bytes.view();
    read_raft_item(item.bytes);
    node::StateDigest digest;
    (void)node::decode(bytes, digest);
    (void)node::decode_request(bytes, Instant::from_nanos(1'000'000'000));
    (void)node::decode_answer(bytes);
    (void)coherence::decode_message(bytes);
    (void)server::decode_sample(bytes);
    (void)coherence::consume_fill_header(bytes);
  }
}

}  // namespace

std::span<const Target> protocol_targets() {
  static constexpr Target kTargets[] = {
      {"resp", run_resp}, {"http", run_http}, {"json", run_json}, {"frames", run_frames}};
  return kTargets;
}

}  // namespace quorate::fuzz
