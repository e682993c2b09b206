// SPDX-License-Identifier: Apache-2.0
// Tests of the parser with commands that are split at any byte, and with arbitrary bytes.
#include "resp/protocol/parser.h"

#include <gtest/gtest.h>

#include <memory>

#include "base/prng.h"
#include "redis/wire/reply.h"
#include "testing/seed.h"

namespace quorate::resp {
namespace {

// Returns each command as "[a][b]", followed by the error if there is one, or by "..." if the input
// is incomplete. Each call to the parser gets a fresh copy, which exposes dangling views.
std::string parsed(std::string_view text, size_t step, Parser::SizeLimits bounds = {}) {
  Parser parser(bounds);
  std::string printed;
  size_t begin = 0;
  size_t end = std::min(step, text.size());
  while (true) {
    const std::string input(text.substr(begin, end - begin));
    const Parser::Outcome outcome = parser.next(input);
    if (outcome == Parser::Outcome::kError) {
      return printed + parser.error();
    }
    if (outcome == Parser::Outcome::kNeedMore) {
      EXPECT_GT(parser.bytes_needed(), input.size());
      if (end == text.size()) {
        return begin == end ? printed : printed + "...";
      }
      end = std::min(end + step, text.size());
      continue;
    }
    EXPECT_GT(parser.consumed(), 0u);
    EXPECT_LE(parser.consumed(), input.size());
    begin += parser.consumed();
    if (outcome == Parser::Outcome::kTooLarge) {
      printed += "skipped ";
    }
    if (outcome == Parser::Outcome::kCommand) {
      for (const std::string_view argument : parser.arguments()) {
        printed.append("[").append(argument).append("]");
      }
      printed += " ";
    }
  }
}

struct Row {
  std::string_view input;
  std::string_view expected;
};

constexpr Row kRows[] = {
    {"*1\r\n$4\r\nPING\r\n", "[PING] "},
    {"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nPING\r\n", "[GET][k] [PING] "},
    {"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$2\r\n\r\n\r\n", "[SET][][\r\n] "},
    {"PING\r\n", "[PING] "},
    {"  set  k   'a b'\t\"\\x41\\n\\\"\" \r\nPING\n", "[set][k][a b][A\n\"] [PING] "},
    {"set 'it\\'s' \"\\xg\"\r\n", "[set][it's][xg] "},
    {"\r\n\r\n  \r\n*0\r\n*-1\r\nPING\r\n", "[PING] "},
    {"set \"a\"b\r\n", "Protocol error: unbalanced quotes in request"},
    {"set \"a\r\n", "Protocol error: unbalanced quotes in request"},
    {"*1\r\n$4\r\nPI", "..."},
    {"*x\r\n", "Protocol error: invalid multibulk length"},
    {"*01\r\n", "Protocol error: invalid multibulk length"},
    {"*2147483648\r\n", "Protocol error: invalid multibulk length"},
    {"*9223372036854775808\r\n", "Protocol error: invalid multibulk length"},
    {"*1\r\n:4\r\n", "Protocol error: expected '$', got ':'"},
    {"*1\r\n\r\n", "Protocol error: expected '$', got '?'"},
    {"*1\r\n$-1\r\n", "Protocol error: invalid bulk length"},
    {"*1\r\n$+1\r\n", "Protocol error: invalid bulk length"},
    {"*1\r\n$536870913\r\n", "Protocol error: invalid bulk length"},
    {"*2\r\n$1\r\na\r\n$99999999999999999999\r\n", "Protocol error: invalid bulk length"},
};

TEST(resp_parser, commands_are_parsed_however_the_input_is_split) {
  for (const Row& row : kRows) {
    for (size_t step = 1; step <= row.input.size(); ++step) {
      EXPECT_EQ(parsed(row.input, step), row.expected) << row.input << " by " << step;
    }
  }
}

TEST(resp_parser, lines_and_commands_have_size_limits) {
  const Parser::SizeLimits small{.request_bytes = 64, .inline_bytes = 16, .arguments = 3};
  const Row rows[] = {
      {"set aaaaaaaaaaaaaaaaaaaaaaaaaa", "Protocol error: too big inline request"},
      {"*11111111111111111111111111111", "Protocol error: too big mbulk count string"},
      {"*1\r\n$1111111111111111111111111", "Protocol error: too big bulk count string"},
      {"*4\r\n$1\r\na\r\n$0\r\n\r\n$1\r\nc\r\n$1\r\nd\r\nping\r\n", "skipped [ping] "},
      {"*4\r\n$1\r\na\r\nping\r\n", "Protocol error: expected '$', got 'p'"},
      {"*3\r\n$30\r\n012345678901234567890123456789\r\n"
       "$30\r\n01234567890123456789\r\nquit\r\n89\r\n$1\r\nx\r\n*1\r\n$4\r\nping\r\n",
       "skipped [ping] "},
  };
  for (const Row& row : rows) {
    for (const size_t step : {1, 7, 100}) {
      EXPECT_EQ(parsed(row.input, step, small), row.expected) << row.input;
    }
  }
}

std::string encoded(const std::vector<std::string>& arguments) {
  std::string bytes;
  ReplyWriter writer(bytes, 2);
  writer.array(arguments.size());
  for (const std::string& argument : arguments) {
    writer.bulk(argument);
  }
  return bytes;
}

TEST(resp_parser, the_memory_for_many_arguments_is_freed_afterwards) {
  std::string array = "*10000\r\n";
  std::string line;
  for (int count = 0; count < 10'000; ++count) {
    array += "$1\r\na\r\n";
    line += "a ";
  }
  for (const std::string& command : {array, line + "\r\n"}) {
    Parser parser(Parser::SizeLimits{});
    ASSERT_EQ(parser.next(command), Parser::Outcome::kCommand);
    EXPECT_GT(parser.memory_bytes(), 100'000u);
    parser.shrink();
    EXPECT_EQ(parser.memory_bytes(), 0u);
  }
}

TEST(resp_parser, encoded_commands_round_trip_when_split_at_any_byte) {
  Prng random(testing::seed(7));
  for (int round = 0; round < 200; ++round) {
    std::string bytes;
    std::string expected;
    for (uint64_t commands = 1 + random.below(4); commands > 0; --commands) {
      std::vector<std::string> arguments(1 + random.below(5));
      for (std::string& argument : arguments) {
        argument.resize(random.below(40));
        for (char& byte : argument) {
          byte = static_cast<char>(random.below(256));
        }
        expected.append("[").append(argument).append("]");
      }
      expected += " ";
      bytes += encoded(arguments);
    }
    for (const size_t step :
         {size_t{1}, size_t{2}, size_t{3}, 1 + random.below(50), bytes.size()}) {
      ASSERT_EQ(parsed(bytes, step), expected);
    }
  }
}

// Nearly valid input reaches more of the parser than random bytes do.
TEST(resp_parser, damaged_and_arbitrary_bytes_do_no_harm) {
  Prng random(testing::seed(11));
  const std::string good = encoded({"SET", "key", "value", "EX", "10"}) + "GET k\r\n" +
                           encoded({"MSET", "a", "1", "b", std::string(300, 'x')});
  constexpr std::string_view kAlphabet = "*$:+-\r\n0123456789 \"'\\xGETk";
  for (int round = 0; round < 20'000; ++round) {
    std::string bytes = good;
    if (round % 4 == 0) {
      bytes.resize(random.below(60));
      for (char& byte : bytes) {
        byte = kAlphabet[random.below(kAlphabet.size())];
      }
    }
    for (uint64_t changes = random.below(6); changes > 0 && !bytes.empty(); --changes) {
      const size_t at = random.below(bytes.size());
      switch (random.below(3)) {
        case 0: bytes[at] = static_cast<char>(random.below(256)); break;
        case 1: bytes.erase(at, 1 + random.below(4)); break;
        default: bytes.insert(at, 1, kAlphabet[random.below(kAlphabet.size())]); break;
      }
    }
    const std::string whole = parsed(bytes, bytes.size() + 1);
    const std::string by_bytes = parsed(bytes, 1 + random.below(9));
    ASSERT_EQ(whole, by_bytes) << bytes;
  }
}

TEST(resp_parser, integers_are_parsed_as_redis_parses_them) {
  const std::pair<std::string_view, bool> rows[] = {{"0", true},
                                                    {"-1", true},
                                                    {"9223372036854775807", true},
                                                    {"-9223372036854775808", true},
                                                    {"", false},
                                                    {"-", false},
                                                    {"+1", false},
                                                    {"01", false},
                                                    {"-0", false},
                                                    {" 1", false},
                                                    {"1 ", false},
                                                    {"9223372036854775808", false},
                                                    {"1.0", false}};
  for (const auto& [text, is_integer] : rows) {
    int64_t value = 0;
    EXPECT_EQ(parse_integer(text, value), is_integer) << text;
  }
}

TEST(resp_reply, each_reply_type_is_encoded_in_resp2_and_resp3) {
  for (const int protocol : {2, 3}) {
    std::string out;
    ReplyWriter reply(out, protocol);
    reply.ok();
    reply.simple("PONG");
    reply.error("ERR two\r\nlines");
    reply.integer(-7);
    reply.bulk("");
    reply.null();
    reply.null_array();
    reply.boolean(true);
    reply.number("0.5");
    reply.verbatim("hi");
    reply.map(1);
    reply.set(2);
    EXPECT_EQ(out, protocol == 2
                       ? "+OK\r\n+PONG\r\n-ERR two  lines\r\n:-7\r\n$0\r\n\r\n$-1\r\n*-1\r\n:1\r\n"
                         "$3\r\n0.5\r\n$2\r\nhi\r\n*2\r\n*2\r\n"
                       : "+OK\r\n+PONG\r\n-ERR two  lines\r\n:-7\r\n$0\r\n\r\n_\r\n_\r\n#t\r\n"
                         ",0.5\r\n=6\r\ntxt:hi\r\n%1\r\n~2\r\n");
  }
}

TEST(resp_parser, peeking_returns_the_first_arguments_of_complete_commands_only) {
  const std::string get = "*2\r\n$3\r\nGET\r\n$1\r\na\r\n";
  const std::string ping = "*1\r\n$4\r\nPING\r\n";
  const std::string input = get + ping + "GET b\r\n" + get;
  std::vector<std::string_view> keys(3);
  for (size_t size = 0; size <= input.size(); ++size) {
    EXPECT_EQ(peek_first_arguments(std::string_view(input).substr(0, size), keys),
              size_t{size >= get.size()} + size_t{size >= get.size() + ping.size()});
  }
  EXPECT_EQ(keys, (std::vector<std::string_view>{"a", "", ""}));
  EXPECT_EQ(peek_first_arguments(input, std::span(keys).first(1)), 1u);
}

}  // namespace
}  // namespace quorate::resp
