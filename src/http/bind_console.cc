// SPDX-License-Identifier: Apache-2.0
#include "http/bind_console.h"

#include <algorithm>
#include <fstream>
#include <iterator>
#include <map>
#include <memory>
#include <optional>
#include <string_view>
#include <utility>

#include "base/hash.h"
#include "http/encoding.h"

namespace quorate::http {
namespace {

constexpr std::string_view kIndexFile = "index.html";
constexpr std::string_view kContentSecurityPolicy =
    "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

constexpr std::pair<std::string_view, std::string_view> kContentTypes[] = {
    {".html", "text/html; charset=utf-8"},
    {".js", "text/javascript; charset=utf-8"},
    {".css", "text/css; charset=utf-8"},
    {".svg", "image/svg+xml"},
    {".woff2", "font/woff2"},
    {".txt", "text/plain; charset=utf-8"}};

std::string_view content_type_of(std::string_view name) {
  for (const auto& [extension, type] : kContentTypes) {
    if (name.ends_with(extension)) {
      return type;
    }
  }
  return "";
}

struct StaticFile {
  std::string_view type;
  std::string etag;
  StaticBody body;
};

StaticFile make_static_file(std::string_view name, std::string bytes) {
  std::string etag = "\"" + std::to_string(hash64(bytes)) + "\"";
  return {content_type_of(name), std::move(etag), StaticBody(std::move(bytes))};
}

class AssetFiles {
 public:
  explicit AssetFiles(std::string directory) : directory_(std::move(directory)) {
    for (const Asset& asset : assets()) {
      if (!content_type_of(asset.name).empty()) {
        files_.emplace(asset.name, make_static_file(asset.name, std::string(asset.bytes)));
      }
    }
  }

  [[nodiscard]] const StaticFile* find(const std::string& name) {
    if (!directory_.empty()) {
      reload_from_disk(name);
    }
    const auto found = files_.find(name);
    if (found == files_.end()) {
      return nullptr;
    }
    return &found->second;
  }

 private:
  void reload_from_disk(const std::string& name) {
    files_.erase(name);
    std::ifstream input(directory_ + "/" + name, std::ios::binary);
    if (input && !name.contains('/') && !content_type_of(name).empty()) {
      files_.emplace(name, make_static_file(name, {std::istreambuf_iterator<char>(input), {}}));
    }
  }

  const std::string directory_;
  std::map<std::string, StaticFile, std::less<>> files_;
};

void send_file(const StaticFile* file, std::string_view cache_control, const Request& request,
               const Responder& responder) {
  if (file == nullptr) {
    responder.fail(Status(Code::kNotFound, "the web console has no such file"));
    return;
  }
  Response response;
  response.content_type = file->type;
  response.headers.emplace_back("Cache-Control", cache_control);
  response.headers.emplace_back("ETag", file->etag);
  response.headers.emplace_back("Vary", "Accept-Encoding");
  response.headers.emplace_back("Referrer-Policy", "no-referrer");
  response.headers.emplace_back("Content-Security-Policy", kContentSecurityPolicy);
  if (request.header("If-None-Match").value_or("").contains(file->etag)) {
    response.status = 304;
    responder.send(std::move(response));
    return;
  }
  file->body.copy_to(response, request);
  responder.send(std::move(response));
}

constexpr std::string_view kDocsHeading = "Console";
constexpr ParameterDoc kViewParameters[] = {{"view", ParameterLocation::kPath, "string",
                                             "Name of the view; only the browser interprets it."}};
constexpr ParameterDoc kAssetParameters[] = {
    {"name", ParameterLocation::kPath, "string", "Name of the file."}};

constexpr RouteDoc page_route(std::string_view pattern, std::string_view summary,
                              std::span<const ParameterDoc> parameters = {}) {
  return {.method = Method::kGet,
          .pattern = pattern,
          .group = kDocsHeading,
          .summary = summary,
          .parameters = parameters,
          .response_example = "<!doctype html>",
          .access = RouteAccess::kAnyone};
}

constexpr RouteDoc kPageRoutes[] = {
    page_route("/", "The web console, which shows the cluster."),
    page_route("/ui/{view...}", "A view of the web console.", kViewParameters),
    only_for(verb::Audience::kOwnPrograms, page_route("/ui", "Like GET /.")),
    only_for(verb::Audience::kOwnPrograms, page_route("/ui/", "Like GET /."))};
constexpr RouteDoc kAssetRoute = {.method = Method::kGet,
                                  .pattern = "/ui/assets/{name}",
                                  .group = kDocsHeading,
                                  .summary = "The scripts, styles and fonts of the web console.",
                                  .parameters = kAssetParameters,
                                  .response_example = "import",
                                  .access = RouteAccess::kAnyone};

}  // namespace

void bind_console(Router& router, const std::string& directory) {
  const auto files = std::make_shared<AssetFiles>(directory);
  for (const RouteDoc& doc : kPageRoutes) {
    router.add(doc, [files](const Request& request, const Responder& responder) {
      send_file(files->find(std::string(kIndexFile)), "no-cache", request, responder);
    });
  }
  router.add(kAssetRoute, [files](const Request& request, const Responder& responder) {
    send_file(files->find(request.path_parameter("name")), "public, max-age=31536000, immutable",
              request, responder);
  });
}

}  // namespace quorate::http
