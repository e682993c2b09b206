// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.sql.SQLException;
import java.util.List;
import org.apache.flink.table.functions.FunctionContext;
import org.apache.flink.table.functions.ScalarFunction;

/** Lets DuckDB evaluate a query for one row, where Flink does not allow a DuckDbBatch. */
public final class DuckDbRow extends ScalarFunction {
  private static final long serialVersionUID = 1;

  private transient DuckDb duckDb;

  @Override
  public void open(FunctionContext context) {
    duckDb = new DuckDb();
  }

  public String eval(String query, String row) {
    return duckDb.evaluate(query, List.of(row)).get(0);
  }

  @Override
  public boolean supportsConstantFolding() {
    return false;
  }

  @Override
  public void close() throws SQLException {
    if (duckDb != null) {
      duckDb.close();
    }
  }
}
