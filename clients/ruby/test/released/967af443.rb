# frozen_string_literal: true

# A program written against commit 967af443. It must keep working, so don't change it.

require 'minitest/autorun'
require 'ticketing'
require 'yaml'

# Relies on YAML and on copies of a ticket, which that commit changed.
class YamlAndCopiesTest < Minitest::Test
  KEY = '967af443/job'

  def test_yaml_has_the_fields_of_json
    Ticketing.connect do |client|
      assert_equal client.as_json, YAML.safe_load(client.to_yaml)
      client.acquire(KEY) do |ticket|
        assert_equal ticket.as_json, YAML.safe_load(ticket.to_yaml, aliases: true)
      end
    end
  end

  def test_a_copy_stands_for_its_ticket
    Ticketing.connect do |client|
      copy = client.acquire(KEY).dup
      GC.start
      assert_nil client.try_acquire(KEY)
      copy.release
      client.try_acquire(KEY).release
    end
  end
end
