// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import org.apache.flink.runtime.execution.SuppressRestartsException;

/** An error whose message the worker shows to the user, without the name of this class. */
final class Failure extends RuntimeException {
  private static final long serialVersionUID = 1;

  Failure(String message) {
    super(message);
  }

  /** Returns an error after which Flink does not restart the job, because it would fail again. */
  static RuntimeException permanent(String message) {
    return new SuppressRestartsException(new Failure(message));
  }
}
