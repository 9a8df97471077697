module github.com/ticketing-project/ticketing/clients/go/gocronlock

go 1.27

require (
	github.com/go-co-op/gocron/v2 v2.23.2
	github.com/google/uuid v1.6.0
	github.com/ticketing-project/ticketing/clients/go v1.3.0
)

require (
	github.com/jonboulle/clockwork v0.5.0 // indirect
	github.com/robfig/cron/v3 v3.0.1 // indirect
)

// This applies only inside the clone. Users get the version that is required above.
replace github.com/ticketing-project/ticketing/clients/go => ../
