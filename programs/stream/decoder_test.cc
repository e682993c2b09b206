// SPDX-License-Identifier: Apache-2.0
// Tests of JSON decoding. Most lines take a fast path (json.h), and the rest go through the SQL
// JSON functions. Both paths must give the same results.
#include "programs/stream/connectors/decoder.h"

#include <gtest/gtest.h>

#include <sstream>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream {
namespace {

constexpr std::string_view kTable =
    "CREATE TABLE t (flag BOOLEAN, small INTEGER, big BIGINT, real DOUBLE, text VARCHAR, "
    "seen TIMESTAMP) WITH (connector = 'stdin', on_error = 'skip'); SELECT * FROM t;";
// Valid JSON that the fast path cannot handle, so its whole batch takes the slow path.
constexpr std::string_view kRare = R"({"text":"\ud83d\ude00"})";

class Rows {
 public:
  explicit Rows(std::string_view script = kTable, std::string_view header = "") {
    auto engine = kernel::Engine::open();
    engine_ = std::move(*engine);
    auto statements = engine_->read("test.sql", script);
    EXPECT_TRUE(statements.ok()) << statements.status().message();
    const kernel::ConnectorTable& table = statements->front().table;
    auto decoder = RowDecoder::make(*engine_, table, header);
    EXPECT_TRUE(decoder.ok()) << decoder.status().message();
    decoder_ = std::move(*decoder);
    std::vector<kernel::ColumnSpec> columns = table.columns;
    columns.push_back({"the watermark", "TIMESTAMP"});
    auto sink =
        make_line_sink(*engine_, columns, LineFormat::kJson, {[this](std::string_view text) {
          text_ += text;
          return Status::success();
        }});
    sink_ = std::move(*sink);
  }

  std::vector<std::string> read(const std::vector<std::string_view>& lines) {
    text_.clear();
    const Status status = decoder_->push(
        lines, "test", 1, [this](kernel::Batch& rows) { return sink_->push(0, rows); });
    EXPECT_TRUE(status.ok()) << status.message();
    EXPECT_TRUE(sink_->flush().ok());
    std::stringstream text(text_);
    std::vector<std::string> rows;
    for (std::string row; std::getline(text, row);) {
      rows.push_back(row);
    }
    return rows;
  }

 private:
  std::unique_ptr<kernel::Engine> engine_;
  std::unique_ptr<RowDecoder> decoder_;
  std::unique_ptr<Sink> sink_;
  std::string text_;
};

constexpr std::string_view kLines[] = {
    R"({"flag":true,"small":-7,"big":123456789012345678,"real":0.1,"text":"a"})",
    R"({"seen":"2026-02-28 23:59:59"})",
    R"( { "seen" : "2026-01-01T00:00:00.5" , "other" : [1, {"a": "\n"}, []] , "text" : "" } )",
    R"({})",
    R"({"flag":null,"small":null,"text":null,"seen":null})",
    R"({"text":"twelve chars","big":0,"real":-0.0})",
    R"({"text":"quote \" slash \\ \/ line\nend tab\t \u00e4 \u20ac","big":-1})",
    R"({"text":"Grüße, 世界 😀 und noch etwas mehr","real":1e300})",
    R"({"text":"12345678","real":12345678901234567890})",
    R"({"real":3.141592653589793238,"small":2147483647})",
    R"({"small":2147483648})",
    R"({"big":9223372036854775807})",
    R"({"big":9223372036854775808})",
    R"({"big":1.5,"small":1e2})",
    R"({"big":"17","flag":"true","real":"1.5"})",
    R"({"text":17})",
    R"({"text":{"a": 1}})",
    R"({"text":true,"flag":1})",
    R"({"seen":"2026-02-29 00:00:00"})",
    R"({"seen":"2026-02-28 24:00:00"})",
    R"({"seen":"2026-02-28 12:00:00Z"})",
    R"({"seen":"2026-02-28 12:00:00.123456"})",
    R"({"seen":"2026-02-28 12:00:00.1234567"})",
    R"({"seen":"2026-02-28"})",
    R"({"seen":"tomorrow, perhaps"})",
    R"({"seen":1767225600})",
    R"({"big":1,"big":2})",
    R"({"BIG":1})",
    R"({"BIG":1,"big":2})",
    R"({"big":1,"BIG":2})",
    R"({"BIG":1,"Big":2})",
    R"({"BIG":null,"big":2})",
    R"({"BIG":1,"big":null,"bIg":3})",
    R"({"big":01})",
    R"({"big":-})",
    R"({"real":1.})",
    R"({"real":.5})",
    R"({"real":NaN})",
    R"({"big":1,})",
    R"({"big":1)",
    R"({"big":1}})",
    R"({"big":1} x)",
    R"({"big" 1})",
    R"({big:1})",
    R"({"flag":tru})",
    R"({"flag":truest})",
    R"({"other":[1,2)",
    R"({"other":[1,]})",
    R"({"other":{"a"}})",
    R"({"other":"\x"})",
    R"([1])",
    R"("text")",
    R"(17)",
    "{\"text\":\"a\tb\"}",
    "{\"text\":\"\xff\xfe\"}",
    "{\"text\":\"an open end",
    "{\"text\":\"an open end\\",
};

TEST(Decoder, the_fast_path_and_the_slow_path_decode_a_line_to_the_same_row) {
  Rows rows;
  const std::vector<std::string> rare = rows.read({kRare});
  ASSERT_EQ(rare.size(), 1u);
  size_t read = 0;
  for (const std::string_view line : kLines) {
    const std::vector<std::string> alone = rows.read({line});
    std::vector<std::string> expected = rows.read({line, kRare});
    ASSERT_EQ(expected.back(), rare.front()) << line;
    expected.pop_back();
    EXPECT_EQ(alone, expected) << line;
    read += alone.size();
  }
  EXPECT_GT(read, 12u);
  EXPECT_LT(read, std::size(kLines) - 12);
}

TEST(Decoder, a_field_matches_a_column_case_insensitively_unless_another_matches_exactly) {
  Rows rows(
      "CREATE TABLE t (userid BIGINT) WITH (connector = 'stdin', on_error = 'skip'); FROM t;");
  const auto read = [&rows](std::string_view line) { return rows.read({line}).front(); };
  EXPECT_EQ(read(R"({"userId":1})"), R"({"userid":1,"the watermark":null})");
  EXPECT_EQ(read(R"({"userId":1,"userid":2})"), R"({"userid":2,"the watermark":null})");
  EXPECT_EQ(read(R"({"userid":2,"userId":1})"), R"({"userid":2,"the watermark":null})");
  EXPECT_EQ(read(R"({"userId":null,"userid":2})"), R"({"userid":2,"the watermark":null})");
  EXPECT_EQ(read(R"({"userId":3,"USERID":4})"), R"({"userid":3,"the watermark":null})");
}

TEST(Decoder, the_header_of_a_csv_file_may_have_names_in_another_case) {
  Rows rows(
      "CREATE TABLE t (userid BIGINT, page VARCHAR) WITH (connector = 'stdin', format = 'csv'); "
      "FROM t;",
      "userId,PAGE,page");
  EXPECT_EQ(rows.read({"1,a,b"}),
            std::vector<std::string>{R"({"userid":1,"page":"b","the watermark":null})"});
}

TEST(Decoder, a_struct_may_lack_fields_and_have_names_in_another_case) {
  Rows rows(
      "CREATE TABLE t (buyer STRUCT(Name VARCHAR, address STRUCT(zip BIGINT)), items "
      "STRUCT(price DECIMAL(9, 2), sku VARCHAR)[], extra MAP(VARCHAR, STRUCT(n BIGINT))) "
      "WITH (connector = 'stdin', on_error = 'skip'); FROM t;");
  const auto read = [&rows](std::string_view line) { return rows.read({line}).front(); };
  EXPECT_EQ(read(R"({"Buyer": {"name":"A \" {","Address":{"city":"X","ZIP":1}}, "extra":{}})"),
            R"({"buyer":{"Name":"A \" {","address":{"zip":1}},"items":null,"extra":{},)"
            R"("the watermark":null})");
  EXPECT_EQ(read(R"({"buyer":{},"items":[{"SKU":"a"},null,{"price":1.5}],"extra":{"N":{"N":1}}})"),
            R"({"buyer":{"Name":null,"address":null},"items":[{"price":null,"sku":"a"},null,)"
            R"({"price":1.5,"sku":null}],"extra":{"N":{"n":1}},"the watermark":null})");
}

TEST(Decoder, a_line_without_an_object_is_an_error) {
  Rows rows;
  for (const std::string_view line : {"[1]", "17", "\"text\"", "true", "[{\"big\":1}]"}) {
    EXPECT_TRUE(rows.read({line}).empty()) << line;
  }
}

TEST(Decoder, running_out_of_memory_fails_decoding_instead_of_skipping_the_line) {
  auto engine = kernel::Engine::open();
  ASSERT_TRUE(engine.ok());
  const auto statements = (*engine)->read("test.sql", kTable);
  ASSERT_TRUE(statements.ok()) << statements.status().message();
  const auto decoder = RowDecoder::make(**engine, statements->front().table, "");
  ASSERT_TRUE(decoder.ok()) << decoder.status().message();
  const auto limited = (*engine)->read("limit.sql", "SET memory_limit = '4MB'");
  ASSERT_TRUE(limited.ok()) << limited.status().message();
  // The surrogate pair forces the slow path, which uses the engine's memory.
  const std::string line = R"({"text":"\ud83d\ude00)" + std::string(8 << 20, 'x') + "\"}";
  const std::vector<std::string_view> lines = {line};
  const Status status =
      (*decoder)->push(lines, "test", 1, [](kernel::Batch&) { return Status::success(); });
  EXPECT_EQ(status.code(), Code::kResourceExhausted) << status.message();
  EXPECT_EQ((*decoder)->skipped_lines(), 0u);
}

TEST(Decoder, fields_may_come_in_another_order_in_each_line) {
  Rows rows;
  const auto found = rows.read({R"({"big":1,"text":"a"})", R"({"text":"b","big":2})",
                                R"({"x":0,"big":3})", R"({"big":4,"text":"d"})"});
  ASSERT_EQ(found.size(), 4u);
  for (size_t row = 0; row < found.size(); ++row) {
    EXPECT_NE(found[row].find("\"big\":" + std::to_string(row + 1)), std::string::npos);
  }
}

}  // namespace
}  // namespace quorate::stream
