# SPDX-License-Identifier: Apache-2.0
# The functions of Concord over the Redis protocol. It needs no other library.
#
#     elixir -r examples/concord.exs -e 'Concord.put("a", {1, :b}); IO.inspect(Concord.get("a"))'
#
# Copy this file into your application. CONCORD_NODES lists the Redis ports of the nodes, and
# QUORATE_TOKEN is the token of a cluster with access control.
#
# Each process has its own connection. After {:error, :unknown_outcome}, a write may or may not have
# been applied; the next call connects to a node that is up.
defmodule Concord do
  @nodes "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
  @timeout_ms 15_000

  @doc "Stores any term. The option :ttl is in seconds."
  def put(key, value, options \\ []) do
    with {:ok, _} <- call(set(key, value, Keyword.validate!(options, [:ttl])[:ttl])), do: :ok
  end

  @doc "Returns {:ok, value} or {:error, :not_found}. It is current unless consistency: :eventual."
  def get(key, options \\ []) do
    prefix =
      case Keyword.validate!(options, consistency: :strong)[:consistency] do
        :strong -> []
        :eventual -> ["READ", "EVENTUAL"]
      end

    case call(prefix ++ ["GET", key]) do
      {:ok, nil} -> {:error, :not_found}
      {:ok, bytes} -> {:ok, :erlang.binary_to_term(bytes)}
      error -> error
    end
  end

  def delete(key), do: with({:ok, _} <- call(["DEL", key]), do: :ok)

  @doc "Lets the key expire in so many seconds from now."
  def touch(key, ttl) when is_integer(ttl) and ttl > 0 do
    case call(["EXPIRE", key, ttl]) do
      {:ok, 1} -> :ok
      {:ok, 0} -> {:error, :not_found}
      error -> error
    end
  end

  @doc "Stores a list of {key, value} or {key, value, ttl} in one transaction."
  def put_many(operations) do
    commands =
      Enum.map(operations, fn
        {key, value} -> set(key, value, nil)
        {key, value, ttl} -> set(key, value, ttl)
      end)

    with {:ok, _} <- pipeline([["MULTI"] | commands] ++ [["EXEC"]]) do
      {:ok, Map.new(operations, &{elem(&1, 0), :ok})}
    end
  end

  @doc "Returns whether the node has a quorum, the leader's address, and the node's lag in ms."
  def status do
    with {:ok, info} <- call(["INFO", "replication"]),
         true <- info =~ "role:master",
         {:ok, [[_, _, [host, port | _] | _] | _]} <- call(["KV.SLOTS"]),
         {:ok, [_, _, lag]} <- call(~w(READ EVENTUAL KV.SCAN COUNT 1 NOVALUE)) do
      %{healthy: true, leader: "#{host}:#{port}", replication_lag: if(lag >= 0, do: lag)}
    else
      _ -> %{healthy: false, leader: nil, replication_lag: nil}
    end
  end

  defp set(key, value, nil), do: ["SET", key, :erlang.term_to_binary(value)]
  defp set(key, value, ttl) when is_integer(ttl) and ttl > 0, do: set(key, value, nil) ++ ["EX", ttl]

  defp call(command), do: pipeline([command])

  # Returns the reply to the last command.
  defp pipeline(commands) do
    with {:ok, socket} <- connection(), do: exchange(socket, commands)
  end

  defp exchange(socket, commands) do
    expect(:gen_tcp.send(socket, Enum.map(commands, &encode/1)))

    case commands |> Enum.map(fn _ -> read(socket) end) |> List.last() do
      {:error, message} -> {:error, message}
      reply -> {:ok, reply}
    end
  catch
    :disconnected ->
      :gen_tcp.close(socket)
      Process.delete(__MODULE__)
      {:error, :unknown_outcome}
  end

  defp connection do
    nodes = String.split(System.get_env("CONCORD_NODES", @nodes), ",")

    case Process.get(__MODULE__) do
      nil -> Enum.find_value(nodes, {:error, :cluster_not_ready}, &connect/1)
      socket -> {:ok, socket}
    end
  end

  defp connect(node) do
    [host, port] = String.split(node, ":")
    options = [:binary, active: false, nodelay: true]
    login = if token = System.get_env("QUORATE_TOKEN"), do: ["AUTH", token], else: ["PING"]

    case :gen_tcp.connect(to_charlist(host), String.to_integer(port), options, 1_000) do
      {:ok, socket} ->
        case exchange(socket, [login]) do
          {:ok, _} ->
            Process.put(__MODULE__, socket)
            {:ok, socket}

          {:error, reason} ->
            :gen_tcp.close(socket)
            if is_binary(reason), do: {:error, reason}
        end

      {:error, _} ->
        nil
    end
  end

  defp encode(words) do
    strings = for word <- words, word = to_string(word), do: ["$#{byte_size(word)}\r\n", word, "\r\n"]
    ["*#{length(words)}\r\n" | strings]
  end

  defp read(socket) do
    <<type, line::binary>> = receive_bytes(socket, :line, 0)
    text = String.trim_trailing(line, "\r\n")

    case type do
      ?+ -> text
      ?- -> {:error, text}
      ?: -> String.to_integer(text)
      _ when text == "-1" -> nil
      ?* -> for _ <- 1..String.to_integer(text)//1, do: read(socket)
      ?$ -> read_bulk(socket, String.to_integer(text))
    end
  end

  defp read_bulk(socket, size), do: binary_part(receive_bytes(socket, :raw, size + 2), 0, size)

  defp receive_bytes(socket, packet, size) do
    expect(:inet.setopts(socket, packet: packet))
    expect(:gen_tcp.recv(socket, size, @timeout_ms))
  end

  defp expect(:ok), do: :ok
  defp expect({:ok, value}), do: value
  defp expect({:error, _}), do: throw(:disconnected)
end
