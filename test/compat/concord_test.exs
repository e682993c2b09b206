# SPDX-License-Identifier: Apache-2.0
# Uses examples/concord.exs for sessions, feature flags, a rate limit, a batch and a health check.
ExUnit.start()

defmodule ConcordTest do
  use ExUnit.Case

  test "a session is any term, and expires" do
    session = %{user: {"ada", 7}, roles: [:admin], score: 1.5, raw: <<0, 255, ?\r, ?\n>>}
    assert Concord.put("session:7", session, ttl: 1800) == :ok
    assert Concord.get("session:7") == {:ok, session}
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
    assert {:error, _} = Concord.put_many([{"item:3", 3}, {String.duplicate("k", 5000), 4}])
    assert Concord.get("item:3") == {:error, :not_found}
  end

  test "the status names the leader" do
    status = Concord.status()
    assert status[:healthy] and status[:leader] == System.fetch_env!("EXPECTED_LEADER")
  end
end
