module github.com/ticketing-project/ticketing/bench/soak/goherd

go 1.27

require github.com/ticketing-project/ticketing/clients/go v0.0.0

replace github.com/ticketing-project/ticketing/clients/go => ../../../clients/go
