# frozen_string_literal: true

# A program written against commit 31feb5d3. It must keep working, so don't change it.

require 'minitest/autorun'
require 'tempfile'
require 'ticketing'

# That commit added no names, but a client outlives its secret file.
class SecretFileTest < Minitest::Test
  def test_the_last_good_secret_is_used
    client = Tempfile.create do |file|
      file.write('a-secret-that-the-server-lacks')
      file.close
      ENV['TICKETING_SECRET_FILE'] = file.path
      Ticketing.connect(lazy: true)
    end
    # The server can only refuse a secret that the client has sent.
    assert_raises(Ticketing::AuthError) { client.try_acquire('report') }
  ensure
    client&.close
  end
end
