// SPDX-License-Identifier: Apache-2.0
#include "http/message.h"

#include <algorithm>

#include "base/assert.h"
#include "base/text.h"
#include "http/json.h"

namespace quorate::http {
namespace {

bool header_names_equal(std::string_view a, std::string_view b) {
  return a.size() == b.size() && std::equal(a.begin(), a.end(), b.begin(), [](char x, char y) {
           return lower_case_of(x) == lower_case_of(y);
         });
}

}  // namespace

std::string_view name_of(Method method) {
  switch (method) {
    case Method::kGet: return "GET";
    case Method::kHead: return "HEAD";
    case Method::kPut: return "PUT";
    case Method::kPost: return "POST";
    case Method::kDelete: return "DELETE";
    case Method::kOptions: return "OPTIONS";
    case Method::kOther: break;
  }
  return "OTHER";
}

std::optional<std::string_view> Request::header(std::string_view name) const {
  for (const auto& [header_name, value] : headers) {
    if (header_names_equal(header_name, name)) {
      return value;
    }
  }
  return std::nullopt;
}

std::optional<std::string_view> Request::query_value(std::string_view name) const {
  for (const auto& [query_name, value] : query) {
    if (query_name == name) {
      return value;
    }
  }
  return std::nullopt;
}

const std::string& Request::path_parameter(std::string_view name) const {
  for (const auto& [parameter_name, value] : path_parameters) {
    if (parameter_name == name) {
      return value;
    }
  }
  ASSERT(false, "the route's pattern has no parameter with this name");
  static const std::string kNone;
  return kNone;
}

Response error_response(const Status& status, std::string_view details) {
  const StatusCodeInfo& info = info_of(status.code());
  Response response;
  response.status = info.http_status;
  // A message may quote a client's input, which need not be valid UTF-8.
  std::string message = status.message();
  if (!is_utf8(message)) {
    std::replace_if(message.begin(), message.end(), [](char c) { return (c & 0x80) != 0; }, '?');
  }
  JsonWriter json(response.body);
  json.begin_object().key("error").begin_object();
  json.field("code", info.name);
  if (status.reason() != Reason::kNone) {
    json.field("reason", info_of(status.reason()).name);
  }
  json.field("message", message.empty() ? info.description : message);
  // The outcome of a forgotten request stays unknown, however often it is retried.
  const bool is_outside_dedup_window = status.reason() == Reason::kOutsideDedupWindow;
  json.field("retry", name_of(is_outside_dedup_window ? RetrySafety::kNo : info.retry));
  json.key("details").raw(details.empty() ? "{}" : details);
  json.end_object().end_object();
  response.body += '\n';
  return response;
}

std::string sse_event(std::string_view event, std::string_view id, std::string_view data) {
  std::string text;
  if (!event.empty()) {
    text.append("event: ").append(event).append("\n");
  }
  if (!id.empty()) {
    text.append("id: ").append(id).append("\n");
  }
  do {  // each line of the data needs its own prefix
    const size_t end = data.find('\n');
    text.append("data: ").append(data.substr(0, end)).append("\n");
    if (end == std::string_view::npos) {
      data = std::string_view();
    } else {
      data = data.substr(end + 1);
    }
  } while (!data.empty());
  return text + "\n";
}

const Request& Responder::request() const { return exchange_->request(); }

void Responder::send(Response response) const { exchange_->send(std::move(response)); }

void Responder::fail(const Status& status, std::string_view details) const {
  exchange_->send(error_response(status, details));
}

void Responder::on_disconnect(UniqueFunction<void()> callback) const {
  exchange_->on_disconnect(std::move(callback));
}

std::shared_ptr<BodyStream> Responder::stream(Response response,
                                              UniqueFunction<void()> callback) const {
  return exchange_->stream(std::move(response), std::move(callback));
}

}  // namespace quorate::http
