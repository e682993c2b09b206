// SPDX-License-Identifier: Apache-2.0
#include "http/docs_page.h"

#include <algorithm>
#include <boost/json.hpp>
#include <map>
#include <vector>

#include "base/status.h"
#include "base/text.h"
#include "http/encoding.h"
#include "http/json.h"

namespace quorate::http {
namespace {

std::string_view place_of(ParameterLocation in) {
  switch (in) {
    case ParameterLocation::kPath: return "path";
    case ParameterLocation::kQuery: return "query";
    case ParameterLocation::kHeader: return "header";
  }
  return "query";
}

// In OpenAPI, a path parameter cannot span several segments, so "{key...}" becomes "{key}".
std::string plain_pattern(std::string_view pattern) {
  std::string text(pattern);
  for (size_t at = text.find("...}"); at != std::string::npos; at = text.find("...}")) {
    text.erase(at, 3);
  }
  return text;
}

bool is_json(std::string_view example) {
  return example.starts_with("{") || example.starts_with("[");
}

boost::json::value parsed(std::string_view text) {
  boost::system::error_code error;
  boost::json::value value = boost::json::parse({text.data(), text.size()}, error);
  if (error) {
    return boost::json::value();
  }
  return value;
}

constexpr std::string_view kDuration = R"("pattern":"^[0-9]+(ms|s|m|h|d)?$")";
constexpr std::string_view kNotNegative = R"("minimum":0)";

// Extra constraints, such as a minimum, for the OpenAPI schema of a request field. The constraints
// are looked up by field name, because a name has the same meaning in all routes.
struct SchemaConstraint {
  std::string_view name;
  std::string_view type;
  std::string_view keywords;  // JSON Schema keywords, without the enclosing braces
};
constexpr SchemaConstraint kBounds[] = {
    {"consistency", "string", R"("enum":["linearizable","follower","bounded","eventual"])"},
    {"when", "string", R"("enum":["always","if_forever","if_ending","if_later","if_sooner"])"},
    {"format", "string", R"("enum":["lines","events"])"},
    {"Idempotency-Key", "string", R"("minLength":1,"maxLength":256)"},
    {"fence", "string", R"("pattern":"^[^=].*=[0-9]+$")"},
    {"ttl", "string", kDuration},
    {"timeout", "string", kDuration},
    {"bound", "string", kDuration},
    {"wait", "string", kDuration},
    {"delay", "string", kDuration},
    {"lease", "string", kDuration},
    {"period", "string", kDuration},
    // These are amounts to add or values to compare, so they may be negative.
    {"by", "integer", ""},
    {"equals", "integer", ""},
    {"from", "integer", ""},
    {"above", "integer", ""},
    {"to", "integer", ""},
    {"below", "integer", ""},
};

void write_bounds(std::string_view name, std::string_view type, JsonWriter& json) {
  const auto* const bound = std::find_if(
      std::begin(kBounds), std::end(kBounds),
      [&](const SchemaConstraint& each) { return each.name == name && each.type == type; });
  std::string_view keywords;
  if (bound != std::end(kBounds)) {
    keywords = bound->keywords;
  } else if (type == "integer") {
    keywords = kNotNegative;
  }
  const boost::json::value all = parsed("{" + std::string(keywords) + "}");
  for (const auto& [keyword, value] : all.get_object()) {
    json.key({keyword.data(), keyword.size()}).raw(boost::json::serialize(value));
  }
}

void write_parameters(const RouteDoc& text, JsonWriter& json) {
  json.key("parameters").begin_array();
  for (const ParameterDoc& parameter : text.parameters) {
    json.begin_object().field("name", parameter.name).field("in", place_of(parameter.in));
    json.field("required", parameter.in == ParameterLocation::kPath)
        .field("description", parameter.text);
    json.key("schema").begin_object().field("type", parameter.type);
    write_bounds(parameter.name, parameter.type, json);
    json.end_object().end_object();
  }
  json.end_array();
}

std::string_view type_of(const boost::json::value& example) {
  switch (example.kind()) {
    case boost::json::kind::null: return "";
    case boost::json::kind::bool_: return "boolean";
    case boost::json::kind::int64:
    case boost::json::kind::uint64: return "integer";
    case boost::json::kind::double_: return "number";
    case boost::json::kind::string: return "string";
    case boost::json::kind::array: return "array";
    case boost::json::kind::object: return "object";
  }
  return "";
}

struct SchemaOptions {
  bool is_answer = false;
  bool may_be_null = false;
  std::string_view name = {};  // the field's name; empty for the root and for a list item
};

void write_schema(const boost::json::value& example, SchemaOptions shape, JsonWriter& json);

// Derives the schema of a list's elements from an example list. If the example mixes types, the
// schema allows any type. If the example contains a null, the schema allows null elements.
void write_items(boost::json::array list, SchemaOptions shape, JsonWriter& json) {
  json.key("items");
  const size_t before = list.size();
  list.erase(std::remove_if(list.begin(), list.end(),
                            [](const boost::json::value& each) { return each.is_null(); }),
             list.end());
  shape.may_be_null = list.size() < before;
  shape.name = {};
  const bool is_one_kind =
      !list.empty() && std::all_of(list.begin(), list.end(), [&](const boost::json::value& each) {
        return type_of(each) == type_of(list.front());
      });
  if (is_one_kind && (list.size() == 1 || !list.front().is_object())) {
    write_schema(list.front(), shape, json);
  } else {
    json.begin_object();
    if (is_one_kind) {
      json.field("type", "object");
    }
    json.end_object();
  }
}

// Derives a schema from an example. The examples only show the common case, so the schema is
// lenient: no field is required, other fields are allowed, and each field of a response may be null
// unless it is a list.
void write_schema(const boost::json::value& example, SchemaOptions shape, JsonWriter& json) {
  const std::string_view type = type_of(example);
  const bool is_scalar = !example.is_object() && !example.is_array();
  const bool is_field = is_scalar || (example.is_object() && !shape.name.empty());
  json.begin_object();
  if (!type.empty()) {
    json.field("type", type);
    if (shape.may_be_null || (shape.is_answer && is_field)) {
      json.field("nullable", true);
    }
    if (!shape.is_answer) {
      write_bounds(shape.name, type, json);
    }
  }
  shape.may_be_null = false;
  if (example.is_object()) {
    json.key("properties").begin_object();
    for (const auto& [name, value] : example.get_object()) {
      shape.name = {name.data(), name.size()};
      json.key(shape.name);
      write_schema(value, shape, json);
    }
    json.end_object();
  } else if (example.is_array()) {
    write_items(example.get_array(), shape, json);
  }
  json.end_object();
}

struct MediaTypeDoc {
  std::string_view type;
  std::string_view example;
  bool is_answer = false;
  std::string_view more = {};  // fields that add to or replace those of the example
};

void write_content(const MediaTypeDoc& content, JsonWriter& json) {
  json.key(content.type).begin_object();
  json.key("schema");
  boost::json::value shape = parsed(content.example);
  if (content.type != "application/json") {
    json.begin_object().field("type", "string");
    if (content.type == "application/octet-stream") {
      json.field("format", "binary");
    }
    json.end_object();
  } else {
    if (const boost::json::value more = parsed(content.more); more.is_object()) {
      for (const auto& [name, value] : more.get_object()) {
        shape.as_object()[name] = value;
      }
    }
    write_schema(shape, {.is_answer = content.is_answer}, json);
  }
  if (is_json(content.example) && !shape.is_null()) {
    json.key("example").raw(content.example);
  } else if (!content.example.empty()) {
    json.field("example", content.example);
  }
  json.end_object();
}

void write_operation(const RouteDoc& text, JsonWriter& json) {
  json.key(lower_case(name_of(text.method))).begin_object();
  json.field("summary", text.summary).key("tags").begin_array().text(text.group).end_array();
  write_parameters(text, json);
  if (text.body != BodyKind::kNone) {
    json.key("requestBody").begin_object().key("content").begin_object();
    write_content({text.body == BodyKind::kRaw ? "application/octet-stream" : "application/json",
                   text.body_example, false, text.body_more},
                  json);
    json.end_object().end_object();
  }
  json.key("responses").begin_object().key("200").begin_object().field("description", "Done.");
  json.key("content").begin_object();
  std::string_view type = "text/plain";
  if (is_json(text.answer_example)) {
    type = "application/json";
  } else if (text.answer_example.starts_with("<!doc")) {
    type = "text/html";
  }
  write_content(
      {text.streams ? "text/event-stream" : type, text.answer_example, true, text.answer_more},
      json);
  if (text.streams && is_json(text.answer_example)) {
    write_content({"application/x-ndjson", text.answer_example, true}, json);
  }
  if (text.answers_raw) {
    write_content({"application/octet-stream", "", true}, json);
  }
  json.end_object().end_object().key("default").begin_object();
  json.field("$ref", "#/components/responses/Error").end_object();
  json.end_object().end_object();
}

void write_error_schema(JsonWriter& json) {
  json.key("components").begin_object().key("responses").begin_object().key("Error");
  json.begin_object().field(
      "description", "The request was rejected or failed; `retry` says whether to try again.");
  json.key("content").begin_object().key("application/json").begin_object();
  json.key("schema").begin_object().field("type", "object").key("properties").begin_object();
  json.key("error").begin_object().field("type", "object").key("properties").begin_object();
  json.key("code").begin_object().field("type", "string").key("enum").begin_array();
  for (const StatusCodeInfo& row : code_table()) {
    if (row.code != Code::kOk) {
      json.text(row.name);
    }
  }
  json.end_array().end_object();
  json.key("reason").begin_object().field("type", "string");
  json.field("description",
             "The specific cause. Only some errors have one, and later releases may add values.");
  json.key("enum").begin_array();
  for (const ErrorReasonInfo& row : reason_table().subspan(1)) {
    json.text(row.name);
  }
  json.end_array().end_object();
  json.key("message").begin_object().field("type", "string").end_object();
  json.key("retry").begin_object().field("type", "string").key("enum").begin_array();
  json.text("no").text("safe").text("with_key").end_array().end_object();
  json.key("details").begin_object().field("type", "object").end_object();
  json.end_object().end_object().end_object().end_object().end_object().end_object();
  json.end_object().end_object().end_object();
}

std::string escape_html(std::string_view text) {
  std::string out;
  for (const char c : text) {
    switch (c) {
      case '&': out += "&amp;"; break;
      case '<': out += "&lt;"; break;
      case '>': out += "&gt;"; break;
      default: out += c;
    }
  }
  return out;
}

constexpr std::string_view kStyle =
    "<style>"
    "body{font:16px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem;"
    "color:#1c2733}"
    "h2{margin-top:2.5rem;border-bottom:1px solid #ccd5dd}"
    "section{margin:1.5rem 0}"
    "code,pre{font:14px/1.4 ui-monospace,monospace;background:#f2f5f7;border-radius:4px}"
    "code{padding:.1rem .3rem}"
    "pre{padding:.6rem .8rem;overflow-x:auto}"
    "b.m{display:inline-block;min-width:4.5rem;color:#06629a}"
    "nav ul{columns:22rem 2;list-style:none;padding:0;margin:.3rem 0 1rem}"
    "nav code{background:none;padding:0}"
    "nav b.m{min-width:4rem;font-size:.8rem}"
    "a{color:#06629a}nav a,h2 a,section a{color:inherit;text-decoration:none}"
    "nav a:hover code,section a:hover code{text-decoration:underline}"
    "table{border-collapse:collapse}"
    "section td:first-child{min-width:10rem}"
    "section td:nth-child(2),section td:nth-child(3){min-width:3.5rem;color:#5a6a78}"
    "small{color:#5a6a78}small+pre{margin-top:.2rem}"
    "td,th{text-align:left;padding:.15rem 1rem .15rem 0;vertical-align:top}"
    "@media(max-width:45rem){table{display:block;overflow-x:auto}"
    "section tr{display:block;margin-bottom:.5rem}"
    "section td:nth-child(n){display:inline-block;min-width:0}"
    "section td:last-child{display:block}section th{display:none}}"
    "@media(prefers-color-scheme:dark){body{background:#12181e;color:#d8e0e7}"
    "code,pre{background:#1e2830}b.m,a{color:#6cbcf0}h2{border-color:#3a4650}"
    "small,section td:nth-child(2),section td:nth-child(3){color:#93a1ad}}"
    "</style>";

constexpr std::string_view kPageExample = "<!doctype html>...";

// A script that puts the page's real address into the curl example. Behind a proxy, only the
// browser knows that address.
constexpr std::string_view kTryHere =
    "<script>const e=document.getElementById('try');"
    "e.textContent=e.textContent.replaceAll('http://127.0.0.1:8001',location.origin)</script>";

// Returns the URL fragment for a heading: its letters and digits in lower case, with one hyphen for
// each run of other characters.
std::string anchor_of(std::string_view text) {
  std::string anchor;
  for (const char c : lower_case(text)) {
    const bool plain = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9');
    if (plain || (!anchor.empty() && anchor.back() != '-')) {
      anchor += plain ? c : '-';
    }
  }
  return anchor;
}

std::string title_of(const RouteDoc& text) {
  return std::string(name_of(text.method)) + " " + std::string(text.pattern);
}

std::string link_to(const RouteDoc& text) {
  std::string out = "<a href=\"#" + anchor_of(title_of(text)) + "\"><b class=m>";
  out.append(name_of(text.method)).append("</b> <code>").append(escape_html(text.pattern));
  return out + "</code></a>";
}

void write_contents(const Router& router, std::string& out) {
  std::string_view group;
  out += "<nav>";
  for (const Router::Route& route : router.routes()) {
    if (route.text.group != group) {
      if (!group.empty()) {
        out += "</ul>";
      }
      group = route.text.group;
      out.append("<a href=\"#").append(anchor_of(group)).append("\"><b>").append(group);
      out += "</b></a><ul>";
    }
    out += "<li>" + link_to(route.text);
  }
  out += "</ul><a href=\"#errors\"><b>Errors</b></a></nav>";
}

void write_route(const RouteDoc& text, std::string& out) {
  out.append("<section id=\"").append(anchor_of(title_of(text))).append("\">");
  out.append(link_to(text)).append("<p>").append(escape_html(text.summary)).append("</p>");
  if (!text.parameters.empty()) {
    out += "<table>";
    for (const ParameterDoc& parameter : text.parameters) {
      out.append("<tr><td><code>").append(parameter.name).append("</code><td>");
      out.append(place_of(parameter.in)).append("<td>").append(parameter.type).append("<td>");
      out += escape_html(parameter.text);
    }
    out += "</table>";
  }
  if (!text.body_example.empty()) {
    out.append("<small>body</small><pre>").append(escape_html(text.body_example));
    out += "</pre>";
  }
  if (!text.body_more.empty()) {
    out.append("<small>optional fields</small><pre>").append(escape_html(text.body_more));
    out += "</pre>";
  }
  if (!text.answer_example.empty()) {
    out.append("<small>answer</small><pre>").append(escape_html(text.answer_example));
    out += "</pre>";
  }
  out += "</section>\n";
}

}  // namespace

std::string openapi_document(const Router& router, std::string_view version) {
  std::map<std::string, std::vector<const RouteDoc*>> by_path;
  for (const Router::Route& route : router.routes()) {
    by_path[plain_pattern(route.text.pattern)].push_back(&route.text);
  }
  std::string out;
  JsonWriter json(out);
  json.begin_object().field("openapi", "3.0.3").key("info").begin_object();
  json.field("title", "Quorate").field("version", version).end_object();
  json.key("paths").begin_object();
  for (const auto& [path, texts] : by_path) {
    json.key(path).begin_object();
    for (const RouteDoc* text : texts) {
      write_operation(*text, json);
    }
    json.end_object();
  }
  json.end_object();
  write_error_schema(json);
  json.end_object();
  return out + "\n";
}

std::string docs_page(const Router& router, std::string_view version) {
  std::string out =
      "<!doctype html><html lang=en><meta charset=utf-8>"
      "<title>Quorate HTTP API</title>"
      "<meta name=viewport content=\"width=device-width\">";
  out.append(kStyle).append("<h1>Quorate HTTP API</h1><p>Version ").append(version);
  out +=
      ". OpenAPI specification: <a href=/openapi.json>/openapi.json</a>. Responses have the "
      "headers <code>Quorate-Group</code>, <code>Quorate-Index</code>, <code>Quorate-Node</code> "
      "and <code>Quorate-Staleness-Ms</code>.</p><pre id=try>curl -X PUT --data-binary hello "
      "'http://127.0.0.1:8001/v1/kv/greeting?ttl=1h'\n"
      "curl http://127.0.0.1:8001/v1/kv/greeting</pre>";
  out += kTryHere;
  write_contents(router, out);
  std::string_view group;
  for (const Router::Route& route : router.routes()) {
    if (route.text.group != group) {
      group = route.text.group;
      out.append("<h2 id=\"").append(anchor_of(group)).append("\">").append(group);
      out += "</h2>\n";
    }
    write_route(route.text, out);
  }
  out +=
      "<h2 id=errors>Errors</h2>"
      "<p>Every error has the body <code>{\"error\":{\"code\",\"message\","
      "\"retry\",\"details\"}}</code>. If <code>retry</code> is <code>safe</code>, the request "
      "had no effect. If it is <code>with_key</code>, the request may have taken effect; repeat "
      "the request with the same "
      "<code>Idempotency-Key</code>.</p><section><table><tr><th>code<th>HTTP<th>retry<th>meaning";
  for (const StatusCodeInfo& row : code_table()) {
    if (row.code != Code::kOk) {
      out.append("<tr><td><code>").append(row.name).append("</code><td>");
      out.append(std::to_string(row.http)).append("<td>").append(name_of(row.retry));
      out.append("<td>").append(escape_html(row.meaning));
    }
  }
  out +=
      "</table></section><p>Some errors also have a <code>reason</code>. Programs should compare "
      "the reason and the code, but never the message, which may change.</p>"
      "<section><table><tr><th>reason<th>usual code<th>message";
  for (const ErrorReasonInfo& row : reason_table().subspan(1)) {
    out.append("<tr><td><code>").append(row.name).append("</code><td><code>");
    out.append(row_of(row.code).name).append("</code><td>").append(escape_html(row.message));
  }
  return out + "</table></section></html>\n";
}

void bind_docs(Router& router, std::string_view version) {
  // A page is rendered for its first request, when the router also has these two routes.
  const auto serve = [&router, version](std::string_view type, decltype(&docs_page) render) {
    return [&router, type, render, text = std::string(version), body = std::optional<StaticBody>()](
               const Request& request, const Responder& responder) mutable {
      if (!body.has_value()) {
        body.emplace(render(router, text));
      }
      Response response{.content_type = type, .headers = {{"Vary", "Accept-Encoding"}}};
      body->copy_to(response, request);
      responder.send(std::move(response));
    };
  };
  router.add({.method = Method::kGet,
              .pattern = "/openapi.json",
              .group = "Documentation",
              .summary = "This API as an OpenAPI 3 document.",
              .answer_example = R"({"openapi":"3.0.3"})",
              .access = RouteAccess::kAnyone},
             serve("application/json", openapi_document));
  router.add({.method = Method::kGet,
              .pattern = "/docs",
              .group = "Documentation",
              .summary = "This page.",
              .answer_example = kPageExample,
              .access = RouteAccess::kAnyone},
             serve("text/html; charset=utf-8", docs_page));
}

}  // namespace quorate::http
