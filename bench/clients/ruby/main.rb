# frozen_string_literal: true

# Benchmarks the Ruby client against the redis gem. Our threads share one connection. The gem has
# no pool and pipelines only on request, so it is measured both shared and with a connection per thread.
# See ../README.md for arguments and output.

require_relative '../../../clients/ruby/lib/ticketing'
require 'redis'

LEASE = 60
WORK = Float(ARGV.fetch(6))
HIREDIS = Gem::Specification.find_all_by_name('hiredis').empty? ? {} : { 'redis-rb+hiredis' => :hiredis }
DRIVERS = { 'redis-rb' => :ruby, **HIREDIS }.freeze

def now
  Process.clock_gettime(Process::CLOCK_MONOTONIC)
end

def work
  return if WORK.zero?

  ends = now + WORK
  nil while now < ends
end

# Calls the block until the deadline, and returns how long each call took.
def latencies(deadline)
  times = []
  began = now
  loop do
    yield
    ended = now
    times << (ended - began)
    return times if (began = ended) > deadline
  end
end

# Runs one measurement and returns a one-line summary. Each thread calls `pair` with its key and number.
def measure(side, pair, callers, seconds)
  cpu = Process.clock_gettime(Process::CLOCK_PROCESS_CPUTIME_ID)
  start = now
  threads = Array.new(callers) do |number|
    Thread.new("orders/#{number}") { |key| latencies(start + seconds) { pair.call(key, number) } }
  end
  times = threads.flat_map(&:value)
  summary(side, times, now - start, Process.clock_gettime(Process::CLOCK_PROCESS_CPUTIME_ID) - cpu)
end

def summary(side, times, seconds, cpu)
  pairs = times.sort!.size
  spans = [cpu / pairs, times[pairs / 2], times[pairs * 99 / 100]]
  [side, (pairs / seconds).round, *spans.map { |span| (span * 1e6).round(1) }].join(' ')
end

def lock_in_ticketing(client, key)
  work
  ticket = client.acquire(key, lease: LEASE)
  work
  ticket.release
end

def lock_in_redis(redis, key, unlock)
  work
  raise "#{key} was not free" unless redis.set(key, key, nx: true, px: LEASE * 1000)

  work
  deleted = unlock == 'DELEX' ? redis.call(unlock, key, 'IFEQ', key) : redis.call(unlock, key, key)
  raise "#{key} was not deleted" unless deleted == 1
end

# Returns the gem's set-ups by name: each driver, with a shared connection and with one per thread.
def redis_sides(port, callers, unlock)
  DRIVERS.each_with_object({}) do |(name, driver), sides|
    peers = Array.new(callers) { Redis.new(port:, driver:) }
    sides[name] = ->(key, _) { lock_in_redis(peers[0], key, unlock) }
    sides["#{name}-per-thread"] = ->(key, number) { lock_in_redis(peers[number], key, unlock) } if callers > 1
  end
end

url, redis_port, rounds, seconds, callers, unlock = ARGV
callers = callers.to_i
Ticketing.connect(url) do |client|
  sides = { 'ticketing' => ->(key, _) { lock_in_ticketing(client, key) } }
  sides.merge!(redis_sides(redis_port.to_i, callers, unlock))
  (rounds.to_i + 1).times do |round|
    lines = sides.map { |side, pair| measure(side, pair, callers, seconds.to_f) }
    puts lines if round.positive? # Round 0 is a warm-up.
  end
end
