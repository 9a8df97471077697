# frozen_string_literal: true

module Ticketing
  # The actions that the core asks the driver to perform. They are carried out in order.
  module Effects
    # Deliver a call's outcome: either a value (a HeldTicket, an Inspection or nil) or an error.
    Settled = Struct.new(:call, :value, :error)
    # Open a connection. The serial number identifies this attempt when the driver reports the
    # result. If the host is a name and there is no address, only call `Link#resolving`; the core then
    # asks for a look-up, and for a connection to each address in turn. Up to two connections are open
    # at once: the client's own, and a scout's. Only one is being opened at a time.
    ConnectTo = Struct.new(:serial, :endpoint, :address)
    # Look up a host name, and call `resolved` or `not_resolved` once, however late.
    LookUp = Struct.new(:host)
    # Write a scout's hello. All other bytes come from `take_output`.
    Send = Struct.new(:serial, :data)
    # Drop the connection or connection attempt with the given serial number, discarding unsent
    # data.
    Disconnect = Struct.new(:serial)
    # Call a lost ticket's `on_lost` blocks.
    TicketLost = Struct.new(:listeners, :reason)
    # Call the event hook.
    Notify = Struct.new(:event)
    # Write a line to the logger.
    LogLine = Struct.new(:level, :text)
    # Clean up threads and sockets, because the client has shut down.
    CoreClosed = Class.new
  end
end
