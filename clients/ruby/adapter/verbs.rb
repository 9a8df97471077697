# frozen_string_literal: true

module Ticketing
  # Implements the harness commands (verbs) using the public API. Each method returns its response
  # fields.
  class Verbs
    FEATURES = %i[sync detach cancel cancel_after scope background renewal events fork forget slow_hook tls mtls unix ipv6
                  fractional nan odd_text contend].freeze
    LEASE = %i[lease_ms lease_ns auto_extend].freeze
    ACQUIRE = (%i[key keys wait_ms wait_ns try text limit shared] + LEASE).freeze
    # The fields that each harness command accepts in addition to the common ones.
    TAKES = {
      hello: [],
      encode: %i[dir frame version client_id connection client_nonce mac label request_id wait_ms lease_ms key keys token
                 acquire_id echo role keepalive_s fingerprint proof leader waited_ms reason code text limit holders
                 waiters paused_ms oldest],
      decode: %i[dir frame wire],
      mac: %i[secret greeting version client_id connection client_nonce label],
      proof: %i[secret greeting client_nonce role keepalive_s fingerprint leader],
      nonce: %i[seed connection],
      open: %i[api url secret client_id seed label name key_prefix lease_ms lease_ns wait_ms wait_ns connect_for_ms
               reply_timeout_ms release_on_close event_delay_ms fingerprint tls_ca tls_cert tls_key tls_server_name lazy],
      acquire: ACQUIRE, scope: ACQUIRE + %i[hold_ms raise], contend: ACQUIRE + %i[times file],
      release: %i[ticket], extend_ticket: %i[ticket lease_ms lease_ns], hand_over: %i[ticket],
      adopt: %i[reference] + LEASE, ping: [], close: [], wait_lost: %i[ticket timeout_ms], forget: %i[ticket keep],
      ticket: %i[ticket], events: [], warnings: [], fork: %i[key ticket], inspect: %i[key text]
    }.then { |takes| takes.merge(extend: takes.delete(:extend_ticket)) }.freeze

    # An error response that comes from the adapter rather than the client.
    class Answer < StandardError
      attr_reader :fields

      def initialize(**fields)
        super()
        @fields = fields
      end
    end

    # Raised for a command that the client does not support.
    class Unsupported < StandardError; end

    # A logger that keeps the lines at the warning level or above.
    Warnings = Struct.new(:lines) do
      def debug(_name); end
      alias_method :info, :debug

      def warn(_name)
        lines << yield.b
      end
      alias_method :error, :warn
    end

    def initialize
      forget_all
    end

    # Clears the tables of named clients and tickets, and returns all clients that were opened.
    def forget_all
      opened = @opened
      @opened = []
      @clients = {}
      @tickets = {}
      @replaced = []
      @kept = []
      @warnings = Warnings.new([])
      @events = Hash.new { |events, name| events[name] = Thread::Queue.new }
      opened || []
    end

    def hello(_fields)
      { protocol: 1, language: :ruby, client: VERSION.to_sym, runtime: :"ruby#{RUBY_VERSION}", features: FEATURES,
        digest: Constants::SPEC_DIGEST.to_sym }
    end

    # Commands that test the codec.

    def encode(fields)
      raise Unsupported unless fields[:dir] == :client

      { wire: Codec.encode_request(fields[:frame], fields.merge(keys: [*fields[:keys]])) }
    end

    def decode(fields)
      raise Unsupported unless fields[:dir] == :server

      if fields[:frame] == :greeting
        greeting = Wire::Greeting.new(fields[:wire])
        return { frame: :greeting, min_version: greeting.min_version, max_version: greeting.max_version,
                 mode: greeting.mode, slot: greeting.slot, nonce: greeting.nonce }
      end
      name, values = Codec.decode_reply(fields[:wire])
      { frame: name, **values }
    end

    def mac(fields)
      identity = Wire::Handshake.identity(*fields.values_at(:version, :client_id, :connection, :client_nonce))
      { mac: Wire::Handshake.mac(fields[:secret], fields[:greeting], identity, fields[:label]) }
    end

    def proof(fields)
      welcome = Wire::Reply.new(Constants::REPLY_WELCOME, nil, nil, nil, fields[:role], fields[:leader],
                                fields[:keepalive_s], fields[:fingerprint])
      { proof: Wire::Handshake.proof(fields[:secret], fields[:greeting], fields[:client_nonce], welcome) }
    end

    def nonce(fields)
      { nonce: Wire::Handshake.client_nonce(fields[:seed], fields[:connection]) }
    end

    # Commands that operate on clients.

    def open(fields)
      name = fields.fetch(:as, :c)
      url = fields[:url]&.dup&.force_encoding(Encoding::UTF_8)
      on_event = hook(name, fields.fetch(:event_delay_ms, 0))
      client = Ticketing.connect(url, **options(fields), on_event:, logger: @warnings)
      @opened << client
      @clients[name] = client
      {}
    end

    def close(fields)
      client(fields).close
      {}
    end

    def ping(fields)
      client(fields).ping
      {}
    end

    # Without fields, this is `Object#inspect`.
    def inspect(fields = nil)
      return super() unless fields

      found = client(fields).inspect(keys_of(fields).first)
      holders = found.holders
      { holders: found.holder_count, waiters: found.waiter_count, paused_ms: (found.paused_for * 1000).round,
        tokens: holders.map(&:token), limits: holders.map { |holder| holder.limit || Constants::HOLDER_LIMIT_SHARED },
        remaining_ms: holders.map { |holder| (holder.remaining * 1000).round },
        labels: holders.map(&:label), names: holders.map(&:name) }
    end

    def events(fields)
      queue = @events[fields.fetch(:client, :c)]
      { events: Array.new(queue.size) { queue.pop } }
    end

    def warnings(_fields)
      Log.flush_all
      { count: @warnings.lines.size, text: @warnings.lines.join("\n").byteslice(0, 4000) }
    end

    # Commands that operate on tickets.

    def acquire(fields)
      keep(fields, acquire_ticket(fields))
    end

    def adopt(fields)
      keep(fields, client(fields).adopt(fields[:reference].to_s, **lease_options(fields)))
    end

    def release(fields)
      named_ticket(fields).release
      {}
    end

    def extend(fields)
      ticket = named_ticket(fields)
      ticket.extend(*duration(fields, :lease))
      { remaining_ms: (ticket.remaining * 1000).floor }
    end

    def hand_over(fields)
      { reference: named_ticket(fields).hand_over.to_sym }
    end

    def ticket(fields)
      describe(named_ticket(fields))
    end

    def wait_lost(fields)
      lost = Thread::Queue.new
      named_ticket(fields).on_lost { |reason| lost << reason }
      Timeout.timeout(fields.fetch(:timeout_ms, 30_000) / 1000.0) { lost.pop }
      {}
    rescue Timeout::Error
      raise Answer.new(kind: :pending)
    end

    def forget(fields)
      forget_ticket(fields)
      Thread.new { 3.times { GC.start } }.join # Use a stack that never held the ticket.
      {}
    end

    def scope(fields)
      ended = nil
      acquire_ticket(fields) do |ticket|
        keep(fields, ticket)
        sleep fields.fetch(:hold_ms, 0) / 1000.0
        raise Answer.new(kind: :body) if fields[:raise] == 1

        ended = :done
      end
      { body: :done }
    rescue LostError => e
      raise Answer.new(kind: :lost, text: e.message.b, **(ended ? { body: ended } : {}))
    end

    def contend(fields)
      path = fields[:file]
      fields[:times].times do
        acquire_ticket(fields) do |ticket|
          File.write(path, File.read(path).to_i + 1)
          File.write("#{path}.tokens", "#{ticket.token}\n", mode: 'a')
        end
      end
      {}
    end

    def fork(fields)
      reader, writer = IO.pipe
      child = Process.fork do
        writer.write("#{kind_of { named_ticket(fields).release }} #{kind_of { use_inherited(fields) }}")
        writer.close
        exit!(0)
      end
      writer.close
      Process.wait(child)
      ticket, client = reader.read.split
      { child: client.to_sym, ticket: ticket.to_sym }
    end

    private

    def kind_of
      yield
      :ok
    rescue Error => e
      e.kind
    end

    def use_inherited(fields)
      client(fields).acquire(fields[:key], lease: 10).release
      client(fields).close
    end

    def client(fields)
      @clients.fetch(fields.fetch(:client, :c))
    end

    def named_ticket(fields)
      @tickets.fetch(fields.fetch(:ticket, :t))
    end

    # Stores a ticket under a name. If this replaces another ticket, the adapter keeps a reference
    # to the old one so that it is not garbage-collected.
    def keep(fields, ticket)
      name = fields.fetch(:as, :t)
      @replaced << @tickets[name] if @tickets.key?(name)
      @tickets[name] = ticket
      describe(ticket)
    end

    def forget_ticket(fields)
      ticket = named_ticket(fields)
      if fields[:keep] == :lost
        lost = Thread::Queue.new
        ticket.on_lost { |reason| lost << reason }
        @kept << lost
      end
      @tickets.delete_if { |_, other| other.equal?(ticket) }
      nil
    end

    def describe(ticket)
      { key: ticket.key.b, keys: ticket.keys.map(&:b), token: ticket.token,
        remaining_ms: (ticket.remaining * 1000).floor, lost: ticket.lost? ? 1 : 0 }
    end

    def keys_of(fields)
      keys = [*fields.fetch(:keys) { fields[:key] }]
      fields[:text] == 1 ? keys.map { |key| key.dup.force_encoding(Encoding::UTF_8) } : keys
    end

    def acquire_ticket(fields, &block)
      keys = keys_of(fields)
      how = lease_options(fields).merge(wait_timeout: duration(fields, :wait).first, limit: fields[:limit],
                                        shared: fields[:shared] == 1)
      if fields.key?(:keys)
        how[:wait_timeout] = 0 if fields[:try] == 1 # A try takes a single string key.
        return client(fields).acquire_set(keys, **how, &block)
      end
      return client(fields).acquire(keys.first, **how, &block) unless fields[:try] == 1

      how.delete(:wait_timeout)
      client(fields).try_acquire(keys.first, **how, &block) || raise(Answer.new(kind: :held))
    end

    def lease_options(fields)
      options = { lease: duration(fields, :lease).first }
      options[:auto_extend] = fields[:auto_extend] == 1 if fields.key?(:auto_extend)
      options
    end

    # Returns a one-element array containing the field's duration in seconds, or an empty array if
    # the field is absent.
    def duration(fields, name)
      { "#{name}_ms": 1000, "#{name}_ns": 1_000_000_000 }.filter_map do |field, parts|
        case value = fields[field]
        when Integer then Rational(value, parts)
        when :nan then Float::NAN
        when :inf then Float::INFINITY
        end
      end
    end

    def options(fields)
      given = fields.slice(:secret, :client_id, :seed, :label, :name, :key_prefix, :fingerprint)
      given[:name] = given[:name].dup.force_encoding(Encoding::UTF_8) if given.key?(:name)
      given[:release_on_close] = fields[:release_on_close] == 1 if fields.key?(:release_on_close)
      given[:lazy] = fields[:lazy] == 1
      %i[lease connect_for reply_timeout].each do |name|
        duration(fields, name).each { |seconds| given[name] = seconds }
      end
      given[:wait_timeout] = duration(fields, :wait).first
      tls = { ca_file: fields[:tls_ca], cert_file: fields[:tls_cert], key_file: fields[:tls_key],
              server_name: fields[:tls_server_name] }.compact
      given[:tls] = tls if tls.any?
      given
    end

    def hook(name, delay_ms)
      queue = @events[name]
      lambda do |event|
        sleep delay_ms / 1000.0
        queue << event.kind
      end
    end
  end
  private_constant :Verbs
end
