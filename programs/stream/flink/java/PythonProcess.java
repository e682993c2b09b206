// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.DataInputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.concurrent.TimeUnit;
import java.util.function.UnaryOperator;
import org.apache.flink.metrics.Counter;
import org.apache.flink.metrics.MetricGroup;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;

/**
 * A child process that runs one function of a script, by the rules and with the messages of
 * python/process.h. It dies when the thread that has started it exits.
 */
final class PythonProcess {
  private static final String ENVIRONMENT =
      "PATH|HOME|LANG|LC_.*|TZ|TMPDIR|PYTHON.*|LD_LIBRARY_PATH";
  private static final long LOAD_SECONDS_MIN = 60;
  private static final long RESPONSE_BYTES_MAX = 1 << 30;
  private static final long NEVER = Long.MAX_VALUE;

  final Type arguments;  // a struct
  final Type result;
  final int batchRowsMin;

  private final String label;
  private final long timeoutSeconds;
  private final Counter skipped;
  private final Process child;
  private final DataInputStream responses;
  private volatile long deadline = NEVER;  // by System.nanoTime()
  private volatile boolean hasTimedOut;

  /** `parameters` returns the parameters of the job. */
  PythonProcess(String function, UnaryOperator<String> parameters, MetricGroup metrics)
      throws IOException {
    UnaryOperator<String> parameter = name -> new String(
        Base64.getDecoder().decode(parameters.apply("quorate." + name)), StandardCharsets.UTF_8);
    Type types = Type.of(parameter.apply("types." + function));
    arguments = types.child(0);
    result = types.child(1);
    byte[] definition = parameter.apply("function." + function).getBytes(StandardCharsets.UTF_8);
    JsonNode options = new ObjectMapper().readTree(definition);
    label = options.get("label").asText();
    timeoutSeconds = options.get("timeout").asLong();
    batchRowsMin = options.get("takes_lists").asBoolean() ? Columns.BATCH_ROWS_MAX
                                                          : options.get("concurrency").asInt();
    skipped = metrics.counter("skipped");
    child = spawn(parameter.apply("program"));
    responses = new DataInputStream(child.getInputStream());
    Thread caller = Thread.currentThread();
    new Thread(() -> watch(caller), "watchdog of " + label).start();
    Message request = new Message();
    request.reserve(definition.length).put(definition);
    exchange(request, Math.max(timeoutSeconds, LOAD_SECONDS_MIN));
  }

  private Process spawn(String program) {
    ProcessBuilder builder = new ProcessBuilder("python3", "-uc", program, "--stdio");
    builder.environment().keySet().removeIf(name -> !name.matches(ENVIRONMENT));
    try {
      return builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
    } catch (IOException error) {
      throw new Failure(label + " needs python3 in the PATH of each task manager: " + error);
    }
  }

  /** A thread that reads from a pipe can neither time out nor be interrupted, as Flink cancels. */
  private void watch(Thread caller) {
    try {
      while (!child.waitFor(100, TimeUnit.MILLISECONDS)) {
        hasTimedOut |= System.nanoTime() > deadline;
        if (hasTimedOut || caller.isInterrupted()) {
          close();
        }
      }
    } catch (InterruptedException stopped) {
      close();
    }
  }

  /** Returns the result in the response. */
  ByteBuffer call(Message request) {
    return exchange(request, timeoutSeconds);
  }

  private ByteBuffer exchange(Message request, long seconds) {
    ByteBuffer response;
    try {
      response = awaitResponse(request.finish(), TimeUnit.SECONDS.toNanos(seconds));
    } catch (IOException error) {
      throw new Failure(label + " " + causeOfExit());
    } finally {
      deadline = NEVER;
    }
    if (response.get() != 0) {
      close();
      throw Failure.permanent(label + " has failed:\n" + StandardCharsets.UTF_8.decode(response));
    }
    int failures = response.getInt();
    byte[] traceback = Message.take(response, response.getInt());
    if (failures > 0 && skipped.getCount() == 0) {
      System.err.println(label + " returns NULL for the rows on which it fails. "
          + "The first failure:\n" + new String(traceback, StandardCharsets.UTF_8));
    }
    skipped.inc(failures);
    return response;
  }

  private ByteBuffer awaitResponse(ByteBuffer request, long timeoutNanos) throws IOException {
    deadline = System.nanoTime() + timeoutNanos;
    child.getOutputStream().write(request.array(), 0, request.position());
    child.getOutputStream().flush();
    long size = 0;
    while (size == 0) {
      deadline = System.nanoTime() + timeoutNanos;
      size = receive(Long.BYTES).getLong();
    }
    if (size > RESPONSE_BYTES_MAX) {
      throw new Failure(label + " has returned more than 1 GiB for one batch");
    }
    return receive((int) size);
  }

  private ByteBuffer receive(int size) throws IOException {
    byte[] bytes = new byte[size];
    responses.readFully(bytes);
    return Message.wrap(bytes);
  }

  private String causeOfExit() {
    close();
    if (hasTimedOut) {
      return "has not returned in time, so its process was killed. If one call needs more than "
          + timeoutSeconds + " s, raise the option timeout";
    }
    int code = child.onExit().join().exitValue();
    return code > 128 ? "has crashed: its process died of signal " + (code - 128)
                      : "exited with code " + code;
  }

  void close() {
    child.descendants().forEach(ProcessHandle::destroyForcibly);
    child.toHandle().destroyForcibly();
  }
}
