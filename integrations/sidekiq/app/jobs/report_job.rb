class ReportJob
  include Sidekiq::Job
  sidekiq_options ticketing: { key: "reports", limit: 3 }

  def perform
    Report.build(token: Lock.ticket.token)
  end
end
