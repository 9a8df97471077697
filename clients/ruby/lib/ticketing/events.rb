# frozen_string_literal: true

module Ticketing
  # The value passed to the `on_event` hook. {#kind} determines which fields are set:
  #
  # - `:granted`: `keys`, `token`, `waited`
  # - `:timed_out`: `keys`, `waited`
  # - `:released`: `keys`, `token`, `held`
  # - `:extended`: `keys`, `token`, `remaining`
  # - `:lost`: `keys`, `token`, `reason`
  # - `:connected`: `address`
  # - `:disconnected`: `address`, `reason`
  #
  # Durations are in seconds. In `to_h` and in JSON, the token is a string, and a key that isn't text
  # is hexadecimal.
  #
  # @!attribute [r] kind
  #   @return [Symbol] the type of event. All Ticketing clients use the same names
  Event = Struct.new(:kind, :keys, :token, :waited, :held, :remaining, :reason, :address, keyword_init: true) do
    include Summary::Fields
  end
end
