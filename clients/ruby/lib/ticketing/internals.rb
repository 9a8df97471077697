# frozen_string_literal: true

# Hides the constants that are not part of the public API.
module Ticketing
  private_constant :AcquireOptions, :Alarm, :Arguments, :Call, :Clock, :Constants, :Core, :Deadlines, :Driver, :Effects,
                   :Endpoint, :HeldTicket, :Hook, :Link, :Log, :NEVER, :Options, :Request, :RequestTable, :Rounds, :Backoff,
                   :Settings, :Stream, :TicketTable, :Transport, :Urls, :Wire, :Attempt, :Dialer, :LossNotices,
                   :Label, :SecretFile, :Threads, :Tls, :Unwinding, :Handshake, :LongWaits, :Scout, :Service,
                   :SettingFile, :Silence, :Welcome, :Relay, :CloseTimer, :Summary, :ExitWaits, :Names, :Resolver,
                   :ForkWait, :Opaque, :ExpiryCause
end
