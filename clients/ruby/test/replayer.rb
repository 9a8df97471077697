# frozen_string_literal: true

require_relative '../lib/ticketing'

module Ticketing
  # Passes the lines of the lockstep suite to the core (see conformance/LOCKSTEP.md). A call's id
  # stands in for the call, and names its request and its ticket.
  class Replayer
    def answer(line)
      now, verb, *words = line.split
      @answer = []
      tick(now.to_i) if verb == 'tick'
      @now = now.to_i
      apply(verb, words)
      drain
      @answer << (@core.next_ns == NEVER ? 'none' : @core.next_ns)
      @answer.join(';')
    end

    private

    def tick(until_ns)
      while @core.next_ns <= until_ns
        @now = [@now, @core.next_ns].max
        @core.on_time(@now)
        drain
      end
    end

    def apply(verb, words)
      case verb
      when 'tick', 'connected', 'stall' then nil # The core notices a stall by its late alarms.
      when 'new' then create(*words)
      when 'write' then write
      when 'look' then look(*words)
      when 'receive' then @core.receive(words[0].to_i, [words[1]].pack('H*'), @now)
      when 'cut' then @core.disconnected(words[0].to_i, ConnectionError.new('cut'), @now)
      when 'resolved' then @core.resolved(words[0], words[1].split(','), @now)
      when 'not_resolved' then @core.not_resolved(words[0], ConnectionError.new('no such name'), @now)
      when 'cancel' then @core.abandon(@requests.fetch(words[0]), @now)
      else begin_call(verb, *words)
      end
    end

    def create(hosts, reply_timeout_ms, release_on_close, connect_for_ms)
      options = Options.new(
        "ticketing://#{hosts}",
        client_id: 42, seed: 'x' * 16, label: 'lockstep', secret: 'secret', on_event: proc {},
        reply_timeout: reply_timeout_ms.to_r / 1000,
        release_on_close: release_on_close == '1',
        connect_for: connect_for_ms.to_r / 1000
      )
      @core = Core.new(options.settings)
      @requests = {}
      @tickets = {}
      @dialled = {}
    end

    def write
      data = @core.take_output(@now)
      @answer << "send #{@core.link.serial} #{data.unpack1('H*')}" unless data.empty?
    end

    def look(call)
      ticket = @tickets.fetch(call)
      @answer << "is #{call} #{ticket.state} #{ticket.expires_ns}"
    end

    def begin_call(verb, call, *words)
      case [verb, *words]
      in ['acquire', keys, *terms]
        @requests[call] = @core.acquire(*Arguments.wire_set(keys.split(',')), options_of(terms), call, @now)
      in ['adopt', reference, *terms]
        @requests[call] = @core.adopt(*Arguments.parse_reference(reference), options_of(terms), call, @now)
      in ['extend', ticket, lease_ms]
        @requests[call] = @core.tickets.extend_lease(@tickets.fetch(ticket), lease_ms.to_i, call, @now)
      in ['inspect', key] then @requests[call] = @core.inspect_key(key.b, call, @now)
      in ['ping'] then @requests[call] = @core.ping(call, @now)
      in ['open'] then @core.open(call, @now)
      in ['close'] then @core.close(call, @now)
      in ['release', ticket] then @core.tickets.release(@tickets.fetch(ticket), call, @now)
      in ['hand_over', ticket]
        @answer << "done #{call} reference #{@core.tickets.hand_over(@tickets.fetch(ticket), @now)}"
      end
    rescue Error => e
      settle(call, e)
    end

    def options_of(terms)
      lease_ms, renew, wait_ms, limit = terms.map(&:to_i)
      AcquireOptions.new(lease_ms, wait_ms, renew == 1, limit == 1 ? nil : limit)
    end

    def drain
      until (effects = @core.effects).empty?
        effects.each { |effect| run_effect(effect) }
      end
    end

    def run_effect(effect)
      case effect
      when Effects::Settled then settle(effect.call, effect.error || effect.value)
      when Effects::ConnectTo then dial(*effect)
      when Effects::LookUp then @answer << "look_up #{effect.host}"
      when Effects::Send then @answer << "send #{effect.serial} #{effect.data.unpack1('H*')}"
      when Effects::Disconnect then @answer << "drop #{effect.serial}" if @dialled[effect.serial]
      when Effects::Notify then notify(effect.event)
      end
    end

    def settle(call, result)
      @tickets[call] = result if result.is_a?(HeldTicket)
      @answer << "done #{call} #{outcome_of(result)}"
    end

    def outcome_of(result)
      case result
      when HeldTicket then "ticket #{result.token}"
      when LostError then "lost #{result.reason}"
      when Error then result.kind == :timeout && result.ended_by_server? ? 'timeout by_server' : result.kind
      else 'ok'
      end
    end

    def dial(serial, endpoint, address)
      return @core.link.resolving(serial, @now) if !address && endpoint.name?

      @dialled[serial] = true
      @answer << "dial #{serial} #{address || endpoint.host}"
    end

    def notify(event)
      @answer << (event.kind == :lost ? "event lost #{event.token} #{event.reason}" : "event #{event.kind}")
    end
  end
end

$stdout.sync = true
replayer = Ticketing::Replayer.new
$stdin.each_line { |row| puts row.split('|').map { |line| replayer.answer(line) }.join('|') }
