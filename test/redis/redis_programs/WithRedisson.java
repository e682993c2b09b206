// SPDX-License-Identifier: Apache-2.0
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.redisson.Redisson;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

public class WithRedisson {
  static RedissonClient connect(String port) {
    Config config = new Config().setCodec(StringCodec.INSTANCE).setNettyThreads(2).setThreads(2);
    config.useSingleServer().setAddress("redis://127.0.0.1:" + port).setTimeout(60_000)
        .setConnectionMinimumIdleSize(2);
    return Redisson.create(config);
  }

  static void expect(Object seen, Object wanted) {
    if (!wanted.equals(seen)) {
      throw new AssertionError(seen + " instead of " + wanted);
    }
  }

  static void countUnderLocks(RedissonClient client) {
    for (var lock : List.of(client.getLock("lock"), client.getFairLock("fair"))) {
      for (int turn = 0; turn < 10; turn++) {
        lock.lock();
        var counter = client.getAtomicLong(lock.getName() + ":count");
        counter.set(counter.get() + 1);
        lock.unlock();
      }
    }
  }

  static void flow(RedissonClient a, RedissonClient b, RedissonClient c) throws Exception {
    List.of(a, b, c).stream()
        .map(client -> CompletableFuture.runAsync(() -> countUnderLocks(client))).toList()
        .forEach(CompletableFuture::join);
    expect(a.getAtomicLong("lock:count").get(), 30L);
    expect(b.getAtomicLong("fair:count").get(), 30L);

    var heard = new CompletableFuture<String>();
    a.getTopic("news").addListener(String.class, (channel, text) -> heard.complete(text));
    expect(b.getTopic("news").publish("hello"), 1L);
    expect(heard.get(), "hello");

    a.getMapCache("cache").put("brief", "1", 1, SECONDS);
    a.getMapCache("cache").put("lasting", "2", 3_600, SECONDS);
    long began = System.currentTimeMillis();
    b.getDelayedQueue(b.getBlockingQueue("jobs")).offer("delayed", 1, SECONDS);
    expect(c.getBlockingQueue("jobs").take(), "delayed");
    expect(System.currentTimeMillis() - began >= 1_000, true);
    expect(c.getMapCache("cache").readAllKeySet().toString(), "[lasting]");

    a.getRateLimiter("rate").trySetRate(RateType.OVERALL, 3, Duration.ofHours(1));
    expect(b.getRateLimiter("rate").tryAcquire(2), true);
    expect(c.getRateLimiter("rate").tryAcquire(2), false);

    var acquired = a.getSemaphore("permits").acquireAsync(2);
    b.getSemaphore("permits").release(3);
    acquired.get();
    expect(c.getSemaphore("permits").availablePermits(), 1);
  }

  public static void main(String[] arguments) {
    try {
      String[] ports = System.getenv("PORTS").split(" ");
      flow(connect(ports[0]), connect(ports[1]), connect(ports[2]));
      System.exit(0);
    } catch (Throwable failure) {
      failure.printStackTrace();
      System.exit(1);
    }
  }
}
