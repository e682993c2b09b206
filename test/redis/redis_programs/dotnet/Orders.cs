// SPDX-License-Identifier: Apache-2.0
// An item is an order. Its transaction uses database 1 and keys of two slots, which the client
// refuses if it has detected a cluster.
using StackExchange.Redis;

var url = new Uri(Environment.GetEnvironmentVariable("URL"));
var login = url.UserInfo.Split(':');
var db = ConnectionMultiplexer.Connect(
    $"{url.Authority},ssl=true,user={login[0]},password={login[1]}").GetDatabase(1);

if (args[0] == "check") {
  var orders = db.ListRange("orders").ToStringArray();
  File.AppendAllLines(Environment.GetEnvironmentVariable("RAN"),
                      orders.Where(name => db.HashGet(name, "name") == name));
  var isAtomic = orders.Distinct().Count() == orders.Length &&
                 (long)db.Execute("DBSIZE") == orders.Length + 1;
  return isAtomic ? 0 : 1;
}
while (Console.ReadLine() is string name) {
  try {
    var order = db.CreateTransaction();
    order.AddCondition(Condition.KeyNotExists(name));
    _ = order.HashSetAsync(name, "name", name);
    _ = order.ListRightPushAsync("orders", name);
    Console.WriteLine((order.Execute() ? "+" : "-") + name);
  } catch (Exception error) when (error is RedisException or TimeoutException) {
    Console.WriteLine("-" + name);
    Console.Error.WriteLine(error.Message);
  }
}
return 0;
