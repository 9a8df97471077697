# frozen_string_literal: true

module Ticketing
  # Keeps a client with the cluster or single server that last served it, because two services don't
  # exclude each other's holders.
  class Service
    include Constants

    # Whether the round relied on kept addresses, and so may have missed its own service.
    attr_writer :guessed

    def initialize(core)
      @core = core
      @highest_token = 0
      @earlier_token = 0 # The highest token of all earlier connections.
      @leaderless_ns = NEVER # Since when the nodes of this service have known no leader.
    end

    # Whether the URL has several endpoints, which only the nodes of a cluster can share.
    def expects_cluster?
      @core.settings.endpoints.size > 1
    end

    # Records a welcome, and returns whether the client may use or follow its node.
    def admits(welcome, now_ns)
      return true unless @fingerprint

      if welcome.fingerprint != @fingerprint
        @met_other = true
        return @may_move
      end
      @met_own = true
      welcome.role == ROLE_UNKNOWN ? @leaderless_ns = [@leaderless_ns, now_ns].min : leader_known(welcome)
      true
    end

    # Records that the node that sent this welcome leads, or has named a leader.
    def leader_known(welcome)
      return unless welcome.fingerprint == @fingerprint

      @met_own_leader = true
      @may_move = false
      @leaderless_ns = NEVER
    end

    # Judges a failed round. Returns whether the client has just been allowed to move.
    def end_round(now_ns)
      waited = now_ns - @leaderless_ns >= CLIENT_MOVE_WAIT_MS * Core::NS_PER_MS
      could_move = @may_move
      @may_move = @met_other && !@met_own_leader && (waited || !@met_own) && !@guessed
      begin_round
      @may_move && !could_move
    end

    # Records that a node serves the client, and warns if it may not be the one intended.
    def served(endpoint, welcome)
      if @fingerprint && @fingerprint != welcome.fingerprint
        @core.log(:warn, "#{endpoint} belongs to another service than the one that served this client before; unless " \
                         'that one was restored, recovered or grown, a key can now have two holders, so check the URL')
      end
      @fingerprint = welcome.fingerprint
      @may_move = false
      @leaderless_ns = NEVER
      @earlier_token = @highest_token
      begin_round
    end

    # Checks a new token. A resent request may get the token of an earlier grant.
    def granted(token, send_count)
      return @highest_token = token if token > @highest_token
      return unless token < @earlier_token && send_count == 1

      @core.log(:warn, "token #{token} is lower than token #{@earlier_token} from an earlier connection, so fencing " \
                       'will reject it; check whether the URL leads to two services, or the server has lost its data')
      @highest_token = token
      @earlier_token = 0
    end

    private

    def begin_round
      @met_other = @met_own = @met_own_leader = @guessed = false
    end
  end
end
