# frozen_string_literal: true

module Ticketing
  # The version of this gem.
  VERSION = '1.2.0'
end
