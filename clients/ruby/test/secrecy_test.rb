# frozen_string_literal: true

require_relative 'helper'
require 'yaml'

module Ticketing
  # Tests that the secret stays out of logs and error reports.
  class SecrecyTest < Minitest::Test
    include Connecting

    SECRET = 'keep-this-private'

    def test_yaml_has_only_the_summary_of_a_client_or_a_ticket
      connect(lazy: true, secret: SECRET) { |client| assert_equal "---\nclosed: false\n", client.to_yaml }
      connect do |client|
        client.acquire(name) { |ticket| assert_equal ticket.as_json, YAML.safe_load(ticket.to_yaml, aliases: true) }
      end
    end

    # Error reporters can list the variables of the frame that raises.
    def test_the_frame_that_raises_has_no_variable_with_the_secret
      [{}, { lease: -1 }, { secret: "#{SECRET}\n" }, { secret: SECRET * 1000 }, { secret: SECRET.to_sym }].each do |options|
        frames = []
        TracePoint.new(:raise) { |point| frames << point.binding }.enable(target_thread: Thread.current) do
          assert_raises(Error) { connect(secret: SECRET, **options) }
        end
        refute_empty frames
        frames.each do |frame|
          assert_empty(frame.local_variables.select { |local| frame.local_variable_get(local).inspect.include?(SECRET) })
        end
      end
    end
  end
end
