// SPDX-License-Identifier: Apache-2.0
// Test support: runs a query over lines of JSON as a job does, but one batch at a time.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <memory>
#include <sstream>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/stream/connectors/decoder.h"
#include "programs/stream/connectors/sink.h"
#include "programs/stream/operators/graph.h"

namespace quorate::stream {

inline constexpr std::string_view kBid =
    "CREATE TABLE bid (auction BIGINT, price BIGINT, channel VARCHAR, date_time TIMESTAMP) "
    "WITH (connector = 'stdin', watermark = 'date_time - INTERVAL 1 SECOND');";

inline std::string bid(int auction, int price, int second) {
  return "{\"auction\":" + std::to_string(auction) + ",\"price\":" + std::to_string(price) +
         ",\"channel\":\"channel " + std::to_string(price % 7) +
         " with a long name\",\"date_time\":\"2026-01-01 00:00:" + std::to_string(10 + second) +
         "\"}";
}

// One instance of a running query. Instances of the same query can exchange their state.
class QueryInstance {
 public:
  // If `is_live`, the query does not wait for the end of its input, so it may update its rows.
  explicit QueryInstance(std::string_view query, bool is_live = false) {
    auto engine = kernel::Engine::open();
    EXPECT_TRUE(engine.ok());
    engine_ = std::move(*engine);
    engine_->set_bounded_predicate([is_live](const kernel::ConnectorTable&) { return !is_live; });
    auto statements = engine_->read("test.sql", std::string(kBid) + std::string(query));
    if (!statements.ok()) {
      ADD_FAILURE() << statements.status().message();
      return;
    }
    statements_ = std::move(*statements);
    auto decoder = RowDecoder::make(*engine_, statements_[0].table, "");
    EXPECT_TRUE(decoder.ok()) << decoder.status().message();
    decoder_ = std::move(*decoder);
    auto sink = make_line_sink(*engine_, statements_[1].plan.columns, LineFormat::kJson,
                               {[this](std::string_view text) {
                                 text_ += text;
                                 return Status::success();
                               }});
    EXPECT_TRUE(sink.ok()) << sink.status().message();
    sink_ = std::move(*sink);
    graph_ = std::make_unique<OperatorGraph>(statements_[1].plan, *sink_);
  }

  void push(const std::vector<std::string>& lines) {
    for (size_t begin = 0; begin < lines.size(); begin += kernel::kBatchRowsMax) {
      const size_t end = std::min(begin + kernel::kBatchRowsMax, lines.size());
      const std::vector<std::string_view> views(&lines[begin], &lines[begin] + (end - begin));
      const Status status = decoder_->push(
          views, "test", 1, [&](Batch& rows) { return graph_->source("bid")->push(0, rows); });
      EXPECT_TRUE(status.ok()) << status.message();
    }
  }
  void advance(Time time) { EXPECT_TRUE(graph_->source("bid")->advance_watermark(0, time).ok()); }

  // Returns the output lines since the last call, sorted.
  std::vector<std::string> output() {
    EXPECT_TRUE(sink_->flush().ok());
    std::stringstream text(std::exchange(text_, ""));
    std::vector<std::string> lines;
    for (std::string line; std::getline(text, line);) {
      lines.push_back(line);
    }
    std::sort(lines.begin(), lines.end());
    return lines;
  }
  std::vector<std::string> finish() {
    advance(kernel::kEndOfTime);
    return output();
  }
  OperatorGraph& graph() { return *graph_; }
  [[nodiscard]] const std::vector<kernel::PlanNode>& nodes() const {
    return statements_[1].plan.nodes;
  }
  [[nodiscard]] bool has(kernel::PlanNode::Kind kind) const {
    const auto& nodes = this->nodes();
    return std::any_of(nodes.begin(), nodes.end(),
                       [&](const kernel::PlanNode& node) { return node.kind == kind; });
  }

 private:
  std::unique_ptr<kernel::Engine> engine_;
  std::vector<kernel::Statement> statements_;
  std::unique_ptr<RowDecoder> decoder_;
  std::unique_ptr<Sink> sink_;
  std::unique_ptr<OperatorGraph> graph_;
  std::string text_;
};

inline Time second(int second) {
  constexpr Time kNewYear2026 = 1'767'225'600;
  return (kNewYear2026 + 10 + second) * 1'000'000;
}

}  // namespace quorate::stream
