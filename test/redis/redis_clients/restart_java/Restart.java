// SPDX-License-Identifier: Apache-2.0
// java Restart jedis|lettuce PORT: see restart_program() in test_redis_clients.py.
import io.lettuce.core.RedisChannelHandler;
import io.lettuce.core.RedisConnectionStateListener;
import io.lettuce.core.TrackingArgs;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.support.caching.CacheAccessor;
import io.lettuce.core.support.caching.ClientSideCaching;
import java.net.SocketAddress;
import java.time.Duration;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.csc.Cache;
import redis.clients.jedis.csc.CacheConfig;
import redis.clients.jedis.csc.CacheFactory;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.executors.RetryableCommandExecutor;
import redis.clients.jedis.providers.PooledConnectionProvider;

public class Restart {
  static volatile String message = "none";

  static RedisClient connectJedis(int port, int database, Cache cache) {
    var config = DefaultJedisClientConfig.builder().resp3().database(database).build();
    var provider = new PooledConnectionProvider(new HostAndPort("127.0.0.1", port), config, cache);
    return RedisClient.builder().clientConfig(config).connectionProvider(provider).cache(cache)
        .commandExecutor(new RetryableCommandExecutor(provider, 10, Duration.ofSeconds(10)))
        .build();
  }

  static Supplier<String> jedis(int port) {
    var subscriber = connectJedis(port, 0, null);
    new Thread(() -> {
      while (true) {
        try {
          subscriber.subscribe(new JedisPubSub() {
            @Override
            public void onMessage(String channel, String text) {
              message = text;
            }
          }, "news");
        } catch (JedisConnectionException error) {
          // Jedis reports the disconnection, and the application subscribes again.
        }
      }
    }).start();
    var database = connectJedis(port, 3, null);
    var cache = connectJedis(port, 0, CacheFactory.getCache(CacheConfig.builder().build()));
    return () -> database.get("database") + " " + cache.get("price");
  }

  static Supplier<String> lettuce(int port) {
    var client = io.lettuce.core.RedisClient.create("redis://127.0.0.1:" + port);
    var subscriber = client.connectPubSub();
    subscriber.addListener(new RedisPubSubAdapter<>() {
      @Override
      public void message(String channel, String text) {
        message = text;
      }
    });
    subscriber.sync().subscribe("news");
    var database = client.connect().sync();
    database.select(3);
    var values = new ConcurrentHashMap<String, String>();
    var connection = client.connect();
    var cache = ClientSideCaching.enable(
        CacheAccessor.forMap(values), connection, TrackingArgs.Builder.enabled());
    // Lettuce does not turn tracking on again when it reconnects, with any server.
    connection.addListener(new RedisConnectionStateListener() {
      @Override
      public void onRedisConnected(RedisChannelHandler<?, ?> handler, SocketAddress address) {
        connection.async().clientTracking(TrackingArgs.Builder.enabled()).thenRun(values::clear);
      }
    });
    return () -> database.get("database") + " " + cache.get("price");
  }

  public static void main(String[] arguments) {
    int port = Integer.parseInt(arguments[1]);
    Supplier<String> values = arguments[0].equals("jedis") ? jedis(port) : lettuce(port);
    for (var lines = new Scanner(System.in); lines.hasNextLine(); lines.nextLine()) {
      System.out.println(message + " " + values.get());
    }
  }
}
