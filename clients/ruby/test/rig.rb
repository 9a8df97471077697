# frozen_string_literal: true

require_relative 'helper'
require_relative 'server_side'

module Ticketing
  # Runs a core with a scripted server and a clock that the test controls.
  module Rig
    MS = 1_000_000
    SECRET = 's3cret'

    def setup
      start('ticketing://one:1')
      connect
    end

    def start(url, client_id: 1, successor: false, **given)
      @now = 1_000 * MS
      options = Options.new(url, secret: SECRET, client_id:, seed: 'x' * 16, label: 'test é',
                                 release_on_close: true, **given)
      @core = Core.new(options.settings(successor:))
      @core.open(nil, @now)
      @effects = []
    end

    # Advances the clock, calling the core at each of its deadlines.
    def advance(milliseconds)
      end_ns = @now + (milliseconds * MS)
      @core.on_time(@now = @core.next_ns) while @core.next_ns <= end_ns
      @now = end_ns
    end

    def warnings
      drain
      @effects.grep(Effects::LogLine).select { |line| line.level == :warn }.map(&:text)
    end

    # Completes the latest connection attempt and returns the frames that the client sends after the
    # handshake.
    def connect(role: 0, leader: '', version: 5, keepalive_s: 5, nonce: 'n' * 16)
      drain
      serial = @core.link.serial
      greeting = ['TICKET', 4, version, *(role == Constants::ROLE_LEADER ? [1, 0] : [0, 255]), nonce].pack('a6CCCCa16')
      @core.receive(serial, greeting, @now)
      _, @hello = ServerSide.decode_request(@core.take_output(@now))
      welcome = Wire::Reply.new(nil, nil, nil, nil, role, leader, keepalive_s, "\0" * 32)
      proof = Wire::Handshake.proof(SECRET, greeting, @hello[:client_nonce], welcome)
      reply(:welcome, role:, keepalive_s:, fingerprint: "\0" * 32, proof:, leader:)
    end

    def reply(name, **values)
      @core.receive(@core.link.serial, ServerSide.encode_reply(name, values), @now)
    end

    # Records and returns the effects emitted since the last call.
    def drain
      taken = @core.effects
      (@effects ||= []).concat(taken)
      taken
    end

    # Drains the core's output and returns each frame as [name, fields].
    def sent
      output = @core.take_output(@now)
      frames = []
      until output.empty?
        size = 3 + output.unpack1('xn')
        frames << ServerSide.decode_request(output.byteslice(0, size))
        output = output.byteslice(size..)
      end
      frames
    end

    def acquire(key = 'k', lease: nil, wait_timeout: nil, auto_extend: nil, limit: nil)
      call = Call.new
      request = @core.acquire([key.b], [key], Options.acquire(lease, wait_timeout, auto_extend, limit), call, @now)
      [call, request]
    end

    def outcome(call)
      settled = drain.grep(Effects::Settled).find { |effect| effect.call.equal?(call) }
      settled && (settled.error || settled.value)
    end

    def held(key = 'k', token: 7, **options)
      call, request = acquire(key, **options)
      sent
      reply(:granted, request_id: request.id, token:, waited_ms: 0)
      outcome(call)
    end
  end
end
