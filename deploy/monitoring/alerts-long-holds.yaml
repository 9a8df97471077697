# An optional alert for jobs that hang. To switch it on, add this file to rule_files, and set the threshold above your longest job.
#
# Leave out the servers on which a program holds a key for ever, as an elected leader does, because the alert would never end there.
groups:
  - name: ticketing-long-holds
    rules:
      - alert: TicketingLongHold
        expr: ticketing_oldest_ticket_age_seconds > 3600 unless on (job, instance) ticketing_raft_is_leader == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A ticket on {{ $labels.instance }} has been held for {{ $value | humanizeDuration }}. ticketingd admin tickets lists it first.
          runbook_url: https://github.com/ticketing-project/ticketing/blob/main/docs/operate/troubleshooting.md#a-key-stays-locked
