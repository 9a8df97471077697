# frozen_string_literal: true

module Ticketing
  # The base class of all errors that the client itself raises. Identify an error by its class or
  # {#kind}, not by its message. `cause` is the underlying error, such as `Errno::ECONNREFUSED`.
  class Error < StandardError
    # @private The underlying error, which becomes `cause` when this error is raised in the caller's
    #   thread.
    attr_reader :origin

    # @private
    def initialize(message = nil, origin: nil)
      super(message)
      @origin = origin
    end

    # @return [Symbol] the error category. All Ticketing clients use the same names
    def kind
      KINDS.find { |type, _| is_a?(type) }&.last
    end
  end

  # The call timed out while waiting for the key. No lock was acquired.
  class TimeoutError < Error
    # @private
    def self.from_server(message)
      new(message).tap { |error| error.instance_variable_set(:@ended_by_server, true) }
    end

    # @return [Boolean] true if a server ended the wait, because the key was held or grants were
    #   paused; false if no server answered in time, so nothing is known about the key
    def ended_by_server?
      @ended_by_server || is_a?(HeldError)
    end
  end

  # The key is not available, and `wait_timeout` is 0.
  class HeldError < TimeoutError
  end

  # The client and server have different secrets, or the secret does not permit the operation.
  class AuthError < Error
  end

  # An argument is invalid. Either the client rejected it before sending anything, or it exceeds a
  # server limit, or the call needs a cluster's upgrade to be complete.
  class InvalidArgumentError < Error
  end

  # The server has reached a limit and did not queue the request. Try again later.
  class OverloadedError < Error
  end

  # The ticket was released or handed over, or there is no such ticket to adopt.
  class NotHeldError < Error
  end

  # The ticket was lost before its holder released it, so someone else may now hold the key.
  class LostError < Error
    # @return [Symbol] why the ticket was lost: `:lease_over`, `:operator`, `:other_client`,
    #   `:not_held`, `:expired`, `:taken_over`, or `:closed` if the client closed or crashed while
    #   the ticket was still held
    attr_reader :reason

    # @private
    def initialize(message = nil, reason: :expired, **rest)
      super(message, **rest)
      @reason = reason
    end
  end

  # The client is closed, or was closed during the call.
  class ClosedError < Error
  end

  # The protocol was violated, which indicates a bug in the client or the server.
  class ProtocolError < Error
  end

  # No server could be reached, or the server did not reply in time. In the first case, the message
  # lists each endpoint and why it failed.
  class ConnectionError < Error
  end

  KINDS = {
    HeldError => :held,
    TimeoutError => :timeout,
    AuthError => :auth,
    InvalidArgumentError => :invalid_argument,
    OverloadedError => :overloaded,
    NotHeldError => :not_held,
    LostError => :lost,
    ClosedError => :closed,
    ProtocolError => :protocol,
    ConnectionError => :connection
  }.freeze
  private_constant :KINDS
end
