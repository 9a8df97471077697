# frozen_string_literal: true

module Ticketing
  # The version of this gem.
  VERSION = '1.3.0'
end
