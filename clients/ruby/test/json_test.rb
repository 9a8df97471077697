# frozen_string_literal: true

require_relative 'helper'
require 'json'

module Ticketing
  # Tests events and inspections in JSON, where a token that is a number would be rounded.
  class JsonTest < Minitest::Test
    TOKEN = 1_800_000_000_000_000_001

    def through_json(value)
      JSON.parse(JSON.generate(value)).compact
    end

    def test_an_event_has_its_kind_and_a_token_as_a_string
      event = Event.new(kind: :granted, keys: ['é'.b, "\xFF".b], token: TOKEN, waited: 0.5)
      expected = { 'kind' => 'granted', 'keys' => %w[é ff], 'token' => TOKEN.to_s, 'waited' => 0.5 }
      [event, event.to_h, event.as_json].each { |form| assert_equal expected, through_json(form) }
      assert_equal({ 'kind' => 'connected' }, through_json(Event.new(kind: :connected)))
      assert_equal TOKEN, event.token
    end

    def test_an_inspection_has_tokens_as_strings
      inspection = Inspection.new(holders: [Holder.new(token: TOKEN)])
      expected = [{ 'token' => TOKEN.to_s, 'limit' => nil, 'remaining' => nil, 'label' => nil }]
      [inspection, inspection.to_h].each { |form| assert_equal({ 'holders' => expected }, through_json(form)) }
      assert_equal expected, inspection.as_json['holders']
    end
  end
end
