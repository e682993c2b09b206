# SPDX-License-Identifier: Apache-2.0
# Concord: the sessions, the feature flag and the rate limiter of its document survive the crash of
# the leader. The script starts a cluster of its own.
#
#     elixir examples/concord_failover.exs
Code.require_file("concord.exs", __DIR__)

defmodule LocalCluster do
  # The shell prints the node's process id, and kills the node when this script ends.
  @guard ~S(env -i "$@" >/dev/null 2>&1 & echo $!; read _; kill -9 $! 2>/dev/null)

  @doc "Calls `story` with a map from the Redis address of each node to its number and process id."
  def run(story) do
    quorate = System.find_executable("quorate") || Path.expand("../build/release/quorate", __DIR__)
    {_, 0} = System.cmd(quorate, ["--version"])
    id = String.to_integer(System.pid())
    host = "127.2.#{rem(div(id, 250), 250)}.#{rem(id, 250) + 1}"
    folder = Path.join(System.tmp_dir!(), "quorate-example-#{id}")
    nodes = Map.new(1..3, &{"#{host}:710#{&1}", {&1, start_node(quorate, host, folder, &1)}})
    System.put_env("CONCORD_NODES", Enum.join(Map.keys(nodes), ","))
    System.delete_env("QUORATE_TOKEN")

    try do
      IO.puts("Started three nodes. Their console is at http://#{host}:8101")
      story.(nodes)
    after
      for {_, {_, process}} <- nodes, do: kill(process)
      File.rm_rf(folder)
    end
  end

  def kill(process), do: System.cmd("sh", ["-c", "kill -9 #{process} 2>/dev/null"])

  defp start_node(quorate, host, folder, node) do
    flags =
      ~w(--node #{node} --storage-segment-bytes 1MiB --http-listen #{host}:810#{node}
         --resp-listen #{host}:710#{node} --raft-listen #{host}:910#{node}
         --cluster-nodes 1=#{host}:9101,2=#{host}:9102,3=#{host}:9103)

    words = ["-c", @guard, "sh", quorate, "server", "--data", "#{folder}/#{node}" | flags]
    port = Port.open({:spawn_executable, "/bin/sh"}, [:binary, args: words])
    receive do: ({^port, {:data, process}} -> String.trim(process))
  end
end

defmodule Story do
  @users 1000
  @limit 5

  def tell(nodes) do
    retry(fn -> Concord.put("feature:search", %{enabled: true}) end)
    for_each_user(&Concord.put("session:user:#{&1}", %{cart: [&1]}, ttl: 1800))
    IO.puts("#{@users} processes have each stored a session, with a TTL of 30 minutes.")
    IO.puts("The feature flag 'search' is on.")
    IO.puts("A client may make #{@limit} calls. Its first three: #{check_rate_limit(3)}")

    {:ok, %{cluster: %{leader: leader}}} = retry(&Concord.status/0)
    {number, process} = Map.fetch!(nodes, leader)
    LocalCluster.kill(process)
    {micros, :ok} = :timer.tc(fn -> retry(fn -> Concord.put("probe", 1) end) end)
    IO.puts("Killed node #{number}, the leader. A write succeeds again after #{div(micros, 1000)} ms.")

    sessions = for_each_user(&Concord.get("session:user:#{&1}"))
    true = sessions == Enum.map(1..@users, &{:ok, %{cart: [&1]}})
    IO.puts("  all #{@users} sessions have survived")
    {:ok, %{enabled: true}} = retry(fn -> Concord.get("feature:search") end)
    IO.puts("  the feature flag is still on")
    IO.puts("  the client's next three calls: #{check_rate_limit(3)}")
  end

  defp for_each_user(call) do
    1..@users
    |> Enum.map(fn user -> Task.async(fn -> retry(fn -> call.(user) end) end) end)
    |> Task.await_many(:infinity)
  end

  defp check_rate_limit(times) do
    Enum.map_join(1..times, ", ", fn _ ->
      count = with {:ok, n} <- retry(fn -> Concord.get("rate_limit:7") end), do: n, else: (_ -> 0)

      if count < @limit do
        :ok = retry(fn -> Concord.put("rate_limit:7", count + 1, ttl: 3600) end)
        "allowed"
      else
        "rate limited"
      end
    end)
  end

  # A call can fail during an election. All calls of this script are safe to repeat.
  defp retry(call, attempts \\ 600) do
    with {:error, reason} when reason in [:timeout, :cluster_not_ready] <- call.() do
      if attempts == 0, do: raise("the cluster does not respond: #{reason}")
      Process.sleep(50)
      retry(call, attempts - 1)
    end
  end
end

LocalCluster.run(&Story.tell/1)
