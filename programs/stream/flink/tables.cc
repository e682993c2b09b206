// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/tables.h"

#include <algorithm>
#include <fstream>
#include <map>
#include <set>
#include <sstream>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/kafka/client.h"
#include "programs/stream/connectors/kafka/source.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/table_query.h"

namespace quorate::stream::flink {
namespace {

using kernel::add_item;
using kernel::flink_assertion;
using kernel::flink_call;
using kernel::flink_identifier;
using kernel::flink_interval;
using kernel::flink_string;
using kernel::FlinkValue;
using Properties = std::map<std::string, std::string>;

// Raise it, here and in flink/java/Format.java, when a job needs a change in that folder.
constexpr const char* kLibraryVersion = "3";
// The default of the option `ahead`. Unlike in the engine, one event suffices to advance the
// watermark that far, and all correct events are late until the clock has caught up.
constexpr kernel::Time kDefaultFutureSkewMaxMicros = 5'000'000;

// Returns the value of sasl.jaas.config for Kafka's Java client. Flink's connector shades that
// client, so the name of the login module has Flink's prefix.
Result<std::string> jaas_config(Properties& properties) {
  const std::string mechanism = properties["sasl.mechanism"];
  if (mechanism != "PLAIN" && !mechanism.starts_with("SCRAM-")) {
    return unsupported("the SASL mechanism " + (mechanism.empty() ? "GSSAPI" : mechanism));
  }
  std::string login = "org.apache.flink.kafka.shaded.org.apache.kafka.common.security.";
  login += mechanism == "PLAIN" ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
  login += " required";
  for (const std::string name : {"username", "password"}) {
    login += str_format(" {}=\"", name);
    for (const char byte : properties["sasl." + name]) {
      if (byte == '"' || byte == '\\') {
        login += std::string{'\\', byte};
      } else {
        login += byte;
      }
    }
    login += '"';
  }
  return login + ";";
}

// Converts the settings of librdkafka to those of the Java client. Certificates and keys are sent
// as text, because the machines of Flink do not have the worker's files.
Result<Properties> client_settings(const kernel::ConnectorTable& table, bool reads_files) {
  static const Properties kJavaSettingNames = {
      {"security.protocol", "security.protocol"},
      {"sasl.mechanism", "sasl.mechanism"},
      {"sasl.username", ""},
      {"sasl.password", ""},
      {"socket.nagle.disable", ""},  // Java always disables it
      {"client.id", "client.id"},
      {"group.id", "group.id"},
      {"compression.type", "compression.type"},
      {"linger.ms", "linger.ms"},
      {"ssl.ca.pem", "ssl.truststore.certificates"},
      {"ssl.certificate.pem", "ssl.keystore.certificate.chain"},
      {"ssl.key.pem", "ssl.keystore.key"},
      {"ssl.key.password", "ssl.key.password"}};
  const auto settings = kafka::user_settings(table);
  RETURN_IF_ERROR(settings);
  Properties properties;
  Properties result;
  for (auto [name, value] : *settings) {
    const std::string pem_setting_name = name.substr(0, name.rfind('.')) + ".pem";
    if (name.ends_with(".location") && kJavaSettingNames.contains(pem_setting_name)) {
      std::ostringstream text;
      if (reads_files && !(text << std::ifstream(value).rdbuf())) {
        return Status(Code::kUnavailable,
                      str_format("cannot read {}, which {} names", value, name));
      }
      name = pem_setting_name;
      value = text.str();
    }
    if (name == "sasl.mechanisms") {
      name = "sasl.mechanism";
    }
    if (!kJavaSettingNames.contains(name)) {
      return unsupported("the Kafka setting " + name);
    }
    properties[name] = result[kJavaSettingNames.at(name)] = value;
  }
  result.erase("");
  if (result.contains("client.id")) {  // a source has several clients, and names them itself
    result["client.id.prefix"] = result["client.id"];
  }
  for (const auto& [text, type] : {std::pair("ssl.ca.pem", "ssl.truststore.type"),
                                   std::pair("ssl.key.pem", "ssl.keystore.type")}) {
    if (properties.contains(text)) {
      result[type] = "PEM";
    }
  }
  // When a script is only being validated (`reads_files` is false), the SASL settings may be
  // missing, because they may be set only on the workers. The login is skipped in that case.
  if ((reads_files || properties.contains("sasl.mechanism")) &&
      lower_case(properties["security.protocol"]).starts_with("sasl")) {
    const auto login = jaas_config(properties);
    RETURN_IF_ERROR(login);
    result["sasl.jaas.config"] = *login;
  }
  return result;
}

// Returns the options that a table has both as a source and as a sink.
Result<Properties> connector_options(const kernel::ConnectorTable& table, const std::string& job) {
  if (!is_in_kafka(table)) {
    return Properties{{"connector", "filesystem"}, {"path", option(table, "path")}};
  }
  const auto settings = client_settings(table, !job.empty());
  RETURN_IF_ERROR(settings);
  Properties options = {{"connector", "kafka"},
                        {"topic", kafka::topic_of(table)},
                        {"properties.bootstrap.servers", option(table, "brokers")}};
  for (const auto& [name, value] : *settings) {
    options["properties." + name] = value;
  }
  return options;
}

std::string create_table(const std::string& name, const std::string& columns,
                         const Properties& options) {
  std::string list;
  for (const auto& [key, value] : options) {
    add_item(list, str_format("{} = {}", flink_string(key), flink_string(value)));
  }
  return str_format("CREATE TEMPORARY TABLE {} ({}) WITH ({})", flink_identifier(name), columns,
                    list);
}

// The rows of `query` go through the operators that `options` select, and become the table `name`.
struct Bridge {
  std::string name;
  std::string query = {};
  std::string input_columns = {};
  std::string output_columns = {};
  bool has_rowtime = false;
  Properties options = {};

  void define(FlinkStatements& statements) {
    options.insert({{"connector", "quorate-bridge"}, {"bridge", name}});
    if (has_rowtime) {
      add_item(output_columns, str_format("WATERMARK FOR {} AS SOURCE_WATERMARK()",
                                          flink_identifier(kernel::kFlinkRowtime)));
    }
    statements.definitions.push_back(create_table(name + "$input", input_columns, options));
    statements.definitions.push_back(create_table(name, output_columns, options));
    statements.inserts.push_back(
        str_format("INSERT INTO {} {}", flink_identifier(name + "$input"), query));
  }
};

std::string rowtime_column() { return flink_identifier(kernel::kFlinkRowtime) + " TIMESTAMP(3)"; }

// The columns that one instance of the format reads or writes: a message, or its key.
struct FormatColumns {
  std::string definitions;
  std::string names;  // as the option key.fields lists them
  std::string descriptors;
  size_t count = 0;

  // `field` is the name in the message, and `column` the name in Flink.
  void add(const std::string& field, const std::string& column, const FlinkValue& value) {
    add_item(definitions, str_format("{} {}", flink_identifier(column), value.flink_type));
    names += (count++ == 0 ? "" : ";") + column;
    add_item(descriptors, str_format("{}:{}", json_string(field), value.descriptor));
  }

  // `prefix` is "key." or "value." for Kafka, and empty for a file.
  void configure(const std::string& prefix, Properties format, Properties& options) const {
    format.insert({{"version", kLibraryVersion}, {"columns", "{" + descriptors + "}"}});
    options[prefix + "format"] = "quorate";
    for (const auto& [name, value] : format) {
      options[prefix + "quorate." + name] = value;
    }
    if (prefix == "key.") {
      options.insert({{"key.fields", names}, {"value.fields-include", "EXCEPT_KEY"}});
    }
  }
};

std::string value_prefix(const kernel::ConnectorTable& table) {
  return is_in_kafka(table) ? "value." : "";
}

// Returns a value of this DuckDB type.
Result<FlinkValue> value_of_type(kernel::Engine& engine, const std::string& type, std::string sql) {
  auto value = engine.flink_value({}, "NULL::" + type);
  RETURN_IF_ERROR(value);
  value->sql = std::move(sql);
  return value;
}

// A source is a table of parsed messages, and a view that adds the computed columns. A bridge
// between them ensures that Flink reads the messages once, and so has one position for them.
class SourceTranslator {
 public:
  SourceTranslator(const TableContext& context, Properties options)
      : engine_(context.engine),
        table_(context.table),
        state_name_(context.state.name),
        skips_errors_(option(table_, "on_error") == "skip"),
        is_debezium_(option(table_, "format") == "debezium"),
        options_(std::move(options)),
        bridge_{.name = table_.name + "$messages", .options = {{"state", state_name_}}},
        from_(flink_identifier(bridge_.name)) {
    if (is_in_kafka(table_)) {
      bridge_.options["topic"] = kafka::topic_of(table_);
    }
  }

  Status translate(const kernel::FlinkQuery& combined_query, FlinkStatements& statements) {
    RETURN_IF_ERROR(add_fields());
    RETURN_IF_ERROR(add_message_key());
    bridge_.input_columns = definitions_;
    RETURN_IF_ERROR(add_metadata());
    const bool has_time = !table_.event_time.empty() && !table_.is_changelog;
    if (has_time) {
      RETURN_IF_ERROR(add_watermark(combined_query));
    }
    bridge_.query = "SELECT * FROM " + flink_identifier(state_name_);
    bridge_.output_columns = bridge_.input_columns;
    bridge_.has_rowtime = has_time;
    RETURN_IF_ERROR(add_arrival());
    for (const kernel::ComputedColumn& column : table_.computed_columns) {
      RETURN_IF_ERROR(add_computed(column));
    }
    std::string list = has_time ? flink_identifier(kernel::kFlinkRowtime) : "";
    for (const kernel::ColumnSpec& column : table_.columns) {
      if (values_.contains(column.name)) {
        add_item(list, str_format("CASE WHEN {} THEN {} END AS {}", is_needed_sql(column.name),
                                  values_.at(column.name).sql, value_name(column.name)));
      }
    }
    std::string rows = str_format("SELECT {} FROM {}", list, from_);
    if (has_time && combined_query.needs_event_time) {
      rows += " WHERE " + flink_assertion(values_.at(table_.event_time).sql + " IS NOT NULL",
                                          "this job needs an event time in each row");
    }
    const auto view = table_.is_changelog ? last_row_of_each_key(rows) : Result<std::string>(rows);
    RETURN_IF_ERROR(view);
    statements.definitions.push_back(create_table(state_name_, definitions_, options_));
    bridge_.define(statements);
    statements.definitions.push_back(
        str_format("CREATE TEMPORARY VIEW {} AS {}", flink_identifier(table_.name), *view));
    statements.queries += statements.definitions.back();
    return Status::success();
  }

 private:
  static std::string value_name(const std::string& column) {
    return flink_identifier(column + kernel::kFlinkValueSuffix);
  }

  [[nodiscard]] Properties format_options(const std::string& syntax,
                                          const std::string& key_indexes) const {
    Properties options = {{"syntax", syntax},
                          {"timestamps", timestamp_format(table_)},
                          {"skip", skips_errors_ ? "true" : "false"}};
    if (!key_indexes.empty()) {
      options["key"] = key_indexes.substr(1);
    }
    return options;
  }

  [[nodiscard]] std::string syntax() const {
    if (has_verbatim_format(table_)) {
      return "VERBATIM";
    }
    if (is_debezium_) {
      return "DEBEZIUM";
    }
    return table_.is_changelog && is_in_kafka(table_) ? "UPSERT" : "JSON";
  }

  // A deletion may lack all fields but those of its key, so a computed column could fail for it.
  [[nodiscard]] std::string is_needed_sql(const std::string& column) const {
    if (!table_.is_changelog || column == kernel::kDeletedColumn ||
        std::ranges::count(table_.key, column) > 0) {
      return "TRUE";
    }
    return values_.at(kernel::kDeletedColumn).sql + " IS NOT TRUE";
  }

  // The same fields are parsed as in the built-in engine, so the same messages are unreadable.
  Status add_fields() {
    const std::vector<kernel::ColumnSpec> inputs = without_computed(table_).columns;
    const std::vector<bool> is_required = required_columns(engine_, table_);
    FormatColumns fields;
    std::string key_indexes;
    for (size_t i = 0; i < inputs.size(); ++i) {
      if (!is_required[i]) {
        continue;
      }
      const std::string column = str_format("$field{}", i);
      const auto value = value_of_type(engine_, inputs[i].type, flink_identifier(column));
      RETURN_IF_ERROR(value);
      if (std::ranges::count(table_.key, inputs[i].name) > 0) {
        key_indexes += str_format(";{}", fields.count);
      }
      fields.add(inputs[i].name, column, values_[inputs[i].name] = *value);
    }
    fields.configure(value_prefix(table_), format_options(syntax(), key_indexes), options_);
    definitions_ = fields.definitions;
    return Status::success();
  }

  // The key of a message is the value of _key, and has the PRIMARY KEY of a tombstone.
  Status add_message_key() {
    const auto key_column =
        std::ranges::find(table_.metadata_columns, "_key", &kernel::ColumnSpec::name);
    if (!is_in_kafka(table_) ||
        (key_column == table_.metadata_columns.end() && !table_.is_changelog)) {
      return Status::success();
    }
    const bool are_key_columns_parsed = std::ranges::all_of(
        table_.key, [this](const auto& name) { return values_.contains(name); });
    FormatColumns fields;
    std::string key_indexes;
    for (size_t i = 0; are_key_columns_parsed && i < table_.key.size(); ++i) {
      const std::string column = str_format("$key{}", i);
      FlinkValue& value = values_.at(table_.key[i]);
      fields.add(table_.key[i], column, value);
      key_indexes += str_format(";{}", i);
      value.sql = is_debezium_
                      ? str_format("COALESCE({}, {})", value.sql, flink_identifier(column))
                      : str_format("COALESCE({}, {})", flink_identifier(column), value.sql);
    }
    const auto value = value_of_type(
        engine_, key_column == table_.metadata_columns.end() ? "VARCHAR" : key_column->type,
        "`$key`");
    RETURN_IF_ERROR(value);
    fields.add("$key", "$key", *value);
    values_.emplace("_key", *value);
    fields.configure("key.", format_options(is_debezium_ ? "DEBEZIUM_KEY" : "KEY", key_indexes),
                     options_);
    add_item(definitions_, fields.definitions);
    return Status::success();
  }

  Status add_metadata() {
    for (const kernel::ColumnSpec& column : table_.metadata_columns) {
      if (column.name == "_key") {
        continue;
      }
      const std::string name = flink_identifier("$" + column.name);
      auto value = value_of_type(engine_, column.type, name);
      RETURN_IF_ERROR(value);
      const bool is_headers = column.name == "_headers";
      const std::string definition =
          str_format("{} {}", name, is_headers ? "MAP<STRING, BYTES>" : value->flink_type);
      add_item(bridge_.input_columns, definition);
      add_item(definitions_,
               str_format("{} METADATA FROM '{}' VIRTUAL", definition, column.name.substr(1)));
      if (is_headers) {
        value->sql = flink_call("read_headers", value->descriptor, {name});
      }
      values_[column.name] = *value;
    }
    return Status::success();
  }

  // The operator appends the time of arrival, and appends it again if it is the rowtime.
  Status add_arrival() {
    if (table_.arrival_column.empty()) {
      return Status::success();
    }
    const auto value = value_of_type(engine_, "TIMESTAMP", "`$arrival`");
    RETURN_IF_ERROR(value);
    values_[table_.arrival_column] = *value;
    add_item(bridge_.output_columns, str_format("{} {}", value->sql, value->flink_type));
    const bool is_rowtime = bridge_.has_rowtime && table_.event_time == table_.arrival_column;
    add_item(bridge_.output_columns, is_rowtime ? rowtime_column() : "");
    bridge_.options["arrival"] = is_rowtime ? "rowtime" : "column";
    return Status::success();
  }

  // The format derives the rowtime from a field, because Flink would compute an expression again
  // for each use. Any other event time must be one expression over the table of messages.
  Status add_rowtime() {
    const std::string time = flink_identifier(kernel::kFlinkRowtime);
    add_item(bridge_.input_columns, rowtime_column());
    if (values_.contains(table_.event_time)) {
      options_[value_prefix(table_) + "quorate.time"] = table_.event_time;
      add_item(definitions_, rowtime_column());
      return Status::success();
    }
    kernel::FlinkValues values = values_;
    for (auto column = table_.computed_columns.begin(); !values.contains(table_.event_time);
         ++column) {
      auto value = engine_.flink_value(values, column->expression);
      if (value.ok() && value->may_fail && skips_errors_) {
        value = engine_.flink_value(values, str_format("TRY({})", column->expression));
      }
      RETURN_IF_ERROR(value);
      values[column->name] = *value;
    }
    // A row without a time needs a valid rowtime, which must not advance the watermark.
    add_item(
        definitions_,
        str_format("{} AS CAST(COALESCE({}, TIMESTAMP '1970-01-01 00:00:00.001') AS TIMESTAMP(3))",
                   time, values.at(table_.event_time).sql));
    return Status::success();
  }

  // The watermark is delayed by an extra 1 ms. This compensates for Flink, which treats a row
  // exactly at the watermark as late, and closes a window 1 ms before its end. With session windows
  // the extra delay is 2 ms, because a row exactly at the end of a session still belongs to it.
  //
  // An event time before 1970 fails the job. Without this check, Flink operators that start with a
  // watermark of 0 would silently drop the row.
  Status add_watermark(const kernel::FlinkQuery& combined_query) {
    if (!table_.watermark_delay || *table_.watermark_delay % kernel::kFlinkTimeUnitMicros != 0) {
      return unsupported(
          str_format("the watermark of table {}, which must be a column minus a constant number of "
                     "milliseconds",
                     table_.name));
    }
    const kernel::Time delay = *table_.watermark_delay;
    const kernel::Time lag =
        delay + (combined_query.has_session ? 2 : 1) * kernel::kFlinkTimeUnitMicros;
    bridge_.options["lag"] = std::to_string(lag / kernel::kFlinkTimeUnitMicros);
    if (table_.event_time == table_.arrival_column) {
      return Status::success();
    }
    if (table_.follows_clock && is_unbounded(table_)) {
      bridge_.options["follow-clock"] = "true";
    }
    RETURN_IF_ERROR(add_rowtime());
    const std::string time = flink_identifier(kernel::kFlinkRowtime);
    const kernel::Time future_skew_max =
        table_.future_skew_max > 0 ? table_.future_skew_max : kDefaultFutureSkewMaxMicros;
    add_item(
        definitions_,
        str_format(
            "WATERMARK FOR {} AS CASE WHEN {} AND {} <= LOCALTIMESTAMP + {} THEN {} - {} END", time,
            flink_assertion(time + " > TIMESTAMP '1970-01-01 00:00:00'",
                            "an event time must be after the start of 1970"),
            time, flink_interval(delay + future_skew_max), time, flink_interval(lag)));
    // There is no default: Flink's timeout also expires for a partition with unread messages, whose
    // rows are then dropped as late.
    if (const std::string idle = option(table_, "idle"); !idle.empty()) {
      options_["scan.watermark.idle-timeout"] = idle == "0" ? "1 ms" : idle + " s";
    }
    return Status::success();
  }

  // Flink cannot catch an error. So if errors are skipped, DuckDB computes the value inside a list,
  // which is NULL only after an error.
  Status add_computed(const kernel::ComputedColumn& column) {
    const std::string name = str_format("computed{}", values_.size());
    auto value = engine_.flink_value(values_, column.expression, name + "_result");
    RETURN_IF_ERROR(value);
    std::string from_suffix = value->join_clause;
    if (value->may_fail && skips_errors_) {
      const auto list = engine_.flink_value(values_, str_format("TRY([{}])", column.expression),
                                            name + "_result");
      RETURN_IF_ERROR(list);
      from_suffix = str_format("{} WHERE {} IS NOT NULL OR NOT ({})", list->join_clause, list->sql,
                               is_needed_sql(column.name));
      value->sql = flink_call("member", value->descriptor, {list->sql, "0"});
    }
    from_ = str_format("(SELECT *, {} AS {} FROM {}{})", std::exchange(value->sql, name), name,
                       from_, from_suffix);
    values_[column.name] = *value;
    return Status::success();
  }

  // Debezium's tombstone is ignored if its key is missing. The format has checked all other events.
  Result<std::string> last_row_of_each_key(const std::string& changes) const {
    std::string keys;
    std::string has_key = "TRUE";
    for (const std::string& name : table_.key) {
      if (!values_.at(name).is_groupable) {
        return unsupported(str_format("the type {} in the PRIMARY KEY of table {}",
                                      values_.at(name).type, table_.name));
      }
      add_item(keys, value_name(name));
      has_key += str_format(" AND {} IS NOT NULL", value_name(name));
    }
    if (!skips_errors_ && !is_debezium_) {
      has_key = flink_assertion(has_key,
                                str_format("the key of table {} is missing or NULL", table_.name));
    }
    return str_format(
        "SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY {} ORDER BY PROCTIME() DESC) AS "
        "`$age` FROM ({}) WHERE {}) WHERE `$age` = 1 AND {} IS NOT TRUE",
        keys, changes, has_key, value_name(kernel::kDeletedColumn));
  }

  kernel::Engine& engine_;
  const kernel::ConnectorTable& table_;
  const std::string& state_name_;
  const bool skips_errors_;
  const bool is_debezium_;
  Properties options_;
  Bridge bridge_;
  std::string definitions_;     // the columns of the table of messages
  std::string from_;            // that table, with the computed columns so far
  kernel::FlinkValues values_;  // the columns and the metadata, as expressions over from_
};

// A sink's columns are the value of a message, followed by its key and its metadata.
class SinkTranslator {
 public:
  SinkTranslator(const TableContext& context, Properties options)
      : engine_(context.engine), table_(context.table), options_(std::move(options)) {}

  Status translate(const kernel::Plan& plan, const std::string& name, FlinkStatements& statements) {
    for (const kernel::ColumnSpec& column : table_.columns) {
      const auto value = value_of_type(engine_, column.type, str_format("r{}", columns_.size()));
      RETURN_IF_ERROR(value);
      columns_[column.name] = *value;
    }
    const bool has_key = !table_.key.empty() || table_.options.contains("key");
    const bool writes_changes = plan.is_updating() && !has_key;
    RETURN_IF_ERROR(add_value(writes_changes, plan.flink.is_updating));
    const auto key = has_key ? add_key() : Result<std::string>(std::string());
    RETURN_IF_ERROR(key);
    RETURN_IF_ERROR(add_metadata());
    if (plan.is_updating() && has_key) {
      options_["connector"] = "upsert-kafka";
      options_.erase("key.fields");
      add_item(definitions_, str_format("PRIMARY KEY ({}) NOT ENFORCED", *key));
    }
    std::string rows = str_format("({})", plan.flink.select);
    if (writes_changes && plan.flink.is_updating) {
      rows = str_format("TO_CHANGELOG(input => {})", rows);
    }
    const std::string definition = create_table(name, definitions_, options_);
    if (std::ranges::count(statements.definitions, definition) == 0) {
      statements.definitions.push_back(definition);
    }
    const std::string query = str_format("SELECT {} FROM {}{}", select_list_, rows, joins_);
    statements.inserts.push_back(str_format("INSERT INTO {} {}", flink_identifier(name), query));
    statements.queries += query;
    return Status::success();
  }

 private:
  Result<FlinkValue> evaluate(const std::string& expression) {
    return engine_.flink_value(columns_, expression, str_format("result{}", value_count_));
  }

  // The format writes most types as text itself. A cast would hide from Flink that a key is unique.
  Result<FlinkValue> evaluate_as_text(const std::string& expression) {
    const auto value = evaluate(expression);
    RETURN_IF_ERROR(value);
    const bool is_escaped = value->type == "BLOB" && option(table_, "format") != "raw";
    if (value->is_groupable && value->descriptor.starts_with('"') && !is_escaped) {
      return value;
    }
    return evaluate(str_format("({})::VARCHAR", expression));
  }

  void select(const std::string& sql, const std::string& join) {
    add_item(select_list_, sql);
    joins_ += join;
    ++value_count_;
  }

  void add(FormatColumns& fields, const std::string& field, const FlinkValue& value) {
    fields.add(field, str_format("c{}", value_count_), value);
    select(value.sql, value.join_clause);
  }

  Status add_value(bool writes_changes, bool has_retractions) {
    FormatColumns fields;
    std::string syntax = writes_changes ? "CHANGES" : "JSON";
    if (has_verbatim_format(table_) || table_.options.contains("value")) {
      const std::string expression = option(table_, "value");
      const auto value = evaluate_as_text(
          expression.empty() ? sql_identifier(table_.columns.front().name) : expression);
      RETURN_IF_ERROR(value);
      add(fields, "value", *value);
      syntax = is_in_kafka(table_) ? "VERBATIM" : "LINE";
    } else {
      for (const kernel::ColumnSpec& column : table_.columns) {
        add(fields, column.name, columns_.at(column.name));
      }
    }
    if (writes_changes) {
      const auto deletion_flag = value_of_type(
          engine_, "BOOLEAN", has_retractions ? "op IN ('UPDATE_BEFORE', 'DELETE')" : "FALSE");
      RETURN_IF_ERROR(deletion_flag);
      add(fields, kernel::kDeletedColumn, *deletion_flag);
    }
    fields.configure(value_prefix(table_), {{"syntax", syntax}}, options_);
    definitions_ = fields.definitions;
    return Status::success();
  }

  // Returns the columns of the key. Several of them are written as a JSON object.
  Result<std::string> add_key() {
    const std::string expression = option(table_, "key");
    FormatColumns fields;
    if (expression.empty() && table_.key.size() > 1) {
      for (const kernel::ColumnSpec& column : table_.columns) {
        if (std::ranges::count(table_.key, column.name) > 0) {
          add(fields, column.name, columns_.at(column.name));
        }
      }
    } else {
      // The engine writes a PRIMARY KEY as text, also in the format raw.
      const bool is_blob = expression.empty() && columns_.at(table_.key[0]).type == "BLOB";
      const auto value = evaluate_as_text(expression.empty() ? sql_identifier(table_.key[0]) +
                                                                   (is_blob ? "::VARCHAR" : "")
                                                             : expression);
      RETURN_IF_ERROR(value);
      add(fields, "key", *value);
    }
    fields.configure("key.", {{"syntax", fields.count > 1 ? "JSON" : "VERBATIM"}}, options_);
    add_item(definitions_, fields.definitions);
    std::ranges::replace(fields.names, ';', ',');
    return fields.names;
  }

  Status add_metadata() {
    if (const std::string time = option(table_, "timestamp"); !time.empty()) {
      const auto value = evaluate(str_format("epoch_ms(({})::TIMESTAMP)", time));
      RETURN_IF_ERROR(value);
      const std::string is_valid =
          flink_assertion(str_format("({} > 0) IS NOT FALSE", value->sql),
                          "the timestamp of a message must be after the start of 1970");
      add_item(definitions_, "`timestamp` TIMESTAMP_LTZ(3) METADATA");
      select(str_format("CASE WHEN {} THEN TO_TIMESTAMP_LTZ({}, 3) END", is_valid, value->sql),
             value->join_clause);
    }
    if (const std::string headers = option(table_, "headers"); !headers.empty()) {
      auto value = evaluate(headers);
      if (value.ok() && value->type != "MAP(VARCHAR, BLOB)") {
        value = evaluate(str_format("({})::MAP(VARCHAR, VARCHAR)", headers));
      }
      RETURN_IF_ERROR(value);
      add_item(definitions_, "`headers` MAP<STRING, BYTES> METADATA");
      select(flink_call("write_headers", R"("HEADERS")",
                        {value->sql, flink_string(value->descriptor)}),
             value->join_clause);
    }
    return Status::success();
  }

  kernel::Engine& engine_;
  const kernel::ConnectorTable& table_;
  Properties options_;
  kernel::FlinkValues columns_;  // the results of the query
  std::string definitions_;
  std::string select_list_;  // the values for definitions_
  std::string joins_;
  size_t value_count_ = 0;  // the number of values
};

// The worker resolves a time or a group to offsets, by the rules of the engine. Flink's own modes
// would accept a misspelt group, and skip to the end of a partition whose messages have expired.
Status set_kafka_range(const TableContext& context, Properties& options) {
  const kernel::ConnectorTable& table = context.table;
  std::string& offsets = context.state.start_offsets;
  if (context.state.is_new && !context.job.empty() &&
      (table.start_time || option(table, "start") == "group")) {
    const auto found = kafka::find_start_offsets(context.engine, table);
    RETURN_IF_ERROR(found);
    for (const auto& [partition, offset] : *found) {
      offsets += str_format(";partition:{},offset:{}", partition, offset);
    }
  }
  options.insert({{"scan.startup.mode",
                   option(table, "start") == "latest" ? "latest-offset" : "earliest-offset"},
                  {"scan.bounded.mode", is_unbounded(table) ? "unbounded" : "latest-offset"},
                  {"scan.topic-partition-discovery.interval", "10 s"},
                  {"properties.isolation.level", "read_committed"}});
  if (!offsets.empty()) {
    options["scan.startup.mode"] = "specific-offsets";
    options["scan.startup.specific-offsets"] = offsets.substr(1);
  } else if (is_unbounded(table)) {
    // Flink fails on a topic that does not exist yet, but waits for one that matches a pattern.
    options["topic-pattern"] = str_format("\\Q{}\\E", options["topic"]);
    options.erase("topic");
  }
  return Status::success();
}

}  // namespace

Status unsupported(const std::string& feature) {
  return Status(Code::kInvalidArgument, kernel::flink_unsupported_message(feature));
}

Status check_table(const kernel::ConnectorTable& table) {
  static const std::set<std::string> kSupportedOptions = {
      "ahead",      "brokers",  "changes", "connector", "delivery",  "follow_clock",
      "format",     "headers",  "idle",    "keep",      "key",       "on_error",
      "path",       "settings", "start",   "stop",      "state_ttl", "timestamp",
      "timestamps", "topic",    "value",   "watermark"};
  static const std::map<std::string, std::set<std::string>> kSupportedValues = {
      {"connector", {"kafka", "file"}}, {"format", {"json", "debezium", "text", "raw"}}};
  const std::string table_suffix = " of table " + table.name;
  for (const auto& [name, values] : kSupportedValues) {
    if (table.options.contains(name) && !values.contains(option(table, name))) {
      return unsupported(str_format("{} = '{}'{}", name, option(table, name), table_suffix));
    }
  }
  for (const auto& [name, value] : table.options) {
    if (!kSupportedOptions.contains(name)) {
      return unsupported(str_format("the option {}{}", name, table_suffix));
    }
  }
  return Status::success();
}

Status define_source(const TableContext& context, const kernel::FlinkQuery& combined_query,
                     FlinkStatements& statements) {
  auto options = connector_options(context.table, context.job);
  RETURN_IF_ERROR(options);
  if (is_in_kafka(context.table)) {
    RETURN_IF_ERROR(set_kafka_range(context, *options));
  }
  return SourceTranslator(context, std::move(*options)).translate(combined_query, statements);
}

Status define_sink(const TableContext& context, const kernel::Plan& plan,
                   FlinkStatements& statements) {
  const kernel::ConnectorTable& table = context.table;
  auto options = connector_options(table, context.job);
  RETURN_IF_ERROR(options);
  if (is_in_kafka(table)) {
    options->insert(
        {{"sink.delivery-guarantee",
          option(table, "delivery") == "at_least_once" ? "at-least-once" : "exactly-once"},
         {"sink.transactional-id-prefix", str_format("quorate-{}/{}", context.job, table.name)},
         // The timeout must be long enough for a transaction to survive a restart of the job. 15
         // minutes is the maximum that brokers allow by default.
         {"properties.transaction.timeout.ms", "900000"}});
  } else if (plan.is_updating() || !table.key.empty()) {
    return unsupported(
        "a file as a sink with a key, or of a query that updates or deletes its earlier results. "
        "Use a Kafka topic as the sink");
  } else {
    (*options)["connector"] = "quorate-file";  // see java/FileSinkFactory.java
  }
  return SinkTranslator(context, std::move(*options))
      .translate(plan, context.state.name, statements);
}

void define_keyed_step(const kernel::FlinkKeyedStep& step, kernel::Time ttl, const StateName& state,
                       FlinkStatements& statements) {
  Bridge{
      .name = step.table,
      .query = step.input,
      .input_columns = "`time` TIMESTAMP(6), `hash` INT, `arguments` STRING",
      .output_columns = "`time` TIMESTAMP(6), `result` STRING, " + rowtime_column(),
      .has_rowtime = true,
      .options = {{"state", state.name}, {"function", step.function}, {"ttl", std::to_string(ttl)}}}
      .define(statements);
  statements.queries += step.input;
}

}  // namespace quorate::stream::flink
