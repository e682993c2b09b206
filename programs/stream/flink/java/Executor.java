// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.io.IOException;
import java.lang.reflect.Field;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.DeploymentOptions;
import org.apache.flink.configuration.StateRecoveryOptions;
import org.apache.flink.core.execution.DefaultExecutorServiceLoader;
import org.apache.flink.core.execution.PipelineExecutor;
import org.apache.flink.core.execution.PipelineExecutorFactory;
import org.apache.flink.core.fs.FileStatus;
import org.apache.flink.core.fs.Path;
import org.apache.flink.streaming.api.functions.async.AsyncFunction;
import org.apache.flink.streaming.api.graph.StreamGraph;
import org.apache.flink.streaming.api.graph.StreamNode;
import org.apache.flink.streaming.api.operators.SimpleOperatorFactory;
import org.apache.flink.streaming.api.operators.async.AsyncWaitOperatorFactory;

/**
 * The execution target "quorate". In the gateway, it prepares the graph that Flink has planned,
 * and passes it on to the cluster's own target.
 *
 * <p>This library relies on the following internals of Flink, which test_stream_flink_state.py
 * checks. flink/client.cc refuses other releases.
 *
 * <ul>
 *   <li>The inserts of a statement set are translated in order, on one thread (Bridge).
 *   <li>A source or sink has the name of its table, and equal scripts give equal graphs.
 *   <li>A timer service can be advanced in steps, and by any unit of time (KeyedOperator).
 *   <li>A Kafka source passes its private properties to its consumers (TopicGuardOperator).
 *   <li>The private fields that field() reads exist.
 * </ul>
 */
public final class Executor implements PipelineExecutorFactory {
  @Override
  public String getName() {
    return "quorate";
  }

  @Override
  public boolean isCompatibleWith(Configuration settings) {
    return getName().equals(settings.get(DeploymentOptions.TARGET));
  }

  @Override
  public PipelineExecutor getExecutor(Configuration unused) {
    return (pipeline, given, classLoader) -> {
      Bridge.forgetStreams();
      Configuration settings = new Configuration(given);
      prepare((StreamGraph) pipeline, settings.getString("quorate.fingerprint", null));
      String path = settings.get(StateRecoveryOptions.SAVEPOINT_PATH);
      if (path != null && path.endsWith("/")) {
        settings.set(StateRecoveryOptions.SAVEPOINT_PATH, newestCheckpoint(new Path(path)));
      }
      settings.set(DeploymentOptions.TARGET, settings.getString("quorate.target", null));
      return new DefaultExecutorServiceLoader().getExecutorFactory(settings).getExecutor(settings)
          .execute(pipeline, settings, classLoader);
    };
  }

  /** Gives each operator the name of its state (flink/state_layout.h). */
  private static void prepare(StreamGraph graph, String fingerprint) throws Exception {
    Map<String, Integer> counts = new HashMap<>();
    for (StreamNode node : graph.getStreamNodes().stream()
        .sorted(Comparator.comparingInt(StreamNode::getId)).toList()) {
      // The number in brackets comes from a counter of the gateway.
      String name = node.getOperatorName().replaceAll("\\[\\d+]", "");
      String uid = name.contains("@") ? name : fingerprint + " " + name;
      graph.setTransformationUID(node.getId(), uid + " " + counts.merge(uid, 1, Integer::sum));
      if (node.getOperatorFactory() instanceof AsyncWaitOperatorFactory<?, ?> factory) {
        @SuppressWarnings("unchecked")
        var join = (AsyncFunction<Object, Object>) field(AsyncWaitOperatorFactory.class,
            "asyncFunction", factory);
        node.setOperatorFactory(SimpleOperatorFactory.of(new BatchOperator<>(join)));
      }
    }
  }

  /** Flink writes the file _metadata last, and atomically. The folder may be a checkpoint too. */
  private static String newestCheckpoint(Path folder) throws IOException {
    if (isComplete(folder)) {
      return folder.toString();
    }
    FileStatus[] entries =
        folder.getFileSystem().exists(folder) ? folder.getFileSystem().listStatus(folder) : null;
    long newest = -1;
    for (FileStatus entry : entries == null ? new FileStatus[0] : entries) {
      String name = entry.getPath().getName();
      if (name.matches("chk-\\d+") && isComplete(entry.getPath())) {
        newest = Math.max(newest, Long.parseLong(name.substring("chk-".length())));
      }
    }
    if (newest < 0) {
      throw new Failure("the gateway finds no complete checkpoint in " + folder);
    }
    return new Path(folder, "chk-" + newest).toString();
  }

  private static boolean isComplete(Path checkpoint) throws IOException {
    return checkpoint.getFileSystem().exists(new Path(checkpoint, "_metadata"));
  }

  static Object field(Class<?> type, String name, Object owner)
      throws ReflectiveOperationException {
    Field field = type.getDeclaredField(name);
    field.setAccessible(true);
    return field.get(owner);
  }
}
