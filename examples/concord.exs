# SPDX-License-Identifier: Apache-2.0
# All functions of Concord's public module, over the Redis protocol. It needs no other library.
#
#     elixir -r examples/concord.exs -e 'Concord.put("a", {1, :b}); IO.inspect(Concord.get("a"))'
#
# Copy this file into your application. CONCORD_NODES lists the Redis ports of the nodes. The
# options are :timeout in milliseconds, and :token for a cluster with access control, whose default
# is QUORATE_TOKEN. A TTL is in seconds. No function emits telemetry.
#
# All processes share at most 8 connections for each token. The pool starts with the first call, and
# needs no place in your supervision tree. Within seconds, it moves to the leader of the keys, if
# CONCORD_NODES lists the address that this node advertises. After {:error, :timeout}, a write may
# or may not have been applied; the next call connects to another node. An error that Concord does
# not have is the server's message, as a string. A call with a long timeout also gets {:error,
# :timeout} after about 5 s, if its node is silent or cut off while another one works.
defmodule Concord do
  @timeout_ms 5_000
  @key_bytes_max 1024
  @batch_size_max 500

  defguardp is_ttl(ttl) when is_integer(ttl) and ttl > 0

  @doc "Stores any term. It has the option :ttl."
  def put(key, value, options \\ []) do
    with {:ok, command} <- set({key, value, options[:ttl]}),
         {:ok, _} <- call(command, options),
         do: :ok
  end

  def put_with_ttl(key, value, ttl, options \\ []) when is_ttl(ttl),
    do: put(key, value, Keyword.put(options, :ttl, ttl))

  @doc "Returns {:ok, value} or {:error, :not_found}. It is current unless consistency: :eventual."
  def get(key, options \\ []) do
    prefix =
      case Keyword.get(options, :consistency, :strong) do
        level when level in [:strong, :leader] -> []
        :eventual -> ["READ", "EVENTUAL"]
      end

    with {:ok, command} <- command("GET", key),
         {:ok, bytes} <- call(prefix ++ command, options),
         do: decode(bytes)
  end

  def get_with_ttl(key, options \\ []) do
    with {:ok, _} <- command("GET", key), {:ok, [found]} <- with_ttls([key], options), do: found
  end

  @doc "Returns {:ok, nil} if the key does not expire."
  def ttl(key, options \\ []) do
    with {:ok, command} <- command("TTL", key),
         {:ok, ttl} <- call(command, options),
         do: decode_ttl(ttl)
  end

  def delete(key, options \\ []) do
    with {:ok, command} <- command("DEL", key), {:ok, _} <- call(command, options), do: :ok
  end

  @doc "Lets the key expire in so many seconds from now."
  def touch(key, ttl, options \\ []) when is_ttl(ttl) do
    with {:ok, command} <- expire({key, ttl}),
         {:ok, count} <- call(command, options),
         do: touched(count)
  end

  @doc "Stores a list of {key, value} or {key, value, ttl}. Each batch is one transaction."
  def put_many(operations, options \\ []) when is_list(operations),
    do: batch(operations, &set/1, fn _ -> :ok end, options)

  def put_many_with_ttl(operations, ttl, options \\ []) when is_list(operations) and is_ttl(ttl),
    do: put_many(Enum.map(operations, fn {key, value} -> {key, value, ttl} end), options)

  def get_many(keys, options \\ []) when is_list(keys),
    do: batch(keys, &command("GET", &1), &decode/1, options)

  def delete_many(keys, options \\ []) when is_list(keys),
    do: batch(keys, &command("DEL", &1), fn _ -> :ok end, options)

  def touch_many(operations, options \\ []) when is_list(operations),
    do: batch(operations, &expire/1, &touched/1, options)

  def get_all(options \\ []) do
    with {:ok, all} <- get_all_with_ttl(options),
         do: {:ok, Map.new(all, fn {key, entry} -> {key, entry.value} end)}
  end

  @doc "Reads page by page, so it is no snapshot. It skips the values of other clients."
  def get_all_with_ttl(options \\ []), do: scan("0", %{}, options)

  @doc """
  In :cluster, it returns :healthy, the address of the :leader, the node's :replication_lag in
  milliseconds, and :leader_uptime in seconds. If the cluster cannot serve a read, it returns an error.
  """
  def status(options \\ []) do
    with {:ok, size} <- call(["DBSIZE"], options),
         {:ok, info} <- call(["INFO", "memory", "replication"], options),
         {:ok, [[_, _, leader | _] | _]} <- call(["KV.SLOTS"], options),
         {:ok, [_, _, lag]} <- call(~w(READ EVENTUAL KV.SCAN COUNT 1 NOVALUE), options) do
      words = div(info_number(info, "used_memory"), :erlang.system_info(:wordsize))

      cluster = %{
        healthy: true,
        leader: address(leader),
        replication_lag: if(lag >= 0, do: lag),
        leader_uptime: info_number(info, "quorate_leader_uptime_in_seconds")
      }

      {:ok, %{cluster: cluster, storage: %{size: size, memory: words}, node: node()}}
    end
  end

  @doc "Returns {:concord_cluster, address} for each node that has a replica of the keys."
  def members do
    with {:ok, ranges} <- call(["KV.SLOTS"], []) do
      addresses = for [_, _ | nodes] <- ranges, node <- nodes, uniq: true, do: address(node)
      {:ok, for(address <- Enum.sort(addresses), do: {:concord_cluster, String.to_atom(address)})}
    end
  end

  # Returns nil if the node's release does not have the field.
  defp info_number(info, field) do
    with [_, digits] <- Regex.run(~r/^#{field}:(\d+)/m, info), do: String.to_integer(digits)
  end

  defp address([host, port | _]), do: "#{host}:#{port}"

  defp command(name, key, arguments \\ []) do
    if is_binary(key) and byte_size(key) in 1..@key_bytes_max,
      do: {:ok, [name, key | arguments]},
      else: {:error, :invalid_key}
  end

  defp set({key, value}), do: command("SET", key, [:erlang.term_to_binary(value)])
  defp set({key, value, ttl}) when ttl in [nil, :infinity], do: set({key, value})

  defp set({key, value, ttl}) do
    with {:ok, command} <- set({key, value}),
         do: if(is_ttl(ttl), do: {:ok, command ++ ["EX", ttl]}, else: {:error, :invalid_ttl})
  end

  defp set(_), do: {:error, :invalid_operation_format}

  defp expire({key, ttl}) when is_ttl(ttl), do: command("EXPIRE", key, [ttl])
  defp expire(_), do: {:error, :invalid_touch_operation}

  defp touched(1), do: :ok
  defp touched(0), do: {:error, :not_found}

  defp decode(nil), do: {:error, :not_found}

  defp decode(bytes) do
    {:ok, :erlang.binary_to_term(bytes)}
  rescue
    ArgumentError -> {:error, :invalid_stored_format}
  end

  defp decode_ttl(-2), do: {:error, :not_found}
  defp decode_ttl(-1), do: {:ok, nil}
  defp decode_ttl(seconds), do: {:ok, seconds}

  # Returns a result for each key. It sends nothing unless all items are valid.
  defp batch(items, _, _, _) when length(items) > @batch_size_max, do: {:error, :batch_too_large}

  defp batch(items, to_command, to_result, options) do
    checked = Enum.map(items, to_command)
    commands = for {:ok, command} <- checked, do: command

    with nil <- List.keyfind(checked, :error, 0),
         {:ok, replies} <- transaction(commands, options) do
      {:ok,
       Map.new(Enum.zip(commands, replies), fn
         {[_, key | _], {:error, _} = error} -> {key, error}
         {[_, key | _], reply} -> {key, to_result.(reply)}
       end)}
    end
  end

  defp with_ttls(keys, options) do
    with {:ok, replies} <- transaction(Enum.flat_map(keys, &[["GET", &1], ["TTL", &1]]), options) do
      {:ok,
       for [bytes, ttl] <- Enum.chunk_every(replies, 2) do
         with {:ok, value} <- decode(bytes), {:ok, ttl} <- decode_ttl(ttl), do: {:ok, {value, ttl}}
       end}
    end
  end

  defp scan(cursor, all, options) do
    with {:ok, [next, keys]} <- call(["SCAN", cursor, "COUNT", 100, "TYPE", "string"], options),
         {:ok, found} <- with_ttls(keys, options) do
      all =
        for {key, {:ok, {value, ttl}}} <- Enum.zip(keys, found),
            into: all,
            do: {key, %{value: value, ttl: ttl}}

      if next == "0", do: {:ok, all}, else: scan(next, all, options)
    end
  end

  defp call(command, options), do: pipeline([command], options)
  defp transaction(commands, options), do: pipeline([["MULTI"] | commands] ++ [["EXEC"]], options)

  defp pipeline(commands, options) do
    token = options[:token] || System.get_env("QUORATE_TOKEN")
    Concord.Pool.request(token, commands, Keyword.get(options, :timeout, @timeout_ms))
  end
end

defmodule Concord.Pool do
  @moduledoc false
  # Passes each request to a connection of its token. A caller always gets the same connection. When
  # one connection leaves a node, the others follow, so a node that hangs costs only one timeout.
  use GenServer
  alias Concord.Connection

  @connections_per_token 8
  @leader_check_interval_ms 5_000

  @doc "Returns the first error, or else the reply to the last command."
  def request(token, commands, timeout) do
    key = {token, :erlang.phash2(self(), @connections_per_token)}
    request = Connection.request(commands, timeout)
    GenServer.call(Process.whereis(__MODULE__) || start(), {key, request}, timeout)
  catch
    :exit, _ -> {:error, :timeout}
  end

  # The pool has no link to its first caller, which may end at any time.
  defp start do
    case GenServer.start(__MODULE__, {%{}, %{}}, name: __MODULE__) do
      {:ok, pool} -> pool
      {:error, {:already_started, pool}} -> pool
    end
  end

  @impl true
  def init(state), do: {:ok, state}

  # The state has the connections by their keys, and the route of each token.
  @impl true
  def handle_call({{token, _} = key, request}, from, {connections, routes}) do
    connections = Map.put_new_lazy(connections, key, fn -> Connection.start_link(key) end)
    route = check_leader(token, routes[token] || route(0))
    send(connections[key], {:request, %{request | from: from, node_index: route.node_index}})
    {:noreply, {connections, Map.put(routes, token, route)}}
  end

  @impl true
  def handle_info({:moved, token, index}, {connections, routes}),
    do: {:noreply, {connections, Map.update!(routes, token, &route(max(&1.node_index, index)))}}

  # The connection still serves the requests that were sent to it before :stop.
  def handle_info({:idle, key, connection}, {connections, routes}) do
    send(connection, :stop)
    connections = if connections[key] == connection, do: Map.delete(connections, key), else: connections
    {:noreply, {connections, routes}}
  end

  defp route(index), do: %{node_index: index, checked_at: System.monotonic_time(:millisecond)}

  # Each check has its own process, so that an unreachable leader delays no request.
  defp check_leader(token, %{node_index: index} = route) do
    if System.monotonic_time(:millisecond) - route.checked_at < @leader_check_interval_ms do
      route
    else
      pool = self()

      spawn(fn ->
        with {:ok, leader} <- Connection.find_leader(token, index), do: send(pool, {:moved, token, leader})
      end)

      route(index)
    end
  end
end

defmodule Concord.Connection do
  @moduledoc false
  # A process with one socket. It sends the requests that are waiting as one pipeline.

  @nodes "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
  @pipeline_requests_max 128
  @login_timeout_ms 2_000
  @health_check_interval_ms 3_000
  @idle_timeout_ms 60_000
  # With the high watermark, a send never blocks. With linger, a close discards what is unsent.
  @socket_options [:binary, active: false, nodelay: true, high_watermark: 2_000_000_000, linger: {true, 0}]

  def request(commands, timeout) do
    deadline = if timeout == :infinity, do: :infinity, else: now() + timeout
    bytes = IO.iodata_to_binary(Enum.map(commands, &encode/1))
    %{bytes: bytes, count: length(commands), deadline: deadline, from: nil, node_index: 0}
  end

  def start_link({token, _} = key) do
    pool = self()
    spawn_link(fn -> loop(%{pool: pool, key: key, token: token, socket: nil, node_index: 0}) end)
  end

  @doc "Returns the next index after `index` that stands for the leader, if that is another node."
  def find_leader(token, index) do
    state = %{token: token, socket: nil, node_index: index}

    with true <- length(nodes()) > 1,
         {:ok, [[_, _, [host, port | _] | _]]} <- ask(state, 0, ["KV.SLOTS"]),
         leader when leader != nil <- Enum.find_index(nodes(), &(&1 == "#{host}:#{port}")),
         offset when offset > 0 <- Integer.mod(leader - index, length(nodes())),
         true <- healthy?(state, offset) do
      {:ok, index + offset}
    else
      _ -> :error
    end
  end

  defp loop(state) do
    receive do
      {:request, request} -> loop(serve([request | waiting(@pipeline_requests_max - 1)], state))
      :stop -> :ok
    after
      @idle_timeout_ms ->
        send(state.pool, {:idle, state.key, self()})
        loop(state)
    end
  end

  defp waiting(0), do: []

  defp waiting(count) do
    receive do
      {:request, request} -> [request | waiting(count - 1)]
    after
      0 -> []
    end
  end

  # Each caller ends its own wait. The connection waits for the most patient one, so that a short
  # timeout does not fail the other requests. Any number is less than :infinity.
  defp serve(requests, state) do
    deadline = requests |> Enum.map(& &1.deadline) |> Enum.max()
    index = List.last(requests).node_index
    state = if index > state.node_index, do: %{close(state) | node_index: index}, else: state

    case connect(state, length(nodes()), deadline) do
      {:ok, state} ->
        requests = Enum.reject(requests, &(time_left(&1.deadline) == 0))
        :gen_tcp.send(state.socket, Enum.map(requests, & &1.bytes))
        reply_to_all(requests, state, deadline, false)

      {error, state} ->
        Enum.each(requests, &GenServer.reply(&1.from, error))
        state
    end
  end

  defp reply_to_all([], state, _, has_failed), do: if(has_failed, do: leave_node(state), else: state)

  defp reply_to_all([request | others] = requests, state, deadline, has_failed) do
    case read_result(state, request.count, {:checked, deadline}) do
      :disconnected ->
        Enum.each(requests, &GenServer.reply(&1.from, {:error, :timeout}))
        leave_node(state)

      result ->
        GenServer.reply(request.from, result)
        reply_to_all(others, state, deadline, has_failed or node_failure?(result))
    end
  end

  defp node_failure?(result),
    do: result in [:disconnected, {:error, :timeout}, {:error, :cluster_not_ready}]

  defp connect(%{socket: nil} = state, 0, _), do: {{:error, :cluster_not_ready}, state}

  defp connect(%{socket: nil} = state, attempts, deadline) do
    {result, state} = log_in(state, min(deadline, now() + @login_timeout_ms))

    cond do
      match?({:ok, _}, result) -> {:ok, state}
      not node_failure?(result) -> {result, close(state)}
      time_left(deadline) == 0 -> {{:error, :timeout}, leave_node(state)}
      true -> connect(leave_node(state), attempts - 1, deadline)
    end
  end

  # If the node has closed the idle socket, nothing was sent yet, and another node can be asked.
  defp connect(state, attempts, deadline) do
    case :gen_tcp.recv(state.socket, 0, 0) do
      {:error, :timeout} -> {:ok, state}
      _ -> connect(leave_node(state), attempts, deadline)
    end
  end

  defp log_in(state, deadline) do
    [host, port] = nodes() |> Enum.at(rem(state.node_index, length(nodes()))) |> String.split(":")
    port = String.to_integer(port)

    case :gen_tcp.connect(to_charlist(host), port, @socket_options, time_left(deadline)) do
      {:ok, socket} ->
        :gen_tcp.send(socket, encode(if state.token, do: ["AUTH", state.token], else: ["PING"]))
        state = %{state | socket: socket}
        {read_result(state, 1, deadline), state}

      {:error, _} ->
        {:disconnected, state}
    end
  end

  # A node that is only slow with a request passes the check. If all nodes are overloaded, none does.
  defp should_leave_node?(state) do
    others = 1..(length(nodes()) - 1)//1
    not healthy?(state, 0) and Enum.any?(others, &healthy?(state, &1))
  end

  # A node that is cut off from the majority reports the role "replica".
  defp healthy?(state, offset) do
    with {:ok, fields} <- ask(state, offset, ["HELLO"]), do: "replica" not in fields, else: (_ -> false)
  end

  # Sends a command on a new connection, to the node that comes `offset` places after the current one.
  defp ask(state, offset, command) do
    deadline = now() + @login_timeout_ms
    {login, check} = log_in(%{state | socket: nil, node_index: state.node_index + offset}, deadline)

    result =
      with {:ok, _} <- login do
        :gen_tcp.send(check.socket, encode(command))
        read_result(check, 1, deadline)
      end

    close(check)
    result
  end

  defp leave_node(state) do
    send(state.pool, {:moved, state.token, state.node_index + 1})
    %{close(state) | node_index: state.node_index + 1}
  end

  defp close(state) do
    if state.socket, do: :gen_tcp.close(state.socket)
    %{state | socket: nil}
  end

  defp nodes, do: String.split(System.get_env("CONCORD_NODES", @nodes), ",")
  defp now, do: System.monotonic_time(:millisecond)
  defp time_left(:infinity), do: :infinity
  defp time_left(deadline), do: max(deadline - now(), 0)

  defp encode(words) do
    strings = for word <- words, word = to_string(word), do: ["$#{byte_size(word)}\r\n", word, "\r\n"]
    ["*#{length(words)}\r\n" | strings]
  end

  defp read_result(state, count, deadline) do
    replies = for _ <- 1..count, do: read(state, deadline)
    List.keyfind(replies, :error, 0) || {:ok, List.last(replies)}
  catch
    :disconnected -> :disconnected
  end

  defp read(state, deadline) do
    <<type, line::binary>> = receive_bytes(state, :line, 0, deadline)
    text = String.trim_trailing(line, "\r\n")

    case type do
      ?+ -> text
      ?- -> {:error, reason(hd(String.split(text, " ")), text)}
      ?: -> String.to_integer(text)
      _ when text == "-1" -> nil
      ?* -> for _ <- 1..String.to_integer(text)//1, do: read(state, deadline)
      ?$ -> read_bulk(state, String.to_integer(text), deadline)
    end
  end

  defp reason(code, _) when code in ~w(NOAUTH WRONGPASS NOPERM), do: :unauthorized
  defp reason(code, _) when code in ~w(TIMEOUT UNKNOWN), do: :timeout
  defp reason("CLUSTERDOWN", _), do: :cluster_not_ready
  defp reason("WRONGTYPE", _), do: :invalid_stored_format
  defp reason(_, message), do: message

  defp read_bulk(state, size, deadline),
    do: binary_part(receive_bytes(state, :raw, size + 2, deadline), 0, size)

  defp receive_bytes(state, packet, size, deadline) do
    with :ok <- :inet.setopts(state.socket, packet: packet),
         {:ok, bytes} <- recv(state, size, deadline) do
      bytes
    else
      {:error, _} -> throw(:disconnected)
    end
  end

  # With {:checked, deadline}, it checks the health of the node while nothing arrives. A check that
  # would last beyond the deadline is skipped, because it would delay the next requests.
  defp recv(state, size, {:checked, deadline} = checked) do
    if time_left(deadline) <= @health_check_interval_ms + @login_timeout_ms do
      recv(state, size, deadline)
    else
      with {:error, :timeout} <- :gen_tcp.recv(state.socket, size, @health_check_interval_ms),
           do: recv(state, size, if(should_leave_node?(state), do: now(), else: checked))
    end
  end

  defp recv(state, size, deadline), do: :gen_tcp.recv(state.socket, size, time_left(deadline))
end
