// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/flink_translate.h"

#include <algorithm>
#include <cctype>
#include <map>
#include <set>
#include <span>
#include <utility>

#include "programs/stream/connectors/options.h"

namespace quorate::stream::flink {
namespace {

bool is_letter(char c) { return std::isalpha(static_cast<unsigned char>(c)) != 0 || c == '_'; }
bool is_digit(char c) { return std::isdigit(static_cast<unsigned char>(c)) != 0; }

// Returns the quoted text that starts at `at`, and moves `at` past it. A doubled quote stands for
// one.
Result<std::string> unquoted(std::string_view sql, size_t& at) {
  const char quote = sql[at];
  std::string text;
  for (++at; at < sql.size(); ++at) {
    if (sql[at] == quote) {
      if (at + 1 >= sql.size() || sql[at + 1] != quote) {
        ++at;
        return text;
      }
      ++at;
    }
    text += sql[at];
  }
  return Status(Code::kInvalidArgument, "a quote is not closed");
}

// Moves `at` past whitespace and comments.
void skip(std::string_view sql, size_t& at) {
  while (at < sql.size()) {
    if (std::isspace(static_cast<unsigned char>(sql[at])) != 0) {
      ++at;
    } else if (sql.substr(at, 2) == "--") {
      at = std::min(sql.find('\n', at), sql.size());
    } else if (sql.substr(at, 2) == "/*") {
      at = std::min(sql.find("*/", at), sql.size() - 2) + 2;
    } else {
      return;
    }
  }
}

std::string doubled(std::string_view text, char quote) {
  std::string result(1, quote);
  for (const char c : text) {
    result += c == quote ? std::string(2, c) : std::string(1, c);
  }
  return result + quote;
}

}  // namespace

bool Word::is(std::string_view word) const {
  return (kind == Kind::kName || kind == Kind::kSign) &&
         std::equal(text.begin(), text.end(), word.begin(), word.end(), [](char a, char b) {
           return std::toupper(static_cast<unsigned char>(a)) ==
                  std::toupper(static_cast<unsigned char>(b));
         });
}

Result<Words> words_of(std::string_view sql) {
  constexpr std::string_view kLongSigns[] = {"::", "<=", ">=", "<>", "!=", "||", "//"};
  Words words;
  size_t at = 0;
  while (true) {
    const size_t before = at;
    skip(sql, at);
    if (at >= sql.size()) {
      return words;
    }
    Word word{.is_behind_space = at > before};
    const size_t begin = at;
    if (sql[at] == '\'' || sql[at] == '"' || sql[at] == '`') {
      word.kind = sql[at] == '\'' ? Word::Kind::kText : Word::Kind::kQuoted;
      auto text = unquoted(sql, at);
      RETURN_IF_ERROR(text);
      word.text = std::move(*text);
    } else if (is_letter(sql[at]) || is_digit(sql[at])) {
      word.kind = is_digit(sql[at]) ? Word::Kind::kNumber : Word::Kind::kName;
      while (at < sql.size() && (is_letter(sql[at]) || is_digit(sql[at]) ||
                                 (word.kind == Word::Kind::kNumber && sql[at] == '.'))) {
        ++at;
      }
      word.text = sql.substr(begin, at - begin);
    } else {
      const bool is_long = std::find(std::begin(kLongSigns), std::end(kLongSigns),
                                     sql.substr(at, 2)) != std::end(kLongSigns);
      at += is_long ? 2 : 1;
      word.text = sql.substr(begin, at - begin);
    }
    words.push_back(std::move(word));
  }
}

std::string quoted(std::string_view name) { return doubled(name, '`'); }
std::string literal(std::string_view text) { return doubled(text, '\''); }

std::string text_of(const Words& words) {
  std::string text;
  for (const Word& word : words) {
    text += word.is_behind_space && !text.empty() ? " " : "";
    switch (word.kind) {
      case Word::Kind::kQuoted: text += flink::quoted(word.text); break;
      case Word::Kind::kText: text += literal(word.text); break;
      default: text += word.text;
    }
  }
  return text;
}

namespace {

using Span = std::span<const Word>;
using Options = std::map<std::string, std::string>;

Status no_counterpart(const std::string& what) {
  return Status(Code::kInvalidArgument, "Flink has no equivalent of " + what);
}

Word sign(std::string text, bool is_behind_space = false) {
  return {Word::Kind::kSign, std::move(text), is_behind_space};
}

// Returns the index after the parenthesis that closes the one at `begin`.
size_t end_of_bracket(Span words, size_t begin) {
  size_t depth = 0;
  for (size_t at = begin; at < words.size(); ++at) {
    depth += words[at].is("(") ? 1 : 0;
    depth -= words[at].is(")") ? 1 : 0;
    if (depth == 0) {
      return at + 1;
    }
  }
  return words.size();
}

std::vector<Span> arguments_of(Span words) {
  std::vector<Span> arguments;
  size_t begin = 0;
  for (size_t at = 0; at < words.size(); ++at) {
    if (words[at].is("(")) {
      at = end_of_bracket(words, at) - 1;
    } else if (words[at].is(",")) {
      arguments.push_back(words.subspan(begin, at - begin));
      begin = at + 1;
    }
  }
  arguments.push_back(words.subspan(begin));
  return arguments;
}

class Query {
 public:
  [[nodiscard]] Result<Words> translate(Span words) {
    Words result;
    for (size_t at = 0; at < words.size();) {
      const auto taken = step(words, at, result);
      RETURN_IF_ERROR(taken);
      at += *taken;
    }
    return result;
  }

 private:
  // Translates the construct that starts at `at`, and returns the number of words consumed.
  Result<size_t> step(Span words, size_t at, Words& result) {
    const Word& word = words[at];
    const bool is_call = at + 1 < words.size() && words[at + 1].is("(");
    if (word.is("INTERVAL") && at + 1 < words.size()) {
      return interval(words, at, result);
    }
    if (is_call && (word.is("tumble") || word.is("hop") || word.is("session"))) {
      return window(words, at, result);
    }
    if (word.is("GROUP") && at + 1 < words.size() && words[at + 1].is("BY")) {
      return group_by(words, at, result);
    }
    if (word.is("::") && at + 1 < words.size()) {
      return cast(words, at, result);
    }
    if (word.is("DISTINCT") && at + 1 < words.size() && words[at + 1].is("ON")) {
      return no_counterpart("DISTINCT ON");
    }
    if (is_call && word.is("get_key")) {
      return no_counterpart("get_key()");
    }
    if (is_call && word.is("unnest")) {
      return no_counterpart("unnest, because this runner has no columns with lists");
    }
    for (const std::string_view name : {"QUALIFY", "ASOF"}) {
      if (word.is(name)) {
        return no_counterpart(std::string(name));
      }
    }
    result.push_back(word);
    return size_t{1};
  }

  // Rewrites INTERVAL 10 SECOND and INTERVAL '10 seconds' as INTERVAL '10' SECOND.
  static Result<size_t> interval(Span words, size_t at, Words& result) {
    const Word& length = words[at + 1];
    result.push_back(words[at]);
    const size_t space = length.text.find(' ');
    if (length.kind == Word::Kind::kText && space != std::string::npos) {
      std::string unit = length.text.substr(space + 1);
      unit.resize(unit.ends_with('s') ? unit.size() - 1 : unit.size());
      result.push_back({Word::Kind::kText, length.text.substr(0, space), true});
      result.push_back({Word::Kind::kName, unit, true});
    } else if (length.kind == Word::Kind::kNumber || length.kind == Word::Kind::kText) {
      result.push_back({Word::Kind::kText, length.text, true});
    } else {
      return no_counterpart("an interval that is computed");
    }
    return size_t{2};
  }

  Result<size_t> window(Span words, size_t at, Words& result) {
    const size_t end = end_of_bracket(words, at + 1);
    const auto arguments = arguments_of(words.subspan(at + 2, end - at - 3));
    const bool is_session = words[at].is("session");
    if (arguments.size() < 3) {
      return Status(Code::kInvalidArgument, words[at].text + " needs a table, a time and a length");
    }
    has_window_ = true;
    const auto add = [&result](const Words& more) {
      result.insert(result.end(), more.begin(), more.end());
    };
    const auto add_text = [&](std::string text, bool is_behind_space = false) {
      result.push_back(sign(std::move(text), is_behind_space));
    };
    add_text("TABLE(" + words[at].text + "(TABLE", true);
    result.push_back(spaced(arguments[0].front()));
    if (is_session && arguments.size() > 3) {
      add_text("PARTITION BY", true);
      add(Words(arguments[3].begin(), arguments[3].end()));
    }
    add_text(", DESCRIPTOR(");
    result.push_back(arguments[1].front());
    result.back().is_behind_space = false;
    add_text(")");
    for (size_t i = 2; i < (is_session ? 3 : arguments.size()); ++i) {
      add_text(",");
      const auto length = translate(arguments[i]);
      RETURN_IF_ERROR(length);
      add(*length);
    }
    add_text("))");
    return end - at;
  }

  // Flink only treats a GROUP BY as a window aggregation if it lists both window_start and
  // window_end.
  Result<size_t> group_by(Span words, size_t at, Words& result) {
    size_t end = at + 2;
    if (end < words.size() && words[end].is("ALL")) {
      return no_counterpart("GROUP BY ALL: name the columns");
    }
    bool has_begin = false;
    bool has_end = false;
    for (; end < words.size() && !ends_list(words[end]); ++end) {
      has_begin |= words[end].is("window_start");
      has_end |= words[end].is("window_end");
      end = words[end].is("(") ? end_of_bracket(words, end) - 1 : end;
    }
    const auto list = translate_plain(words.subspan(at, end - at));
    RETURN_IF_ERROR(list);
    result.insert(result.end(), list->begin(), list->end());
    if (has_window_ && has_begin != has_end) {
      result.push_back(sign(","));
      result.push_back({Word::Kind::kName, has_begin ? "window_end" : "window_start", true});
    }
    return end - at;
  }
  static bool ends_list(const Word& word) {
    constexpr std::string_view kNext[] = {"HAVING", "ORDER", "LIMIT", "UNION", ")", ";"};
    return std::any_of(std::begin(kNext), std::end(kNext),
                       [&word](std::string_view next) { return word.is(next); });
  }
  Result<Words> translate_plain(Span words) {
    Words result = {words[0], words[1]};
    const auto rest = translate(words.subspan(2));
    RETURN_IF_ERROR(rest);
    result.insert(result.end(), rest->begin(), rest->end());
    return result;
  }

  // Rewrites `value::TYPE` as a CAST. The value is already at the end of `result`, so its start is
  // searched backwards.
  static Result<size_t> cast(Span words, size_t at, Words& result) {
    size_t begin = result.size() - 1;
    for (size_t depth = 0; begin > 0; --begin) {
      depth += result[begin].is(")") ? 1 : 0;
      depth -= result[begin].is("(") ? 1 : 0;
      const bool goes_on = depth > 0 || result[begin].is(".") || result[begin - 1].is(".") ||
                           (result[begin].is("(") && !result[begin].is_behind_space &&
                            result[begin - 1].kind == Word::Kind::kName);
      if (!goes_on) {
        break;
      }
    }
    const bool is_behind_space = std::exchange(result[begin].is_behind_space, false);
    result.insert(result.begin() + static_cast<ptrdiff_t>(begin), sign("CAST(", is_behind_space));
    const auto type = type_of(words[at + 1].text);
    RETURN_IF_ERROR(type);
    result.push_back(sign("AS " + *type + ")", true));
    return size_t{2};
  }

 public:
  // Maps a type name of DuckDB to that of Flink.
  static Result<std::string> type_of(const std::string& type) {
    constexpr std::pair<std::string_view, std::string_view> kTypes[] = {
        {"BOOLEAN", "BOOLEAN"}, {"TINYINT", "TINYINT"}, {"SMALLINT", "SMALLINT"},
        {"INTEGER", "INT"},     {"INT", "INT"},         {"BIGINT", "BIGINT"},
        {"FLOAT", "FLOAT"},     {"DOUBLE", "DOUBLE"},   {"VARCHAR", "STRING"},
        {"TEXT", "STRING"},     {"DATE", "DATE"},       {"TIMESTAMP", "TIMESTAMP(3)"},
        {"BLOB", "BYTES"}};
    if (type.starts_with("DECIMAL")) {
      return type;
    }
    for (const auto& [ours, theirs] : kTypes) {
      if (Word{Word::Kind::kName, type}.is(ours)) {
        return std::string(theirs);
      }
    }
    return no_counterpart("the type " + type);
  }

 private:
  static Word spaced(Word word) {
    word.is_behind_space = true;
    return word;
  }

  bool has_window_ = false;
};

Result<Options> kafka_options(const kernel::Table& table) {
  if (!option(table, "value").empty()) {
    return no_counterpart("the option value");
  }
  const std::string topic = option(table, "topic");
  Options options = {{"connector", "kafka"},
                     {"topic", topic.empty() ? table.name : topic},
                     {"properties.bootstrap.servers", option(table, "brokers")},
                     {"scan.startup.mode",
                      option(table, "start") == "latest" ? "latest-offset" : "earliest-offset"},
                     {"sink.delivery-guarantee", "exactly-once"},
                     {"sink.transactional-id-prefix", "quorate-" + table.name},
                     // The timeout of Flink's Kafka transactions must be longer than a checkpoint
                     // takes, but must not exceed the maximum that the brokers allow.
                     {"properties.transaction.timeout.ms", "600000"},
                     {"properties.isolation.level", "read_committed"}};
  if (option(table, "stop") == "latest") {
    options["scan.bounded.mode"] = "latest-offset";
  }
  if (const std::string key = option(table, "key"); !key.empty()) {
    const auto column = std::find_if(table.columns.begin(), table.columns.end(),
                                     [&](const auto& one) { return one.name == key; });
    if (column == table.columns.end()) {
      return no_counterpart("a key that is not a column");
    }
    // Write the key as text, like our own sink. The format `raw` does that for a string but would
    // write a number in binary, so other types use `csv`.
    options["key.format"] = column->type == "VARCHAR" ? "raw" : "csv";
    options["key.fields"] = key;
  }
  return options;
}

Result<Options> options_of(const kernel::Table& table) {
  const std::string connector = option(table, "connector");
  const std::string format = option(table, "format") == "csv" ? "csv" : "json";
  if (const std::string unit = option(table, "timestamps"); !unit.empty() && unit != "text") {
    return no_counterpart("the option timestamps");
  }
  if (!table.key.empty() && !table.is_changing) {
    return no_counterpart("the PRIMARY KEY of table " + table.name + ": use the option key");
  }
  if (table.state_ttl > 0) {
    return no_counterpart("the option state_ttl, which goes by event time");
  }
  if (!table.computed.empty() || !table.arrival.empty()) {
    return no_counterpart("a computed column of table " + table.name);
  }
  if (table.is_changing || table.rotate > 0) {
    return no_counterpart("table " + table.name +
                          (table.is_changing ? ", whose rows change," : ", whose files rotate,"));
  }
  Result<Options> options = Options();
  if (connector == "kafka") {
    options = kafka_options(table);
  } else if (connector == "file") {
    options = Options{{"connector", "filesystem"}, {"path", option(table, "path")}};
  } else if (connector == "stdout") {
    return Options{{"connector", "print"}};
  } else {
    return no_counterpart("the connector " + connector + " of table " + table.name +
                          "; it can read and write kafka and file");
  }
  RETURN_IF_ERROR(options);
  (*options)["format"] = format;
  if (option(table, "on_error") == "skip") {
    (*options)[format + ".ignore-parse-errors"] = "true";
  }
  return options;
}

}  // namespace

Result<std::string> translate(const kernel::Table& table) {
  const auto options = options_of(table);
  RETURN_IF_ERROR(options);
  std::string text = "CREATE TEMPORARY TABLE " + flink::quoted(table.name) + " (";
  for (const kernel::Column& column : table.columns) {
    const auto type = Query::type_of(column.type);
    RETURN_IF_ERROR(type);
    text += (text.ends_with('(') ? "" : ", ") + flink::quoted(column.name) + " " + *type;
  }
  if (!table.event_time.empty()) {
    const auto watermark = translate(option(table, "watermark"));
    RETURN_IF_ERROR(watermark);
    text += ", WATERMARK FOR " + flink::quoted(table.event_time) + " AS " + *watermark;
  }
  text += ") WITH (";
  for (const auto& [name, value] : *options) {
    text += (text.ends_with('(') ? "" : ", ") + literal(name) + " = " + literal(value);
  }
  return text + ")";
}

Result<std::string> translate(std::string_view sql) {
  const auto words = words_of(sql);
  RETURN_IF_ERROR(words);
  Words trimmed = *words;
  while (!trimmed.empty() && trimmed.back().is(";")) {
    trimmed.pop_back();
  }
  const auto translated = Query().translate(trimmed);
  RETURN_IF_ERROR(translated);
  return text_of(*translated);
}

Result<std::vector<std::string>> translate(const std::vector<kernel::Statement>& statements) {
  std::vector<std::string> result;
  std::string queries;
  std::set<std::string> tables;
  for (const kernel::Statement& statement : statements) {
    if (statement.kind == kernel::Statement::Kind::kFunction) {
      return no_counterpart("a function in Python");
    }
    for (const kernel::Node& node : statement.plan.nodes) {
      if (node.kind == kernel::Node::Kind::kSource && !tables.contains(node.table)) {
        // A source that the script has not declared is a T_late or T_skipped table.
        return no_counterpart("the table " + node.table);
      }
    }
    tables.insert(statement.table.name);
    const auto text = statement.kind == kernel::Statement::Kind::kTable ? translate(statement.table)
                                                                        : translate(statement.text);
    RETURN_IF_ERROR(text);
    if (statement.kind != kernel::Statement::Kind::kQuery) {
      result.push_back(*text);
    } else if (statement.target.empty()) {
      return Status(Code::kInvalidArgument,
                    "a job in Flink has no standard output: use INSERT INTO a table");
    } else if (statement.plan.is_updating()) {
      return Status(Code::kInvalidArgument,
                    statement.place +
                        ": the rows of this query change, and the runner for Flink "
                        "writes only final ones. Group by a window, or use a worker");
    } else {
      queries += *text + ";\n";
    }
  }
  if (queries.empty()) {
    return Status(Code::kInvalidArgument, "the script has no INSERT INTO, so there is no job");
  }
  result.push_back("EXECUTE STATEMENT SET BEGIN\n" + queries + "END");
  return result;
}

}  // namespace quorate::stream::flink
