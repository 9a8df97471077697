# frozen_string_literal: true

# Runs a program once for each of its steps, in a child process that gets a signal at that step and
# must then exit. The arguments are the URL, the key, the program, and the seconds that an exit may take.
# Prints the number of steps, or what went wrong.

require 'ticketing'
require_relative 'interrupter'

url, key, program, patience = ARGV
PROGRAMS = {
  'start' => -> { Ticketing.connect(url, lazy: true) },
  'job' => -> { Ticketing.connect(url, lease: 3600) { |client| client.acquire(key) { nil } } },
  'exit' => -> { Ticketing.connect(url, lease: 3600).then { |client| client.acquire(key) { exit } } }
}.freeze

reader, writer = IO.pipe
steps = Interrupter.new(lambda do |step|
  writer.puts(step)
  exit
end)
loop do
  child = fork { steps.run(&PROGRAMS.fetch(program)) }
  status = Process.detach(child).join(Float(patience))&.value
  step = reader.gets(chomp: true) if reader.wait_readable(0)
  Process.kill(:KILL, child) unless status
  abort "no clean exit after a signal at #{step}" unless status&.success?
  abort "the key is held after a signal at #{step}" unless Ticketing.connect(url) { _1.try_acquire(key) { true } }
  break unless step

  steps.tried << step
end
puts steps.tried.size
