# SPDX-License-Identifier: Apache-2.0
# Uses each function of examples/concord.exs. The caller has stored bytes that are no term under the
# key "foreign".
ExUnit.start()

defmodule ConcordTest do
  use ExUnit.Case

  test "a session is any term, and expires" do
    session = %{user: {"ada", 7}, roles: [:admin], score: 1.5, raw: <<0, 255, ?\r, ?\n>>}
    assert Concord.put("session:7", session, ttl: 1800) == :ok
    assert Concord.get("session:7") == {:ok, session}
    assert {:ok, {^session, ttl}} = Concord.get_with_ttl("session:7")
    assert ttl in 1000..1800
    assert Concord.touch("session:7", 1) == :ok
    Process.sleep(2_000)
    assert Concord.get("session:7") == {:error, :not_found}
    assert Concord.touch("session:7", 1) == {:error, :not_found}
  end

  test "a flag can be nil or large, and can be deleted" do
    for flag <- [nil, false, String.duplicate("x", 3_000_000)] do
      assert Concord.put("feature:a", flag) == :ok
      assert Concord.get("feature:a") == {:ok, flag}
    end

    assert Concord.delete("feature:a") == :ok
    assert Concord.get("feature:a") == {:error, :not_found}
    assert {:error, _} = Concord.get("never written", consistency: :eventual)
  end

  test "a counter from a get and a put reaches its limit" do
    allowed =
      Enum.count(1..5, fn _ ->
        count = with {:ok, count} <- Concord.get("limit"), do: count, else: (_ -> 0)
        count < 3 and Concord.put("limit", count + 1, ttl: 60) == :ok
      end)

    assert allowed == 3
  end

  test "a batch is stored as a whole" do
    assert Concord.put_many([{"item:1", 1}, {"item:2", [2], 60}]) ==
             {:ok, %{"item:1" => :ok, "item:2" => :ok}}

    assert Concord.get("item:2") == {:ok, [2]}
    assert Concord.put_many([{"item:3", 3}, {String.duplicate("k", 1025), 4}]) ==
             {:error, :invalid_key}

    assert Concord.get("item:3") == {:error, :not_found}
  end

  test "a batch has a result for each key" do
    assert {:ok, _} = Concord.put_many_with_ttl([{"a", 1}, {"b", 2}], 900)
    assert Concord.delete_many(["b", "none"]) == {:ok, %{"b" => :ok, "none" => :ok}}
    missing = {:error, :not_found}
    assert Concord.get_many(["a", "b"]) == {:ok, %{"a" => {:ok, 1}, "b" => missing}}
    assert Concord.touch_many([{"a", 9000}, {"b", 1}]) == {:ok, %{"a" => :ok, "b" => missing}}
    assert {:ok, ttl} = Concord.ttl("a")
    assert ttl > 900 and Concord.ttl("b") == missing
    assert Concord.get_many([]) == {:ok, %{}}
  end

  test "all keys are listed, except those of other clients" do
    pairs = for number <- 1..250, do: {"all:#{number}", number}
    assert {:ok, _} = Concord.put_many(pairs)
    assert Concord.put_with_ttl("all:expiring", :soon, 900) == :ok
    assert {:ok, all} = Concord.get_all()
    assert pairs -- Map.to_list(all) == [] and not Map.has_key?(all, "foreign")
    assert {:ok, %{"all:1" => %{value: 1, ttl: nil}} = all} = Concord.get_all_with_ttl()
    assert all["all:expiring"].ttl in 1..900
    assert Concord.get("foreign") == {:error, :invalid_stored_format}
  end

  test "invalid arguments get the errors of Concord" do
    assert Concord.get(:atom) == {:error, :invalid_key}
    assert Concord.put("key", 1, ttl: 0) == {:error, :invalid_ttl}
    assert Concord.put_many([:key]) == {:error, :invalid_operation_format}
    assert Concord.touch_many([{"key", 0}]) == {:error, :invalid_touch_operation}
    assert Concord.delete_many(List.duplicate("key", 501)) == {:error, :batch_too_large}
  end

  test "a thousand processes share a few connections, and each gets its own replies" do
    tasks =
      for number <- 1..1000 do
        Task.async(fn ->
          Concord.get("own:#{number}", timeout: 0)
          {:ok, _} = Concord.put_many([{"own:#{number}", number}], timeout: 60_000)
          {Concord.get("own:#{number}", timeout: 60_000), socket_count()}
        end)
      end

    {results, counts} = tasks |> Task.await_many(:infinity) |> Enum.unzip()
    assert results == Enum.map(1..1000, &{:ok, &1})
    assert Enum.max(counts) <= 16
  end

  test "each token has its own connection, which is closed and replaced after a timeout" do
    [first, second] = for _ <- 1..2, do: listen()
    nodes = System.fetch_env!("CONCORD_NODES")
    on_exit(fn -> System.put_env("CONCORD_NODES", nodes) end)
    System.put_env("CONCORD_NODES", "#{address_of(first)},#{address_of(second)}")

    {caller, test} = {Task.async(&call_when_asked/0), self()}
    send(caller.pid, {test, token: "a", timeout: 3_000})
    hanging = accept_login(first, "a")
    assert {:ok, "*2\r\n$3\r\nGET" <> _} = :gen_tcp.recv(hanging, 0)
    assert {:error, _closed} = :gen_tcp.recv(hanging, 0)
    assert_receive {:error, :timeout}, 60_000

    # The last node has closed the idle connection of the token "a", so the first one is next.
    for {token, listener} <- [{"a", second}, {"b", first}, {"a", first}] do
      send(caller.pid, {test, token: token, timeout: :infinity})
      socket = accept_login(listener, token)
      {:ok, _} = :gen_tcp.recv(socket, 0)
      :gen_tcp.send(socket, "$-1\r\n")
      assert_receive {:error, :not_found}, 60_000
      :gen_tcp.close(socket)
    end

    Task.shutdown(caller)
  end

  test "a call without a timeout leaves a silent node, and the other connections follow" do
    silent = listen()
    nodes = System.fetch_env!("CONCORD_NODES")
    on_exit(fn -> System.put_env("CONCORD_NODES", nodes) end)
    working = listen()
    System.put_env("CONCORD_NODES", "#{address_of(silent)},#{address_of(working)}")
    get = fn -> Concord.get("key", token: "c", timeout: :infinity) end

    caller = Task.async(get)
    hanging = accept_login(silent, "c")
    check = accept_login(working, "c")
    assert {:ok, "*1\r\n$5\r\nHELLO\r\n"} = :gen_tcp.recv(check, 0)
    :gen_tcp.send(check, "*2\r\n+role\r\n+master\r\n")
    assert Task.await(caller, 60_000) == {:error, :timeout}
    :gen_tcp.close(hanging)

    caller = Task.async(get)
    socket = accept_login(working, "c")
    {:ok, _} = :gen_tcp.recv(socket, 0)
    :gen_tcp.send(socket, "$-1\r\n")
    assert Task.await(caller, 60_000) == {:error, :not_found}
  end

  defp call_when_asked do
    receive do: ({test, options} -> send(test, Concord.get("key", options)))
    call_when_asked()
  end

  defp socket_count, do: Enum.count(Port.list(), &(Port.info(&1, :name) == {:name, ~c"tcp_inet"}))
  defp listen, do: elem(:gen_tcp.listen(0, [:binary, active: false, ip: {127, 0, 0, 1}]), 1)
  defp address_of(listener), do: "127.0.0.1:#{elem(:inet.port(listener), 1)}"

  defp accept_login(listener, token) do
    {:ok, socket} = :gen_tcp.accept(listener)
    assert :gen_tcp.recv(socket, 0) == {:ok, "*2\r\n$4\r\nAUTH\r\n$1\r\n#{token}\r\n"}
    :gen_tcp.send(socket, "+OK\r\n")
    socket
  end

  test "the health check of the reference reports a leader, or an outage" do
    [_, code] = Regex.run(~r/```elixir\n(.*?)```/s, File.read!("docs/reference/switching.md"))
    [{check, _}] = Code.compile_string(code)
    assert %{healthy: true, leader: leader, uptime: uptime} = check.check_health()
    assert leader == System.fetch_env!("EXPECTED_LEADER") and is_integer(uptime)

    System.put_env("QUORATE_TOKEN", "new connections")
    nodes = System.fetch_env!("CONCORD_NODES")
    System.put_env("CONCORD_NODES", "127.0.0.1:1")

    on_exit(fn ->
      System.delete_env("QUORATE_TOKEN")
      System.put_env("CONCORD_NODES", nodes)
    end)

    assert %{healthy: false} = check.check_health()
  end

  test "the status names the leader" do
    assert {:ok, %{cluster: cluster, storage: storage}} = Concord.status()
    assert cluster.leader == System.fetch_env!("EXPECTED_LEADER") and storage.size > 0
    assert {:ok, [_, _, _] = members} = Concord.members()
    assert {:concord_cluster, String.to_atom(cluster.leader)} in members
  end
end
