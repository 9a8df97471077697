# frozen_string_literal: true

# The Ruby client's conformance adapter. It reads requests and writes responses, one per line
# (conformance/ADAPTER.md).

require_relative '../lib/ticketing'
require_relative 'codec'
require_relative 'verbs'
require 'timeout'

# Reopens the client's module, because the adapter's codec commands need its private constants.
module Ticketing
  # Reads harness commands, runs them in the foreground or background, and writes the responses.
  class Adapter
    # The exception used to cancel a background call. Like a `Timeout` error, it is raised in the
    # call's thread by another thread.
    class Cancelled < StandardError; end

    def initialize
      @verbs = Verbs.new
      @calls = {}
      @started = []
    end

    def main
      Thread.report_on_exception = false
      $stdout.sync = true
      while (line = $stdin.gets)
        number, = line.split(' ', 2)
        status, fields = answer(line)
        $stdout.write("#{[number, status, *fields.map { |name, value| "#{name}=#{show(value)}" }].join(' ')}\n")
      end
      reset(2)
      exit!(0)
    end

    private

    def answer(line)
      _, verb, *words = line.chomp.split
      run(verb, words.to_h { |word| parse_field(word) })
    rescue StandardError => e
      failed(e)
    end

    def failed(error)
      [:fail, { text: "#{error.class}: #{error.message} #{error.backtrace&.first(3)}".b }]
    end

    def run(verb, fields)
      case verb
      when 'await' then await(fields[:as], fields.fetch(:timeout_ms, 30_000))
      when 'cancel'
        @calls.fetch(fields[:as]).raise(Cancelled)
        [:ok, {}]
      when 'leak_check' then leak_check
      when 'reset' then reset(5)
      else run_verb(verb, fields)
      end
    end

    def run_verb(verb, fields)
      takes = Verbs::TAKES[verb&.to_sym]
      return [:unsupported, {}] unless takes

      strange = fields.keys - takes - %i[detach cancel_after_ms client as]
      raise ArgumentError, "#{verb} takes no #{strange.join(', ')}" if strange.any?

      @baseline ||= counts if verb == 'open'
      return response_for(verb, fields) if fields[:detach] != 1

      thread = Thread.new { response_for(verb, fields) }
      @started << thread
      @calls[fields[:as]] = thread
      Thread.pass until thread.stop? # Calls start in the order of the requests.
      [:ok, {}]
    end

    # Runs a harness command and converts its result or exception into a response.
    def response_for(verb, fields)
      after_ms = fields[:cancel_after_ms]
      result = if after_ms then Timeout.timeout([after_ms, 0.001].max / 1000.0) { @verbs.public_send(verb, fields) }
               else
                 @verbs.public_send(verb, fields)
               end
      [:ok, result]
    rescue Verbs::Answer => e then [:err, e.fields]
    rescue Verbs::Unsupported then [:unsupported, {}]
    rescue TimeoutError => e
      [:err, { kind: e.kind, text: e.message.b, ended_by_server: e.ended_by_server? ? 1 : 0 }]
    rescue Error => e then [:err, { kind: e.kind, text: e.message.b }]
    rescue Wire::Malformed => e then [:err, { kind: :malformed, text: e.message.b }]
    rescue Timeout::Error, Cancelled then [:err, { kind: :cancelled }]
    rescue StandardError => e then failed(e)
    end

    def await(name, timeout_ms)
      thread = @calls.fetch(name)
      thread.join(timeout_ms / 1000.0) ? thread.value : [:err, { kind: :pending }]
    end

    def reset(seconds)
      deadline = Clock.now_ns + (seconds * 1_000_000_000)
      closing = @verbs.forget_all.map { |client| Thread.new { client.close } }
      ended = (closing + @started).all? { |thread| thread.join([(deadline - Clock.now_ns) / 1e9, 0].max) }
      @calls = {}
      @started = []
      ended ? [:ok, {}] : [:fail, { text: 'a call did not end'.b }]
    end

    def counts
      sockets = Dir.children('/proc/self/fd').count do |name|
        File.readlink("/proc/self/fd/#{name}").start_with?('socket:')
      rescue SystemCallError
        false
      end
      { threads: Thread.list.size, sockets: }
    end

    def leak_check
      deadline = Clock.now_ns + 2_000_000_000
      loop do
        more = counts.to_h { |name, count| [name, @baseline ? [count - @baseline[name], 0].max : 0] }
        return [:ok, more] if more.values.all?(&:zero?) || Clock.now_ns > deadline

        sleep 0.01
      end
    end

    # Parses a field. Its value is an Integer, a binary String, a Symbol or an Array of these.

    def parse_field(word)
      name, value = word.split('=', 2)
      items = value.split(',').map { |item| parse_item(item) }
      [name.to_sym, items.size == 1 ? items.first : items]
    end

    def parse_item(text)
      case text
      when /\Ax:(\h*)\z/ then [Regexp.last_match(1)].pack('H*')
      when /\Ar:(\h\h)\*(\d+)\z/ then [Regexp.last_match(1)].pack('H*') * Regexp.last_match(2).to_i
      when /\A-?\d+\z/ then text.to_i
      else text.to_sym
      end
    end

    def show(value)
      case value
      when Array then value.map { |item| show(item) }.join(',')
      when String then "x:#{value.unpack1('H*')}"
      else value.to_s
      end
    end
  end

  private_constant :Adapter, :Codec

  Adapter.new.main
end
