# frozen_string_literal: true

module Ticketing
  # The state of a key, as returned by {Client#inspect}.
  #
  # @!attribute [r] holders
  #   @return [Array<Holder>] the oldest holders, at most 16, in the order of their tokens
  # @!attribute [r] holder_count
  #   @return [Integer] the number of holders, including those that {#holders} leaves out
  # @!attribute [r] waiter_count
  #   @return [Integer] the number of requests that wait for the key
  # @!attribute [r] paused_for
  #   @return [Float] for how many more seconds the server grants nothing after a restart or restore
  Inspection = Struct.new(:holders, :holder_count, :waiter_count, :paused_for, keyword_init: true) do
    include Summary::Fields
  end

  # One holder of a key. In `to_h` and in JSON, its token is a string.
  #
  # @!attribute [r] token
  #   @return [Integer] the fencing token of the holder's ticket
  # @!attribute [r] limit
  #   @return [Integer, nil] how many holders the ticket tolerates: 1 if it is exclusive, or nil for
  #     a reader
  # @!attribute [r] remaining
  #   @return [Float] the seconds that were left on the lease when the server replied
  # @!attribute [r] label
  #   @return [String] the label of the holder's client, usually `name;language/version`. It is empty
  #     while that client is disconnected
  Holder = Struct.new(:token, :limit, :remaining, :label, keyword_init: true) do
    include Summary::Fields

    # @return [Boolean] whether the holder is a reader
    def shared?
      limit.nil?
    end
    alias_method :shared, :shared?

    # @return [String] the name of the holder's client: the label up to its last semicolon
    def name
      label.sub(/;[^;]*\z/, '')
    end
  end
end
