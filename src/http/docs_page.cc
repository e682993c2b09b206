// SPDX-License-Identifier: Apache-2.0
#include "http/docs_page.h"

#include <algorithm>
#include <boost/json.hpp>
#include <map>
#include <vector>

#include "base/format.h"
#include "base/status.h"
#include "base/text.h"
#include "http/bind_console.h"
#include "http/encoding.h"
#include "http/json.h"

namespace quorate::http {
namespace {

constexpr std::string_view kInternalHeading = "Internal";
constexpr std::string_view kInternalNote =
    "Only Quorate's own programs call these routes. They may change with any release.";

bool is_internal(const RouteDoc& doc) { return doc.audience == verb::Audience::kOwnPrograms; }

std::string_view heading_of(const RouteDoc& doc) {
  return is_internal(doc) ? kInternalHeading : doc.group;
}

// Returns the routes to document, with the internal ones last.
std::vector<const RouteDoc*> documented_routes(const Router& router) {
  std::vector<const RouteDoc*> docs;
  for (const Router::Route& route : router.routes()) {
    docs.push_back(&route.doc);
  }
  std::ranges::stable_partition(docs, [](const RouteDoc* doc) { return !is_internal(*doc); });
  return docs;
}

std::string_view location_name(ParameterLocation in) {
  switch (in) {
    case ParameterLocation::kPath: return "path";
    case ParameterLocation::kQuery: return "query";
    case ParameterLocation::kHeader: return "header";
  }
  return "query";
}

// In OpenAPI, a path parameter cannot span several segments, so "{key...}" becomes "{key}".
std::string openapi_path(std::string_view pattern) {
  std::string text(pattern);
  for (size_t at = text.find("...}"); at != std::string::npos; at = text.find("...}")) {
    text.erase(at, 3);
  }
  return text;
}

bool is_json(std::string_view example) {
  return example.starts_with("{") || example.starts_with("[");
}

boost::json::value parse_json_or_null(std::string_view text) {
  boost::system::error_code error;
  boost::json::value value = boost::json::parse({text.data(), text.size()}, error);
  if (error) {
    return boost::json::value();
  }
  return value;
}

constexpr std::string_view kDurationPattern = R"("pattern":"^[0-9]+(ms|s|m|h|d)?$")";
constexpr std::string_view kNonNegativeConstraint = R"("minimum":0)";

// Extra constraints, such as a minimum, for the OpenAPI schema of a request field. The constraints
// are looked up by field name, because a name has the same meaning in all routes.
struct SchemaConstraint {
  std::string_view name;
  std::string_view type;
  std::string_view keywords;  // JSON Schema keywords, without the enclosing braces
};
constexpr SchemaConstraint kSchemaConstraints[] = {
    {"consistency", "string", R"("enum":["linearizable","follower","bounded","eventual"])"},
    {"when", "string", R"("enum":["always","nx","xx","gt","lt"])"},
    {"format", "string", R"("enum":["lines","events"])"},
    {"Idempotency-Key", "string", R"("minLength":1,"maxLength":256)"},
    {"fence", "string", R"("pattern":"^[^=].*=[0-9]+$")"},
    {"ttl", "string", kDurationPattern},
    {"timeout", "string", kDurationPattern},
    {"bound", "string", kDurationPattern},
    {"wait", "string", kDurationPattern},
    {"delay", "string", kDurationPattern},
    {"lease", "string", kDurationPattern},
    {"period", "string", kDurationPattern},
    // These are amounts to add or values to compare, so they may be negative.
    {"by", "integer", ""},
    {"equals", "integer", ""},
    {"from", "integer", ""},
    {"above", "integer", ""},
    {"to", "integer", ""},
    {"below", "integer", ""},
};

void write_constraints(std::string_view name, std::string_view type, JsonWriter& json) {
  const auto* const constraint = std::find_if(
      std::begin(kSchemaConstraints), std::end(kSchemaConstraints),
      [&](const SchemaConstraint& each) { return each.name == name && each.type == type; });
  std::string_view keywords;
  if (constraint != std::end(kSchemaConstraints)) {
    keywords = constraint->keywords;
  } else if (type == "integer") {
    keywords = kNonNegativeConstraint;
  }
  const boost::json::value constraints = parse_json_or_null("{" + std::string(keywords) + "}");
  for (const auto& [keyword, value] : constraints.get_object()) {
    json.key({keyword.data(), keyword.size()}).raw(boost::json::serialize(value));
  }
}

void write_parameters(const RouteDoc& doc, JsonWriter& json) {
  json.key("parameters").begin_array();
  for (const ParameterDoc& parameter : doc.parameters) {
    json.begin_object()
        .field("name", parameter.name)
        .field("in", location_name(parameter.location));
    json.field("required", parameter.location == ParameterLocation::kPath)
        .field("description", parameter.description);
    json.key("schema").begin_object().field("type", parameter.type);
    write_constraints(parameter.name, parameter.type, json);
    json.end_object().end_object();
  }
  json.end_array();
}

std::string_view json_type_name(const boost::json::value& example) {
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
  bool is_response = false;
  bool may_be_null = false;
  std::string_view name = {};  // the field's name; empty for the root and for a list item
};

void write_schema(const boost::json::value& example, SchemaOptions options, JsonWriter& json);

// Derives the schema of a list's elements from an example list. If the example mixes types, the
// schema allows any type. If the example contains a null, the schema allows null elements.
void write_items(boost::json::array list, SchemaOptions options, JsonWriter& json) {
  json.key("items");
  const size_t original_size = list.size();
  list.erase(std::remove_if(list.begin(), list.end(),
                            [](const boost::json::value& each) { return each.is_null(); }),
             list.end());
  options.may_be_null = list.size() < original_size;
  options.name = {};
  const bool is_homogeneous =
      !list.empty() && std::ranges::all_of(list, [&](const boost::json::value& each) {
        return json_type_name(each) == json_type_name(list.front());
      });
  if (is_homogeneous && (list.size() == 1 || !list.front().is_object())) {
    write_schema(list.front(), options, json);
  } else {
    json.begin_object();
    if (is_homogeneous) {
      json.field("type", "object");
    }
    json.end_object();
  }
}

// Derives a schema from an example. The examples only show the common case, so the schema is
// lenient: no field is required, other fields are allowed, and each field of a response may be null
// unless it is a list.
void write_schema(const boost::json::value& example, SchemaOptions options, JsonWriter& json) {
  const std::string_view type = json_type_name(example);
  const bool is_scalar = !example.is_object() && !example.is_array();
  const bool is_nullable_field = is_scalar || (example.is_object() && !options.name.empty());
  json.begin_object();
  if (!type.empty()) {
    json.field("type", type);
    if (options.may_be_null || (options.is_response && is_nullable_field)) {
      json.field("nullable", true);
    }
    if (!options.is_response) {
      write_constraints(options.name, type, json);
    }
  }
  options.may_be_null = false;
  if (example.is_object()) {
    json.key("properties").begin_object();
    for (const auto& [name, value] : example.get_object()) {
      options.name = {name.data(), name.size()};
      json.key(options.name);
      write_schema(value, options, json);
    }
    json.end_object();
  } else if (example.is_array()) {
    write_items(example.get_array(), options, json);
  }
  json.end_object();
}

struct MediaTypeDoc {
  std::string_view type;
  std::string_view example;
  bool is_response = false;
  std::string_view extra_fields = {};  // fields that add to or replace those of the example
};

void write_media_type(const MediaTypeDoc& content, JsonWriter& json) {
  json.key(content.type).begin_object();
  json.key("schema");
  boost::json::value merged_example = parse_json_or_null(content.example);
  if (content.type != "application/json") {
    json.begin_object().field("type", "string");
    if (content.type == "application/octet-stream") {
      json.field("format", "binary");
    }
    json.end_object();
  } else {
    if (const boost::json::value extra_fields = parse_json_or_null(content.extra_fields);
        extra_fields.is_object()) {
      for (const auto& [name, value] : extra_fields.get_object()) {
        merged_example.as_object()[name] = value;
      }
    }
    write_schema(merged_example, {.is_response = content.is_response}, json);
  }
  if (is_json(content.example) && !merged_example.is_null()) {
    json.key("example").raw(content.example);
  } else if (!content.example.empty()) {
    json.field("example", content.example);
  }
  json.end_object();
}

void write_operation(const RouteDoc& doc, JsonWriter& json) {
  json.key(lower_case(name_of(doc.method))).begin_object();
  json.field("summary", doc.summary).key("tags").begin_array().text(heading_of(doc)).end_array();
  if (is_internal(doc)) {
    json.field("x-internal", true);
  }
  write_parameters(doc, json);
  if (doc.body != BodyKind::kNone) {
    json.key("requestBody").begin_object().key("content").begin_object();
    write_media_type({doc.body == BodyKind::kRaw ? "application/octet-stream" : "application/json",
                      doc.body_example, false, doc.body_extra_fields},
                     json);
    json.end_object().end_object();
  }
  json.key("responses").begin_object().key("200").begin_object().field("description", "Done.");
  json.key("content").begin_object();
  std::string_view type = "text/plain";
  if (is_json(doc.response_example)) {
    type = "application/json";
  } else if (doc.response_example.starts_with("<!doc")) {
    type = "text/html";
  }
  write_media_type({doc.is_streaming ? "text/event-stream" : type, doc.response_example, true,
                    doc.response_extra_fields},
                   json);
  if (doc.is_streaming && is_json(doc.response_example)) {
    write_media_type({"application/x-ndjson", doc.response_example, true}, json);
  }
  if (doc.returns_raw_value) {
    write_media_type({"application/octet-stream", "", true}, json);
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
  for (const StatusCodeInfo& info : code_table()) {
    if (info.code != Code::kOk) {
      json.text(info.name);
    }
  }
  json.end_array().end_object();
  json.key("reason").begin_object().field("type", "string");
  json.field("description",
             "The specific cause. Only some errors have one, and later releases may add values.");
  json.key("enum").begin_array();
  for (const ErrorReasonInfo& reason : reason_table().subspan(1)) {
    json.text(reason.name);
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

// The colours and the layout are those of the web console (web/src/style.css).
constexpr std::string_view kStyle =
    ":root{--canvas:#f6f7f6;--paper:#fff;--sunk:#f0f2f1;--line:#e2e6e4;--ink:#15201d;"
    "--ink2:#4f5d58;--link:#0b5f8a}"
    "@media(prefers-color-scheme:dark){:root{--canvas:#0f1413;--paper:#151b1a;--sunk:#1b2321;"
    "--line:#26302d;--ink:#e4ebe8;--ink2:#a6b3ae;--link:#74bfe6}}"
    "body{margin:0;font:14px/1.5 Geist,system-ui,sans-serif;background:var(--canvas);"
    "color:var(--ink)}"
    "nav{position:fixed;inset:0 auto 0 0;box-sizing:border-box;width:200px;padding:8px;"
    "overflow:auto;border-right:1px solid var(--line);font-size:13px}"
    "nav a{display:block;padding:5px 8px;border-radius:5px;color:var(--ink2)}"
    "nav a:hover{background:var(--sunk)}nav a:first-child{margin-bottom:12px;color:var(--link)}"
    "main{max-width:60rem;margin-left:200px;padding:0 24px 24px}"
    "h1{font-size:20px;font-weight:500}h2{margin-top:2rem;font-size:16px}"
    "section,main>pre{margin:12px 0;padding:12px 14px;background:var(--paper);"
    "border:1px solid var(--line);border-radius:7px}"
    "code,pre{font:12px/1.5 'Geist Mono',ui-monospace,monospace}"
    "pre{overflow-x:auto}section pre{margin:2px 0 8px;padding:6px 10px;border-radius:5px;"
    "background:var(--sunk)}"
    "a{color:var(--link);text-decoration:none}section a,li a{color:inherit;overflow-wrap:anywhere}"
    "main a:hover{text-decoration:underline}"
    "b.m{display:inline-block;min-width:3.8rem;font-size:12px;color:var(--link)}"
    "summary{cursor:pointer;color:var(--ink2)}ul{columns:22rem 2;list-style:none;padding:0}"
    "table{border-collapse:collapse;margin-bottom:8px}"
    "td,th{text-align:left;padding:.15rem 1rem .15rem 0;vertical-align:baseline}"
    "td:first-child{min-width:9rem}"
    "small,td:nth-child(2),td:nth-child(3){min-width:3.5rem;color:var(--ink2)}"
    "@media(max-width:700px){nav{position:static;width:auto;display:flex;flex-wrap:wrap;"
    "border-right:0;border-bottom:1px solid var(--line)}nav a:first-child{width:100%;margin:0}"
    "main{margin:0;padding:0 14px}table{display:block;overflow-x:auto}"
    "tr{display:block;margin-bottom:.5rem}td:nth-child(n){display:inline-block;min-width:0}"
    "td:last-child{display:block}th{display:none}}";

// The names of the console's font files change with their contents.
void write_fonts(std::string& out) {
  for (const Asset& asset : assets()) {
    if (asset.name.ends_with(".woff2")) {
      out.append("@font-face{font-weight:100 900;font-display:swap;font-family:");
      out.append(asset.name.starts_with("geist-mono") ? "'Geist Mono'" : "Geist");
      out.append(";src:url(/ui/assets/").append(asset.name).append(")}");
    }
  }
}

constexpr std::string_view kPageExample = "<!doctype html>...";

// A script that puts the page's real address into the curl example. Behind a proxy, only the
// browser knows that address.
constexpr std::string_view kCurlAddressScript =
    "<script>const e=document.getElementById('try');"
    "e.textContent=e.textContent.replaceAll('http://127.0.0.1:8001',location.origin)</script>";

// Returns the URL fragment for a heading: its letters and digits in lower case, with one hyphen for
// each run of other characters.
std::string anchor_of(std::string_view text) {
  std::string anchor;
  for (const char c : lower_case(text)) {
    const bool is_alphanumeric = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9');
    if (is_alphanumeric || (!anchor.empty() && anchor.back() != '-')) {
      anchor += is_alphanumeric ? c : '-';
    }
  }
  return anchor;
}

std::string title_of(const RouteDoc& doc) {
  return std::string(name_of(doc.method)) + " " + std::string(doc.pattern);
}

std::string link_to(const RouteDoc& doc) {
  std::string out = str_format("<a href=\"#{}\"><b class=m>", anchor_of(title_of(doc)));
  out.append(name_of(doc.method)).append("</b> <code>").append(escape_html(doc.pattern));
  return out + "</code></a>";
}

// Returns the headings of the routes, in the order of their first use.
std::vector<std::string_view> route_groups(const Router& router) {
  std::vector<std::string_view> groups;
  for (const RouteDoc* const doc : documented_routes(router)) {
    if (std::ranges::count(groups, heading_of(*doc)) == 0) {
      groups.push_back(heading_of(*doc));
    }
  }
  return groups;
}

void write_navigation(const Router& router, std::string& out) {
  out += "<nav><a href=/>&larr; Quorate console</a>";
  for (const std::string_view group : route_groups(router)) {
    out.append("<a href=\"#").append(anchor_of(group)).append("\">").append(group).append("</a>");
  }
  out += "<a href=\"#errors\">Errors</a></nav>";
}

void write_route(const RouteDoc& doc, std::string& out) {
  out.append("<section id=\"").append(anchor_of(title_of(doc))).append("\">");
  out.append(link_to(doc)).append("<p>").append(escape_html(doc.summary)).append("</p>");
  if (!doc.parameters.empty()) {
    out += "<table>";
    for (const ParameterDoc& parameter : doc.parameters) {
      out.append("<tr><td><code>").append(parameter.name).append("</code><td>");
      out.append(location_name(parameter.location))
          .append("<td>")
          .append(parameter.type)
          .append("<td>");
      out += escape_html(parameter.description);
    }
    out += "</table>";
  }
  if (!doc.body_example.empty()) {
    out.append("<small>body</small><pre>").append(escape_html(doc.body_example));
    out += "</pre>";
  }
  if (!doc.body_extra_fields.empty()) {
    out.append("<small>optional fields</small><pre>").append(escape_html(doc.body_extra_fields));
    out += "</pre>";
  }
  if (!doc.response_example.empty()) {
    out.append("<small>response</small><pre>").append(escape_html(doc.response_example));
    out += "</pre>";
  }
  out += "</section>\n";
}

void write_route_group(const Router& router, std::string_view group, std::string& out) {
  std::string sections;
  out.append("<h2 id=\"").append(anchor_of(group)).append("\">").append(group);
  out += "</h2>";
  if (group == kInternalHeading) {
    out.append("<p>").append(kInternalNote).append("</p>");
  }
  out += "<details><summary>List of routes</summary><ul>";
  for (const RouteDoc* const doc : documented_routes(router)) {
    if (heading_of(*doc) == group) {
      out += "<li>" + link_to(*doc);
      write_route(*doc, sections);
    }
  }
  out += "</ul></details>\n" + sections;
}

}  // namespace

std::string openapi_document(const Router& router, std::string_view version) {
  std::map<std::string, std::vector<const RouteDoc*>> by_path;
  for (const RouteDoc* const doc : documented_routes(router)) {
    by_path[openapi_path(doc->pattern)].push_back(doc);
  }
  std::string out;
  JsonWriter json(out);
  json.begin_object().field("openapi", "3.0.3").key("info").begin_object();
  json.field("title", "Quorate").field("version", version).end_object();
  json.key("paths").begin_object();
  for (const auto& [path, docs] : by_path) {
    json.key(path).begin_object();
    for (const RouteDoc* doc : docs) {
      write_operation(*doc, json);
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
      "<meta name=viewport content=\"width=device-width\"><style>";
  write_fonts(out);
  out.append(kStyle).append("</style>");
  write_navigation(router, out);
  out +=
      "<main><h1>Quorate HTTP API</h1><p>Every node accepts every request. Bodies are JSON, except "
      "for raw values. With access control, send <code>Authorization: Bearer TOKEN</code>.</p>"
      "<p>Version ";
  out += version;
  out +=
      ". OpenAPI specification: <a href=/openapi.json>/openapi.json</a>. Responses have the "
      "headers <code>Quorate-Group</code>, <code>Quorate-Index</code>, <code>Quorate-Node</code> "
      "and <code>Quorate-Staleness-Ms</code>.</p><pre id=try>curl -X PUT --data-binary hello "
      "'http://127.0.0.1:8001/v1/kv/greeting?ttl=1h'\n"
      "curl http://127.0.0.1:8001/v1/kv/greeting</pre>";
  out += kCurlAddressScript;
  for (const std::string_view group : route_groups(router)) {
    write_route_group(router, group, out);
  }
  out +=
      "<h2 id=errors>Errors</h2>"
      "<p>Every error has the body <code>{\"error\":{\"code\",\"message\","
      "\"retry\",\"details\"}}</code>. If <code>retry</code> is <code>safe</code>, the request "
      "had no effect. If it is <code>with_key</code>, the request may have taken effect; repeat "
      "the request with the same "
      "<code>Idempotency-Key</code>.</p><section><table><tr><th>code<th>HTTP<th>retry<th>meaning";
  for (const StatusCodeInfo& info : code_table()) {
    if (info.code != Code::kOk) {
      out.append("<tr><td><code>").append(info.name).append("</code><td>");
      out.append(std::to_string(info.http_status)).append("<td>").append(name_of(info.retry));
      out.append("<td>").append(escape_html(info.description));
    }
  }
  out +=
      "</table></section><p>Some errors also have a <code>reason</code>. Programs should compare "
      "the reason and the code, but never the message, which may change.</p>"
      "<section><table><tr><th>reason<th>usual code<th>message";
  for (const ErrorReasonInfo& reason : reason_table().subspan(1)) {
    out.append("<tr><td><code>").append(reason.name).append("</code><td><code>");
    out.append(info_of(reason.code).name).append("</code><td>").append(escape_html(reason.message));
  }
  return out + "</table></section></main></html>\n";
}

void bind_docs(Router& router, std::string_view version) {
  // A page is rendered for its first request, when the router also has these two routes.
  const auto make_handler = [&router, version](std::string_view type, decltype(&docs_page) render) {
    return [&router, type, render, version_text = std::string(version),
            body = std::optional<StaticBody>()](const Request& request,
                                                const Responder& responder) mutable {
      if (!body.has_value()) {
        body.emplace(render(router, version_text));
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
              .response_example = R"({"openapi":"3.0.3"})",
              .access = RouteAccess::kAnyone},
             make_handler("application/json", openapi_document));
  router.add({.method = Method::kGet,
              .pattern = "/docs",
              .group = "Documentation",
              .summary = "This page.",
              .response_example = kPageExample,
              .access = RouteAccess::kAnyone},
             make_handler("text/html; charset=utf-8", docs_page));
}

}  // namespace quorate::http
