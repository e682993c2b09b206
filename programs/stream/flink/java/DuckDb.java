// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.duckdb.DuckDBConnection;
import org.duckdb.DuckDBDriver;

/**
 * A connection to the DuckDB inside this task manager, for use by one thread at a time.
 *
 * <p>It runs the queries of kernel/flink/fallback.h. The result for a row on which a query fails
 * is the error, marked with FAILURE. Flink computes such a call also for rows that a CASE or a
 * filter then rejects, so the job must fail only when the result is used.
 */
final class DuckDb implements AutoCloseable {
  static final String FAILURE = "!";

  private static final DuckDb CASTS = new DuckDb();
  private static DuckDBConnection database;

  private final Map<String, PreparedStatement> statements = new HashMap<>();
  private Connection connection;

  /** Parses a field as the engine does, and returns its canonical text. Throws if it is invalid. */
  static String cast(String text, Type type) {
    String structure = Json.quote(new StringBuilder(), type.name).toString().replace("'", "''");
    String value = type.kind == Type.Kind.BLOB ? "$1::VARCHAR::BLOB"
        : "json_transform_strict(to_json($1::VARCHAR), '" + structure + "')";
    String query = "SELECT TRY(" + value + ")::VARCHAR";
    String result;
    synchronized (CASTS) {
      result = CASTS.evaluate(query, List.of(text)).get(0);
    }
    if (result == null) {
      throw type.misfit(text);
    }
    return result;
  }

  /** Returns one result for each row. */
  List<String> evaluate(String query, List<String> rows) {
    List<String> results = new ArrayList<>(rows.size());
    try {
      evaluate(query, rows, results);
    } catch (SQLException error) {
      throw new IllegalStateException("DuckDB cannot run " + query, error);
    }
    return results;
  }

  private void evaluate(String query, List<String> rows, List<String> results)
      throws SQLException {
    PreparedStatement statement = prepare(query);
    statement.setString(1, String.join("\n", rows));
    int before = results.size();
    try (ResultSet found = statement.executeQuery()) {
      while (found.next()) {
        results.add(found.getString(1));
      }
    } catch (SQLException error) {
      statements.remove(query).close();
      results.subList(before, results.size()).clear();
      if (rows.size() == 1) {
        results.add(FAILURE + error.getMessage());
        return;
      }
      evaluate(query, rows.subList(0, rows.size() / 2), results);
      evaluate(query, rows.subList(rows.size() / 2, rows.size()), results);
    }
    if (results.size() != before + rows.size()) {
      throw new SQLException("the query must return one result for each row");
    }
  }

  private PreparedStatement prepare(String query) throws SQLException {
    if (connection == null) {
      connection = connect();
    }
    if (!statements.containsKey(query)) {
      statements.put(query, connection.prepareStatement(query));
    }
    return statements.get(query);
  }

  /** With one thread, each query runs on the thread of its caller, and keeps the order of rows. */
  private static synchronized Connection connect() throws SQLException {
    if (database == null) {
      Connection opened = new DuckDBDriver().connect("jdbc:duckdb:", null);
      try (Statement settings = opened.createStatement()) {
        settings.execute("SET threads = 1; SET GLOBAL TimeZone = 'UTC'; "
            + "SET GLOBAL Calendar = 'gregorian'; SET enable_external_access = false");
      }
      database = (DuckDBConnection) opened;
    }
    return database.duplicate();
  }

  @Override
  public void close() throws SQLException {
    if (connection != null) {
      connection.close();
    }
  }
}
