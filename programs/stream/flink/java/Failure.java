// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

/** An error whose message the worker shows to the user, without the name of this class. */
final class Failure extends RuntimeException {
  private static final long serialVersionUID = 1;

  Failure(String message) {
    super(message);
  }
}
