// SPDX-License-Identifier: Apache-2.0
// The part of a Connection that writes responses: headers, bodies and chunks.
#include <algorithm>
#include <boost/beast/http/status.hpp>

#include "base/assert.h"
#include "base/text.h"
#include "http/connection.h"
#include "http/encoding.h"
#include "http/shared.h"
#include "http/socket_exchange.h"

namespace quorate::http {
namespace {

bool has_no_body(int status) { return status < 200 || status == 204 || status == 304; }

// Replaces control characters, so that text from a client cannot inject headers into the response.
void append_header(std::string_view name, std::string_view value, std::string& out) {
  const size_t begin = out.size();
  out.resize(begin + name.size() + value.size() + 4);
  char* at = std::copy(name.begin(), name.end(), out.data() + begin);
  *at++ = ':';
  *at++ = ' ';
  at = std::transform(value.begin(), value.end(), at, [](char c) {
    return static_cast<unsigned char>(c) < 0x20 || c == 0x7f ? ' ' : c;
  });
  *at++ = '\r';
  *at = '\n';
}

// Compresses the body if the client accepts that and the size makes it worthwhile. This also
// applies to HEAD, whose Content-Length must equal that of a GET.
void maybe_compress_body(const Request& request, Response& response) {
  const size_t size = response.body.size();
  if (response.is_encoded || size < limits::kHttpCompressBytesMin ||
      size > limits::kHttpCompressBytesMax) {
    return;
  }
  response.headers.emplace_back("Vary", "Accept-Encoding");
  std::string compressed;
  const ContentEncoding encoding =
      negotiate_encoding(request.header("Accept-Encoding").value_or(""));
  if (compress_body(encoding, response.body, compressed, limits::kHttpCompressedBytesMax)) {
    response.headers.emplace_back("Content-Encoding", name_of(encoding));
    response.body = std::move(compressed);
  }
}

void add_cluster_header(const Request& request, const ServerOptions& options, Response& response) {
  if (request.header(kClusterHeader).has_value()) {
    response.headers.emplace_back(kClusterHeader, options.cluster_identity());
  }
}

}  // namespace

void Connection::append_head(const Response& response, bool keep_alive, BodyFraming framing) {
  std::string& head = output().appendable_tail();
  const auto reason = boost::beast::http::obsolete_reason(
      boost::beast::http::int_to_status(static_cast<unsigned>(response.status)));
  head.append("HTTP/1.1 ").append(std::to_string(response.status)).append(" ");
  head.append(reason.data(), reason.size()).append("\r\n");
  append_header("Date", shared_->date_header, head);
  if (!has_no_body(response.status)) {
    append_header("Content-Type", response.content_type, head);
    if (framing == BodyFraming::kChunked) {
      append_header("Transfer-Encoding", "chunked", head);
    } else if (framing == BodyFraming::kContentLength) {
      append_header("Content-Length", std::to_string(response.body.size()), head);
    }
  }
  append_header("Connection", keep_alive ? "keep-alive" : "close", head);
  // Without these, a page of another site could load a stored value as a script or an image.
  head += "X-Content-Type-Options: nosniff\r\nCross-Origin-Resource-Policy: same-origin\r\n";
  for (const auto& [name, value] : response.headers) {
    append_header(name, value, head);
  }
  head += "\r\n";
}

bool Connection::send_response(const SocketExchange& exchange, Response response) {
  if (!is_in_state(State::kHandling)) {
    return false;  // the client has gone
  }
  on_disconnect_ = nullptr;
  // A health check never logs in, and the time limit for that must not interrupt its next request.
  const bool keep_alive = exchange.keep_alive() && !shared_->is_draining() && !is_login_overdue();
  maybe_compress_body(exchange.request(), response);
  if (!try_make_room_for(response.body.size())) {
    const Method method = exchange.request().method;
    if (method != Method::kGet && method != Method::kHead) {
      // There is no memory for the response, so close the connection. An error response would tell
      // the client that the request failed, although it may have changed data.
      close();
      return false;
    }
    response = error_response(Status(
        Code::kResourceExhausted,
        "the response buffers of this node are full because clients do not read their responses"));
  }
  add_cluster_header(exchange.request(), shared_->options, response);
  append_head(response, keep_alive, BodyFraming::kContentLength);
  if (exchange.request().method != Method::kHead && !has_no_body(response.status)) {
    output().add(std::move(response.body));
  }
  update_output_reservation();  // update the budget before other connections check it
  if (response.timed_out_group.has_value() && !exchange.is_blocking() &&
      shared_->options.on_timeout) {
    shared_->options.on_timeout(*response.timed_out_group, exchange.start_time(),
                                exchange.route()->doc, exchange.request().caller.get());
  }
  shared_->record_response(exchange.route(), response.status,
                           shared_->now() - exchange.start_time());
  audit_response(*shared_, exchange, response.status);
  finish_response(keep_alive);
  return true;
}

void Connection::finish_response(bool keep_alive) {
  if (keep_alive) {
    enter_state(State::kIdle, shared_->options.idle_timeout);
  } else {
    stop_accepting_requests();
  }
  if (is_processing()) {
    return;  // the running request loop will send the response
  }
  if (keep_alive) {
    wake();
  } else {
    flush();
  }
}

bool Connection::begin_stream(SocketExchange& exchange, Response response,
                              UniqueFunction<void()> on_disconnect) {
  if (!is_in_state(State::kHandling)) {
    return false;
  }
  shared_->record_response(exchange.route(), response.status,
                           shared_->now() - exchange.start_time());
  audit_response(*shared_, exchange, response.status);
  stream_chunked_ = !exchange.is_http_1_0();
  stream_keep_alive_ = stream_chunked_ && exchange.keep_alive() && !shared_->is_draining();
  stream_is_sse_ = response.content_type == "text/event-stream";
  const std::string first_chunk = std::move(response.body);
  response.body.clear();
  add_cluster_header(exchange.request(), shared_->options, response);
  append_head(response, stream_keep_alive_,
              stream_chunked_ ? BodyFraming::kChunked : BodyFraming::kUntilClose);
  state_ = State::kStreaming;
  set_deadline(Instant::never());
  if (stream_is_sse_) {
    ping_at_ = shared_->now() + shared_->options.stream_ping_interval;
  } else {
    ping_at_ = Instant::never();
  }
  on_disconnect_ = std::move(on_disconnect);
  append_chunk(first_chunk);
  flush();
  read();
  return is_in_state(State::kStreaming);
}

void Connection::append_chunk(std::string_view bytes) {
  if (bytes.empty()) {
    return;  // an empty chunk would end the body
  }
  if (!stream_chunked_) {
    output().add(std::string(bytes));
    return;
  }
  std::string size;
  for (size_t n = bytes.size(); n > 0; n >>= 4) {
    size.insert(size.begin(), hex_digit(n));
  }
  output().add(std::move(size.append("\r\n").append(bytes).append("\r\n")));
}

bool Connection::write_stream(std::string_view bytes) {
  if (!is_in_state(State::kStreaming)) {
    return false;
  }
  if (output_bytes() > limits::kHttpStreamBytesMax) {
    close();
    return false;
  }
  append_chunk(bytes);
  flush();
  return is_in_state(State::kStreaming);
}

void Connection::finish_stream() {
  ASSERT(is_in_state(State::kStreaming));
  if (stream_chunked_) {
    output().add("0\r\n\r\n");
  }
  on_disconnect_ = nullptr;
  finish_response(stream_keep_alive_ && !shared_->is_draining());
}

// Sends an error for invalid input, and ends the connection, because we cannot tell where the next
// request would start.
void Connection::fail(int status, Code code, std::string text) {
  Response response = error_response(Status(code, std::move(text)));
  response.status = status;
  fail(std::move(response));
}

void Connection::fail(Response response) {
  append_head(response, false, BodyFraming::kContentLength);
  output().add(std::move(response.body));
  shared_->record_response(nullptr, response.status, Duration());
  parser_.reset();  // frees a partly received body before the response is sent
  parsed_bytes_ = 0;
  stop_accepting_requests();
  drop_input();
  flush();
}

}  // namespace quorate::http
