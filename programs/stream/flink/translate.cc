// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/translate.h"

#include <algorithm>
#include <fstream>
#include <map>
#include <set>
#include <sstream>

#include "base/crc.h"
#include "base/text.h"
#include "programs/stream/connectors/kafka/client.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/table_query.h"
#include "programs/stream/engine/python/process.h"
#include "programs/stream/flink/json.h"
#include "programs/stream/flink/planner/text.h"

namespace quorate::stream::flink {
namespace {

using kernel::flink_interval;
using kernel::flink_name;
using kernel::flink_string;
using Properties = std::map<std::string, std::string>;

constexpr kernel::Time kDefaultAheadMaxMicros = kernel::Time{86'400} * 1'000'000;

Status unsupported(const std::string& feature) {
  return Status(Code::kInvalidArgument, kernel::flink_unsupported_message(feature));
}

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
    login += " " + name + "=\"";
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
  static const Properties kNames = {{"security.protocol", "security.protocol"},
                                    {"sasl.mechanism", "sasl.mechanism"},
                                    {"sasl.username", ""},
                                    {"sasl.password", ""},
                                    {"socket.nagle.disable", ""},  // Java always disables it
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
    const std::string pem = name.substr(0, name.rfind('.')) + ".pem";
    if (name.ends_with(".location") && kNames.contains(pem)) {
      std::ostringstream text;
      if (reads_files && !(text << std::ifstream(value).rdbuf())) {
        return Status(Code::kUnavailable, "cannot read " + value + ", which " + name + " names");
      }
      name = pem;
      value = text.str();
    }
    if (name == "sasl.mechanisms") {
      name = "sasl.mechanism";
    }
    if (!kNames.contains(name)) {
      return unsupported("the Kafka setting " + name);
    }
    properties[name] = result[kNames.at(name)] = value;
  }
  result.erase("");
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

Status check_table(const kernel::ConnectorTable& table) {
  static const std::set<std::string> kSupportedOptions = {
      "ahead", "brokers",  "connector", "delivery",  "format", "idle",       "keep",  "key",
      "path",  "settings", "start",     "state_ttl", "stop",   "timestamps", "topic", "watermark"};
  static const std::map<std::string, std::set<std::string>> kValues = {
      {"connector", {"kafka", "file"}},
      {"format", {"json", "debezium"}},
      {"start", {"earliest", "latest"}},
      {"timestamps", {"zoned", "ms", "s"}}};
  const std::string table_suffix = " of table " + table.name;
  for (const auto& [name, values] : kValues) {
    if (table.options.contains(name) && !values.contains(option(table, name))) {
      return unsupported(name + " = '" + option(table, name) + "'" + table_suffix);
    }
  }
  for (const auto& [name, value] : table.options) {
    if (!kSupportedOptions.contains(name)) {
      return unsupported("the option " + name + table_suffix);
    }
  }
  if (!table.computed.empty() || !table.arrival_column.empty()) {
    return unsupported("a computed column" + table_suffix);
  }
  return Status::success();
}

Status check_function(const kernel::PythonFunction& function) {
  if (function.is_keyed()) {
    return unsupported("a Python function with state and timers for each key");
  }
  if (function.options.contains("concurrency")) {
    return unsupported("concurrent calls of a Python function");
  }
  if (function.option("on_error") == "return") {
    return unsupported("a Python function whose failed rows are kept (on_error = 'return')");
  }
  return Status::success();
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
  std::string text =
      "CREATE TEMPORARY TABLE " + flink_name(name) + " (" + columns.substr(2) + ") WITH (";
  for (const auto& [key, value] : options) {
    if (!text.ends_with('(')) {
      text += ", ";
    }
    text += flink_string(key) + " = " + flink_string(value);
  }
  return text + ")";
}

std::string primary_key(const std::vector<std::string>& key) {
  std::string list;
  for (const std::string& column : key) {
    if (!list.empty()) {
      list += ", ";
    }
    list += flink_name(column);
  }
  return ", PRIMARY KEY (" + list + ") NOT ENFORCED";
}

// Returns SQL that converts a numeric timestamp field to microseconds since 1970.
// REQUIRES: the table's option `timestamps` names a numeric format.
std::string micros_in_field(const kernel::ConnectorTable& table, const std::string& field) {
  return "CAST(ROUND(CAST(" + field + " AS DOUBLE) * " +
         (timestamp_format(table) == "s" ? "1000000" : "1000") + ", 0) AS BIGINT)";
}

// Returns SQL that converts a timestamp field to a TIMESTAMP in UTC.
std::string time_in_field(const kernel::ConnectorTable& table, const std::string& field) {
  if (timestamp_format(table) == "zoned") {
    const std::string zone = R"((?<=:\d\d|[.]\d{1,9})[-+]\d\d(?::?[0-5]\d)?$)";
    // The offset -05:30 becomes the number -530.
    const std::string offset = "IFNULL(CAST(RPAD(REPLACE(REGEXP_EXTRACT_ALL(" + field + ", '" +
                               zone + "', 0)[1], ':', ''), 5, '0') AS INT), 0)";
    // Validate the date separately, because Flink's cast to TIMESTAMP would silently turn February
    // 30 into the last day of February.
    return "CAST(CASE WHEN TRY_CAST(SUBSTR(" + field +
           ", 1, 10) AS DATE) IS NULL THEN 'invalid date: ' || " + field +
           " ELSE REGEXP_REPLACE(REPLACE(" + field + ", 'T', ' '), 'Z$|" + zone +
           "', '') END AS TIMESTAMP(6)) - INTERVAL '1' MINUTE * (" + offset + " / 100 * 60 + MOD(" +
           offset + ", 100))";
  }
  const std::string micros = micros_in_field(table, field);
  return "CAST(DATE_FORMAT(" +
         kernel::flink_timestamp("CAST(FLOOR(" + micros + " * 0.001) AS BIGINT)") +
         ", 'uuuu-MM-dd HH:mm:ss.SSS') || LPAD(CAST(MOD(MOD(" + micros +
         ", 1000) + 1000, 1000) AS STRING), 3, '0') AS TIMESTAMP(6))";
}

std::string value_name(const kernel::ColumnSpec& column) {
  return flink_name(column.name + kernel::kFlinkValueSuffix);
}

// Returns an expression that converts the result of json_field() to the type of its column.
std::string parsed_field(const kernel::ConnectorTable& table, const kernel::ColumnSpec& column,
                         const std::string& field) {
  const std::string type = kernel::flink_type(column.type);
  const std::string text = column.type == "TIMESTAMP" ? time_in_field(table, field) : field;
  std::string value = "CAST(" + text + " AS " + type + ")";
  if (type.ends_with("INT")) {  // Flink's cast would truncate 1.5, so make it unparsable
    value =
        "CAST(REGEXP_REPLACE(" + field + ", '[.](?!0*$)', ' has the fraction .') AS " + type + ")";
  } else if (type.starts_with("DECIMAL")) {
    // Fail if the cast changes the value. Comparing both values as DOUBLE detects most cases. The
    // regular expression catches extra digits that are beyond the precision of a DOUBLE.
    const std::string scale = std::to_string(std::stoi(type.substr(type.find(',') + 1)));
    value = "CASE WHEN REGEXP(" + field + ", '[.][0-9]{" + scale +
            "}0*[1-9][^eE]*$|([0-9][.]?){16}[eE]|[eE]-[0-9]{3}') OR CAST(IFNULL(CAST(" + value +
            " AS STRING), '0') AS DOUBLE) <> CAST(" + field + " AS DOUBLE) THEN " +
            kernel::flink_error("the value does not fit " + type, field, type) + " ELSE " + value +
            " END";
  } else if (type == "STRING") {
    value = json_to_varchar(field);
  } else if (type == "DATE") {  // the cast would complete a date that lacks its month or day
    value =
        "CAST(REGEXP_REPLACE(" + field + R"(, '^(?!\d{4}-\d\d-\d\d$)', 'invalid date: ') AS DATE))";
  }
  return value;
}

const std::string kMessageDefinition = ", " + std::string(kMessageColumn) + " STRING";
constexpr const char* kPositionColumns =
    ", `$partition` INT METADATA FROM 'partition' VIRTUAL"
    ", `$offset` BIGINT METADATA FROM 'offset' VIRTUAL";

// Debezium writes a deletion as a delete event followed by a tombstone, and Kafka's log compaction
// may leave only the tombstone. This function adds a second source to `statements`, which reads the
// keys of tombstones. It returns the query `rows`, minus the rows whose key has a later tombstone.
std::string add_tombstones(const kernel::ConnectorTable& table, const std::string& rows,
                           Properties options, std::vector<std::string>& statements) {
  options.erase("format");
  options.insert({{"key.format", "raw"},
                  {"key.fields", "$key"},
                  {"value.format", "raw"},
                  {"value.fields-include", "EXCEPT_KEY"}});
  std::string values;
  std::string matches;
  for (const std::string& name : table.key) {
    const kernel::ColumnSpec& column =
        *std::ranges::find(table.columns, name, &kernel::ColumnSpec::name);
    const std::string field = json_field({{name}, true, "`$key`"}, column.type);
    values += ", CASE WHEN " + field + " IS NULL THEN " +
              kernel::flink_error("the key of a tombstone lacks " + name + " at the offset",
                                  "`$offset`", kernel::flink_type(column.type)) +
              " ELSE " + parsed_field(table, column, field) + " END AS " + value_name(column);
    matches += " AND t." + value_name(column) + " = r." + value_name(column);
  }
  const std::string source = table.name + "$tombstones";
  statements.push_back(
      create_table(source, ", `$key` STRING" + kMessageDefinition + kPositionColumns, options));
  return "SELECT r.* FROM (" + rows + ") AS r LEFT JOIN (SELECT `$partition`, `$offset`" + values +
         " FROM " + flink_name(source) +
         " WHERE `$message` IS NULL OR `$message` = '') AS t ON t.`$partition` = r.`$partition` "
         "AND t.`$offset` > r.`$offset`" +
         matches + " WHERE t.`$offset` IS NULL";
}

// Returns the statements that define a changelog table: a source of Debezium events, and a view
// with the last row of each key. The events are parsed in SQL, because Flink's built-in Debezium
// format reads a field in another case as NULL, rounds decimals, and keeps the old row if an update
// changes the key.
std::vector<std::string> changelog_source(const kernel::ConnectorTable& table,
                                          const std::vector<kernel::ColumnSpec>& columns,
                                          const Properties& options) {
  UsedMessageFields fields;
  const std::string op = fields.add({{"op"}, true}, "ENUM");
  std::string values = is_in_kafka(table) ? ", `$partition`, `$offset`" : "";
  std::string keys;
  std::string changes_key = "FALSE";
  std::string is_complete = "TRUE";
  std::string has_old_key = "TRUE";
  for (const kernel::ColumnSpec& column : columns) {
    std::string field = fields.add({{"after", column.name}, true}, column.type);
    if (column.type == "VARCHAR") {
      is_complete += " AND " + field + " IS DISTINCT FROM '\"__debezium_unavailable_value\"'";
    }
    if (std::ranges::count(table.key, column.name) > 0) {
      const std::string old = fields.add({{"before", column.name}, true}, column.type);
      has_old_key += " AND " + old + " IS NOT NULL";
      keys += ", " + value_name(column);
      changes_key += " OR " + old + " <> " + field;
      is_complete += " AND " + field + " IS NOT NULL";
      field = "(CASE WHEN deletes THEN " + old + " ELSE " + field + " END)";
    }
    values += ", " + parsed_field(table, column, field) + " AS " + value_name(column);
  }
  const std::string events = table.name + "$events";
  const std::string changes = "SELECT deletes" + values + fields.from_clause(events) +
                              " CROSS JOIN UNNEST(CASE WHEN " + op + " = 'd' AND " + has_old_key +
                              " THEN ARRAY[TRUE] WHEN " + op + " IN ('c', 'r', 'u') AND " +
                              is_complete + " THEN CASE WHEN " + changes_key +
                              " THEN ARRAY[TRUE, FALSE] ELSE ARRAY[FALSE] END ELSE ARRAY[" +
                              kernel::flink_error("incomplete or unsupported change event",
                                                  "IFNULL(" + op + ", '')", "BOOLEAN") +
                              "] END) AS u(deletes)";
  std::vector statements = {create_table(
      events, kMessageDefinition + (is_in_kafka(table) ? kPositionColumns : ""), options)};
  std::string rows = "SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY " + keys.substr(2) +
                     " ORDER BY PROCTIME() DESC) AS age FROM (" + changes +
                     ")) WHERE age = 1 AND NOT deletes";
  if (is_in_kafka(table)) {
    rows = add_tombstones(table, rows, options, statements);
  }
  statements.push_back("CREATE TEMPORARY VIEW " + flink_name(table.name) + " AS " + rows);
  return statements;
}

// Returns the definitions of a source's event time column and watermark.
//
// The watermark is delayed by an extra 1 ms. This compensates for Flink, which treats a row exactly
// at the watermark as late, and closes a window 1 ms before its end. With session windows the extra
// delay is 2 ms, because a row exactly at the end of a session still belongs to the session.
//
// An event time before 1970 fails the job. Without this check, Flink operators that start with a
// watermark of 0 would silently drop the row.
Result<std::string> watermark_definition(const kernel::ConnectorTable& table,
                                         const kernel::FlinkQuery& combined) {
  if (!table.watermark_delay || *table.watermark_delay % kernel::kFlinkTimeUnit != 0) {
    return unsupported("the watermark of table " + table.name +
                       ", which must be a column minus a constant number of milliseconds");
  }
  const std::string time = flink_name(kernel::kFlinkRowtime);
  // Use `field` as few times as possible below. Extracting a JSON field is costly, and Flink
  // evaluates the whole event time expression again wherever the event time is used.
  const std::string field = json_field({{table.event_time}}, "TIMESTAMP");
  std::string value;
  if (timestamp_format(table) == "zoned") {
    value = time_in_field(table, field);
  } else {
    value =
        "TO_TIMESTAMP_LTZ(CAST(FLOOR(" + micros_in_field(table, field) + " * 0.001) AS BIGINT), 3)";
  }
  // A blank line is dropped later, and so is a row without a time if it reaches a window. Both need
  // a valid rowtime that does not advance the watermark.
  const std::string has_time = combined.needs_event_time ? kHasMessage : field + " IS NOT NULL";
  return ", " + time + " AS CASE WHEN " + has_time + " THEN CAST(" + value +
         " AS TIMESTAMP(3)) ELSE TIMESTAMP '1970-01-01 00:00:00.001' END, WATERMARK FOR " + time +
         " AS CASE WHEN (" + time + " > TIMESTAMP '1970-01-01 00:00:00') IS NOT TRUE THEN " +
         kernel::flink_error(
             "an event time must be after the start of 1970, and before the year 10000",
             kMessageColumn, "TIMESTAMP(3)") +
         " WHEN " + time + " <= LOCALTIMESTAMP + " +
         flink_interval(*table.watermark_delay +
                        (table.ahead_max > 0 ? table.ahead_max : kDefaultAheadMaxMicros)) +
         " THEN " + time + " - " +
         flink_interval(*table.watermark_delay +
                        (combined.has_session ? 2 : 1) * kernel::kFlinkTimeUnit) +
         " END";
}

// Returns the columns of a source that the translated queries need. The result has at least one
// column, even if they need none.
Result<std::vector<kernel::ColumnSpec>> needed_columns(const kernel::ConnectorTable& table,
                                                       const std::string& queries) {
  std::vector<kernel::ColumnSpec> columns;
  for (const kernel::ColumnSpec& column : table.columns) {
    const bool has_type = !kernel::flink_type(column.type).empty();
    const bool is_key = std::ranges::count(table.key, column.name) > 0;
    if (is_key && (!has_type || column.type == "DOUBLE")) {
      return unsupported("the type " + column.type + " in the PRIMARY KEY of table " + table.name);
    }
    if (has_type && (is_key || column.name == table.event_time ||
                     queries.find(value_name(column)) != std::string::npos)) {
      columns.push_back(column);
    }
  }
  if (columns.empty()) {
    columns.push_back({table.columns.front().name, "VARCHAR"});
  }
  return columns;
}

// Returns Flink's connector options for reading the table. For Kafka, they include the offsets at
// which reading starts and stops.
Result<Properties> source_options(const kernel::ConnectorTable& table, const std::string& job) {
  auto options = connector_options(table, job);
  if (options.ok() && is_in_kafka(table)) {
    options->insert(
        {{"scan.startup.mode",
          option(table, "start") == "latest" ? "latest-offset" : "earliest-offset"},
         {"scan.bounded.mode", option(table, "stop") == "latest" ? "latest-offset" : "unbounded"},
         {"properties.auto.offset.reset", "none"},
         {"properties.isolation.level", "read_committed"}});
  }
  return options;
}

Result<std::vector<std::string>> source_statements(const kernel::ConnectorTable& table,
                                                   const std::string& job,
                                                   const std::string& queries,
                                                   const kernel::FlinkQuery& combined) {
  auto options = source_options(table, job);
  RETURN_IF_ERROR(options);
  (*options)["format"] = "raw";
  const auto columns = needed_columns(table, queries);
  RETURN_IF_ERROR(columns);
  const bool has_time = !table.event_time.empty() && !table.is_changelog;
  const auto watermark =
      has_time ? watermark_definition(table, combined) : Result<std::string>(std::string());
  RETURN_IF_ERROR(watermark);
  // There is no default: Flink's timeout also expires for a partition with unread messages, whose
  // rows are then dropped as late.
  if (const std::string idle = option(table, "idle"); has_time && !idle.empty()) {
    (*options)["scan.watermark.idle-timeout"] = idle == "0" ? "1 ms" : idle + " s";
  }
  const bool has_python_view = combined.functions.contains("same_array");
  if (table.is_changelog && has_python_view) {
    return unsupported(
        "a Debezium source in a job that shares a Python step among several readers");
  }
  if (table.is_changelog) {
    return changelog_source(table, *columns, *options);
  }
  UsedMessageFields fields;
  std::string values;
  if (has_time) {
    values = ", " + flink_name(kernel::kFlinkRowtime);
  }
  for (const kernel::ColumnSpec& column : *columns) {
    values += ", " + parsed_field(table, column, fields.add({{column.name}}, column.type)) +
              " AS " + value_name(column);
  }
  const std::string messages = table.name + "$messages";
  return std::vector{create_table(messages, kMessageDefinition + *watermark, *options),
                     "CREATE TEMPORARY VIEW " + flink_name(table.name) + " AS SELECT " +
                         values.substr(2) + fields.from_clause(messages, has_python_view)};
}

// Adds the options that make Flink write Kafka message keys in the same format as Quorate's own
// sink. Returns the names of the key columns.
Result<std::vector<std::string>> add_key_options(const kernel::ConnectorTable& table,
                                                 Properties& options) {
  const std::string expression = option(table, "key");
  const std::vector<std::string> key = expression.empty() ? table.key : std::vector{expression};
  for (const std::string& name : key) {
    const auto column = std::ranges::find(table.columns, name, &kernel::ColumnSpec::name);
    if (column == table.columns.end() || !is_in_kafka(table)) {
      return unsupported(
          "the key of table " + table.name +
          ". Only a Kafka topic can have a key, and the key must consist of plain columns");
    }
    if (key.size() == 1 && column->type != "VARCHAR" && !column->type.ends_with("INT") &&
        column->type != "INTEGER") {
      return unsupported("a key of type " + column->type);
    }
    // A single numeric key uses the format "csv" to be written as text; "raw" would write it in
    // binary.
    if (key.size() > 1) {
      options["key.format"] = "json";
    } else if (column->type == "VARCHAR") {
      options["key.format"] = "raw";
    } else {
      options["key.format"] = "csv";
    }
    options["key.fields"] += (name == key.front() ? "" : ";") + name;
  }
  if (key.size() > 1) {
    options["key.json.encode.decimal-as-plain-number"] = "true";
  } else if (!key.empty() && options["key.format"] == "csv") {
    options["key.csv.write-bigdecimal-in-scientific-notation"] = "false";
  }
  return key;
}

struct FlinkSink {
  std::string definition;
  bool is_changelog = false;  // true if the sink has the column _deleted
};

Result<FlinkSink> sink_of(const kernel::ConnectorTable& table, bool is_updating,
                          const std::string& job) {
  auto options = connector_options(table, job);
  RETURN_IF_ERROR(options);
  const auto key = add_key_options(table, *options);
  RETURN_IF_ERROR(key);
  std::string columns;
  for (const kernel::ColumnSpec& column : table.columns) {
    if (kernel::flink_type(column.type).empty()) {
      return unsupported("the type " + column.type + " in a sink");
    }
    columns += ", " + flink_name(column.name) + " " + kernel::flink_type(column.type);
  }
  if (!is_in_kafka(table)) {
    if (is_updating) {
      return unsupported(
          "a file as the sink of a query that updates or deletes its earlier results. Use a Kafka "
          "topic as the sink");
    }
    // A file is hidden until Flink has closed it, which takes 30 minutes by default. With these
    // options, each check closes all open files.
    options->insert({{"format", "json"},
                     {"json.encode.decimal-as-plain-number", "true"},
                     {"sink.rolling-policy.check-interval", "10 s"},
                     {"sink.rolling-policy.rollover-interval", "1 ms"}});
    return FlinkSink{create_table(table.name + "$sink", columns, *options)};
  }
  options->insert(
      {{"value.format", "json"},
       {"value.json.encode.decimal-as-plain-number", "true"},
       {"sink.delivery-guarantee",
        option(table, "delivery") == "at_least_once" ? "at-least-once" : "exactly-once"},
       {"sink.transactional-id-prefix", "quorate-" + job + "/" + table.name},
       // The timeout must be long enough for a transaction to survive a restart of the job. 15
       // minutes is the maximum that brokers allow by default.
       {"properties.transaction.timeout.ms", "900000"}});
  if (is_updating && !key->empty()) {
    (*options)["connector"] = "upsert-kafka";
    options->erase("key.fields");
  }
  if (is_updating) {
    columns += key->empty() ? ", `_deleted` BOOLEAN" : primary_key(*key);
  }
  return FlinkSink{create_table(table.name + "$sink", columns, *options),
                   is_updating && key->empty()};
}

std::string insert_statement(const kernel::Statement& query, size_t columns, bool is_changelog) {
  const std::string insert = "INSERT INTO " + flink_name(query.target + "$sink") + " ";
  const kernel::FlinkQuery& flink = query.plan.flink;
  if (!is_changelog) {
    return insert + flink.select;
  }
  std::string list = "SELECT ";
  for (size_t i = 0; i < columns; ++i) {
    list += "r" + std::to_string(i) + ", ";
  }
  return insert + list +
         (flink.is_updating ? "op IN ('UPDATE_BEFORE', 'DELETE') FROM TO_CHANGELOG(input => ("
                            : "FALSE FROM ((") +
         flink.select + "))";
}

// Returns the definition of a materialized view, which other queries read like a source.
std::string view_statement(const kernel::ConnectorTable& view, const kernel::FlinkQuery& query) {
  std::string columns;
  for (size_t i = 0; i + (view.is_changelog ? 1 : 0) < view.columns.size(); ++i) {
    columns += ", " + value_name(view.columns[i]);
  }
  if (query.event_time) {
    columns += ", " + flink_name(kernel::kFlinkRowtime);
  }
  return "CREATE TEMPORARY VIEW " + flink_name(view.name) + " (" + columns.substr(2) + ") AS " +
         query.select;
}

// The statements for one job.
class FlinkTranslation {
 public:
  explicit FlinkTranslation(std::string job) : job_(std::move(job)) {}

  Status add(const kernel::Statement& statement) {
    using enum kernel::Statement::Kind;
    switch (statement.kind) {
      case kFunction:
        functions_.push_back(&statement.function);
        return check_function(statement.function);
      case kExplain: return unsupported("EXPLAIN");
      case kQuery: return add_query(statement);
      case kTable:
        tables_[statement.table.name] = &statement.table;
        return check_table(statement.table);
      default: return Status::success();  // views and macros are expanded in the plans
    }
  }

  Result<TranslatedJob> finish() {
    if (inserts_.empty()) {
      return Status(Code::kInvalidArgument, "the script has no INSERT INTO, so there is no job");
    }
    if (functions_.empty() && !combined_.functions.empty()) {
      return unsupported("unnest() of a computed list in a materialized view without a connector");
    }
    add_functions();
    std::string queries = inserts_;
    for (const std::string& view : views_) {
      queries += view;
    }
    std::vector<std::string>& statements = result_.statements;
    for (const std::string& name : sources_) {
      const auto source = source_statements(*tables_.at(name), job_, queries, combined_);
      RETURN_IF_ERROR(source);
      statements.insert(statements.end(), source->begin(), source->end());
    }
    statements.insert(statements.end(), views_.begin(), views_.end());
    statements.push_back("EXECUTE STATEMENT SET BEGIN\n" + inserts_ + "END");
    RETURN_IF_ERROR(add_state_ttl());
    result_.settings.insert(
        {{"table.local-time-zone", "UTC"}, {"table.exec.sink.require-on-conflict", "false"}});
    result_.fingerprint = crc32c(queries);
    for (const auto& [name, table] : tables_) {
      result_.fingerprint =
          crc32c(option(*table, "topic") + option(*table, "path"), result_.fingerprint);
    }
    return result_;
  }

 private:
  Status add_query(const kernel::Statement& query) {
    const kernel::FlinkQuery& flink = query.plan.flink;
    for (const kernel::PlanNode& node : query.plan.nodes) {
      if (node.kind == kernel::PlanNode::Kind::kSource && !tables_.at(node.table)->is_view) {
        sources_.insert(node.table);
      }
    }
    combined_.has_session |= flink.has_session;
    combined_.needs_event_time |= flink.needs_event_time;
    combined_.has_permanent_state |= flink.has_permanent_state;
    combined_.functions.insert(flink.functions.begin(), flink.functions.end());
    combined_.window_delay = std::max(combined_.window_delay, views_delay_ + flink.window_delay);
    if (!query.plan.is_view) {
      return add_insert(query);
    }
    if (!flink.functions.empty()) {
      combined_.functions.insert("same_array");
    }
    views_.push_back(view_statement(*tables_.at(query.target), flink));
    views_delay_ += flink.window_delay;
    return Status::success();
  }

  Status add_insert(const kernel::Statement& query) {
    const kernel::FlinkQuery& flink = query.plan.flink;
    const bool is_updating = query.plan.is_updating();
    if (flink.is_updating && !is_updating) {
      return unsupported(
          "this query: it should emit only final rows, but Flink would write rows and retract them "
          "later");
    }
    const kernel::ConnectorTable& table = *tables_.at(query.target);
    const auto sink = sink_of(table, is_updating, job_);
    RETURN_IF_ERROR(sink);
    if (result_.sinks.insert(table.name).second) {
      result_.statements.push_back(sink->definition);
    } else if (is_in_kafka(table) && option(table, "delivery") != "at_least_once") {
      return unsupported(
          "two queries that write to the same topic with exactly-once delivery. Combine them with "
          "UNION ALL");
    }
    inserts_ += insert_statement(query, table.columns.size(), sink->is_changelog) + ";\n";
    // The ids of operators depend on how Flink chains them. For a file sink, that changes with the
    // parallelism, so a rescaled job would not find its state.
    if (!is_in_kafka(table)) {
      result_.settings["pipeline.operator-chaining.enabled"] = "false";
    }
    return Status::success();
  }

  // The source of the functions travels in the job's parameters, from which the module
  // quorate.flink of the Python client loads it.
  void add_functions() {
    result_.has_python = !functions_.empty();
    if (!result_.has_python) {
      return;
    }
    for (const std::string& name : combined_.functions) {
      result_.statements.push_back("CREATE TEMPORARY SYSTEM FUNCTION " + flink_name(name) + " AS " +
                                   flink_string("quorate.flink." + name) + " LANGUAGE PYTHON");
    }
    std::string parameters = "quorate.program:" + base64_encode(kFunctionProgram);
    for (const kernel::PythonFunction* const function : functions_) {
      parameters +=
          ",quorate.function." + function->name + ":" + base64_encode(definition_json(*function));
    }
    result_.settings["pipeline.global-job-parameters"] = parameters;
  }

  // Flink has one TTL for all state of a job.
  Status add_state_ttl() {
    std::set<kernel::Time> ttls;
    for (const std::string& name : sources_) {
      ttls.insert(tables_.at(name)->state_ttl);
    }
    if (ttls.empty() || *ttls.rbegin() == 0) {
      return Status::success();
    }
    if (ttls.contains(0)) {
      return unsupported("the option state_ttl on only some sources. Set it on all or none");
    }
    if (combined_.has_permanent_state) {
      return unsupported(
          "the option state_ttl in a job with a step that must not expire, such as a total without "
          "a key, or an inner join without the option keep");
    }
    result_.settings["table.exec.state.ttl"] =
        std::to_string((*ttls.rbegin() + combined_.window_delay + 999) / 1'000) + " ms";
    return Status::success();
  }

  const std::string job_;
  std::map<std::string, const kernel::ConnectorTable*> tables_;
  std::set<std::string> sources_;
  std::vector<const kernel::PythonFunction*> functions_;
  std::vector<std::string> views_;
  kernel::Time views_delay_ = 0;  // the time by which all views together can delay a row
  kernel::FlinkQuery combined_;   // the properties of all queries together
  std::string inserts_;
  TranslatedJob result_;
};

}  // namespace

Result<TranslatedJob> translate(const std::vector<SqlScript>& scripts, const std::string& job,
                                const InspectJobCallback& inspect) {
  auto engine = kernel::Engine::open();
  RETURN_IF_ERROR(engine);
  kernel::Engine& validator = **engine;
  validator.enable_validation_mode();
  validator.translate_for_flink();
  const auto created = Job::make(scripts, Job::OutputMode::kRefused, nullptr, std::move(*engine));
  RETURN_IF_ERROR(created);
  if (validator.has_stopped_checking()) {
    return unsupported("statements that use a worker's local files or DuckDB extensions");
  }
  FlinkTranslation translation(job);
  for (const kernel::Statement& statement : (*created)->statements()) {
    const Status status = translation.add(statement);
    if (statement.location.empty()) {
      RETURN_IF_ERROR(status);
    } else {
      RETURN_IF_ERROR(kernel::error_at(statement.location, status));
    }
  }
  if (inspect) {
    RETURN_IF_ERROR(inspect((*created)->statements()));
  }
  return translation.finish();
}

}  // namespace quorate::stream::flink
