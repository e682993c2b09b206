// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.sql.SQLException;
import java.util.List;
import org.apache.flink.table.functions.FunctionContext;
import org.apache.flink.table.functions.ScalarFunction;

/** Evaluates a query for one row, where Flink does not allow a BatchCall. */
public final class RowCall extends ScalarFunction {
  private static final long serialVersionUID = 1;

  private transient Evaluator evaluator;

  @Override
  public void open(FunctionContext context) {
    evaluator = new Evaluator(context);
  }

  public String eval(String query, String row) throws IOException {
    return row == null ? null : evaluator.evaluate(query, List.of(row)).get(0);
  }

  @Override
  public boolean supportsConstantFolding() {
    return false;
  }

  @Override
  public void close() throws SQLException {
    if (evaluator != null) {
      evaluator.close();
    }
  }
}
