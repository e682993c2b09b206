// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import org.apache.flink.table.catalog.DataTypeFactory;
import org.apache.flink.table.functions.ScalarFunction;
import org.apache.flink.table.types.inference.TypeInference;

/** Calls one of the Functions. The first two arguments are constants: its name and result type. */
public final class Call extends ScalarFunction {
  private static final long serialVersionUID = 1;
  /** With this prefix of the name, an invalid argument gives null instead of an error. */
  private static final String TRY = "try ";

  public Object eval(String name, String type, Object... arguments) throws IOException {
    if (!name.startsWith(TRY)) {
      return Functions.call(name, Type.of(type), arguments);
    }
    try {
      return Functions.call(name.substring(TRY.length()), Type.of(type), arguments);
    } catch (IllegalArgumentException | ArithmeticException invalid) {
      return null;
    }
  }

  @Override
  public TypeInference getTypeInference(DataTypeFactory factory) {
    return TypeInference.newBuilder().outputTypeStrategy(
        call -> call.getArgumentValue(1, String.class).map(type -> Type.of(type).dataType()))
        .build();
  }

  /** A call with constant arguments may fail, in a branch that no row takes. */
  @Override
  public boolean supportsConstantFolding() {
    return false;
  }
}
