# SPDX-License-Identifier: Apache-2.0
# The Elixir client's row of ./dev verify hosts. It prints the number of each key that it has stored.
Code.require_file("../../examples/concord.exs", __DIR__)
[name] = System.argv()

for number <- Stream.iterate(1, &(&1 + 1)) do
  Stream.repeatedly(fn ->
    Process.sleep(100)
    Concord.put("#{name}:#{number}", number)
  end)
  |> Enum.find(&(&1 == :ok))

  IO.puts(number)
end
