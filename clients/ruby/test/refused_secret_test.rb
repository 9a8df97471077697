# frozen_string_literal: true

require_relative 'helper'

# Tests the block of `adopt`, which the conformance adapter doesn't use, while the secret is refused.
class RefusedSecretTest < Minitest::Test
  include Connecting

  # REQ-BOUND-LATE
  def test_the_block_of_an_adopted_ticket_reports_its_loss
    with_server do |server|
      connect(server) do |client|
        reference = client.acquire('k', lease: 40 * UNIT_S).hand_over
        assert_raises(Ticketing::LostError) do
          client.adopt(reference, lease: 40 * UNIT_S) { |ticket| expire_while_refused(server, client, ticket) }
        end
      end
    end
  end

  private

  def with_server
    socket_folder do |folder|
      server = TestServer.new('--listen', "unix:#{folder}/socket")
      yield server
    ensure
      server&.kill
    end
  end

  def expire_while_refused(server, client, ticket)
    server.kill
    with_variables('TICKETING_SECRET' => 'a-long-enough-secret') { server.start_again }
    assert_raises(Ticketing::AuthError) { client.ping }
    TestServer.eventually('the lease has ended') { ticket.lost? }
  end
end
