# frozen_string_literal: true

module Ticketing
  # A mixin for objects that hold the secret or a private key, or refer to one that does. Error pages
  # and debuggers show each frame's variables, and the default `inspect` follows all references.
  module Opaque
    def inspect
      "#<#{self.class}>"
    end

    # `pp` ignores the `inspect` of a Struct.
    def pretty_print(printer)
      printer.text(inspect)
    end
  end
end
