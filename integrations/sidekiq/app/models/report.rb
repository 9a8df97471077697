# The jobs' work. It records each run in the file JOB_LOG, and doesn't end while the file JOB_GATE exists.
module Report
  def self.build(token:)
    record("start", token)
    sleep 0.1
    sleep 0.1 while File.exist?(ENV.fetch("JOB_GATE", ""))
    record("end", token)
  end

  def self.record(word, token)
    File.write(ENV.fetch("JOB_LOG"), "#{word} #{Process.pid} #{token}\n", mode: "a")
  end
end
