// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/function_statement.h"

#include <algorithm>
#include <cctype>
#include <span>

#include "base/format.h"
#include "base/text.h"

namespace quorate::stream::kernel {
namespace {

constexpr std::string_view kPlaceholder = "CALL stream_function()";
// CREATE MATERIALIZED VIEW is rewritten to CREATE TABLE for DuckDB's parser. This text replaces the
// word MATERIALIZED and has the same length, so error positions stay correct.
constexpr std::string_view kViewPlaceholder = "TABLE/*mv*/ ";
constexpr const char* kFunctionSyntaxHint =
    "write CREATE FUNCTION name(a TYPE, ...) RETURNS TYPE LANGUAGE python AS $$ ... $$";

using Token = std::string_view;
using Tokens = std::span<const Token>;

bool is_identifier_char(char c) {
  const auto byte = static_cast<unsigned char>(c);
  return std::isalnum(byte) != 0 || c == '_' || byte >= 0x80;
}

// Returns the length of the $$ or $tag$ at the start of the text, or 0.
size_t dollar_quote_length(std::string_view text) {
  if (!text.starts_with('$')) {
    return 0;
  }
  const auto end = std::find_if_not(text.begin() + 1, text.end(), is_identifier_char);
  if (end == text.end() || *end != '$') {
    return 0;
  }
  return static_cast<size_t>(end - text.begin()) + 1;
}

size_t comment_length(std::string_view text) {
  size_t at = 2;
  for (int depth = 1; depth > 0 && at < text.size();) {  // comments can nest
    int depth_change = 0;
    if (text.substr(at, 2) == "/*") {
      depth_change = 1;
    } else if (text.substr(at, 2) == "*/") {
      depth_change = -1;
    }
    depth += depth_change;
    at += depth_change == 0 ? 1 : 2;
  }
  return at;
}

// Returns the length of the token or comment at the start of the text.
size_t token_length(std::string_view text) {
  const auto length_through = [text](std::string_view end, size_t from) {
    const size_t found = text.find(end, from);
    return found == std::string_view::npos ? text.size() : found + end.size();
  };
  if (text.starts_with("--")) {
    return length_through("\n", 0);
  }
  if (text.starts_with("/*")) {
    return comment_length(text);
  }
  if (text[0] == '\'' || text[0] == '"') {
    return length_through(text.substr(0, 1), 1);
  }
  if (const size_t tag_length = dollar_quote_length(text); tag_length > 0) {
    return length_through(text.substr(0, tag_length), tag_length);
  }
  size_t at = 1;
  if (equals_ignore_case(text.substr(0, 2), "e'")) {  // a string literal with backslash escapes
    for (at = 2; at < text.size() && text[at] != '\''; ++at) {
      if (text[at] == '\\') {
        ++at;
      }
    }
    return std::min(at + 1, text.size());
  }
  while (is_identifier_char(text[0]) && at < text.size() &&
         (is_identifier_char(text[at]) || text[at] == '$')) {
    ++at;
  }
  return at;
}

std::vector<Token> tokenize(std::string_view text) {
  std::vector<Token> tokens;
  while (!text.empty()) {
    const Token token = text.substr(0, token_length(text));
    if (std::isspace(static_cast<unsigned char>(token[0])) == 0 && !token.starts_with("--") &&
        !token.starts_with("/*")) {
      tokens.push_back(token);
    }
    text.remove_prefix(token.size());
  }
  return tokens;
}

// FunctionParser reads the tokens of one statement.
class FunctionParser {
 public:
  FunctionParser(std::string_view script, Tokens tokens)
      : script_(script), rest_(tokens), last_(tokens.back()) {}

  // Parses CREATE FUNCTION ... LANGUAGE. Returns nullopt for other statements, such as SQL macros.
  std::optional<FunctionStatement> parse() {
    if (!consume("create") || (consume("or") && !consume("replace")) || !consume("function") ||
        rest_.empty()) {
      return std::nullopt;
    }
    statement_.function.name = next();
    if (!consume("(")) {
      return std::nullopt;
    }
    statement_.parameters = consume_until({")"});
    if (!consume(")") || !(is_next("returns") || is_next("language"))) {
      return std::nullopt;
    }
    while (!rest_.empty()) {
      read_clause();
    }
    const std::string& name = statement_.function.name;
    expect(std::ranges::all_of(name, is_identifier_char) && has_language_ &&
           !statement_.return_type.empty() && statement_.function.line > 0);
    return std::move(statement_);
  }

 private:
  void read_clause() {
    if (consume("returns")) {
      statement_.return_type = consume_until({"language", "with", "as"});
    } else if (consume("language")) {
      has_language_ = consume("python");
      expect(has_language_);
    } else if (consume("with")) {
      read_options();
    } else {
      expect(consume("as") && !rest_.empty());
      const Token body = rest_.front();
      const size_t tag_length = dollar_quote_length(body);
      expect(tag_length > 0 && body.size() >= 2 * tag_length &&
             body.ends_with(body.substr(0, tag_length)));
      statement_.function.source = next().substr(tag_length, body.size() - 2 * tag_length);
      statement_.function.line =
          static_cast<size_t>(std::count(script_.data(), body.data(), '\n')) + 1;
    }
  }

  void read_options() {
    expect(consume("("));
    do {
      const std::string name = lower_case(next());
      expect(consume("="));
      const Token value = next();
      if (value.starts_with('\'')) {
        statement_.function.options[name] = std::string(value.substr(1, value.size() - 2));
      } else {
        statement_.function.options[name] = lower_case(value);
      }
    } while (consume(","));
    expect(consume(")"));
  }

  // Consumes and returns the text up to the first word of `terminators` that is outside
  // parentheses. The WITH in TIMESTAMP WITH TIME ZONE does not count.
  std::string consume_until(std::initializer_list<std::string_view> terminators) {
    std::string text;
    const auto is_end = [this](std::string_view end) {
      return is_next(end) &&
             !(end == "with" && rest_.size() > 1 && equals_ignore_case(rest_[1], "time"));
    };
    for (int depth = 0;
         !rest_.empty() && (depth > 0 || std::ranges::none_of(terminators, is_end));) {
      if (is_next("(")) {
        ++depth;
      } else if (is_next(")")) {
        --depth;
      }
      const Token token = next();
      const bool is_adjacent =
          !rest_.empty() && rest_.front().data() == token.data() + token.size();
      text.append(token).append(is_adjacent ? "" : " ");
    }
    return text;
  }

  [[nodiscard]] bool is_next(std::string_view word) const {
    return !rest_.empty() && equals_ignore_case(rest_.front(), word);
  }
  bool consume(std::string_view word) { return is_next(word) && !next().empty(); }
  Token next() {
    expect(!rest_.empty());
    return std::exchange(rest_, rest_.subspan(1)).front();
  }
  void expect(bool condition) const {
    if (!condition) {
      const auto position = (rest_.empty() ? last_ : rest_.front()).data() - script_.data();
      throw duckdb::Exception({{"position", std::to_string(position)}},
                              duckdb::ExceptionType::PARSER, kFunctionSyntaxHint);
    }
  }

  const std::string_view script_;
  Tokens rest_;
  const Token last_;
  FunctionStatement statement_;
  bool has_language_ = false;
};

}  // namespace

std::deque<FunctionStatement> extract_functions(std::string_view name, std::string& script) {
  std::deque<FunctionStatement> functions;
  const std::string original = script;
  const std::vector<Token> tokens = tokenize(original);
  for (auto begin = tokens.begin(); begin != tokens.end();) {
    const auto end = std::find(begin, tokens.end(), ";");
    auto statement = begin == end ? std::nullopt : FunctionParser(original, {begin, end}).parse();
    if (statement) {
      statement->function.script = name;
      functions.push_back(std::move(*statement));
      std::string placeholder(kPlaceholder);
      placeholder.resize(static_cast<size_t>(end[-1].data() - begin->data()) + end[-1].size(), ' ');
      script.replace(static_cast<size_t>(begin->data() - original.data()), placeholder.size(),
                     placeholder);
    }
    begin = end == tokens.end() ? end : end + 1;
  }
  return functions;
}

void mark_materialized_views(std::string& script) {
  const std::string original = script;
  const std::vector<Token> tokens = tokenize(original);
  const auto replace = [&](Token token, std::string_view text) {
    script.replace(static_cast<size_t>(token.data() - original.data()), token.size(), text);
  };
  for (size_t i = 0; i + 2 < tokens.size(); ++i) {
    if (equals_ignore_case(tokens[i], "create") &&
        equals_ignore_case(tokens[i + 1], "materialized") &&
        equals_ignore_case(tokens[i + 2], "view")) {
      replace(tokens[i + 1], kViewPlaceholder);
      replace(tokens[i + 2], "    ");
    }
  }
}

void mark_temporal_joins(std::string& script) {
  const std::string original = script;
  const std::vector<Token> tokens = tokenize(original);
  const auto is_at = [&tokens](size_t at, std::string_view word) {
    return at < tokens.size() && equals_ignore_case(tokens[at], word);
  };
  for (size_t i = 0; i + 4 < tokens.size(); ++i) {
    if (!is_at(i, "for") || !is_at(i + 1, "system_time") || !is_at(i + 2, "as") ||
        !is_at(i + 3, "of")) {
      continue;
    }
    size_t end = i + 5;
    std::string column(tokens[i + 4]);
    for (; is_at(end, ".") && end + 1 < tokens.size(); end += 2) {
      column += "." + std::string(tokens[end + 1]);
    }
    if (is_at(end, "as")) {
      ++end;
    }
    const std::string alias(is_at(end + 1, "on") ? tokens[end++] : "");
    const auto begin = static_cast<size_t>(tokens[i].data() - original.data());
    if (!is_at(end, "on")) {
      throw duckdb::Exception({{"position", std::to_string(begin)}}, duckdb::ExceptionType::PARSER,
                              "write JOIN table FOR SYSTEM_TIME AS OF column ON ..., where the "
                              "column is the event time of the left table");
    }
    std::string text = str_format("{} AT(TIMESTAMP=>{})", alias, column);
    text.resize(static_cast<size_t>(tokens[end].data() - tokens[i].data()), ' ');
    script.replace(begin, text.size(), text);
  }
}

bool is_materialized_view(const duckdb::SQLStatement& statement) {
  return statement.type == duckdb::StatementType::CREATE_STATEMENT &&
         statement.Cast<duckdb::CreateStatement>().info->type == duckdb::CatalogType::TABLE_ENTRY &&
         statement.query.contains(kViewPlaceholder);
}

bool is_placeholder(const duckdb::SQLStatement& statement) {
  return statement.type == duckdb::StatementType::CALL_STATEMENT &&
         statement.query.contains(kPlaceholder);
}

}  // namespace quorate::stream::kernel
