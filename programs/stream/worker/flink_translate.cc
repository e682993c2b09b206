// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/flink_translate.h"

#include <algorithm>
#include <cctype>
#include <map>
#include <set>
#include <span>
#include <utility>

#include "programs/stream/connectors/csv.h"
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
  constexpr std::string_view kLongSigns[] = {"::", "<=", ">=", "<>", "!=", "||",
                                             "//", "**", "->", "<<", ">>"};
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
  return Status(Code::kInvalidArgument, "the runner for Flink does not support " + what);
}

bool is_among(const Word& word, std::initializer_list<std::string_view> words) {
  return std::ranges::any_of(words, [&word](std::string_view one) { return word.is(one); });
}

// Fails unless the word means the same in Flink. `is_call` is true if a parenthesis follows.
Status check_word(const Word& word, bool is_call) {
  const bool is_function = is_among(word, {"abs", "ceil", "coalesce", "count", "floor", "lower",
                                           "max", "min", "nullif", "upper"});
  const bool is_keyword =
      is_among(word, {"all",    "and",  "as",     "between", "by",   "case", "distinct", "else",
                      "filter", "from", "having", "in",      "join", "not",  "on",       "or",
                      "select", "then", "union",  "using",   "when", "where"});
  if (is_call && word.kind != Word::Kind::kSign && !is_function && !is_keyword) {
    return no_counterpart(word.text + "()");
  }
  const bool is_sign = is_among(
      word, {"(", ")", ",", ".", "*", "+", "-", "%", "=", "<", ">", "<=", ">=", "<>", "||"});
  if (word.kind == Word::Kind::kSign ? !is_sign
                                     : is_among(word, {"asof", "collate", "glob", "ilike", "limit",
                                                       "order", "qualify", "similar"})) {
    return no_counterpart(word.text);
  }
  return Status::success();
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
    if (is_call && (word.is("avg") || word.is("sum"))) {
      return aggregate(words, at, result);
    }
    if (word.is("/") || word.is("!=")) {  // Flink would divide two integers without a fraction
      result.push_back(sign(word.is("/") ? "* 1E0 /" : "<>", true));
      return size_t{1};
    }
    const bool is_target = at > 0 && words[at - 1].is("INTO");
    RETURN_IF_ERROR(check_word(word, is_call && !is_target));
    result.push_back(word);
    return size_t{1};
  }

  // In Flink, the sum and the average of integers have the type of their argument. A product with a
  // wider 1 avoids the overflow of the sum, and keeps the fraction of the average.
  Result<size_t> aggregate(Span words, size_t at, Words& result) {
    const size_t end = end_of_bracket(words, at + 1);
    const size_t begin = at + (words[at + 2].is("DISTINCT") ? 3 : 2);
    const auto argument = translate(words.subspan(begin, end - begin - 1));
    RETURN_IF_ERROR(argument);
    const Span head = words.subspan(at, begin - at);
    result.insert(result.end(), head.begin(), head.end());
    result.push_back(sign("("));
    result.insert(result.end(), argument->begin(), argument->end());
    result.push_back(sign(")"));
    result.push_back(sign(words[at].is("avg") ? "* 1E0" : "* CAST(1 AS BIGINT)", true));
    result.push_back(sign(")"));
    return end - at;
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
    // Flink truncates a fraction where DuckDB rounds it, and formats numbers and times differently.
    if (!words[at + 1].is("DOUBLE")) {
      return no_counterpart("a cast to " + words[at + 1].text);
    }
    result.push_back(sign("AS DOUBLE)", true));
    return size_t{2};
  }

 public:
  // Maps a type name of DuckDB to that of Flink.
  static Result<std::string> type_of(const std::string& type) {
    constexpr std::pair<std::string_view, std::string_view> kTypes[] = {
        {"BOOLEAN", "BOOLEAN"},
        {"TINYINT", "TINYINT"},
        {"SMALLINT", "SMALLINT"},
        {"INTEGER", "INT"},
        {"INT", "INT"},
        {"BIGINT", "BIGINT"},
        {"DOUBLE", "DOUBLE"},
        {"VARCHAR", "STRING"},
        {"TEXT", "STRING"},
        {"DATE", "DATE"},
        {"TIMESTAMP", "TIMESTAMP(3)"}};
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
  const std::string topic = option(table, "topic");
  Options options = {
      {"connector", "kafka"},
      {"topic", topic.empty() ? table.name : topic},
      {"properties.bootstrap.servers", option(table, "brokers")},
      {"scan.startup.mode",
       option(table, "start") == "latest" ? "latest-offset" : "earliest-offset"},
      {"sink.delivery-guarantee",
       option(table, "delivery") == "at_least_once" ? "at-least-once" : "exactly-once"},
      {"sink.transactional-id-prefix", "quorate-" + table.name},
      // The timeout of Flink's Kafka transactions must be longer than a checkpoint takes, but must
      // not exceed the maximum that the brokers allow.
      {"properties.transaction.timeout.ms", "600000"},
      {"properties.isolation.level", "read_committed"}};
  if (!table.event_time.empty()) {
    const std::string idle = option(table, "idle");
    options["scan.watermark.idle-timeout"] = (idle.empty() ? "5" : idle) + " s";
  }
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
  static const std::set<std::string> kCarried = {"brokers", "connector", "delivery", "format",
                                                 "header",  "idle",      "key",      "path",
                                                 "start",   "stop",      "topic",    "watermark"};
  for (const auto& [name, value] : table.options) {
    if (!kCarried.contains(name)) {
      return no_counterpart("the option " + name + " of table " + table.name);
    }
  }
  if (has_header(table)) {
    return no_counterpart("the header of a CSV file: set header = 'false' for table " + table.name);
  }
  if (!table.key.empty() && !table.is_changing) {
    return no_counterpart("the PRIMARY KEY of table " + table.name + ": use the option key");
  }
  if (!table.computed.empty() || !table.arrival.empty()) {
    return no_counterpart("a computed column of table " + table.name);
  }
  if (table.is_changing) {
    return no_counterpart("table " + table.name + ", whose rows change");
  }
  Result<Options> options = Options();
  if (connector == "kafka") {
    options = kafka_options(table);
  } else if (connector == "file") {
    options = Options{{"connector", "filesystem"}, {"path", option(table, "path")}};
  } else {
    return no_counterpart("the connector " + connector + " of table " + table.name +
                          "; it can read and write kafka and file");
  }
  RETURN_IF_ERROR(options);
  (*options)["format"] = format;
  return options;
}

// Fails if the statement needs anything besides streams, windows and joins with final rows.
Status check_statement(const kernel::Statement& statement, const std::set<std::string>& tables) {
  using enum kernel::Node::Kind;
  if (statement.kind == kernel::Statement::Kind::kFunction) {
    return no_counterpart("a function in Python");
  }
  const auto words = words_of(statement.text);
  RETURN_IF_ERROR(words);
  const bool is_view = words->size() > 1 && (*words)[0].is("CREATE") && (*words)[1].is("VIEW");
  if (words->empty()) {  // only the table of a materialized view has no text of its own
    return no_counterpart("a materialized view");
  }
  if (statement.kind == kernel::Statement::Kind::kOther && !is_view) {
    const auto end = words->begin() + std::min<ptrdiff_t>(std::ssize(*words), 3);
    return no_counterpart("the statement " + text_of({words->begin(), end}));
  }
  if (statement.plan.is_updating()) {
    return Status(Code::kInvalidArgument,
                  "the rows of this query change, and the runner for Flink writes only final ones. "
                  "Group by a window, or use a worker");
  }
  if (!statement.plan.obstacle.empty()) {
    return no_counterpart("a query that waits for the end of its input");
  }
  for (const kernel::Node& node : statement.plan.nodes) {
    if (node.kind == kSource && !tables.contains(node.table)) {
      // A source that the script has not declared is a T_late or T_skipped table.
      return no_counterpart("the table " + node.table);
    }
    constexpr kernel::Node::Kind kKnown[] = {kSource, kMap,     kAggregate, kExpand, kUnion,
                                             kTimed,  kSession, kJoin,      kQuery};
    if (std::ranges::count(kKnown, node.kind) == 0) {
      return no_counterpart("the step '" + node.text.substr(0, node.text.find('\n')) + "'");
    }
  }
  return Status::success();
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
    if (const Status known = check_statement(statement, tables); !known.ok()) {
      return statement.place.empty() ? known : kernel::error_at(statement.place, known);
    }
    tables.insert(statement.table.name);
    const auto text = statement.kind == kernel::Statement::Kind::kTable ? translate(statement.table)
                                                                        : translate(statement.text);
    RETURN_IF_ERROR(kernel::error_at(statement.place, text.status()));
    if (statement.kind != kernel::Statement::Kind::kQuery) {
      result.push_back(*text);
    } else if (statement.target.empty()) {
      return Status(Code::kInvalidArgument,
                    "a job in Flink has no standard output: use INSERT INTO a table");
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
