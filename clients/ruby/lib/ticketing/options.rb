# frozen_string_literal: true

require 'securerandom'
require 'socket'

module Ticketing
  # The validated arguments to {Ticketing.connect}.
  class Options
    include Constants
    include Opaque

    attr_reader :logger, :lazy, :on_event, :transport, :secret_file

    # See {Ticketing.connect} for the options.
    def initialize(url, secret: nil, name: nil, key_prefix: nil, lease: nil, wait_timeout: nil, auto_extend: nil,
                   tls: nil, fingerprint: nil, connect_for: 0, reply_timeout: CLIENT_REPLY_TIMEOUT_MS / 1000,
                   release_on_close: nil, on_event: nil, logger: nil, client_id: nil, seed: nil, label: nil,
                   lazy: false)
      url ||= Options.variable('TICKETING_URL')
      @endpoints, speaks_tls = Urls.parse(url || "ticketing://127.0.0.1:#{DEFAULT_PORT}")
      @transport = transport_of(tls, speaks_tls)
      @secret = Arguments.secret(secret || secret_from_environment)
      @name = name || Options.variable('TICKETING_NAME')
      @label = label && Label.explicit(label)
      @identity = [client_id, seed]
      @logger = Arguments.responding('logger', logger, :warn)
      @lazy = Arguments.optional_flag('lazy', lazy)
      @on_event = Arguments.responding('on_event', on_event, :call)
      @settings = {
        endpoints: @endpoints, default_address: !url, secret: @secret, secret_source: secret_source(secret),
        fingerprint: checked_fingerprint(fingerprint),
        key_prefix: checked_prefix(key_prefix), defaults: Options.acquire(lease, wait_timeout, auto_extend),
        connect_for_ns: connect_for_ns(connect_for),
        reply_timeout_ns: timeout_ns(reply_timeout) { Arguments.positive_ms('reply_timeout', reply_timeout) },
        release_on_close: Arguments.optional_flag('release_on_close', release_on_close), observed: !on_event.nil?
      }
    end

    # Returns an environment variable without the white space around it, or nil if it is empty.
    def self.variable(name)
      value = ENV.fetch(name, '')
      value.b.strip.force_encoding(value.encoding) unless value.b.strip.empty?
    end

    # Validates and returns the options for one acquire call. The limit is already validated.
    def self.acquire(lease, wait_timeout, auto_extend, limit = nil)
      AcquireOptions.new((Arguments.positive_ms('lease', lease) unless lease.nil?),
                         (Arguments.wait_ms(wait_timeout) unless wait_timeout.nil?),
                         Arguments.optional_flag('auto_extend', auto_extend), limit)
    end

    def key_prefix
      @settings[:key_prefix]
    end

    def release_at_exit?
      @settings[:release_on_close] != false
    end

    # Returns the warnings that a new client logs.
    def warnings
      [prefix_warning, (Label.cut_warning(@name) if @name && !@label)].compact
    end

    # Builds the core's settings. A core that succeeds another, as in a forked child, gets a new identity.
    def settings(successor: false)
      client_id, seed = successor ? nil : @identity
      Settings.new(**@settings, client_id: client_id || SecureRandom.random_number(2**64), random_id: !client_id,
                                seed: seed&.b || SecureRandom.bytes(16),
                                label: @label || Label.from_name(@name || "#{Socket.gethostname}:#{Process.pid}"))
    end

    private

    # Refuses to ignore TICKETING_KEY_PREFIX, because a program that reads it locks other keys.
    def checked_prefix(prefix)
      return Arguments.key_prefix(prefix) unless prefix.nil?
      return ''.b if prefix_variable.empty?

      raise InvalidArgumentError, "TICKETING_KEY_PREFIX is #{dumped(prefix_variable)}, but the client doesn't read that " \
                                  "variable; pass its value as key_prefix:, or key_prefix: '' to use none"
    end

    def prefix_warning
      return if prefix_variable.empty? || key_prefix.empty? || prefix_variable == key_prefix

      "TICKETING_KEY_PREFIX is #{dumped(prefix_variable)}, but this client's key prefix is #{dumped(key_prefix)}; " \
        "the client doesn't read that variable, so pass its value as key_prefix:"
    end

    def prefix_variable
      ENV.fetch('TICKETING_KEY_PREFIX', '').b
    end

    def dumped(prefix)
      prefix.dup.force_encoding(Encoding::UTF_8).dump
    end

    # The block returns the milliseconds of a timeout that has a limit.
    def timeout_ns(seconds)
      Arguments.forever?(seconds) ? NEVER : yield * Core::NS_PER_MS
    end

    def connect_for_ns(seconds)
      limit_ns = timeout_ns(seconds) { Arguments.whole_ms('connect_for', seconds) }
      return limit_ns if !@lazy || limit_ns.zero?

      raise InvalidArgumentError, 'connect_for has no effect on a lazy client: limit its calls with wait_timeout'
    end

    def secret_from_environment
      secret = ENV.fetch('TICKETING_SECRET', '')
      path = Options.variable('TICKETING_SECRET_FILE')
      secret.empty? && path ? (@secret_file = SecretFile.new(path)).secret : secret
    end

    # Returns where the secret came from, as an error says it.
    def secret_source(given)
      return 'the option secret:, not from TICKETING_SECRET or a file' if given
      return @secret_file.to_s if @secret_file

      "TICKETING_SECRET#{', which overrides TICKETING_SECRET_FILE' if Options.variable('TICKETING_SECRET_FILE')}"
    end

    def checked_fingerprint(fingerprint)
      return if fingerprint.nil?

      data = fingerprint.b
      data = [data].pack('H*') if data.match?(/\A\h{64}\z/)
      return data if data.bytesize == FINGERPRINT_BYTES

      raise InvalidArgumentError, "the fingerprint has #{data.bytesize} bytes: use #{FINGERPRINT_BYTES}, or " \
                                  "#{2 * FINGERPRINT_BYTES} hexadecimal digits"
    end

    def transport_of(tls, speaks_tls)
      raise InvalidArgumentError, 'tls: is set, but the URL does not begin with ticketings://' if tls && !speaks_tls

      Transport.new((Tls.new(tls) if speaks_tls))
    end
  end
end
