# SPDX-License-Identifier: Apache-2.0
# The three applications of Concord's document. The argument is the number of calls for the rate.
# It prints a name and a figure in each line. An unexpected result ends the run.
defmodule Load do
  @processes 1000
  @sessions 10_000
  @session %{cart: [17, 4711], name: String.duplicate("x", 64)}

  def run(calls) do
    :ok = Concord.put("feature:search", %{rollout_percent: 50})
    in_all_processes(@sessions, &update_session/1)

    for {name, call} <- [
          session_update: &update_session/1,
          session_read: &read_session/1,
          flag: &check_flag/1,
          rate_limit: &check_rate_limit/1
        ] do
      micros = Enum.sort(for n <- 1..div(calls, 20), do: elem(:timer.tc(call, [n]), 0))
      IO.puts("#{name}_p50 #{Enum.at(micros, div(length(micros), 2))}")
    end

    {micros, _} = :timer.tc(fn -> in_all_processes(calls, &use_session/1) end)
    IO.puts("sessions_rate #{calls * 1_000_000 / micros}")
  end

  defp in_all_processes(calls, call) do
    1..@processes
    |> Enum.map(&Task.async(fn -> Enum.each(&1..calls//@processes, call) end))
    |> Task.await_many(:infinity)
  end

  defp update_session(n), do: :ok = Concord.put(session_key(n), @session, ttl: 1800)
  defp read_session(n), do: {:ok, @session} = Concord.get(session_key(n))
  defp use_session(n), do: if(:rand.uniform(10) <= 3, do: update_session(n), else: read_session(n))
  defp session_key(n), do: "session:user:#{rem(n, @sessions)}"

  defp check_flag(user) do
    {:ok, flag} = Concord.get("feature:search")
    :erlang.phash2(user, 100) < flag.rollout_percent
  end

  # No client reaches its limit, so each check is a read and a write.
  defp check_rate_limit(n) do
    key = "rate_limit:#{rem(n, @processes)}:60"

    case Concord.get(key) do
      {:ok, count} -> :ok = Concord.put(key, count + 1, ttl: 60)
      {:error, :not_found} -> :ok = Concord.put(key, 1, ttl: 60)
    end
  end
end

Load.run(String.to_integer(hd(System.argv())))
