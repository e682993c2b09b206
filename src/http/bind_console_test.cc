// SPDX-License-Identifier: Apache-2.0
// Tests of serving the web page: the embedded files, their content encodings and cache headers.
#include "http/bind_console.h"

#include <gtest/gtest.h>

#include <algorithm>

#include "http/encoding.h"
#include "http/message.h"

namespace quorate::http {
namespace {

class Recorded final : public Exchange {
 public:
  explicit Recorded(Request request) : request_(std::move(request)) {}
  [[nodiscard]] const Request& request() const override { return request_; }
  void send(Response response) override { answer = std::move(response); }
  void on_disconnect(UniqueFunction<void()>) override {}
  [[nodiscard]] std::shared_ptr<BodyStream> stream(Response, UniqueFunction<void()>) override {
    return nullptr;
  }
  Response answer;

 private:
  Request request_;
};

class BindPageTest : public ::testing::Test {
 protected:
  BindPageTest() { bind_console(router_, ""); }

  using Headers = std::vector<std::pair<std::string_view, std::string_view>>;
  Response get(std::string_view path, const Headers& headers = {}) {
    Router::Match match = router_.find(Method::kGet, *parse_target(path));
    EXPECT_NE(match.route, nullptr) << path;
    Request request;
    request.method = Method::kGet;
    request.headers = headers;
    request.path_parameters = match.parameters;
    const auto exchange = std::make_shared<Recorded>(std::move(request));
    match.route->handler(exchange->request(), Responder(exchange));
    return exchange->answer;
  }
  static std::string header(const Response& response, std::string_view name) {
    const auto found = std::find_if(response.headers.begin(), response.headers.end(),
                                    [name](const auto& header) { return header.first == name; });
    return found == response.headers.end() ? "" : found->second;
  }

  Router router_;
};

TEST_F(BindPageTest, every_console_view_serves_the_same_page_and_its_assets_exist) {
  const std::string page = get("/").body;
  EXPECT_EQ(page.substr(0, 15), "<!doctype html>");
  for (const char* const path : {"/ui", "/ui/", "/ui/queues/a/b"}) {
    EXPECT_EQ(get(path).body, page) << path;
  }
  size_t files = 0;
  constexpr std::string_view kPlace = "\"/ui/assets/";
  for (size_t at = page.find(kPlace); at != page.npos; at = page.find(kPlace, at + 1), ++files) {
    const std::string path = page.substr(at + 1, page.find('"', at + 1) - at - 1);
    const Response file = get(path);
    EXPECT_EQ(file.status, 200) << path;
    EXPECT_NE(header(file, "Cache-Control").find("immutable"), std::string::npos);
  }
  EXPECT_GE(files, 4u) << "two fonts, a style, a script";
  EXPECT_EQ(get("/ui/assets/none.js").status, 404);
  EXPECT_EQ(get("/ui/assets/assets.inc").status, 404);
}

TEST_F(BindPageTest, a_file_is_sent_in_the_encoding_that_the_browser_prefers) {
  const auto script = std::find_if(assets().begin(), assets().end(), [](const Asset& asset) {
    return asset.name.ends_with(".js") && asset.bytes.size() > 10'000;
  });
  ASSERT_NE(script, assets().end());
  const std::string path = "/ui/assets/" + std::string(script->name);
  EXPECT_EQ(get(path).body, script->bytes);
  for (const auto& [name, coding] :
       {std::pair("gzip", ContentEncoding::kGzip), {"zstd", ContentEncoding::kZstd}}) {
    const Response packed = get(path, {{"Accept-Encoding", name}});
    EXPECT_EQ(header(packed, "Content-Encoding"), name);
    EXPECT_TRUE(packed.is_encoded);
    EXPECT_LT(packed.body.size(), script->bytes.size() / 2);
    EXPECT_EQ(*decompress_body(coding, packed.body, script->bytes.size()), script->bytes);
  }
}

TEST_F(BindPageTest, a_cached_page_gets_not_modified) {
  const Response first = get("/");
  EXPECT_EQ(header(first, "Cache-Control"), "no-cache");
  const std::string tag = header(first, "ETag");
  const Response again = get("/", {{"If-None-Match", tag}});
  EXPECT_EQ(again.status, 304);
  EXPECT_TRUE(again.body.empty());
  EXPECT_EQ(get("/", {{"If-None-Match", "\"other\""}}).status, 200);
}

}  // namespace
}  // namespace quorate::http
